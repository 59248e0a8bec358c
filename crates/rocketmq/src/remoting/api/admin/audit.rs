//! The audit events of administrative requests, on the node that the client talks to.

use duolog_security::audit::{Change, Outcome, Text};
use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::Result;
use crate::remoting::protocol::json::broker_name;
use crate::remoting::request::Request;

/// The header fields that are logged. Others may be credentials.
const FIELDS: &[&str] = &[
    "topic",
    "readQueueNums",
    "writeQueueNums",
    "perm",
    "group",
    "groupName",
    "consumerGroup",
    "srcGroup",
    "destGroup",
    "cleanOffset",
    "removeOffset",
    "queueId",
    "offset",
    "timestamp",
    "isForce",
    "clientId",
    "msgId",
    "username",
    "subject",
    "resource",
];

/// Logs a request with the outcome of its `response`.
pub(in crate::remoting::api) fn audited<'a>(
    request: &'a Request,
    response: BoxFuture<'a, Result<Command>>,
) -> BoxFuture<'a, Result<Command>> {
    if request.is_forwarded() {
        return response;
    }
    Box::pin(async move {
        let mut change = Change::new(&request.origin.session, request.name);
        change.values.field("broker", broker_name(request.broker_group()));
        add_values(&request.command, &mut change.values);
        let response = response.await;
        let code = response.as_ref().map_or_else(|error| error.code, |response| response.code);
        let outcome = match code {
            codes::SUCCESS => Outcome::Succeeded,
            // A timeout has this code.
            codes::SYSTEM_ERROR => Outcome::Unknown,
            _ => Outcome::Failed,
        };
        if code != codes::SUCCESS {
            change.errors.field("code", code);
        }
        change.finish(outcome);
        response
    })
}

fn add_values(command: &Command, values: &mut Text) {
    for name in FIELDS {
        if let Some(value) = command.optional_text(name) {
            values.field(name, value);
        }
    }
    for attribute in command.optional_text("attributes").unwrap_or_default().split_terminator(',') {
        match attribute.split_once('=') {
            Some((key, value)) => values.config(key, Some(value)),
            None if attribute.starts_with('-') => values.config(attribute, None),
            None => {}
        }
    }
    // The request is not authorized yet, and parsed JSON takes much more memory than its text.
    if command.body.len() > Text::BYTES_MAX {
        values.field("body_bytes", command.body.len());
    } else if let Some(body) = command.json::<Value>().ok().filter(Value::is_object) {
        values.json(body);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_no_credentials() {
        let command = Command::success()
            .with("username", "shown")
            .with("Signature", "classified")
            .with("attributes", "+message.type=shown,+pin=classified")
            .with_body(r#"{"userType": "shown", "password": "classified"}"#);
        let mut values = Text::default();
        add_values(&command, &mut values);
        assert_eq!(["shown", "classified"].map(|word| values.as_str().matches(word).count()), [3, 0], "{values:?}");
    }
}
