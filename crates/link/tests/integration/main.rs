//! Links between two Duolog clusters, in virtual time.

mod fixture;
