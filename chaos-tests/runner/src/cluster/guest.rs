//! A temporary node that joins and leaves the cluster through the operator's commands. Node ids cannot be reused, so
//! each guest has a new one. The ports and the network slot are reused.
//!
//! ```text
//!  started ─ add-node ─▶ member ─ remove-node ─▶ exits
//!             └──── a failed command is retried ────┘
//! ```

use std::process::Child;

use anyhow::{Context, Result};

use super::{Node, Operator};

pub struct Guest {
    pub(super) node: Node,
    standing: Standing,
    command: Option<Running>,
}

/// A running operator command. Killed on drop.
struct Running(Child);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Joining,
    Member,
    Leaving,
    Gone,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A command is running.
    Waits,
    /// A command failed and was retried.
    Again,
    Joined,
    Left,
}

impl Guest {
    pub(super) fn new(node: Node) -> Guest {
        Guest { node, standing: Standing::Joining, command: None }
    }

    pub fn id(&self) -> u32 {
        self.node.id
    }

    pub fn is_member(&self) -> bool {
        self.standing == Standing::Member
    }

    /// Whether the process may exit because the node was removed or is being removed.
    pub(super) fn may_end(&self) -> bool {
        matches!(self.standing, Standing::Leaving | Standing::Gone)
    }

    /// Starts the removal of the guest.
    pub fn request_exit(&mut self) {
        self.standing = Standing::Leaving;
    }

    /// Polls the running command, or starts it.
    pub(super) fn step(&mut self, operator: &Operator) -> Result<Step> {
        let verb = match self.standing {
            Standing::Joining => "add-node",
            Standing::Leaving => "remove-node",
            Standing::Member => return Ok(Step::Joined),
            Standing::Gone => return Ok(Step::Left),
        };
        let ended = match &mut self.command {
            Some(Running(command)) => match command.try_wait()? {
                None => return Ok(Step::Waits),
                Some(status) => Some(status),
            },
            None => None,
        };
        self.command = None;
        if ended.is_some_and(|status| status.success()) {
            self.standing = if self.standing == Standing::Joining { Standing::Member } else { Standing::Gone };
            return self.step(operator);
        }
        let mut command = operator.command(&[verb, "--id", &self.node.id.to_string()])?;
        let command = command.spawn().with_context(|| format!("cannot run duolog cluster {verb}"))?;
        self.command = Some(Running(command));
        Ok(if ended.is_some() { Step::Again } else { Step::Waits })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The command may have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
