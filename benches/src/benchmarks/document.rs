//! How long other clients wait while a large JSON document is changed at one path.
//!
//! One connection sends single changes, and another one a PING with each. A pause follows, so that no change waits for
//! an earlier one. As in `growth`, generator and server share a core, which makes the server's CPU time exact.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::common::{BYTES, CORES};
use crate::load::documents::{array, nested, numbered};
use crate::measure::Latencies;
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::Server;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "document",
    title: "Stalls while a large JSON document is updated",
    text: "One client sets single values at random paths of a document, and another sends a PING with each update.",
    params: &[
        Parameter::text("elements", "all", "the elements of the document")
            .one_of(|| LAYOUTS.iter().map(|row| row.0).collect()),
        BYTES.with_default("10M"),
        Parameter::integer("changes", "300", "updates per measurement"),
        CORES.with_default("shared").one_of(|| vec!["shared"]),
    ],
    has_servers: true,
    rounds: 3,
    measure: |round| round.measure_on_new_servers(measure),
};

/// The pause after the document is written, in which the server frees its request. That is no cost of a change.
const SETTLING: Duration = Duration::from_millis(300);

/// The pause after each change.
const PAUSE: Duration = Duration::from_millis(1);

/// A kind of document: its name, the bytes of one element, the text of a document with n elements, and the path of a
/// number in element n.
type Layout = (&'static str, u32, fn(u32) -> String, fn(u32) -> String);

#[rustfmt::skip]
const LAYOUTS: &[Layout] = &[
    ("orders", 1_001, |all| array(all, |n| numbered(nested!(), n)), |n| format!("$[{n}].items[3].qty")),
    ("numbers", 8, |all| array(all, |n| (1_000_000 + n).to_string()), |n| format!("$[{n}]")),
    ("members", 20, object, |n| format!("$.m{n:08}")),
];

/// A JSON object with this many members, which are numbers.
fn object(members: u32) -> String {
    let member = |n| format!("\"m{n:08}\":{}", 1_000_000 + n);
    let members: Vec<String> = (0..members).map(member).collect();
    format!("{{{}}}", members.join(","))
}

fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let mut kinds = LAYOUTS.iter();
    let kind = kinds.find(|row| row.0 == trial.scenario.text_of("elements"));
    let &(_, element_bytes, document, path) = kind.context("the kind of document is unknown")?;
    let elements = (trial.scenario.u32_of("bytes") / element_bytes).max(1);
    let mut writer = server.client()?;
    let mut prober = server.client()?;
    let text = document(elements);
    writer.send_each(1, |_, out| {
        write_request(&["JSON.SET", "large", "$", &text], out)
    })?;
    thread::sleep(SETTLING);
    let clock = server.process.busiest_thread()?;
    let mut cpu = Latencies::default();
    let mut wall = Latencies::default();
    let mut rng = SmallRng::seed_from_u64(trial.seed);
    let mut last = clock.times()?.run_ns;
    for _ in 0..trial.scenario.u32_of("changes") {
        // The numbers have 1 to 19 digits, so that most changes alter the size of the document.
        let value = (rng.random::<u64>() >> rng.random_range(1..64)).to_string();
        let path = path(rng.random_range(0..elements));
        let mut request = Vec::new();
        write_request(&["JSON.SET", "large", &path, &value], &mut request);
        let sent = Instant::now();
        writer.send_requests(&request)?;
        prober.call(&["PING"])?;
        wall.record(sent.elapsed(), 1);
        let reply = writer.answer()?;
        let is_done = reply == Value::ok();
        ensure!(is_done, "JSON.SET of {path}: {reply:?}");
        thread::sleep(PAUSE);
        let now = clock.times()?.run_ns;
        let used = now - std::mem::replace(&mut last, now);
        cpu.record(Duration::from_nanos(used), 1);
    }
    let cpu = cpu.percentiles();
    for (which, us) in [("max", cpu.max), ("p50", cpu.p50)] {
        let label = format!("{which} server CPU time per update and PING, us");
        row.lower_is_better(&label, us);
    }
    row.highest("max latency us", wall.percentiles().max);
    Ok(())
}
