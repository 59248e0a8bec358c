//! Except for the limits, the expected results are those of RE2/J 1.8, which Kafka 4.4 uses.

use super::*;

#[test]
fn syntax_is_that_of_re2() {
    for (expression, matching, other) in [
        (r"a|b", "b", "ab"),
        (r"orders[\w-.]+", "orders-eu.1", "orders%"),
        (r"[a-z\d-_.]+", "a-1_", "A"),
        (r"[a-c-e]", "-", "d"),
        (r"[+--]", ",", "."),
        (r"[]a-]+", "]-a", "b"),
        (r"[[a]+", "[a", "]"),
        (r"[a&&b~~]+", "a&b~", "c"),
        (r"[^\W_]", "a", "_"),
        (r"[[:alpha:]-.][[:^digit:]]", "-a", "-1"),
        (r"[^\d\D]|a", "a", "1"),
        (r"\Qa.b\E+", "a.bb", "axb"),
        (r"\Qa)", "a)", "a"),
        (r"\pL\p{Greek}\P{Lu}\p{^N}\p{Any}", "äβa-1", "äbA-1"),
        (r"a{,2}{x}{01}", "a{,2}{x}{01}", "aa"),
        (r"a{2}b{1,}?c{0,1}", "aabb", "abc"),
        (r"\<a\>\_", "<a>_", "a_"),
        (r"\101\x42\x{43}", "ABC", "abc"),
        (r"((?i)a[^b])c", "Axc", "ABc"),
        (r"(?ii:a(?-i)b)c", "Abc", "AbC"),
        (r"(?P<1>a)(?<b>b)(?)", "ab", "a"),
        (r"(?s:.).", "\na", "a\n"),
        (r"(?m)\Aa$\s^b\b\z", "a\nb", "a b"),
    ] {
        let pattern = Pattern::new(expression).expect(expression);
        assert!(pattern.is_match(matching) && !pattern.is_match(other), "{expression}");
    }
}

#[test]
fn other_syntax_is_rejected() {
    let invalid = r"a[ [] (a a)(b *a a|* a** a++ a{2}{3} a{2,1} a{1001} [b-a] [a-\d] [[:x:]] \p{Nothing} \1 \e \Z \u0041 \x4
        \x{+41} a\ (?=a) (?<!a)b (?x)a (?i-)a (?<n>a)(?<n>b)";
    for expression in invalid.split_whitespace() {
        assert!(Pattern::new(expression).is_none(), "{expression}");
    }
}

#[test]
fn size_is_limited() {
    for expression in ["(a{1000}){1000}".to_owned(), "(?i)".repeat(5_000), r"\p{Zl}".repeat(33)] {
        assert!(Pattern::new(&expression).is_none());
    }
    assert!(Pattern::new(&r"\p{Zl}".repeat(32)).is_some());
    assert!(Pattern::new(r"[\w.-]{1,249}").is_some());
}
