//! `duolog chaos` has the flags of every release (`docs/reference/compatibility.md`).

#[path = "../../../../crates/server/tests/integration/released_names/list.rs"]
mod list;

use std::process::Command;

#[test]
fn flags() {
    let help = Command::new(env!("CARGO_BIN_EXE_duolog-chaos")).arg("--help").output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    // The description of an option is indented further than its flags.
    let options = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      -"));
    let flags = options.flat_map(|line| line.split([' ', ',']).filter(|word| word.starts_with('-')));
    list::assert_kept("chaos-flags", &flags.map(|flag| format!("duolog chaos {flag}")).collect());
}
