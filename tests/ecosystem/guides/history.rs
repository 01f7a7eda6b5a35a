//! Follows `history.md` and `history-off-site.md` for one server and for a shard of three. The scenario for a cluster is in `cluster`.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dovetail_tests::durable::contents;
use dovetail_tests::{Client, until};

use crate::backup::{RESTORE, RESTORE_SHARD, configure_rclone, start_s3};
use crate::data::{ensure_data, populate, rewrite, write_documents};
use crate::machine::Machine;
use crate::members::{MEMBERS, PATIENT, primary};
use crate::page::{blocks, quoted};
use crate::site::{Site, await_link};

const UNDO: &str = "history.md#undo-an-accident";
const UPLOAD: &str = "history-off-site.md#copy-the-history-off-the-machine";
const DOWNLOAD: &str = "history-off-site.md#restore-on-a-new-machine";
/// The time that the guide restores.
pub(crate) const EXAMPLE_TIME: &str = "2027-01-01 14:03:06";

fn start<'s>(site: &'s Site, number: u8, config: &str) -> Result<&'s Machine> {
    let [history] = blocks("history.md#turn-the-history-on")?;
    site.start(number, &format!("{}{config}", history.text))
}

/// Lets a whole second pass, and returns it as a date and time.
pub(crate) fn quiet_second(machine: &Machine) -> Result<String> {
    machine.run(
        "second=$(($(date +%s) + 1))
         until [ $(date +%s) -gt $second ]; do sleep 0.05; done
         date -d @$second '+%F %T'",
    )
}

/// Waits until the history has the write that the server has just executed.
pub(crate) fn await_history(client: &mut Client) -> Result<()> {
    let now = client.info()?.number("server_time_usec")? / 1_000_000;
    until("the history has this second", || {
        let newest: u64 = client.info()?.parse("history_newest_time")?;
        Ok((newest >= now).then_some(()))
    })
}

/// Restarts a server with the data in its directory `restored`.
fn restart_restored(machine: &Machine) -> Result<()> {
    let [_, stop, start, _] = blocks(RESTORE)?;
    let [_, _, place] = blocks(UNDO)?;
    for step in [stop, place, start] {
        machine.follow(&step)?;
    }
    Ok(())
}

pub(crate) fn undo_a_flush(site: &Site) -> Result<()> {
    let (db1, db2) = (start(site, 1, "")?, start(site, 2, "replicaof db1 6379")?);
    let old = populate(db1)?;
    site.features.await_effect(db1)?;
    await_link(db2)?;
    let before = quiet_second(db1)?;

    let mut client = db1.client()?;
    client.expect("FLUSHALL", "+OK\r\n")?;
    rewrite(db1)?;
    rewrite(db1)?;
    write_documents(&mut client, 0..10, "later")?;
    let too_late = quiet_second(db1)?;
    let flushed = contents(&mut client)?;
    client.expect("SET last write", "+OK\r\n")?;
    await_history(&mut client)?;

    let [detach, _, _, attach] = blocks(RESTORE)?;
    let [list, _, _] = blocks(UNDO)?;
    let listed = db1.follow(&list)?;
    ensure!(listed.contains("FLUSHALL"), "{listed}");

    // The second restore reaches back into the timeline that the first one has left.
    for (time, expected) in [(too_late, flushed), (before, old)] {
        let [_, restore, _] = blocks(UNDO)?;
        db1.follow(&restore.with(EXAMPLE_TIME, &time)?)?;
        db1.follow(&detach)?;
        restart_restored(db1)?;
        db1.follow(&attach)?;
        await_link(db2)?;
        ensure_data(&db1.address(6379), &expected)?;
        ensure_data(&db2.address(6379), &expected)?;
    }
    Ok(())
}

pub(crate) fn some_keys(site: &Site) -> Result<()> {
    let db1 = start(site, 1, "")?;
    populate(db1)?;
    site.features.await_effect(db1)?;
    let mut client = db1.client()?;
    client.expect("SET session:7 Ann EX 8", "+OK\r\n")?;
    let before = quiet_second(db1)?;

    write_documents(&mut client, 10..20, "newer")?;
    db1.run("until redis-cli EXISTS session:7 | grep 0; do sleep 0.1; done")?;
    let expected = contents(&mut client)?;
    client.expect("DEL user:7 user:8", ":2\r\n")?;
    await_history(&mut client)?;

    let section = "history.md#bring-back-some-keys";
    let [_, restore, _] = blocks(UNDO)?;
    let [mut copy] = blocks(section)?;
    let [rescue] = blocks("history.md#keys-that-have-expired-since")?;
    if site.features.has_tiering() {
        copy = copy.with("--daemonize", "--tiering yes --daemonize")?;
    }
    db1.change_folder("/var/lib/dovetail")?;
    for step in [
        restore.with(EXAMPLE_TIME, &before)?,
        copy,
        rescue,
        quoted(section, "redis-cli")?,
    ] {
        db1.follow(&step)?;
    }
    client.expect("GETDEL session:7", "$3\r\nAnn\r\n")?;
    ensure_data(&db1.address(6379), &expected)
}

fn start_uploads(machine: &Machine) -> Result<()> {
    let [script, unit] = blocks(UPLOAD)?;
    configure_rclone(machine)?;
    machine.save(&script, &quoted(UPLOAD, "/usr/local")?.text)?;
    machine.save(&unit, &quoted(UPLOAD, "/etc/systemd")?.text)?;
    machine.follow(&quoted(UPLOAD, "systemctl")?).map(drop)
}

/// Waits until the bucket has the files that the history has now.
fn await_uploads(machine: &Machine) -> Result<()> {
    let script = "ls /var/lib/dovetail/history | grep -v -e ^temp -e ^pin >wanted
        while rclone lsf s3:dovetail/shard1 | sort | comm -13 - wanted | grep -q .; do sleep 0.5; done";
    machine.run(script).map(drop)
}

/// Also prints how many seconds of writes the machine has taken with it.
pub(crate) fn lost_machine(site: &Site) -> Result<()> {
    start_s3(site.machine(3)?)?;
    let (db1, db2) = (start(site, 1, "")?, start(site, 2, "")?);
    start_uploads(db1)?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    let mut client = db1.client()?;
    client.expect("SET clock 0", "+OK\r\n")?;
    await_history(&mut client)?;
    await_uploads(db1)?;

    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(15) {
        client.say(&format!("SET clock {}", began.elapsed().as_millis()))?;
        std::thread::sleep(Duration::from_millis(20));
    }
    db1.run("systemctl stop upload-history")?;
    let ended = began.elapsed();

    let [download] = blocks(DOWNLOAD)?;
    configure_rclone(db2)?;
    db2.follow(&download)?;
    restart_restored(db2)?;
    let kept =
        db2.run("until redis-cli PING | grep -q PONG; do sleep 0.1; done; redis-cli GETDEL clock")?;
    let lost = ended.saturating_sub(Duration::from_millis(kept.parse()?));
    writeln!(io::stderr(), "lost the writes of {lost:.1?}")?;
    ensure_data(&db2.address(6379), &expected)
}

pub(crate) fn shard_of_three(site: &Site) -> Result<()> {
    start_s3(site.machine(3)?)?;
    let config = format!("{PATIENT}\n{MEMBERS}");
    let machines = [
        start(site, 1, &config)?,
        start(site, 2, &config)?,
        start(site, 3, &config)?,
    ];
    machines.into_iter().try_for_each(start_uploads)?;
    let old = primary(machines)?;
    let expected = populate(old)?;
    site.features.await_effect(old)?;
    let before = quiet_second(old)?;

    old.client()?.expect("FLUSHALL", "+OK\r\n")?;
    old.run("systemctl restart dovetail-server")?;
    let new = primary(machines)?;
    machines.into_iter().try_for_each(await_uploads)?;

    let [download] = blocks(DOWNLOAD)?;
    let [_, _, place] = blocks(UNDO)?;
    let [_, empty, start, _] = blocks(RESTORE)?;
    let [wait] = blocks(RESTORE_SHARD)?;
    new.follow(&download.with("latest", &format!("'{before}'"))?)?;
    for machine in machines {
        machine.follow(&empty)?;
    }
    new.follow(&place)?;
    for machine in machines {
        machine.follow(&start)?;
    }
    new.follow(&wait)?;
    ensure_data(&primary(machines)?.address(6379), &expected)
}
