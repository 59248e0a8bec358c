//! What all endpoints share: paths, errors, paging and configs.

use std::collections::BTreeMap;
use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The start of every path.
pub const PREFIX: &str = "/api/v1";

/// A request with this header never gets a `WWW-Authenticate` challenge, which would open a browser's login dialog.
pub const CONSOLE_HEADER: &str = "x-duolog-console";

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Writes a name as a path segment. It is percent-encoded. Clients drop the segments `.` and `..` even then, so these two, the
/// empty name and names that start with `~` get a leading `~`.
#[must_use]
pub fn segment(name: &str) -> String {
    let mark = if matches!(name, "" | "." | "..") || name.starts_with('~') { "~" } else { "" };
    format!("{mark}{}", utf8_percent_encode(name, ESCAPED))
}

/// The name in a percent-decoded path segment: the inverse of [`segment`].
#[must_use]
pub fn name_in(segment: &str) -> &str {
    segment.strip_prefix('~').unwrap_or(segment)
}

/// The body of every failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Error {
    pub code: ErrorCode,
    /// What happened, why, and what to do.
    pub message: String,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// The kind of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// 400: the request is malformed, or a value is not allowed.
    InvalidRequest,
    /// 401: the credentials are missing, wrong or expired.
    Unauthenticated,
    /// 403: the user lacks a permission, or the request comes from another site.
    Forbidden,
    /// 404.
    NotFound,
    /// 405.
    MethodNotAllowed,
    /// 409: the name is taken.
    AlreadyExists,
    /// 409: the present state does not allow the request.
    Conflict,
    /// 409: another operation must end first. Nothing was changed, so the request can be repeated.
    Busy,
    /// 413.
    TooLarge,
    /// 429.
    TooManyRequests,
    /// 500.
    Internal,
    /// 503: this node is recovering or loading its users. Nothing was changed, and another node may serve the request.
    NotReady,
    /// 503: a leader, a quorum or a node is missing. Nothing was changed, so the request can be repeated.
    Unavailable,
    /// 504: the outcome is unknown.
    TimedOut,
}

impl ErrorCode {
    /// The HTTP status.
    #[must_use]
    pub fn status(self) -> u16 {
        match self {
            Self::InvalidRequest => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::AlreadyExists | Self::Conflict | Self::Busy => 409,
            Self::TooLarge => 413,
            Self::TooManyRequests => 429,
            Self::Internal => 500,
            Self::NotReady | Self::Unavailable => 503,
            Self::TimedOut => 504,
        }
    }
}

/// Selects a range of a long list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Page {
    /// The number of rows to skip. Default: 0.
    pub skip: Option<u32>,
    /// The maximum number of rows. Default: all.
    pub limit: Option<u32>,
}

/// Selects one topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TopicFilter {
    /// Default: all topics.
    pub topic: Option<String>,
}

/// The configs of a topic or a consumer group, or the cluster's defaults for topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Configs {
    /// Every key, by name.
    pub configs: Vec<Config>,
}

/// A config with its effective value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Config {
    pub name: String,
    pub value: String,
    pub source: ConfigSource,
    /// What the config means.
    pub description: String,
}

/// Where the value of a config is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConfigSource {
    /// On the topic.
    Topic,
    /// On the consumer group.
    Group,
    /// In the cluster's defaults for topics.
    Cluster,
    /// Nowhere.
    Default,
}

/// Changes configs, all or none. The others keep their values.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterConfigs {
    /// `REPLICATION/FLUSH`, for a topic or the defaults. It stands for the configs `duolog.replication` and `duolog.flush`.
    pub durability: Option<String>,
    /// A value in milliseconds or bytes may have a unit, such as `7d` or `10GiB`.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The keys to reset to their defaults.
    #[serde(default)]
    pub delete: Vec<String>,
    /// Whether to validate the change and report its effects, without making it.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a change of configs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AlteredConfigs {
    /// As in [`Configs`]; unchanged after a dry run. Empty if the user may not describe them.
    pub configs: Vec<Config>,
    /// How the change weakens durability, deletes records or moves consumers. Empty if it does none of these.
    pub effects: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_survives_a_path() {
        for (name, expected) in [
            ("a.b-c", "a.b-c"),
            ("a/b c", "a%2Fb%20c"),
            ("%DLQ%g", "%25DLQ%25g"),
            ("..", "~.."),
            ("", "~"),
            ("~a", "~~a"),
        ] {
            assert_eq!(segment(name), expected);
            assert_eq!(name_in(&percent_encoding::percent_decode_str(expected).decode_utf8_lossy()), name);
        }
    }
}
