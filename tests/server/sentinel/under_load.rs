//! The primary fails under load. Clients find its successor, which has every write that the replicas had confirmed.

use crate::group::{Group, Make, OURS, Plan};
use crate::load::{Load, ensure_kept};
use crate::partition::with_breakable_access;
use anyhow::{Context as _, Result};

fn plan() -> Result<Plan> {
    Plan::new(Make::Dovetail, OURS)
}

/// Lets the primary fail under load, waits for the failover, and repairs the old primary.
fn fail_over_under_load(
    plan: Plan,
    harm: impl FnOnce(&mut Group) -> Result<()>,
    heal: impl FnOnce(&mut Group) -> Result<()>,
) -> Result<()> {
    let mut group = Group::start(plan)?;
    let old = group.servers.primary.public_address();

    // Replication is asynchronous, so only a write that `WAIT` has confirmed must survive.
    let mut client = group.servers.primary.client()?;
    client.expect("SET confirmed x", "+OK\r\n")?;
    client.expect("WAIT 2 0", ":2\r\n")?;

    let load = Load::on(&group);
    load.go_on()?;
    harm(&mut group)?;
    group.replaced(old)?;
    load.go_on()?;
    heal(&mut group)?;
    group.settled()?;
    load.go_on()?;
    load.end()?;

    let primary = group.server(group.settled()?)?;
    ensure_kept(&["confirmed".to_owned()], primary).with_context(|| group.logs())
}

#[test]
fn writes_go_on_if_the_primary_is_killed() -> Result<()> {
    fail_over_under_load(
        plan()?,
        |group| group.servers.primary.kill(),
        |group| group.servers.primary.restart(),
    )
}

#[test]
fn writes_go_on_if_the_primary_hangs() -> Result<()> {
    fail_over_under_load(
        plan()?,
        |group| group.servers.primary.pause(),
        |group| group.servers.primary.resume(),
    )
}

#[test]
fn writes_go_on_if_the_primary_is_cut_off_with_its_clients() -> Result<()> {
    let name = "under_load::writes_go_on_if_the_primary_is_cut_off_with_its_clients";
    with_breakable_access(name, |access| {
        let plan = plan()?
            .option("bind", "127.0.0.1 127.0.0.2")
            .accessed_by(access);
        fail_over_under_load(
            plan,
            |group| group.access.cut(true),
            |group| group.access.cut(false),
        )
    })
}
