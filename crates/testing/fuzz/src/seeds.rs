//! Seed inputs. They are valid, so that fuzzing starts past the first checks.

use std::path::Path;
use std::{env, fs};

/// The variable that names the directory for a target's seeds. If it is unset, no seeds are written.
pub const SEEDS_VARIABLE: &str = "DUOLOG_FUZZ_SEEDS";

/// A descriptive name and an input.
pub type Seed = (String, Vec<u8>);

/// Writes the seeds to the directory in [`SEEDS_VARIABLE`].
///
/// # Panics
/// When the directory cannot be written.
pub fn write(seeds: Vec<Seed>) {
    let Some(dir) = env::var_os(SEEDS_VARIABLE) else { return };
    let dir = Path::new(&dir);
    fs::create_dir_all(dir).expect("the directory of seeds can be created");
    for (name, input) in seeds {
        fs::write(dir.join(&name), input).unwrap_or_else(|error| panic!("seed {name} cannot be written: {error}"));
    }
}
