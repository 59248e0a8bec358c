//! Checkers for the guarantees that only remoting clients have. The other checkers of messages cover their sends,
//! their transactions and the contents of their pulls.

mod locks;
mod queues;
mod retries;

use super::view::MessageView;
use crate::check::Findings;

pub fn check(view: &MessageView, findings: &mut Findings) {
    locks::check(view, findings);
    queues::check(view, findings);
    retries::check(view, findings);
}
