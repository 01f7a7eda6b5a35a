//! Shows how the cluster bus behaves as a cluster grows: its traffic, its CPU time, and how soon a failure is noticed.
//!
//! `cargo run --release -p dovetail-tests --example cluster_size -- 10 100 1000`
//!
//! All nodes run in one thread, in a simulated network. Half of them are primaries, each with one replica. It prints the table
//! of `docs/operations/cluster.md`. The CPU time is that of the nodes alone, without the simulated network.
//! 1,000 nodes need 8 GB of memory.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a program that prints its result"
)]

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::clock::thread_time;
use dovetail_base::Micros;
use dovetail_cluster::{NodeView, SLOTS, Settings};
use dovetail_tests::sim::cluster::{BusProgram, Cluster, CrashKind, SlotHistory};
use std::fmt::Write as _;
use std::time::{Duration, Instant};

/// The time until each node has heard from all others.
const SETTLING: Micros = Micros::from_secs(20);
/// The time between the starts of two nodes.
const START_PAUSE: Micros = Micros(100);
/// The time in which traffic and CPU time are measured.
const MEASURED: Micros = Micros::from_secs(20);
const PACE: Micros = Micros::from_millis(100);

/// The result for one size.
struct Row {
    nodes: usize,
    messages_per_second: f64,
    kilobytes_per_second: f64,
    cpu_share: f64,
    /// Until all nodes knew that the killed primary had failed.
    agreed_after: Micros,
    /// Until all nodes knew its successor.
    replaced_after: Micros,
}

fn main() -> Result<()> {
    let mut rows = Vec::new();
    for size in std::env::args().skip(1) {
        let begun = Instant::now();
        let size = size.parse().context("the arguments are numbers of nodes")?;
        rows.push(measure(size)?);
        eprintln!("{size} nodes took {} s", begun.elapsed().as_secs());
    }
    let line = |title: &str, cell: &dyn Fn(&Row) -> String| {
        let cells = rows.iter().map(|row| format!(" {} |", cell(row)));
        format!("| {title} |{}", cells.collect::<String>())
    };
    let secs = |span: Micros| format!("{:.1}", Duration::from_micros(span.0).as_secs_f64());
    let columns = line("each node", &|row| format!("{} nodes", row.nodes));
    println!("{columns}\n{}", line("---", &|_| "---".to_owned()));
    let lines = [
        line("messages per second", &|row| {
            format!("{:.0}", row.messages_per_second)
        }),
        line("kilobytes per second", &|row| {
            format!("{:.0}", row.kilobytes_per_second)
        }),
        line("CPU time, %", &|row| format!("{:.2}", row.cpu_share)),
        line("seconds until all nodes agree on the failure", &|row| {
            secs(row.agreed_after)
        }),
        line("seconds until all nodes know the new primary", &|row| {
            secs(row.replaced_after)
        }),
    ];
    println!("{}", lines.join("\n"));
    Ok(())
}

/// `nodes.conf` of node `own` in a cluster of `count` nodes that know each other.
fn file_of(own: usize, count: usize) -> String {
    let primaries = count / 2;
    let id = |index: usize| format!("{:040x}", index + 1);
    let mut text = String::new();
    for index in 0..count {
        let [high, low] = u16::try_from(index + 1).unwrap_or(u16::MAX).to_be_bytes();
        let myself = if index == own { "myself," } else { "" };
        let role = if index < primaries {
            format!("{myself}master - 0 0 {} connected", index + 1)
        } else {
            let primary = (index - primaries) % primaries;
            format!(
                "{myself}slave {} 0 0 {} connected",
                id(primary),
                primary + 1
            )
        };
        let slot = |index: usize| index * usize::from(SLOTS) / primaries;
        let slots = if index < primaries {
            format!(" {}-{}", slot(index), slot(index + 1) - 1)
        } else {
            String::new()
        };
        let address = format!("10.0.{high}.{low}:6379@16379");
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{} {address} {role}{slots}", id(index));
    }
    let _ = writeln!(text, "vars currentEpoch {primaries} lastVoteEpoch 0");
    text
}

fn measure(count: usize) -> Result<Row> {
    ensure!((6..=65_000).contains(&count), "6 to 65,000 nodes");
    let mut cluster = Cluster::new(1);
    let history = SlotHistory::default();
    let programs: Vec<BusProgram> = (0..count)
        .map(|_| BusProgram::new(Settings::default(), &history))
        .collect();
    let mut nodes = Vec::new();
    for (index, program) in programs.iter().enumerate() {
        program.restore_file(file_of(index, count));
        nodes.push(cluster.add(&format!("n{index}"), Box::new(program.clone())));
        // If all greeted each other at the same instant, a million messages would be on their way.
        cluster.run_for(START_PAUSE);
    }
    cluster.check_data_after(u64::MAX);
    let is_ready = cluster.run_until(Micros::from_secs(120), PACE, &mut |_| {
        programs.iter().all(|program| program.view().is_ok)
    });
    ensure!(is_ready, "the nodes do not find each other");
    cluster.run_for(SETTLING);
    let before = totals(&programs);
    let begun = Instant::now();
    let cpu_before = thread_time();
    cluster.run_for(MEASURED);
    let after = totals(&programs);
    // The nodes measure real time. Other programs on this machine have a part of it.
    let own_cpu = Duration::from_micros(thread_time().minus(cpu_before).0);
    let own_part = own_cpu.as_secs_f64() / begun.elapsed().as_secs_f64();
    let per_node = |total: f64| total / MEASURED.as_secs() as f64 / count as f64;
    let victim = programs[0].id();
    cluster.kill(nodes[0], CrashKind::Power);
    let killed_at = cluster.now();
    let mut all_know = |what: &dyn Fn(&NodeView) -> bool| -> Result<Micros> {
        let is_known = cluster.run_until(Micros::from_secs(120), PACE, &mut |_| {
            let mut others = programs[1..].iter().map(BusProgram::view);
            others.all(|view| view.owner(0).is_some_and(what))
        });
        ensure!(is_known, "no replica has replaced the killed primary");
        Ok(cluster.now().minus(killed_at))
    };
    let agreed_after = all_know(&|owner| owner.has_failed || owner.id != victim)?;
    let replaced_after = all_know(&|owner| owner.id != victim)?;
    Ok(Row {
        nodes: count,
        messages_per_second: per_node(after.messages - before.messages),
        kilobytes_per_second: per_node(after.bytes - before.bytes) / 1000.0,
        cpu_share: per_node(after.cpu_secs - before.cpu_secs) * own_part * 100.0,
        agreed_after,
        replaced_after,
    })
}

/// What all nodes together have sent and used.
#[derive(Clone, Copy, Default)]
struct Totals {
    messages: f64,
    bytes: f64,
    cpu_secs: f64,
}

fn totals(programs: &[BusProgram]) -> Totals {
    programs.iter().fold(Totals::default(), |sum, program| {
        let fields = program.with(|bus| bus.info_fields());
        let field = |name: &str| {
            let found = fields.iter().find(|(field, _)| field == name);
            found
                .and_then(|(_, value)| value.parse().ok())
                .unwrap_or(0.0)
        };
        Totals {
            messages: sum.messages + field("cluster_stats_messages_sent"),
            bytes: sum.bytes + field("cluster_stats_bytes_sent"),
            cpu_secs: sum.cpu_secs + program.cpu_time().as_secs_f64(),
        }
    })
}
