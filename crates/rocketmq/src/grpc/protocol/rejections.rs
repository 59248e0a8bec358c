//! The errors that the request log names. Clients handle the others by themselves, or the audit log has them.

use duolog_broker::resources::Client;

use crate::metrics::Call;
use crate::proto::{Code, Status};

/// Logs the status of a request, if a person must act on it.
pub(crate) fn log(client: &Client, call: Call, status: &Status) {
    if is_logged(call, status.code()) {
        client.log_rejection(call.name(), status.code().as_str_name(), &status.message);
    }
}

fn is_logged(call: Call, code: Code) -> bool {
    match code {
        // Receipt handles and offsets expire.
        Code::InvalidReceiptHandle | Code::IllegalOffset => false,
        // The consumers of a paused group keep polling.
        Code::Forbidden => call == Call::SendMessage,
        // The first three digits are an HTTP status.
        _ => matches!(i32::from(code) / 100, 400 | 413 | 428 | 429 | 431 | 501 | 505),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routine_codes_are_not_logged() {
        for code in [Code::Ok, Code::MessageNotFound, Code::HaNotAvailable, Code::InvalidReceiptHandle, Code::Forbidden]
        {
            assert!(!is_logged(Call::ReceiveMessage, code), "{code:?}");
        }
        for code in [Code::IllegalMessageTag, Code::MessageBodyTooLarge, Code::TooManyRequests, Code::Forbidden] {
            assert!(is_logged(Call::SendMessage, code), "{code:?}");
        }
    }
}
