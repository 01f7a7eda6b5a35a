//! Runs `compare` with the `PROGRAM` of the test, and reads its record.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use dovetail_bench::backends::poller::{AUTO, POLLERS, choose};

use crate::PROGRAM;

/// An empty folder.
pub(crate) fn folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join(env!("CARGO_PKG_NAME"))
        .join(name);
    fs::remove_dir_all(&folder).ok();
    fs::create_dir_all(&folder).expect("the folder can be written");
    folder
}

/// Runs one round of `compare` in a folder. Returns the record, or the error.
pub(crate) fn compare(folder: &Path, params: &str, more: &[&str]) -> Result<String, String> {
    let output = Command::new(PROGRAM)
        .current_dir(folder)
        .args(["compare", "--rounds", "1", "--json", "record.json"])
        .args(params.split(' '))
        .args(more)
        .output()
        .expect("the program runs");
    if output.status.success() {
        Ok(read(folder, "record.json"))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

pub(crate) fn read(folder: &Path, name: &str) -> String {
    String::from_utf8_lossy(&fs::read(folder.join(name)).expect(name)).into_owned()
}

/// Checks that each system has a value, and that nothing has failed. `POLLER` stands for the server's default.
pub(crate) fn assert_measured(record: &str, systems: &[&str]) {
    let poller = choose(POLLERS, AUTO).expect("a poller works").entry.name;
    for system in systems {
        let system = system.replace("POLLER", poller);
        assert!(
            record.contains(&format!("\"system\":\"{system}\"")),
            "{record}"
        );
    }
    assert!(record.contains("\"remarks\":[]"), "{record}");
}

/// Writes a trace that asks for each of 100 keys in turn, and `times` times for all.
pub(crate) fn write_trace(folder: &Path, name: &str, times: usize) {
    let keys: String = (0..100).map(|key| format!("0,k{key}\n")).collect();
    fs::write(folder.join(name), keys.repeat(times)).expect("the folder can be written");
}
