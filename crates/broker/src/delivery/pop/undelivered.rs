//! Drop guard for deliveries whose request is cancelled before the response.

use duolog_leader::pop::PopQueue;
use duolog_record::group::GroupId;

use super::ack::{make_visible, postpone};
use crate::delivery::PopService;
use crate::message::ReceiptHandle;

/// Messages acquired for a pending response. If the request is dropped they are released; automatic renewal would
/// otherwise keep them invisible as long as the client lives.
///
/// Messages of an earlier response stay invisible for the requested time instead: the client may have that response,
/// and this request may have outlived the client's timeout.
pub(crate) struct Undelivered<'a> {
    service: &'a PopService,
    group: &'a GroupId,
    /// Each with its invisible time in milliseconds if it was in an earlier response.
    receipts: Vec<(ReceiptHandle, Option<u64>)>,
}

impl<'a> Undelivered<'a> {
    pub(crate) fn new(service: &'a PopService, group: &'a GroupId) -> Self {
        Self { service, group, receipts: Vec::new() }
    }

    pub(crate) fn extend(&mut self, receipts: impl Iterator<Item = ReceiptHandle>) {
        self.receipts.extend(receipts.map(|receipt| (receipt, None)));
    }

    /// Adds messages that were in an earlier response.
    pub(crate) fn extend_again(&mut self, receipts: impl Iterator<Item = ReceiptHandle>, invisible_ms: u64) {
        self.receipts.extend(receipts.map(|receipt| (receipt, Some(invisible_ms))));
    }

    /// Disarms the guard: the response is being returned, or nothing is in flight.
    pub(crate) fn disarm(&mut self) {
        self.receipts.clear();
    }
}

impl Drop for Undelivered<'_> {
    fn drop(&mut self) {
        let receipts = std::mem::take(&mut self.receipts);
        let (false, Ok(runtime)) = (receipts.is_empty(), tokio::runtime::Handle::try_current()) else { return };
        let service = self.service.clone();
        let group = self.group.clone();
        runtime.spawn(async move {
            // In reverse, so that no remaining message follows a released one.
            for (receipt, invisible_ms) in receipts.into_iter().rev() {
                let moved = match invisible_ms {
                    Some(ms) => postpone(&service, &group, receipt, ms, PopQueue::move_message).await,
                    None => make_visible(&service, &group, receipt).await,
                };
                if let Err(error) = moved {
                    tracing::debug!(consumer_group = %group, %error, "failed to release an undelivered message");
                }
            }
        });
    }
}
