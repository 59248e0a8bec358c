//! A temporary node that joins and leaves the cluster through the operator's commands. Each guest has a new id,
//! so that its log is kept. The ports and the network slot are reused.
//!
//! ```text
//!  started ─ add-node ─▶ member ─ remove-node ─▶ exits
//!             └──── a failed command is retried ────┘
//! ```

use std::process::Child;

use anyhow::{Context, Result};

use super::{HEALTH_LIMIT, Node, Operator};

pub struct Guest {
    pub(super) node: Node,
    membership: Membership,
    command: Option<Running>,
}

/// A running operator command. Killed on drop.
struct Running(Child);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Membership {
    Joining,
    Member,
    Leaving,
    Gone,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A command is running.
    Pending,
    /// A command failed and was retried.
    Retried,
    Joined,
    Left,
}

impl Guest {
    pub(super) fn new(node: Node) -> Guest {
        Guest { node, membership: Membership::Joining, command: None }
    }

    pub fn id(&self) -> u32 {
        self.node.id
    }

    pub fn is_member(&self) -> bool {
        self.membership == Membership::Member
    }

    /// Whether it is certainly past the checks of its first start.
    pub fn has_started(&self) -> bool {
        self.membership != Membership::Joining || self.node.is_healthy_within(HEALTH_LIMIT)
    }

    /// Whether the process may exit because the node was removed or is being removed.
    pub(super) fn may_exit(&self) -> bool {
        matches!(self.membership, Membership::Leaving | Membership::Gone)
    }

    /// Starts the removal of the guest.
    pub fn request_exit(&mut self) {
        self.membership = Membership::Leaving;
    }

    /// Polls the running command, or starts it.
    pub(super) fn step(&mut self, operator: &Operator) -> Result<Step> {
        let verb = match self.membership {
            Membership::Joining => "add-node",
            Membership::Leaving => "remove-node",
            Membership::Member => return Ok(Step::Joined),
            Membership::Gone => return Ok(Step::Left),
        };
        let exit = match &mut self.command {
            Some(Running(command)) => match command.try_wait()? {
                None => return Ok(Step::Pending),
                Some(status) => Some(status),
            },
            None => None,
        };
        self.command = None;
        if exit.is_some_and(|status| status.success()) {
            self.membership =
                if self.membership == Membership::Joining { Membership::Member } else { Membership::Gone };
            return self.step(operator);
        }
        let mut command = operator.command(&[verb, "--id", &self.node.id.to_string()])?;
        if self.membership == Membership::Leaving {
            command.arg("--yes");
        }
        let command = command.spawn().with_context(|| format!("cannot run duolog cluster {verb}"))?;
        self.command = Some(Running(command));
        Ok(if exit.is_some() { Step::Retried } else { Step::Pending })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The command may have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
