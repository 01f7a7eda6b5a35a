//! `miss-ratio` runs sweeps over many traces, which can be killed, resumed, split and joined.

use std::fs;
use std::process::{Command, Stdio};

use dovetail_testkit::process::TempDir;
use dovetail_testkit::until;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

/// A sampling policy and a deterministic one, in a cache that suits the traces of [`Lab::write_trace`].
const SWEEP: &str = "miss-ratio policy=lru,sieve cache=50 --rounds 2";

/// A folder in which the program runs.
struct Lab(TempDir);

impl Lab {
    /// Begins with `count` traces in the folder `traces`.
    fn with_traces(count: u64) -> Self {
        let lab = Self(TempDir::new().expect("a temporary folder"));
        fs::create_dir(lab.0.path().join("traces")).expect("the folder can be written");
        for number in 0..count {
            lab.write_trace(&format!("traces/{number}.txt"), number);
        }
        lab
    }

    /// Writes `300 + seed` requests for about 100 keys.
    fn write_trace(&self, name: &str, seed: u64) {
        let key = |index: u64| (index + seed).pow(3) % 1009 % 100;
        let lines = (0..300 + seed).map(|index| format!("{}\n", key(index)));
        self.write(name, &lines.collect::<String>());
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("the folder can be written");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.current_dir(self.0.path());
        command.args(line.split(' '));
        command
    }

    /// The standard output, or the error.
    fn run(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().expect("the program runs");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    /// The standard output, and the exported table with all results.
    fn export(&self, line: &str) -> (String, String) {
        let output = self.run(&format!("{line} --export paper")).expect(line);
        (output, self.read("paper/miss-ratio-results.csv"))
    }
}

#[test]
fn sweep_with_more_traces_than_open_files_is_summarized() {
    let lab = Lab::with_traces(40);
    let script = "ulimit -n 32 && exec \"$0\" miss-ratio policy=sieve baselines=fifo cache=50 traces=traces threads=3 \
        --rounds 1 --export paper > output";
    let mut shell = Command::new("sh");
    shell
        .current_dir(lab.0.path())
        .args(["-c", script, PROGRAM]);
    assert!(shell.status().unwrap().success());

    let output = lab.read("output");
    let csv = lab.read("paper/miss-ratio-results.csv");
    assert_eq!(csv.lines().count(), 1 + 40 * 2);
    assert!(output.contains("Read 40 of the traces as text"), "{output}");
    assert_eq!(
        lab.read("compare.html").matches("on-wide\"><svg").count(),
        1
    );
}

#[test]
fn names_of_files_and_columns_stay_text() {
    let lab = Lab::with_traces(1);
    lab.write_trace("traces/=1+1.TXT", 1);
    let rows: String = (0..300).map(|at| format!("{},1\n", at % 100)).collect();
    lab.write("traces/red.csv", &format!("key,\x1b[31mhost\n{rows}"));
    lab.write("traces/\x1b[2J.csv", "");

    let (output, csv) = lab.export(&format!("{SWEEP} traces=traces"));
    assert!(csv.contains("\n'=1+1,") && !csv.contains("\n="), "{csv}");
    assert!(output.contains("ignored: \\u{1b}[31mhost"), "{output}");
    assert!(!output.contains('\x1b'), "{output}");
    let error = lab.run(&format!("{SWEEP} trace=traces/\x1b[2J.csv"));
    assert!(
        error
            .unwrap_err()
            .contains("\\u{1b}[2J.csv: has no requests")
    );
}

#[test]
fn separator_that_a_message_asks_for_settles_the_columns() {
    let lab = Lab::with_traces(0);
    let rows = (0..300).map(|at| format!("{at};tile:{},{};5\n", at % 10, at / 10 % 10));
    lab.write("tiles.csv", &rows.collect::<String>());

    let line = format!("{SWEEP} trace=tiles.csv columns=2");
    assert!(lab.run(&line).unwrap_err().contains("separator=semicolon"));
    let output = lab.run(&format!("{line} separator=semicolon")).unwrap();
    assert!(output.contains("300 requests for 100 objects"), "{output}");
}

#[test]
fn bad_traces_are_skipped_unless_there_is_no_other() {
    let lab = Lab::with_traces(2);
    let scan: String = (0..200).map(|block| format!("{block}\n")).collect();
    lab.write("traces/scan.txt", &scan);
    lab.write("traces/short.txt", "1\n2\n1\n");
    lab.write("traces/torn.dvt", "DVTRACE1");

    let (output, csv) = lab.export(&format!("{SWEEP} traces=traces warm-up=10"));
    assert_eq!(csv.lines().count(), 1 + 2 * 4);
    for name in ["scan", "short", "torn"] {
        assert!(
            output.contains(&format!("Warning: skipped {name}: ")),
            "{output}"
        );
        assert!(
            lab.read("compare.html")
                .contains(&format!("skipped {name}: "))
        );
    }

    let error = lab
        .run(&format!("{SWEEP} trace=traces/scan.txt"))
        .unwrap_err();
    assert!(
        error.contains("\nError: traces/scan.txt: no key repeats"),
        "{error}"
    );
}

#[test]
fn killed_sweep_can_be_viewed_and_resumes_without_reading_finished_traces() {
    // Opening a pipe blocks, so the sweep stops before its second trace.
    let lab = Lab::with_traces(1);
    let pipe = lab.0.path().join("traces/1.txt");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let line = format!("{SWEEP} traces=traces --json out.json");
    let mut command = lab.command(&format!("{line} threads=1"));
    let mut sweep = command.stdout(Stdio::null()).spawn().unwrap();
    let has_first_trace =
        || Ok((lab.read("out.json").matches("\"round\":").count() == 8).then_some(()));
    let saved = until("the first trace is saved", has_first_trace);
    let second_job = lab.run(&line);
    sweep.kill().unwrap();
    sweep.wait().unwrap();
    saved.unwrap();
    assert!(
        second_job
            .unwrap_err()
            .contains("another process is writing")
    );

    let partial = lab.run("compare out.json").unwrap();
    assert!(
        partial.contains("INCOMPLETE: the sweep has not finished"),
        "{partial}"
    );
    fs::remove_file(&pipe).unwrap();
    lab.write_trace("traces/1.txt", 1);
    let output = lab.run(&line).unwrap();
    let (progress, report) = output.split_once("Servers:").unwrap();
    assert!(
        progress.contains("Read 1 as") && !progress.contains("Read 0 as"),
        "{progress}"
    );
    assert!(!report.contains("INCOMPLETE"), "{report}");
}

#[test]
fn sweep_that_is_split_and_extended_exports_the_same_table_as_one_run() {
    let lab = Lab::with_traces(4);
    let job = |shard| format!("{SWEEP} traces=traces shard={shard}/2 --json {shard}.json");
    lab.run(
        &job(1)
            .replace("lru,sieve", "sieve")
            .replace("rounds 2", "rounds 1"),
    )
    .unwrap();
    lab.run(&job(1)).unwrap();
    lab.run(&job(2)).unwrap();

    let whole = lab.export(&format!("{SWEEP} traces=traces threads=1")).1;
    assert_eq!(whole.lines().count(), 1 + 4 * 4);
    let traces = lab.read("paper/miss-ratio-traces.csv");
    assert_eq!(lab.export("compare 2.json 1.json").1, whole);
    assert_eq!(lab.read("paper/miss-ratio-traces.csv"), traces);
}

#[test]
fn changed_trace_is_replayed_again() {
    let lab = Lab::with_traces(2);
    let line = format!("{SWEEP} traces=traces --json out.json");
    lab.run(&line).unwrap();
    lab.write_trace("traces/1.txt", 7);

    let (output, csv) = lab.export(&line);
    assert!(
        output.contains("Read 1 as") && lab.read("out.json.old").contains("\"requests\":301"),
        "{output}"
    );
    assert_eq!(csv, lab.export(&format!("{SWEEP} traces=traces")).1);
}

#[test]
fn missing_repeated_and_foreign_shards_are_reported() {
    // The third shard has no trace.
    let lab = Lab::with_traces(2);
    for (shard, rest) in [
        (1, "a.json"),
        (1, "again.json"),
        (3, "c.json"),
        (2, "other.json --seed 2"),
    ] {
        lab.run(&format!(
            "{SWEEP} traces=traces shard={shard}/3 --json {rest}"
        ))
        .unwrap();
    }

    let output = lab.run("compare c.json a.json").unwrap();
    assert!(
        output.contains("of 3 shards, these are missing: 2."),
        "{output}"
    );
    for (file, part) in [
        ("again", "shard 1/3 is included already"),
        ("other", "a shard of another sweep"),
    ] {
        let error = lab.run(&format!("compare a.json {file}.json")).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn traces_from_different_machines_are_joined_without_cpu_times() {
    let lab = Lab::with_traces(2);
    for name in ["0", "1"] {
        lab.run(&format!(
            "{SWEEP} trace=traces/{name}.txt --json {name}.json"
        ))
        .unwrap();
    }
    assert!(
        lab.run("compare 0.json 1.json")
            .unwrap()
            .contains("CPU time per request")
    );

    lab.write(
        "1.json",
        &lab.read("1.json").replace("\"cores\":", "\"cores\":1"),
    );
    let (output, csv) = lab.export("compare 0.json 1.json");
    assert_eq!(csv.lines().count(), 1 + 2 * 4);
    assert!(
        output.contains("CPU times are left out") && !output.contains("CPU time per request"),
        "{output}"
    );
}

#[test]
fn cache_size_is_a_percentage_a_number_of_objects_or_bytes() {
    // FIFO hits in a loop only if all 100 objects fit.
    let lab = Lab::with_traces(1);
    let lines: String = (0..100).map(|key| format!("{key},1024\n")).collect();
    lab.write("sized.csv", &format!("key,size\n{}", lines.repeat(2)));
    let line = "miss-ratio policy=fifo baselines=none --rounds 1";
    let csv = lab
        .export(&format!(
            "{line} trace=sized.csv cache=100kb,99kb,100,99,100%,99%"
        ))
        .1;
    let columns = |line: &str| {
        let cells = Vec::from_iter(line.split(','));
        [1, 7, 8, 10].map(|column| cells[column]).join(" ")
    };
    let expected = [
        "99% 100 100 101376",
        "100% 50 50 102400",
        "99 100  99",
        "100 50  100",
        "99kb 100 100 101376",
        "100kb 50 50 102400",
    ];
    assert_eq!(Vec::from_iter(csv.lines().skip(1).map(columns)), expected);

    for (size, part) in [("64mb", "has no sizes"), ("10", "did you mean 10%?")] {
        let error = lab
            .run(&format!("{line} trace=traces/0.txt cache={size}"))
            .unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}
