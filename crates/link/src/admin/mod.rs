//! The operations of an administrator. The caller authorizes them.

mod alter;
mod assess;
mod create;
mod delete;
mod promote;
mod status;
mod verify;

use std::sync::Arc;

use crate::links::Links;

/// Makes this node serve the calls of the operations.
pub(crate) fn register(links: &Arc<Links>) {
    links.broker.calls().register::<promote::Promote>(links);
    links.broker.calls().register::<status::GetReport>(links);
    verify::register(links);
}
