//! With `replication-mode quorum`, no acknowledged write may be lost when the primary fails under load.

use crate::group::{Group, Make, Member, OURS, Plan};
use crate::load::{Load, ensure_kept};
use crate::partition::with_breakable_access;
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::Launch;

fn plan() -> Result<Plan> {
    Ok(Plan::new(Make::Dovetail, OURS)?.option("replication-mode", "quorum"))
}

/// Lets the primary fail under load, waits for the failover, repairs the old primary, and checks that no
/// acknowledged write is lost.
fn check_no_lost_writes(
    plan: Plan,
    harm: impl FnOnce(&Member) -> Result<()>,
    heal: impl FnOnce(&mut Group) -> Result<()>,
) -> Result<()> {
    let mut group = Group::start(plan)?;
    let load = Load::on(&group);
    let old = group.members[0].at();
    load.go_on()?;
    harm(&group.members[0])?;
    group.replaced(old)?;
    load.go_on()?;
    heal(&mut group)?;
    group.settled()?;
    load.go_on()?;
    let kept = load.end()?;
    let kept = ensure_kept(&kept, group.member(group.settled()?)?);
    kept.with_context(|| group.logs())
}

#[test]
fn no_acknowledged_write_is_lost_if_the_primary_is_killed() -> Result<()> {
    let start_in_dir = |group: &mut Group| group.start_in_dir(group.members[0].at());
    check_no_lost_writes(
        plan()?,
        |primary| primary.server.signal("KILL"),
        start_in_dir,
    )
}

#[test]
fn no_acknowledged_write_is_lost_if_the_primary_hangs() -> Result<()> {
    let go_on = |group: &mut Group| group.members[0].server.signal("CONT");
    check_no_lost_writes(plan()?, |primary| primary.server.signal("STOP"), go_on)
}

#[test]
fn no_acknowledged_write_is_lost_if_the_primary_is_cut_off_with_its_clients() -> Result<()> {
    let name =
        "no_lost_writes::no_acknowledged_write_is_lost_if_the_primary_is_cut_off_with_its_clients";
    with_breakable_access(name, |access| {
        let plan = plan()?
            .option("bind", "127.0.0.1 127.0.0.2")
            .accessed_by(access);
        let heal = |group: &mut Group| group.members[0].access.cut(false);
        check_no_lost_writes(plan, |primary| primary.access.cut(true), heal)
    })
}

#[test]
fn commands_without_data_need_no_majority() -> Result<()> {
    let launch = Launch::new(&Make::Dovetail.program()?).option("replication-mode", "quorum");
    let server = launch.option("repl-ack-timeout-ms", "1000000000").start()?;
    let mut asker = server.client()?;
    let refusal = asker.say("SET k v")?.text();
    ensure!(refusal.starts_with("READONLY No majority"), "{refusal}");
    asker.expect("PUBLISH news x", ":0\r\n")?;
    asker.expect("PING", "+PONG\r\n")
}
