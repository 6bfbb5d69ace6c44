//! Selects the case files and cases to run.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

/// The files in `tests/conformance/cases`, followed by those that `CONFORMANCE_FILES` names.
pub(crate) fn case_files() -> Vec<PathBuf> {
    let mut files = toml_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conformance/cases"));
    files.extend(named());
    files
}

fn toml_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let paths = entries.map(|entry| entry.expect("the case directory is readable").path());
    let mut files: Vec<PathBuf> = paths.filter(|path| path.extension().is_some_and(|it| it == "toml")).collect();
    files.sort();
    files
}

fn named() -> Vec<PathBuf> {
    let Ok(list) = env::var("CONFORMANCE_FILES") else { return Vec::new() };
    let names = list.split([':', ',']).map(str::trim).filter(|name| !name.is_empty());
    names.map(|name| caller_directory().join(name)).collect()
}

/// The directory `cargo` was called in: cargo runs tests in the package directory.
fn caller_directory() -> PathBuf {
    env::var_os("PWD").map_or_else(|| env::current_dir().expect("the working directory exists"), PathBuf::from)
}

/// Whether `CONFORMANCE_CASE` selects this case.
pub(crate) fn is_wanted(name: &str) -> bool {
    let Ok(list) = env::var("CONFORMANCE_CASE") else { return true };
    list.split(',').map(str::trim).any(|wanted| match wanted.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == wanted,
    })
}
