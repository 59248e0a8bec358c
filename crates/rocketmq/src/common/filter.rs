//! Tag expressions.

use duolog_broker::api::messages::Filter;

/// Parses `a || b` as `FilterAPI` of RocketMQ 5.5.0 does: `*` means all only when it is the whole expression.
pub(crate) fn tag_filter(text: &str) -> Result<Filter, &'static str> {
    if text.is_empty() || text == "*" {
        return Ok(Filter::All);
    }
    if text.split("||").all(str::is_empty) {
        return Err("the tag expression has no tag: expected \"a||b\" or \"*\"");
    }
    let tags = text.split("||").map(|tag| tag.trim_matches(|c| c <= ' ')).filter(|tag| !tag.is_empty());
    Ok(Filter::Tags(tags.map(str::to_owned).collect()))
}
