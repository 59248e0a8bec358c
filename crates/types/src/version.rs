//! The version of this build.

/// The version. An unoptimized build has the build metadata `quick`, as in `0.1.0+quick`.
pub const VERSION: &str =
    if cfg!(debug_assertions) { concat!(env!("CARGO_PKG_VERSION"), "+quick") } else { env!("CARGO_PKG_VERSION") };

/// Returns the notice for users if `version` is that of a quick build.
#[must_use]
pub fn quick_build_notice(version: &str) -> Option<&'static str> {
    version
        .ends_with("+quick")
        .then_some("the quick build is not optimized: to measure, use `cargo xtask up --release`")
}
