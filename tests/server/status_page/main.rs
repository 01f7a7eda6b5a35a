//! The status page in a real browser: what an operator sees of a healthy server, of its problems, and of an outage.

#![forbid(unsafe_code)]

mod browser;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::process::{Launch, Server, free_port};
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::setup::subject;
use dovetail_tests::{Members, Node};

use browser::Page;

/// The widths of windows, in pixels.
const DESKTOP: u32 = 1280;
const PHONE: u32 = 360;

const OK: &str = "+OK\r\n";
const GUIDE: &str = include_str!("../../../docs/reference/alerts.md");

/// Without a slow log, a busy test machine raises fewer alerts.
fn launch() -> Result<Launch> {
    Ok(Launch::new(&subject()?).option("slowlog-log-slower-than", "-1"))
}

/// Starts a server, and opens its page.
fn start(launch: Launch, width: u32) -> Result<(Server, Page)> {
    let port = free_port()?;
    let server = launch.option("metrics-port", &port.to_string()).start()?;
    let mut page = Page::open(port, width)?;
    page.await_text("#memory", "B")?;
    Ok((server, page))
}

/// Waits until the page shows the alert `name`, and checks that the log and the guide give the same advice. Returns the
/// problem that the page describes.
fn await_alert(page: &mut Page, server: &mut Server, name: &str) -> Result<String> {
    let item = format!(
        "[...document.querySelectorAll('#problems li')].find((it) => it.querySelector('.name')?.innerText === {name:?})"
    );
    page.await_true(&format!("{item} !== undefined"))?;
    let texts = page.evaluate(&format!("[...{item}.children].map((it) => it.innerText)"))?;
    let [_, problem, remedy]: [String; 3] = serde_json::from_value(texts)?;

    let (_, entry) = GUIDE
        .split_once(&format!("## {name}\n"))
        .context("no entry")?;
    let advice = entry.lines().find(|line| line.starts_with("**What to do"));
    ensure!(
        advice.context("no advice")?.replace(['`', '*'], "") == remedy,
        "{remedy}"
    );

    let start = format!("Alert ({name}): ");
    server.wait_log(&start)?;
    let log = server.log();
    let is_same = |line: &str| line.contains(&start) && line.ends_with(&remedy);
    ensure!(log.lines().any(is_same), "{remedy}\n{log}");
    Ok(problem)
}

#[test]
fn the_figures_cover_all_databases() -> Result<()> {
    let (server, mut page) = start(launch()?.option("databases", "32"), DESKTOP)?;
    let mut client = server.client()?;
    for database in 0..32 {
        client.expect(&format!("SELECT {database}"), OK)?;
        client.expect("MSET a 1 b 2 c 3", OK)?;
    }

    page.await_text("#commands", "MSET")?;
    page.await_text("#keys", "96")?;
    page.await_text("#databases", "All 32\t96\t0")?;
    ensure!(page.text("#role")? == "Primary without replicas");

    // Whether the server has had enough CPU time depends on the machine.
    page.await_true(
        "[...document.querySelectorAll('#problems .name')].every((it) => ['no-processor', 'busy'].includes(it.innerText))",
    )?;
    page.await_true(
        "(document.querySelector('#verdict-title').innerText === 'Healthy') === !document.querySelector('#problems li')",
    )
}

#[test]
fn full_memory_shows_the_limit_and_a_remedy() -> Result<()> {
    let (mut server, mut page) = start(launch()?, DESKTOP)?;
    let mut client = server.client()?;
    client.expect("SETRANGE ballast 8999999 x", ":9000000\r\n")?;
    client.expect("CONFIG SET maxmemory 8mb", OK)?;

    let problem = await_alert(&mut page, &mut server, "memory-full")?;
    ensure!(problem.contains("maxmemory (8 MB)"), "{problem}");
    page.await_text("#memory-detail", "of maxmemory (8\u{a0}MB)")?;
    page.await_text("#guide", "docs/reference/alerts.md")?;

    ensure!(client.say("SET a 1")?.is_error());
    // A refused request counts for the rate, which is the row's second figure.
    page.await_true(
        "[...document.querySelector('#commands').rows].some(({ cells }) => cells[0].innerText === 'SET' && cells[2].innerText !== '0/s')",
    )?;
    client.expect("CONFIG SET maxmemory 0", OK)?;
    page.await_true("!document.querySelector('#problems').innerText.includes('memory-full')")
}

#[test]
fn a_hidden_tab_warns_in_its_title() -> Result<()> {
    let (server, mut page) = start(launch()?, DESKTOP)?;
    page.await_true("Object.defineProperty(document, 'hidden', { value: true }).hidden")?;

    let mut client = server.client()?;
    client.expect("SETRANGE ballast 8999999 x", ":9000000\r\n")?;
    client.expect("CONFIG SET maxmemory 8mb", OK)?;

    page.await_true("document.querySelector('#problems').innerText.includes('memory-full')")?;
    page.await_true("document.title.endsWith('Needs attention')")
}

#[test]
fn a_slow_script_and_a_failed_snapshot_show_their_remedies() -> Result<()> {
    let (mut server, mut page) = start(launch()?.option("busy-reply-threshold", "1"), DESKTOP)?;
    let mut client = server.client()?;

    let mut scripter = server.client()?;
    scripter.send(&["EVAL", "while true do end", "0"])?;
    await_alert(&mut page, &mut server, "script-blocks")?;
    page.await_text("#verdict-title", "Not ready")?;
    client.expect("SCRIPT KILL", OK)?;
    page.await_true("!document.querySelector('#problems').innerText.includes('script')")?;

    // No file can replace a directory.
    std::fs::create_dir(server.dir().join("dump.rdb"))?;
    client.say("BGSAVE")?;
    await_alert(&mut page, &mut server, "save-failed").map(drop)
}

#[test]
fn a_replica_shows_that_its_primary_is_frozen_and_then_dead() -> Result<()> {
    let launch = quick_replication(launch()?).option("repl-timeout", "3600");
    let primary = launch.start()?;
    let (mut replica, mut page) = start(launch, DESKTOP)?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let role = format!("Replica of 127.0.0.1:{}", primary.port());
    page.await_text("#role", &format!("{role}, connected"))?;

    primary.signal("STOP")?;
    await_alert(&mut page, &mut replica, "primary-silent")?;

    primary.signal("KILL")?;
    await_alert(&mut page, &mut replica, "primary-lost")?;
    page.await_text("#replication-detail", &format!("{role}, not connected"))?;
    // The first alert has taken more than five seconds of silence, and no attempt to connect may reset that.
    let detail = page.text("#replication-detail")?;
    let (_, silence) = detail
        .split_once("last sent data ")
        .context(detail.clone())?;
    let secs = silence
        .strip_suffix(" s ago.")
        .and_then(|secs| secs.parse::<u64>().ok());
    ensure!(secs > Some(5) || silence.ends_with(" min ago."), "{detail}");
    Ok(())
}

#[test]
fn a_member_without_a_majority_explains_itself_in_a_sentence() -> Result<()> {
    let metrics_port = free_port()?;
    let launch = launch()?
        .option("appendonly", "yes")
        .option("replication-mode", "quorum")
        .option("metrics-port", &metrics_port.to_string());
    let mut nodes = Node::several(&launch, 3)?;
    Members::configure(&mut nodes);
    nodes[0].restart()?;

    let mut page = Page::open(metrics_port, DESKTOP)?;
    page.await_text("#problems", "This server knows no elected primary")?;
    await_alert(&mut page, nodes[0].server_mut()?, "members-down").map(drop)
}

#[test]
fn an_outage_takes_its_time_in_the_charts() -> Result<()> {
    const LINES: &str =
        "[...document.querySelectorAll('#rate-chart path:not(.area)')].map((it) => it.getBBox())";
    let (server, mut page) = start(launch()?, DESKTOP)?;

    server.signal("STOP")?;
    page.await_text("#verdict-title", "The server does not answer")?;
    page.await_text("#problems", "What to do: Check that the process")?;
    page.evaluate("{ const now = Date.now; Date.now = () => now() + 41000; }")?;
    server.signal("CONT")?;
    page.await_true("!document.body.classList.contains('stale')")?;

    // The chart is 120 seconds wide. The band must have at least 41 of them, and no line may cross it.
    page.await_true(&format!(
        "[...document.querySelectorAll('#rate-chart .outage')].map((it) => it.getBBox()).some((band) =>
            band.width >= document.querySelector('#rate-chart').clientWidth * 41 / 120 &&
            {LINES}.some((line) => line.x + 1 >= band.x + band.width) &&
            {LINES}.every((line) => line.x + line.width <= band.x + 1 || line.x + 1 >= band.x + band.width))"
    ))
}

#[test]
fn the_page_follows_a_closed_port_and_a_restart() -> Result<()> {
    let port = free_port()?;
    let launch = launch()?.option("metrics-port", &port.to_string());
    let server = launch.start()?;
    let mut client = server.client()?;
    client.expect("MSET a 1 b 2", OK)?;
    let mut page = Page::open(port, DESKTOP)?;
    page.await_text("#keys", "2")?;

    client.expect("CONFIG SET metrics-port 0", OK)?;
    page.await_text("#verdict-title", "The server does not answer")?;

    let _restarted = start_in_dir(&launch, stop(server)?)?;
    page.await_text("#keys", "0")?;
    page.await_true("document.querySelector('#rate-chart .outage') !== null")
}

#[test]
fn a_phone_shows_the_role_at_once_and_nothing_overflows() -> Result<()> {
    let launch = launch()?
        .option("slowlog-log-slower-than", "0")
        .option("tiered-store", "log");
    let (mut server, mut page) = start(launch, PHONE)?;
    let mut client = server.client()?;
    client.say("CLUSTER COUNT-FAILURE-REPORTS x")?;
    client.say("GEORADIUSBYMEMBER_RO places home 1 km")?;
    page.await_text("#commands", "CLUSTER COUNT-FAILURE-REPORTS")?;
    page.await_text("#slow", "GEORADIUSBYMEMBER_RO")?;
    await_alert(&mut page, &mut server, "tiered-without-maxmemory")?;

    ensure!(page.text(".tiered h2")? == "Tiering");
    page.await_true(
        "document.querySelector('#role').getBoundingClientRect().bottom < innerHeight",
    )?;
    let overflowing = page.evaluate(
        "[...document.querySelectorAll('html, #verdict, .tile, .card')]
            .filter((it) => it.scrollWidth > it.clientWidth)
            .map((it) => it.innerText)",
    )?;
    ensure!(overflowing == serde_json::json!([]), "{overflowing}");
    Ok(())
}
