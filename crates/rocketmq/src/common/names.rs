//! RocketMQ's rules for the names of topics and groups.

/// Validates a name. `what` describes its owner in the error.
pub(crate) fn check(name: &str, what: &str, bytes_max: usize) -> Result<(), String> {
    if name.is_empty() {
        return Err(format!("the {what} has no name"));
    }
    if name.len() > bytes_max {
        return Err(format!("the name of the {what} has {} bytes: expected at most {bytes_max}", name.len()));
    }
    match name.chars().find(|character| !is_legal(*character)) {
        Some(found) => Err(format!(
            "the name of the {what} contains {found:?}: expected letters, digits, '%', '|', '_', '-' and '.'"
        )),
        None => Ok(()),
    }
}

fn is_legal(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '%' | '|' | '_' | '-' | '.')
}
