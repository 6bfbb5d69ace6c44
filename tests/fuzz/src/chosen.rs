//! The target that the environment chooses for the instrumented program.

use crate::{Target, export, targets};
use std::path::Path;
use std::sync::LazyLock;
use std::{env, process};

/// The target that `FUZZ_TARGET` names.
pub static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    let Some(target) = targets::all().into_iter().find(|target| target.name == name) else {
        eprintln!("FUZZ_TARGET must be one of: {}", targets::all().map(|target| target.name).join(", "));
        process::exit(2);
    };
    target
});

/// Prepares [`TARGET`]. With `FUZZ_EXPORT`, it writes the starting files and exits instead.
pub fn initialize() {
    if let Some(directory) = env::var_os("FUZZ_EXPORT") {
        for target in targets::all() {
            export(target, &Path::new(&directory).join(target.name)).expect("write the target's starting files");
        }
        process::exit(0);
    }
    // A target builds its fixtures on first use. libFuzzer would credit that coverage to an arbitrary input.
    for seed in (TARGET.seeds)() {
        (TARGET.run)(&seed);
    }
}
