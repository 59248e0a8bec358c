//! Rebuilds a release when a file is added to `dist` or removed from it. The quick build reads `dist` at run time.

fn main() {
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    println!("cargo::rerun-if-changed={}", if is_release { "dist" } else { "build.rs" });
}
