//! The attribute `duolog_simulator::scenario`. An attribute needs a crate of its own.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Marks a test that runs in virtual time. The function may be `async`.
#[proc_macro_attribute]
pub fn scenario(_: TokenStream, function: TokenStream) -> TokenStream {
    let mut signature: Vec<TokenTree> = function.into_iter().collect();
    let body = signature.pop().expect("a function has a body");
    signature.retain(|token| !matches!(token, TokenTree::Ident(word) if word.to_string() == "async"));
    let future = Group::new(Delimiter::Parenthesis, prefixed("async", [body]));
    let call = Group::new(Delimiter::Brace, prefixed("::duolog_simulator::run_scenario", [future.into()]));
    prefixed("#[test]", signature.into_iter().chain([call.into()]))
}

fn prefixed(code: &str, rest: impl IntoIterator<Item = TokenTree>) -> TokenStream {
    code.parse::<TokenStream>().expect("valid tokens").into_iter().chain(rest).collect()
}
