//! The files of the web console. The sources are in `web`.
//!
//! A release and an installed binary contain the files, which `build.rs` builds. For the quick build, `cargo xtask`
//! builds them into `dist`. That build reads them on each request, so a change needs no compilation.

use std::borrow::Cow;

/// The name of the console's only page.
pub const INDEX: &str = "index.html";

/// Replaces the page in a quick build whose checkout has moved, or has an empty `dist`.
const NOT_BUILT: &str = "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Duolog</title>\
    <h1>This binary has no console</h1>\
    <p>The quick build reads the console from its checkout. Run <code>cargo xtask up</code> there.</p></html>";

// Declares `Dist`, which has the built files.
include!(concat!(env!("OUT_DIR"), "/dist.rs"));

/// One file of the console.
#[derive(Debug)]
pub struct Asset {
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The contents.
    pub bytes: Cow<'static, [u8]>,
    /// The value of the `ETag` header, with its quotes.
    pub etag: String,
}

/// Returns the file with this path below `dist`, such as `assets/console.js`. [`INDEX`] always exists.
#[must_use]
pub fn asset(path: &str) -> Option<Asset> {
    let content_type = match path.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" => "text/plain; charset=utf-8",
        "svg" => "image/svg+xml",
        "woff2" => "font/woff2",
        _ => return None,
    };
    let (bytes, version) = match Dist::get(path) {
        Some(file) => (file.data, hex::encode(&file.metadata.sha256_hash()[..16])),
        None if path == INDEX => (Cow::Borrowed(NOT_BUILT.as_bytes()), "not-built".to_owned()),
        None => return None,
    };
    Some(Asset { content_type, bytes, etag: format!("\"{version}\"") })
}
