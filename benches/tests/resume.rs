//! Any sweep can be killed, resumed, extended, reordered and split, and has the same rows each time.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use dovetail_testkit::process::TempDir;
use dovetail_testkit::until;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const REQUESTS: &str = "requests server=dovetail keys=10 seconds=0.002 cores=free --dir .";
const SIMULATION: &str = "miss-ratio trace=zipf,scan keys=1k requests=3k cache=10%,30%";

/// A line of `results.csv`, by the names of its columns.
type Line = HashMap<String, String>;

/// A folder in which the program runs.
struct Lab(TempDir);

impl Lab {
    fn new() -> Result<Self> {
        Ok(Self(TempDir::new()?))
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_dovetail-bench"));
        command
            .current_dir(self.0.path())
            .args(shlex::split(line).unwrap_or_default());
        command
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }

    fn edit(&self, change: impl Fn(&str) -> String) -> Result<()> {
        Ok(fs::write(
            self.0.path().join("out.json"),
            change(&self.read("out.json")),
        )?)
    }

    /// The standard output.
    fn run(&self, line: &str) -> Result<String> {
        let output = self.command(line).output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The long table of a command.
    fn table(&self, line: &str) -> Result<Vec<Line>> {
        self.run(&format!("{line} --export paper"))?;
        let mut csv = csv::Reader::from_path(self.0.path().join("paper/results.csv"))?;
        Ok(csv.deserialize().collect::<Result<_, _>>()?)
    }

    fn saved_lines(&self) -> usize {
        self.read("out.json").matches("\"round\":").count()
    }

    /// Runs a command until it has saved so many `lines`, and then kills it with its servers.
    fn kill_after(&self, line: &str, lines: usize) -> Result<()> {
        let mut command = self.command(line);
        let mut sweep = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        let saved = until("the sweep saves its lines", || {
            Ok((self.saved_lines() >= lines).then_some(()))
        });
        let mut kill = Command::new("sh");
        kill.args(["-c", &format!("kill -s KILL -- -{}", sweep.id())])
            .status()?;
        sweep.wait()?;
        saved
    }
}

/// These `columns` of each line.
fn cells(table: &[Line], columns: &str) -> Vec<String> {
    let of_line = |line: &Line| {
        Vec::from_iter(
            columns
                .split(' ')
                .map(|name| line.get(name).map_or("", String::as_str)),
        )
        .join(" ")
    };
    table.iter().map(of_line).collect()
}

fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

#[test]
fn sweep_that_is_killed_at_random_points_ends_with_the_same_rows() -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(1);
    for (sweep, columns) in [
        (
            format!("{REQUESTS} clients=1,2,3 hz=10,20"),
            "system clients round valid",
        ),
        (
            format!("{SIMULATION} policy=lru,sieve"),
            "system trace cache round hits miss_ratio_percent_of_fifo",
        ),
    ] {
        let sweep = format!("{sweep} --rounds 2");
        let lab = Lab::new()?;
        let whole = lab.table(&sweep)?;

        let line = format!("{sweep} --json out.json");
        for _ in 0..2 {
            let saved = lab.saved_lines();
            lab.kill_after(
                &line,
                rng.random_range(saved + 1..=saved + 4).min(whole.len()),
            )?;
        }
        let saved = lab.saved_lines();
        let resumed = lab.table(&line)?;
        assert_eq!(cells(&resumed, columns), cells(&whole, columns));

        let measured_last = resumed.iter().filter(|line| line["run"] == "3");
        assert!(saved == whole.len() || measured_last.count() == whole.len() - saved);
    }
    Ok(())
}

#[test]
fn new_value_adds_only_its_rows_and_no_row_is_lost() -> Result<()> {
    let lab = Lab::new()?;
    let table =
        |values: &str| lab.table(&format!("{REQUESTS} {values} --rounds 1 --json out.json"));
    table("clients=1 hz=10")?;
    assert_eq!(cells(&table("clients=2 hz=10")?, "clients run"), ["2 2"]);

    let all = table("clients=1,2 hz=20,10")?;
    assert_eq!(
        cells(&all, "clients hz run"),
        ["1 20 3", "1 10 1", "2 20 3", "2 10 2"]
    );
    assert!(all.iter().all(|line| !line["server_build"].is_empty()));
    assert!(
        lab.run("compare out.json")?
            .contains("were not interleaved")
    );

    assert_eq!(cells(&table("clients=1 hz=10 --seed 2")?, "run"), ["1"]);
    assert_eq!(lab.table("compare out.json.old")?.len(), 4);
    Ok(())
}

#[test]
fn rows_that_a_command_hides_are_shown_and_kept_with_their_settings() -> Result<()> {
    let lab = Lab::new()?;
    let run = |values: &str| lab.run(&format!("{REQUESTS} {values} --rounds 1 --json out.json"));
    run("hz=10,20")?;
    run("databases=10,20")?;
    let all = lab.table("compare out.json")?;
    assert_eq!(
        sorted(cells(&all, "hz databases")),
        [" 10", " 20", "10 ", "20 "]
    );
    assert!(all.iter().all(|line| !line["server_build"].is_empty()));

    let screen = run("hz=10,20")?;
    assert!(
        screen.contains(": hz 10, ") && screen.contains(": hz 20, "),
        "{screen}"
    );
    run("hz=30 out.json")?;
    assert_eq!(lab.table("compare out.json")?.len(), 5);
    Ok(())
}

#[test]
fn each_replaced_file_gets_a_copy_of_its_own() -> Result<()> {
    let lab = Lab::new()?;
    for (number, file) in [(1, "out"), (2, "out"), (3, "out"), (4, "other")] {
        lab.run(&format!(
            "{REQUESTS} clients={number} --seed {number} --rounds 1 --json {file}.json"
        ))?;
    }
    for _ in 0..2 {
        lab.run("compare other.json --json out.json")?;
    }
    for (ending, clients) in [(".old", "1"), (".old2", "2"), (".old3", "3"), ("", "4")] {
        assert_eq!(
            cells(&lab.table(&format!("compare out.json{ending}"))?, "clients"),
            [clients]
        );
    }
    assert!(lab.read("out.json.old4").is_empty());
    Ok(())
}

#[test]
fn cpu_times_of_another_machine_stay_in_a_copy() -> Result<()> {
    let lab = Lab::new()?;
    let line = |policies| {
        format!("{SIMULATION} policy={policies} baselines=none --rounds 1 --json out.json")
    };
    lab.run(&line("lru"))?;
    lab.edit(|text| text.replace("\"kernel\":\"", "\"kernel\":\"0"))?;
    lab.run(&line("lru,sieve"))?;
    let has_times = |file| lab.read(file).contains("\"nanos\"");
    assert_eq!(["out.json", "out.json.old"].map(has_times), [false, true]);
    Ok(())
}

#[test]
fn results_of_a_replaced_server_can_be_compared_with_the_new_ones() -> Result<()> {
    let lab = Lab::new()?;
    let line = format!("{REQUESTS} --rounds 1 --json out.json");
    lab.run(&line)?;
    lab.edit(|text| {
        let text = text.replace("\"server=dovetail\":\"", "\"server=dovetail\":\"0");
        text.replace("\"build\":\"", "\"build\":\"0")
    })?;
    lab.run(&line)?;
    assert_eq!(
        cells(&lab.table("compare out.json.old out.json")?, "build"),
        ["out.json.old", "out"]
    );
    Ok(())
}

#[test]
fn same_command_measures_disturbed_rows_again() -> Result<()> {
    let lab = Lab::new()?;
    let line = format!("{REQUESTS} clients=1,2 --rounds 1 --json out.json");
    lab.run(&line)?;
    lab.edit(|text| {
        let mut record: serde_json::Value = serde_json::from_str(text).expect("it is JSON");
        for (row, load) in [(0, 0), (1, 90)] {
            record["sections"][0]["rows"][row]["lines"][0]["other_load"] = load.into();
        }
        record.to_string()
    })?;
    assert_eq!(cells(&lab.table(&line)?, "clients run"), ["1 1", "2 2"]);
    Ok(())
}

#[test]
fn resumed_sweep_keeps_the_rates_that_it_has_chosen() -> Result<()> {
    let lab = Lab::new()?;
    let line =
        "latency server=dovetail keys=10 seconds=0.01 cores=shared --rounds 1 --json out.json";
    let line = if cfg!(target_os = "linux") {
        line
    } else {
        &line.replace("shared", "free")
    };
    let rates = |table: Vec<Line>| BTreeSet::from_iter(cells(&table, "rate"));
    assert_eq!(rates(lab.table(line)?), rates(lab.table(line)?));
    Ok(())
}

#[test]
fn shards_of_scenarios_or_of_rounds_join_to_the_whole_sweep() -> Result<()> {
    for (values, expected) in [
        ("clients=3,1,2 --rounds 1", &["1 1", "2 1", "3 1"][..]),
        ("clients=1 --rounds 2", &["1 1", "1 2"]),
    ] {
        let lab = Lab::new()?;
        for shard in [1, 2] {
            let screen = lab.run(&format!(
                "{REQUESTS} {values} shard={shard}/2 --json {shard}.json"
            ))?;
            assert!(screen.contains("INCOMPLETE"), "{screen}");
        }
        let joined = lab.table("compare 2.json 1.json")?;
        assert_eq!(cells(&joined, "clients round"), expected);
        assert_eq!(BTreeSet::from_iter(cells(&joined, "run")).len(), 2);
    }
    Ok(())
}

#[test]
fn no_order_of_the_values_changes_the_rows() -> Result<()> {
    let lab = Lab::new()?;
    for seed in 0..3 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut workloads = [
            "'workload=DEL one'",
            "'workload=GET one'",
            "'workload=LPUSH one x'",
        ];
        let mut policies = ["lru", "sieve", "random"];
        workloads.shuffle(&mut rng);
        policies.shuffle(&mut rng);

        // After the DEL of another row, GET would miss, and LPUSH would succeed.
        let workloads = workloads.join(" ");
        let table = lab.table(&format!("requests server=dovetail {workloads} 'preload=SET one 1' keys=1 seconds=0.002 cores=free --rounds 1"))?;
        let expected = ["DEL one true", "GET one true", "LPUSH one x false"];
        assert_eq!(sorted(cells(&table, "workload valid")), expected);
        assert!(cells(&table, "nil_replies").concat().is_empty());

        let misses = |policies: &str| -> Result<_> {
            let table = lab.table(&format!(
                "{SIMULATION} policy={policies} baselines=none --rounds 1"
            ))?;
            Ok(sorted(cells(&table, "policy trace cache hits")))
        };
        assert_eq!(misses(&policies.join(","))?, misses("lru,sieve,random")?);
    }
    Ok(())
}

#[test]
fn results_of_two_builds_show_what_has_changed() -> Result<()> {
    let lab = Lab::new()?;
    for name in ["old", "new"] {
        lab.run(&format!("{REQUESTS} --rounds 1 --json {name}.json"))?;
    }
    fs::write(
        lab.0.path().join("new.json"),
        lab.read("new.json")
            .replace("\"build\":\"", "\"build\":\"0"),
    )?;

    let screen = lab.run("compare old.json new.json")?;
    for part in [
        "change from old to new",
        "too few rounds",
        "were not interleaved",
    ] {
        assert!(screen.contains(part), "{screen}");
    }
    assert_eq!(
        cells(&lab.table("compare old.json new.json")?, "build"),
        ["old", "new"]
    );
    Ok(())
}
