//! The bucket, which holds backups and tiered storage.
//!
//! ```text
//! <prefix>/data/<object id>    written once, and read back before anything names it
//! <prefix>/epochs/<id>         a stamp: its name tells that a writer has begun a bucket epoch
//! backups/<backup id>.json     the summary of a backup
//! restores/<backup id>-<hash>  the cluster id of a restore whose copying has not ended
//! checks/<random>              exists during `Bucket::check`
//! ```
//!
//! - [`Store`] sends single requests. `object_store` and the simulation implement it.
//! - [`Bucket`] adds timeouts, retries and counters.
//! - [`Objects`] adds the names and checksums of data objects, and confirms each loss.
//!
//! There are no multipart uploads and no conditional writes, because S3 servers disagree about both.
//! No error and no `Debug` output contains a credential.

mod bucket;
mod client;
#[cfg(feature = "cloud")]
mod cloud;
mod directory;
mod error;
mod lost;
mod objects;
mod setting;
mod store;

pub use bucket::{Bucket, Stats};
pub use error::{BucketError, ErrorKind};
pub use lost::LostObjects;
pub use objects::Objects;
pub use setting::{Setting, is_public_option};
pub use store::Store;
