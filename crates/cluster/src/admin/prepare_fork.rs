//! The call with which a parent's leader shortens the pause of a split.

use std::time::Duration;

use duolog_node::blocking;
use duolog_types::split::SplitIntent;
use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, AdminService};
use crate::control::calls::{Call, CallOptions, CallResult};

/// Makes a replica of the parent link its log files and flush its state.
#[derive(Serialize, Deserialize)]
pub(crate) struct PrepareFork(pub(crate) SplitIntent);

impl Call for PrepareFork {
    const NAME: &'static str = "admin.prepare_fork";
    type Service = AdminService;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(5))
    }

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let forks = service.0.forks.clone();
        let parent = service.group(self.0.parent)?;
        let prepared = blocking(move || forks.prepare(&parent.cell, &self.0)).await;
        prepared.map_err(|error| AdminError::Unavailable(error.to_string()))
    }
}
