//! Replication links that break at any byte, again and again. Only the missing changes may be sent again.

use anyhow::{Context, Result, ensure};
use dovetail_tests::dataset::{fill, reference_servers};
use dovetail_tests::durable::{Findings, seed};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions, ProxyFault};
use dovetail_tests::replicas::{
    await_replication, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::setup::{Setup, by_depth, is_long};
use dovetail_tests::{Launch, Server, one_poller, until};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use dovetail_tests::load::Load;

one_poller! {
    #[ignore = "needs Redis 7.0"]
    a_link_that_breaks_hundreds_of_times_under_load_needs_only_partial_resyncs,
    #[ignore = "needs Redis 7.0"]
    a_replica_reconnects_if_the_link_breaks_or_hangs_during_the_first_sync,
}

/// Breaks the link at random offsets under writes.
fn break_link_often(primary: &Launch, replica: &Launch) -> Result<()> {
    let primary = quick_replication(primary.clone()).option("repl-backlog-size", "64mb");
    let primary = primary.start()?;
    let replica = quick_replication(replica.clone()).start()?;
    let proxy = Proxy::to(primary.port())?;
    replicate_from(&replica, proxy.port())?;
    await_replication(&replica)?;
    let mut rng = SmallRng::seed_from_u64(seed()?);
    let load = Load::on(&primary);
    let cuts = if is_long() { 1000 } else { by_depth(10, 100) };
    for cut in 0..cuts {
        // Break the link after the handshake, because a replica waits before it repeats a failed handshake. The reply to INFO
        // is the longest part of it.
        let offset = rng.random_range(15_000..35_000);
        proxy.set(
            Direction::FromServer,
            ProxyConditions::with(ProxyFault::Cut, offset),
        );
        let happened = until("the cut", || {
            Ok(proxy.has_happened(Direction::FromServer).then_some(()))
        });
        happened.with_context(|| format!("cut {cut}"))?;
    }
    load.stop()?;
    ensure_same_data(&[&primary, &replica])?;
    let info = primary.client()?.info()?;
    let (full, partial) = (info.number("sync_full")?, info.number("sync_partial_ok")?);
    ensure!(full == 1, "{full} full resyncs, {partial} partial ones");
    ensure!(partial >= cuts, "{partial} partial resyncs");
    Ok(())
}

fn a_link_that_breaks_hundreds_of_times_under_load_needs_only_partial_resyncs(
    setup: &Setup,
) -> Result<()> {
    let ours = setup.launch();
    let mut findings = Findings::default();
    findings.row("ours of ours", break_link_often(&ours, &ours));
    for (name, theirs) in reference_servers()? {
        findings.row(&format!("ours of {name}"), break_link_often(&theirs, &ours));
        findings.row(&format!("{name} of ours"), break_link_often(&ours, &theirs));
    }
    findings.verdict()
}

/// The offsets at which to break the first link of a replica. `there` and `back` are the numbers of bytes
/// that an undisturbed link carries in each direction before changes flow.
fn break_points(there: u64, back: u64) -> Vec<(Direction, u64)> {
    let mut all: Vec<(Direction, u64)> = Vec::new();
    all.extend((0..5).map(|part| (Direction::ToServer, there * part / 5)));
    all.extend([0, 3, 8, 20, 60, 100, 150, back / 2].map(|offset| (Direction::FromServer, offset)));
    all.extend([60, 48, 40, 20, 1].map(|left| (Direction::FromServer, back - left)));
    all
}

fn break_at_every_step(primary: &Launch, replica: &Launch, faults: &[ProxyFault]) -> Result<()> {
    let primary = primary.start()?;
    let replica = replica.clone().option("repl-timeout", "2");
    fill(&mut primary.client()?)?;
    let clean = Proxy::to(primary.port())?;
    let first = replica.start()?;
    replicate_from(&first, clean.port())?;
    await_replication(&first)?;
    let there = clean.carried(Direction::ToServer);
    let back = clean.carried(Direction::FromServer);
    let mut all: Vec<(String, Direction, Proxy, Server)> = Vec::new();
    for (direction, offset) in break_points(there, back) {
        for fault in faults {
            let proxy = Proxy::to(primary.port())?;
            let server = replica.start()?;
            proxy.set(direction, ProxyConditions::with(*fault, offset));
            replicate_from(&server, proxy.port())?;
            let about = format!("{fault:?} {direction:?} at {offset} of {there} and {back}");
            all.push((about, direction, proxy, server));
        }
    }
    let mut findings = Findings::default();
    for (about, direction, proxy, server) in &all {
        let happened = until("the fault", || {
            Ok(proxy.has_happened(*direction).then_some(()))
        });
        findings.row(
            about,
            happened.and_then(|()| ensure_same_data(&[&primary, server])),
        );
    }
    findings.verdict()
}

fn a_replica_reconnects_if_the_link_breaks_or_hangs_during_the_first_sync(
    setup: &Setup,
) -> Result<()> {
    let ours = quick_replication(setup.launch());
    let theirs = quick_replication(launch_redis7()?);
    let files = ours.clone().option("repl-diskless-sync", "no");
    let cut = &[ProxyFault::Cut][..];
    let both = &[ProxyFault::Cut, ProxyFault::Silence][..];
    let mut findings = Findings::default();
    findings.row("ours of ours", break_at_every_step(&ours, &ours, both));
    findings.row(
        "ours of ours, files",
        break_at_every_step(&files, &ours, cut),
    );
    findings.row("ours of theirs", break_at_every_step(&theirs, &ours, both));
    findings.row("theirs of ours", break_at_every_step(&files, &theirs, cut));
    findings.verdict()
}
