//! Exports the symbols of `interpose.rs` for dynamic lookup at run time.

fn main() {
    println!("cargo:rustc-link-arg-bins=-rdynamic");
    println!("cargo:rerun-if-changed=build.rs");
}
