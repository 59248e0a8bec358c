//! Integration tests of the broker API, without a front end.

mod common;
mod damage;
mod fetch;
mod groups;
mod hidden;
mod offsets;
mod pop;
mod produce;
mod races;
mod topics;
