//! The benchmark `spec` runs scenarios from YAML files on real servers, and says why it leaves one out.

use std::fs;
use std::process::Command;

use dovetail_testkit::process::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

/// A scenario with 100 lists of one element.
fn scenario(declared_keys: u32, arguments: &str) -> String {
    let keys = "--key-minimum 1 --key-maximum 100 -c 2 -t 2";
    format!(
        "tested-groups: [list]
redis-topologies: [oss-standalone]
dbconfig:
  check: {{keyspacelen: {declared_keys}}}
  preload_tool:
    tool: memtier_benchmark
    arguments: --command 'LPUSH __key__ __data__' --command-key-pattern P -n 25 {keys}
clientconfig:
  tool: memtier_benchmark
  arguments: {arguments} {keys}
"
    )
}

#[test]
fn each_scenario_gets_its_dataset_or_a_reason() {
    let folder = TempDir::new().unwrap();
    let pop = "--command 'LPOP __key__' --command-key-pattern P -n 25";
    let scan = "--command 'SCAN 0' --scan-incremental-iteration -n 25";
    for (name, keys, arguments) in [
        ("pop-once", 100, pop),
        ("pop-again", 100, pop),
        ("scan", 100, scan),
        ("wrong-type", 100, "--ratio 0:1 -n 25"),
        ("wrong-count", 99, pop),
        ("unknown", 100, "--rate-limiting 5"),
    ] {
        let file = folder.path().join(format!("{name}.yml"));
        fs::write(file, scenario(keys, arguments)).unwrap();
    }
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args("spec suites=. seconds=100 cores=free server=dovetail,twin --peer".split(' '))
        .arg(format!("twin={PROGRAM} serve"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    for part in [
        "3 of 6 ran",
        "the option --rate-limiting",
        "100 keys instead of the declared 99",
        "INVALID, the server replied WRONGTYPE",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    // After the warm-up, each server pops the 75 elements that are left. Each has 32 bytes, and 39 as a reply.
    let is_full =
        |line: &&str| line.starts_with("pop-") && line.contains(" 75 ") && line.contains(" 39 ");
    assert_eq!(text.lines().filter(is_full).count(), 4, "{text}");
}

#[test]
fn repeats_give_enough_measurements_for_a_ranking() {
    let folder = TempDir::new().unwrap();
    let pop = "--command 'LPOP __key__' --command-key-pattern P -n 25";
    fs::write(folder.path().join("pop.yml"), scenario(100, pop)).unwrap();
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args(
            "spec suites=. seconds=100 repeats=5 cores=free server=dovetail,twin --peer".split(' '),
        )
        .arg(format!("twin={PROGRAM} serve"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        text.contains("1 of the 1 scenarios were measured 5 times"),
        "{text}"
    );
    // The five measurements share the 75 elements that the warm-up has left, so none of them pops an empty list.
    let is_full =
        |line: &&str| line.starts_with("pop") && line.contains(" 15 ") && line.contains(" 39 ");
    assert_eq!(text.lines().filter(is_full).count(), 2, "{text}");
}

#[test]
fn pattern_that_selects_no_scenario_is_refused() {
    let folder = TempDir::new().unwrap();
    let pop = scenario(100, "--command 'LPOP __key__' -n 25");
    fs::write(folder.path().join("pop.yml"), pop).unwrap();
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args("spec suites=. server=dovetail test=pop,push".split(' '))
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("test=push would have no effect"), "{error}");
}
