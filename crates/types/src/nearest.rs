//! "Did you mean …?" suggestions.

/// The known word with the smallest edit distance to `word`; `None` if that exceeds `edits_max`. Ties go to the first
/// in alphabetical order.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>, edits_max: usize) -> Option<&'a str> {
    let candidates = known.into_iter().map(|known| (strsim::levenshtein(known, word), known));
    candidates.filter(|(distance, _)| *distance <= edits_max).min().map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smallest_edit_distance_wins_within_limit() {
        let known = ["flush", "fetch", "broker"];
        for (word, expected) in [
            ("flush", Some("flush")),
            ("fluhs", Some("flush")),
            ("fetsh", Some("fetch")),
            ("brok", Some("broker")),
            ("x", None),
        ] {
            assert_eq!(nearest(word, known, 2), expected, "{word}");
        }
    }
}
