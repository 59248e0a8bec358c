//! The check that users never see Rust's debug format. It reads real output, because the `Display` of a library's error
//! may contain that format too.

/// Panics if a line has a value such as `Some(1)` or `Mark { term: 1 }`. The log lines of openraft are exempt.
#[track_caller]
pub fn assert_no_debug_format(output: &str) {
    let found =
        output.lines().find(|line| has_debug_format(line) && !line.contains("openraft::") && !line.contains("DEBUG"));
    assert_eq!(found, None, "the output has Rust's debug format");
}

fn has_debug_format(line: &str) -> bool {
    line.match_indices('(').chain(line.match_indices(" { ")).any(|(position, _)| {
        let name = line[..position].rsplit(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
        name.starts_with(char::is_uppercase) && name.contains(char::is_lowercase)
    })
}

#[test]
fn only_rust_values_are_found() {
    assert!(["leader: Some(1)", "to=[NodeId(2)]", "at Mark { term: 1 }"].into_iter().all(has_debug_format));
    assert!(!["Broken pipe (os error 32)", "an http(s) URL", "task{name=a}: [0, 1]"].into_iter().any(has_debug_format));
}
