//! Links between two Duolog clusters, in virtual time.

mod admin;
mod copy;
mod fixture;
mod promotion;
mod stops;
mod sync;
