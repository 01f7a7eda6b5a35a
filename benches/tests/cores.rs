//! The cores that a run takes, and what it says if another program uses them.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::Value;
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

/// A core that this test may use, other than 0 if possible. `None` if nothing can be pinned.
fn allowed_core() -> Option<String> {
    Command::new("taskset").arg("-V").output().ok()?;
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let list = lines.find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let first = list.trim().split([',', '-']).next()?;
    let last = list.trim().rsplit([',', '-']).next()?;
    // Some kernels also list the empty slots of a virtual machine.
    let is_online = fs::read_to_string("/proc/stat")
        .ok()?
        .contains(&format!("cpu{last} "));
    Some(if is_online { last } else { first }.to_owned())
}

/// Runs a round under `taskset`, and returns its line of the results.
fn line_on(core: &str, params: &str) -> Value {
    let folder = TempDir::new().expect("a folder can be made");
    let output = Command::new("taskset")
        .current_dir(&folder)
        .args([
            "-c",
            core,
            PROGRAM,
            "requests",
            "server=dovetail",
            "keys=100",
        ])
        .args(params.split(' '))
        .args(["--rounds", "1", "--json", "run.json"])
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    let text = fs::read(folder.path().join("run.json")).expect("a record");
    let record: Value = serde_json::from_slice(&text).expect("it is JSON");
    record["sections"][0]["rows"][0]["lines"][0].clone()
}

#[test]
fn run_stays_on_its_allowed_core_and_notices_a_program_there() {
    let Some(core) = allowed_core() else { return };
    let has_ended = AtomicBool::new(false);
    let line = thread::scope(|scope| {
        // The server and the generator are two threads, so these get at least half of the core.
        for _ in 0..2 {
            scope.spawn(|| {
                let path = fs::read_link("/proc/thread-self").unwrap();
                let mut pin = Command::new("taskset");
                pin.args(["-c", "-p", &core]).arg(path.file_name().unwrap());
                assert!(pin.output().unwrap().status.success());
                while !has_ended.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let line = scope
            .spawn(|| line_on(&core, "cores=shared seconds=0.7"))
            .join();
        has_ended.store(true, Ordering::Relaxed);
        line.unwrap()
    });

    assert_eq!(
        [&line["server_cores"], &line["client_cores"]],
        [core.as_str(); 2]
    );
    assert!(line["other_load"].as_f64().unwrap() > 15.0, "{line}");
}
