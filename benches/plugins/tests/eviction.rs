//! The comparison `eviction` sets the strategies apart at its defaults, and tells a recorded queue from a cache.

use std::fs;
use std::process::Command;

use dovetail_testkit::process::TempDir;

/// The output of one round. The file `app.txt` has the `recording`.
fn run(params: &str, recording: &str) -> String {
    let folder = TempDir::new().expect("a folder can be made");
    fs::write(folder.path().join("app.txt"), recording).expect("the folder can be written");
    let output = Command::new(env!("CARGO_BIN_EXE_dovetail-plugins"))
        .current_dir(folder.path())
        .args(format!("eviction {params} rate=1M cores=free --rounds 1").split(' '))
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the output is text")
}

/// Whether the policy has refused writes, and whether it has lost permanent keys.
fn harm(text: &str, policy: &str) -> [bool; 2] {
    let mut table = text.lines().skip_while(|line| !line.contains("  refuse"));
    let line = table.find(|line| line.starts_with(policy)).expect(text);
    let mut cells = line
        .rsplit("   ")
        .map(str::trim)
        .filter(|cell| !cell.is_empty());
    [(); 2].map(|()| !["none", "no"].contains(&cells.next().expect(text)))
}

#[test]
fn volatile_strategies_evict_and_spare_the_permanent_keys() {
    let text = run("requests=2k bytes=8k share=20", "");

    assert_eq!(harm(&text, "noeviction"), [true, false], "{text}");
    for name in ["lru", "random", "ttl", "two-choices"] {
        assert_eq!(
            harm(&text, &format!("volatile-{name}")),
            [false, false],
            "{text}"
        );
    }
    for name in ["lru", "random", "two-choices"] {
        assert_eq!(
            harm(&text, &format!("allkeys-{name}")),
            [false, true],
            "{text}"
        );
    }
}

#[test]
fn recorded_queue_must_not_be_evicted() {
    let jobs = (0..1000)
        .map(|job| format!("{job}.000000 [0 lua] \"HSET\" \"job:{job}\" \"data\" \"x\"\n"));
    let text = run(
        "workload=app.txt policy=noeviction,lru",
        &String::from_iter(jobs),
    );

    assert!(text.contains("Use noeviction"), "{text}");
    assert!(
        text.contains("\n    maxmemory-policy noeviction\n"),
        "{text}"
    );
    assert!(!text.contains("permanent"), "{text}");
    assert!(text.contains("written: eviction.html"), "{text}");
    assert_eq!(harm(&text, "noeviction"), [true, false], "{text}");
    assert_eq!(harm(&text, "allkeys-lru"), [false, true], "{text}");
}

#[test]
fn screen_of_a_trace_file_comes_first_and_says_how_it_was_read() {
    let text = run(
        "trace=app.txt policy=lru share=10000",
        &"1\n2\n3\n".repeat(9),
    );

    assert!(text.starts_with("No verdict"), "{text}");
    assert_eq!(text.matches("as text").count(), 1, "{text}");
}
