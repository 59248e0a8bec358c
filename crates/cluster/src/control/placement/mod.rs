//! Which nodes hold and lead each broker group: the balancers, and the moves that they plan.

pub(crate) mod balancer;
pub(crate) mod drain;
pub(crate) mod leader_balancer;
pub(crate) mod mover;
pub(crate) mod replica_balancer;
