//! Runs `eviction` with the `PROGRAM` of the test, and reads its screen.

use std::fs;
use std::process::Command;

use dovetail_testkit::process::TempDir;

use crate::PROGRAM;

/// The output of one round. The file `app.txt` has the `recording`.
pub(crate) fn run(params: &str, recording: &str) -> String {
    run_in(
        &TempDir::new().expect("a folder can be made"),
        params,
        recording,
    )
}

pub(crate) fn run_in(folder: &TempDir, params: &str, recording: &str) -> String {
    fs::write(folder.path().join("app.txt"), recording).expect("the folder can be written");
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args(format!("eviction {params} rate=1M cores=free --rounds 1").split(' '))
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the output is text")
}

/// Whether the policy has refused writes, and whether it has lost permanent keys.
pub(crate) fn harm(text: &str, policy: &str) -> [bool; 2] {
    let mut table = text.lines().skip_while(|line| !line.contains("  refuse"));
    let line = table.find(|line| line.starts_with(policy)).expect(text);
    let mut cells = line
        .rsplit("   ")
        .map(str::trim)
        .filter(|cell| !cell.is_empty());
    [(); 2].map(|()| !["none", "no"].contains(&cells.next().expect(text)))
}
