//! The errors that a client would misread. Such a request gets no response, and the client handles the timeout.

use super::codes;
use super::command::Command;

const QUERY_CONSUMER_OFFSET: i32 = 14;
const CONSUMER_SEND_MSG_BACK: i32 = 36;
const GET_CONSUMER_LIST_BY_GROUP: i32 = 38;
const GET_ROUTEINFO_BY_TOPIC: i32 = 105;
/// The version number of the Java client 5.1.0.
const JAVA_5_1: i32 = 433;

/// Whether a response with this code must be withheld. Sources: the Java client 4.9.8 and the Go client 2.1.2.
pub(crate) fn is_withheld(request: &Command, code: i32) -> bool {
    match request.code {
        _ if code == codes::SUCCESS => false,
        // Go takes any response for a success, and commits past the message.
        CONSUMER_SEND_MSG_BACK => request.is_from_go(),
        // Go takes an error for an empty group, and gives up its queues.
        GET_CONSUMER_LIST_BY_GROUP => request.is_from_go(),
        // Java 4 takes any error for a group without an offset, and skips to the end of the queue.
        QUERY_CONSUMER_OFFSET => code != codes::QUERY_NOT_FOUND && !request.is_from_go() && request.version < JAVA_5_1,
        // A client tries its next name server only after a timeout.
        GET_ROUTEINFO_BY_TOPIC => code == codes::SERVICE_NOT_AVAILABLE,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remoting::protocol::command::Kind;

    #[test]
    fn only_misread_errors_are_withheld() {
        let go = ("GO", 317);
        let java_4 = ("JAVA", 409);
        let java_5 = ("JAVA", 513);
        for ((language, version), request, code, expected) in [
            (go, 36, codes::SERVICE_NOT_AVAILABLE, true),
            (go, 36, codes::SUCCESS, false),
            (java_4, 36, codes::SERVICE_NOT_AVAILABLE, false),
            (go, 38, codes::SYSTEM_ERROR, true),
            (java_4, 14, codes::NO_PERMISSION, true),
            (java_4, 14, codes::QUERY_NOT_FOUND, false),
            (java_5, 14, codes::SERVICE_NOT_AVAILABLE, false),
            (java_5, 105, codes::SERVICE_NOT_AVAILABLE, true),
            (java_5, 105, codes::TOPIC_NOT_EXIST, false),
            (go, 10, codes::SERVICE_NOT_AVAILABLE, false),
        ] {
            let command = Command { language: language.into(), version, ..Command::new(Kind::Request, request) };
            assert_eq!(is_withheld(&command, code), expected, "{language} {version}: {request} gets {code}");
        }
    }
}
