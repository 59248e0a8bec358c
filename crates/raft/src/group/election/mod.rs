//! When a replica votes, and when it stands for election (ADR 0085).
//!
//! ```text
//!  last contact      lease   promise      maximum timeout        + a random timeout
//!  0 ─────────────── 250 ─── 275 ──────── 400 ────────────────── 675 to 825 ms
//!  leader suspected          votes, stands
//!  leader silent                          votes                  stands
//! ```

pub mod promise;
pub(crate) mod suspicion;
pub(crate) mod timer;
