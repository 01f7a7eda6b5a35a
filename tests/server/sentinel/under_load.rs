//! The primary fails under load. Clients find its successor, which has every write that the replicas had confirmed.

use crate::group::{Group, Make, Member, OURS, Plan};
use crate::load::{Load, ensure_kept};
use crate::partition::with_breakable_access;
use anyhow::{Context as _, Result};

fn plan() -> Result<Plan> {
    Plan::new(Make::Dovetail, OURS)
}

/// Lets the primary fail under load, waits for the failover, and repairs the old primary.
fn fail_over_under_load(
    plan: Plan,
    harm: impl FnOnce(&Member) -> Result<()>,
    heal: impl FnOnce(&mut Group) -> Result<()>,
) -> Result<()> {
    let mut group = Group::start(plan)?;
    let old = group.members[0].at();

    // Replication is asynchronous, so only a write that `WAIT` has confirmed must survive.
    let mut client = group.members[0].server.client()?;
    client.expect("SET confirmed x", "+OK\r\n")?;
    client.expect("WAIT 2 0", ":2\r\n")?;

    let load = Load::on(&group);
    load.go_on()?;
    harm(&group.members[0])?;
    group.replaced(old)?;
    load.go_on()?;
    heal(&mut group)?;
    group.settled()?;
    load.go_on()?;
    load.end()?;

    let primary = group.member(group.settled()?)?;
    ensure_kept(&["confirmed".to_owned()], primary).with_context(|| group.logs())
}

#[test]
fn writes_go_on_if_the_primary_is_killed() -> Result<()> {
    let start_in_dir = |group: &mut Group| group.start_in_dir(group.members[0].at());
    fail_over_under_load(
        plan()?,
        |primary| primary.server.signal("KILL"),
        start_in_dir,
    )
}

#[test]
fn writes_go_on_if_the_primary_hangs() -> Result<()> {
    let go_on = |group: &mut Group| group.members[0].server.signal("CONT");
    fail_over_under_load(plan()?, |primary| primary.server.signal("STOP"), go_on)
}

#[test]
fn writes_go_on_if_the_primary_is_cut_off_with_its_clients() -> Result<()> {
    let name = "under_load::writes_go_on_if_the_primary_is_cut_off_with_its_clients";
    with_breakable_access(name, |access| {
        let plan = plan()?
            .option("bind", "127.0.0.1 127.0.0.2")
            .accessed_by(access);
        let heal = |group: &mut Group| group.members[0].access.cut(false);
        fail_over_under_load(plan, |primary| primary.access.cut(true), heal)
    })
}
