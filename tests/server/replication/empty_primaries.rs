//! A primary loses data in a restart. Its replica sets a copy aside and follows, or gives the data back if the primary asks for
//! that. `docs/operations/lost-data.md` describes both.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{await_no_child, start_in_dir, stop};
use dovetail_tests::process::{Launch, TempDir};
use dovetail_tests::programs::write_script;
use dovetail_tests::replicas::{
    await_replication, await_same_offset, ensure_same_data, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Server, one_poller, until};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

one_poller! {
    a_replica_without_persistence_follows_its_restarted_primary,
    a_copy_that_was_set_aside_from_an_aof_can_be_restored,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_copy_that_was_set_aside_from_a_snapshot_can_be_restored,
    a_current_snapshot_is_linked_and_not_saved_again,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    only_the_largest_and_the_newest_copy_stay,
    a_replica_that_cannot_set_its_data_aside_says_so_and_follows,
    a_copy_is_removed_when_a_save_needs_its_space,
    a_copy_stays_if_the_data_compress_well_enough,
    a_promotion_after_a_broken_transfer_adds_nothing_to_the_old_aof,
    a_promotion_after_a_broken_transfer_confirms_writes_only_with_the_new_aof,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_copy_is_removed_when_a_full_resync_needs_its_space,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_copy_is_removed_when_the_aof_needs_its_space,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_that_flushes_first_does_without_a_disk_that_fails,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_that_may_not_run_info_sets_its_data_aside_by_the_number_of_keys,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_replica_of_a_promoted_server_follows_it_after_both_have_restarted,
    a_former_primary_sets_its_data_aside_and_follows_its_successor,
    a_replica_saves_nothing_while_its_primary_cannot_serve_a_sync,
    a_replica_under_quorum_keeps_its_data_until_an_operator_takes_its_advice,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_end_of_a_chain_notices_a_loss_behind_a_replica_without_persistence,
    a_primary_that_restarts_without_data_gets_them_back_from_its_replica,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_remembers_its_primary_across_a_restart,
    a_deleted_key_does_not_come_back_from_a_late_replica,
    a_new_primary_takes_no_data_from_a_server_that_has_never_followed_it,
    a_blank_aof_counts_as_lost_data,
    a_dropped_tail_counts_as_lost_data_after_any_number_of_restarts,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    deleted_keys_do_not_return_after_a_rewrite_of_an_empty_dataset,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_primary_that_has_saved_its_flush_takes_no_late_offer,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_flush_after_the_backlog_was_freed_reaches_a_stale_replica,
    a_replica_takes_over_an_empty_dataset_if_its_primary_was_emptied_by_a_client,
}

const OK: &str = "+OK\r\n";
const REMOVED: &str = "Removed the data that were set aside";
const OLD_VALUE: &str = "$1\r\nv\r\n";

fn without_disk(setup: &Setup) -> Launch {
    quick_replication(setup.launch())
        .option("save", "")
        .option("appendonly", "no")
}

fn with_aof(setup: &Setup) -> Launch {
    quick_replication(setup.launch()).option("appendonly", "yes")
}

fn with_save_points(setup: &Setup) -> Launch {
    quick_replication(setup.launch()).option("save", "3600 1")
}

fn recovering(launch: Launch) -> Launch {
    launch.option("recover-from-replica", "yes")
}

fn following(launch: &Launch, primary: &Server) -> Launch {
    let address = format!("127.0.0.1 {}", primary.port());
    launch.clone().option("replicaof", &address)
}

/// Starts a replica of `primary`, which then gets the keys `k`, `a` and `b`.
fn start_replica_with_keys(launch: &Launch, primary: &Server) -> Result<Server> {
    let replica = following(launch, primary).start()?;
    await_replication(&replica)?;
    await_no_rewrite(&replica)?;
    until("a write", || {
        let reply = primary.client()?.say("MSET k v a 1 b 2")?;
        Ok((reply.text() == "OK").then_some(()))
    })?;
    await_same_offset(&[primary, &replica])?;
    Ok(replica)
}

/// The directories of the copies that `server` has set aside, oldest first.
pub(crate) fn copies(server: &Server) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let folder = server.dir().join("set-aside");
    if folder.exists() {
        for entry in fs::read_dir(folder)? {
            found.push(entry?.path());
        }
    }
    found.retain(|path| path.is_dir());
    found.sort();
    Ok(found)
}

/// Starts a server on a copy of the only directory that `server` has set aside.
pub(crate) fn start_on_copy(launch: &Launch, server: &Server) -> Result<Server> {
    let [copy] = &copies(server)?[..] else {
        anyhow::bail!("there is not exactly one copy:\n{}", server.log());
    };
    let dir = TempDir::new()?;
    let mut cp = Command::new("cp");
    ensure!(
        cp.arg("-r")
            .arg(copy.join("."))
            .arg(dir.path())
            .status()?
            .success()
    );
    start_in_dir(launch, dir)
}

fn inode(path: &Path) -> Result<u64> {
    let file = fs::metadata(path).with_context(|| path.display().to_string())?;
    Ok(file.ino())
}

/// Kills the server, and starts another with the same port and an empty folder.
fn restart_empty(launch: &Launch, server: Server) -> Result<Server> {
    let port = server.port();
    drop(server);
    let mut server = launch.spawn_in(TempDir::new()?, port)?;
    server.wait_ready()?;
    Ok(server)
}

/// Kills the server, and starts it again with its port and its files.
fn crash_and_restart(launch: &Launch, server: Server) -> Result<Server> {
    let port = server.port();
    let mut server = launch.spawn_in(server.into_dir(), port)?;
    server.wait_ready()?;
    Ok(server)
}

fn await_no_rewrite(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    client.await_field("aof_rewrite_scheduled", "0")?;
    await_no_child(&mut client)
}

fn a_replica_without_persistence_follows_its_restarted_primary(setup: &Setup) -> Result<()> {
    let launch = without_disk(setup);
    let primary = launch.start()?;
    let replica = start_replica_with_keys(&launch, &primary)?;

    let primary = restart_empty(&launch, primary)?;
    primary.client()?.expect("SET k new", OK)?;
    await_same_offset(&[&primary, &replica])?;
    let mut client = replica.client()?;
    client.expect("MGET k a", "*2\r\n$3\r\nnew\r\n$-1\r\n")?;
    client.expect("HELLO READY", "+ready\r\n")?;
    ensure!(copies(&replica)?.is_empty());
    Ok(())
}

/// Follows "Restore a copy" in `docs/operations/lost-data.md`.
fn set_aside_and_restore(setup: &Setup, persistent: &Launch) -> Result<()> {
    let launch = without_disk(setup);
    let primary = launch.start()?;
    let replica = start_replica_with_keys(persistent, &primary)?;
    let primary = restart_empty(&launch, primary)?;
    await_same_offset(&[&primary, &replica])?;
    replica.client()?.expect("DBSIZE", ":0\r\n")?;

    // The copy is no backup that an operator has made. It outlives new files, and the alert outlives a crash.
    let info = replica.client()?.info()?;
    if info.number("aof_enabled")? == 1 {
        info.expect("hotbackup_last_time", "0")?;
    }
    replica.client()?.await_field("full_sync_unsaved", "0")?;
    let replica = crash_and_restart(&following(persistent, &primary), replica)?;
    replica.client()?.await_condition("data-set-aside", true)?;

    let copy = start_on_copy(persistent, &replica)?;
    replicate_from(&primary, copy.port())?;
    await_replication(&primary)?;
    primary.client()?.expect("REPLICAOF NO ONE", OK)?;
    ensure_same_data(&[&primary, &replica])?;
    replica.client()?.expect("GET k", OLD_VALUE)?;

    fs::remove_dir_all(replica.dir().join("set-aside"))?;
    replica.client()?.await_condition("data-set-aside", false)
}

fn a_copy_that_was_set_aside_from_an_aof_can_be_restored(setup: &Setup) -> Result<()> {
    set_aside_and_restore(setup, &with_aof(setup))
}

fn a_copy_that_was_set_aside_from_a_snapshot_can_be_restored(setup: &Setup) -> Result<()> {
    let launch = with_save_points(setup).option("repl-diskless-load", "swapdb");
    set_aside_and_restore(setup, &launch)
}

fn a_current_snapshot_is_linked_and_not_saved_again(setup: &Setup) -> Result<()> {
    let launch = without_disk(setup);
    let primary = launch.start()?;
    let replica = start_replica_with_keys(&with_save_points(setup), &primary)?;
    let mut client = replica.client()?;
    client.await_field("rdb_saves", "1")?;
    client.expect("SAVE", OK)?;
    // The open file keeps its number from being used again.
    let snapshot = fs::File::open(replica.dir().join("dump.rdb"))?;

    let primary = restart_empty(&launch, primary)?;
    await_same_offset(&[&primary, &replica])?;
    let copy = copies(&replica)?.pop().context("there is no copy")?;
    ensure!(inode(&copy.join("dump.rdb"))? == snapshot.metadata()?.ino());
    Ok(())
}

fn only_the_largest_and_the_newest_copy_stay(setup: &Setup) -> Result<()> {
    let launch = without_disk(setup);
    let mut primary = launch.start()?;
    let mut replica = following(&with_aof(setup), &primary).start()?;
    for keys in [2, 5, 3, 1] {
        for key in 0..keys {
            primary.client()?.expect(&format!("SET {key} v"), OK)?;
        }
        await_same_offset(&[&primary, &replica])?;
        primary = restart_empty(&launch, primary)?;
        await_same_offset(&[&primary, &replica])?;
    }

    let names = copies(&replica)?;
    let has_keys = |path: &Path, end| path.to_string_lossy().ends_with(end);
    let is_right = matches!(&names[..], [largest, newest] if has_keys(largest, "-5-keys") && has_keys(newest, "-1-keys"));
    ensure!(is_right, "{names:?}");

    for keys in [2, 3] {
        replica.wait_log(&format!("-{keys}-keys, because a replica keeps only"))?;
    }
    ensure!(replica.log().matches("Removing the data").count() == 2);
    Ok(())
}

fn a_replica_that_cannot_set_its_data_aside_says_so_and_follows(setup: &Setup) -> Result<()> {
    let launch = without_disk(setup);
    let primary = launch.start()?;
    let mut replica = start_replica_with_keys(&with_aof(setup), &primary)?;
    let obstacle = replica.dir().join("set-aside");
    fs::write(obstacle, "a file has the name of the directory")?;

    let primary = restart_empty(&launch, primary)?;
    replica.wait_log("so it follows its primary without a copy")?;
    ensure_same_data(&[&primary, &replica])
}

/// A file system of 10 MB that only one server sees.
struct SmallDisk {
    setup: Setup,
    mount_point: TempDir,
}

impl SmallDisk {
    /// `None` if the system allows no mount namespaces.
    fn new(setup: &Setup) -> Result<Option<Self>> {
        let mount_point = TempDir::new()?;
        let dir = mount_point.path().display();
        let mounted = format!(
            "exec unshare -rm sh -c 'mount -t tmpfs -o size=10m none \"$0\" && exec \"$@\"' '{dir}'"
        );
        let trial = Command::new("sh")
            .args(["-c", &format!("{mounted} true")])
            .output()?;
        if !trial.status.success() {
            return Ok(None);
        }

        let program = mount_point.path().join("server.sh");
        write_script(
            &program,
            &format!("{mounted} '{}' \"$@\"", setup.program.display()),
        )?;
        let poller = setup.poller;
        let setup = Setup { program, poller };
        Ok(Some(Self { setup, mount_point }))
    }

    fn launch(&self, persistence: fn(&Setup) -> Launch) -> Launch {
        persistence(&self.setup)
            .option("dir", &self.mount_point.path().to_string_lossy())
            .option("rdbcompression", "no")
    }
}

fn set_megabytes(server: &Server, key: &str, megabytes: usize) -> Result<()> {
    let value = "x".repeat(megabytes << 20);
    let reply = server.client()?.call(&["SET", key, &value])?;
    ensure!(reply.text() == "OK", "{reply:?}");
    Ok(())
}

/// Starts a primary, and a replica that has set 4 MB aside. Both are empty.
fn start_with_copy(setup: &Setup, launch_replica: &Launch) -> Result<(Server, Server)> {
    let launch = without_disk(setup).option("rdbcompression", "no");
    let primary = launch.start()?;
    let mut replica = start_replica_with_keys(launch_replica, &primary)?;
    set_megabytes(&primary, "lost", 4)?;
    await_same_offset(&[&primary, &replica])?;

    let primary = restart_empty(&launch, primary)?;
    replica.wait_log("The data of this replica are set aside")?;
    await_same_offset(&[&primary, &replica])?;
    replica.client()?.await_field("full_sync_unsaved", "0")?;
    await_no_rewrite(&replica)?;
    ensure!(!replica.log().contains(REMOVED), "{}", replica.log());
    Ok((primary, replica))
}

fn a_copy_is_removed_when_a_save_needs_its_space(setup: &Setup) -> Result<()> {
    let Some(disk) = SmallDisk::new(setup)? else {
        return Ok(());
    };
    let (primary, mut replica) = start_with_copy(setup, &disk.launch(with_save_points))?;
    set_megabytes(&primary, "new", 4)?;
    await_same_offset(&[&primary, &replica])?;

    // The second snapshot is written while the first one exists.
    let mut client = replica.client()?;
    client.expect("SAVE", OK)?;
    client.expect("SAVE", OK)?;
    replica.wait_log("because a save needs their disk space")?;
    replica.client()?.await_condition("data-set-aside", false)
}

fn a_copy_stays_if_the_data_compress_well_enough(setup: &Setup) -> Result<()> {
    let Some(disk) = SmallDisk::new(setup)? else {
        return Ok(());
    };
    let (primary, replica) = start_with_copy(setup, &disk.launch(with_save_points))?;
    let mut client = replica.client()?;
    client.expect("CONFIG SET rdbcompression yes", OK)?;

    // In memory, the data grow beyond the 6 MB that are free.
    for key in 0..10 {
        set_megabytes(&primary, &key.to_string(), 1)?;
        await_same_offset(&[&primary, &replica])?;
        client.expect("SAVE", OK)?;
    }
    ensure!(!replica.log().contains(REMOVED), "{}", replica.log());
    Ok(())
}

fn a_copy_is_removed_when_a_full_resync_needs_its_space(setup: &Setup) -> Result<()> {
    for is_length_unknown in ["yes", "no"] {
        let Some(disk) = SmallDisk::new(setup)? else {
            return Ok(());
        };
        let (primary, mut replica) = start_with_copy(setup, &disk.launch(with_save_points))?;
        // An empty replica would need no file.
        primary.client()?.expect("SET k v", OK)?;
        await_same_offset(&[&primary, &replica])?;

        let other = without_disk(setup)
            .option("rdbcompression", "no")
            .option("repl-diskless-sync", is_length_unknown)
            .start()?;
        set_megabytes(&other, "new", 7)?;
        replicate_from(&replica, other.port())?;
        replica.wait_log("because a full resync needs their disk space")?;
        await_replication(&replica)?;
        ensure!(other.client()?.info()?.number("sync_full")? == 1);
    }
    Ok(())
}

fn a_copy_is_removed_when_the_aof_needs_its_space(setup: &Setup) -> Result<()> {
    let Some(disk) = SmallDisk::new(setup)? else {
        return Ok(());
    };
    let (primary, mut replica) = start_with_copy(setup, &disk.launch(with_aof))?;
    set_megabytes(&primary, "first", 5)?;
    replica.wait_log("because the AOF needs their disk space")?;

    set_megabytes(&primary, "second", 3)?;
    await_same_offset(&[&primary, &replica])?;
    ensure!(!replica.log().contains("Error writing to the AOF"));
    Ok(())
}

/// A delay for each key with which no snapshot gets complete.
const ENDLESS_US: &str = "1000000000";

/// A replica that has deleted its keys for a snapshot which never arrives. Its AOF still has them.
fn start_with_broken_transfer(setup: &Setup, launch: &Launch) -> Result<Server> {
    let launch = launch.clone().option("repl-diskless-load", "flushdb");
    let replica = start_replica_with_keys(&launch, &without_disk(setup).start()?)?;
    let mut client = replica.client()?;

    let other = without_disk(setup).option("rdb-key-save-delay", ENDLESS_US);
    let other = other.start()?;
    other.client()?.expect("MSET x 1 y 2", OK)?;
    replicate_from(&replica, other.port())?;
    client.await_field("loading", "1")?;

    // The password keeps the replica from beginning another transfer.
    let mut admin = other.client()?;
    admin.expect("CONFIG SET requirepass unknown", OK)?;
    admin.say("CLIENT KILL TYPE replica")?;
    client.await_field("loading", "0")?;
    Ok(replica)
}

fn a_promotion_after_a_broken_transfer_confirms_writes_only_with_the_new_aof(
    setup: &Setup,
) -> Result<()> {
    let launch = with_aof(setup);
    let replica = start_with_broken_transfer(setup, &launch)?;
    let mut client = replica.client()?;
    client.expect("CONFIG SET rdb-key-save-delay 100000", OK)?;
    client.pipeline(&[
        vec!["REPLICAOF", "NO", "ONE"],
        vec!["MSET", "new", "1", "newer", "2"],
    ])?;

    let restarted = crash_and_restart(&launch, replica)?;
    restarted.client()?.expect("EXISTS new newer", ":2\r\n")?;
    restarted.client()?.expect("DBSIZE", ":2\r\n")
}

fn a_promotion_after_a_broken_transfer_adds_nothing_to_the_old_aof(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup);
    let replica = start_with_broken_transfer(setup, &launch)?;

    // The new base file never gets complete, so the write gets no reply.
    let (mut client, mut writer) = (replica.client()?, replica.client()?);
    client.expect(&format!("CONFIG SET rdb-key-save-delay {ENDLESS_US}"), OK)?;
    writer.send_raw(b"REPLICAOF NO ONE\r\nMSET new 1 newer 2\r\n")?;
    until("the write has run", || {
        Ok((client.say("DBSIZE")?.integer() == Some(2)).then_some(()))
    })?;

    let restarted = crash_and_restart(&launch, replica)?;
    let found = restarted.client()?.say("EXISTS k new")?;
    ensure!(
        found.integer() < Some(2),
        "the old and the new keys are mixed"
    );
    Ok(())
}

fn a_replica_that_flushes_first_does_without_a_disk_that_fails(setup: &Setup) -> Result<()> {
    let Some(disk) = SmallDisk::new(setup)? else {
        return Ok(());
    };
    // Without INFO, the replica wants a file to count the keys of the snapshot.
    let launch = without_disk(setup)
        .option("rdbcompression", "no")
        .config("user copier on >secret +ping +replconf +psync\n");
    let primary = launch.start()?;
    let restricted = (disk.launch(with_save_points))
        .option("repl-diskless-load", "flushdb")
        .option("masteruser", "copier")
        .option("masterauth", "secret");
    let replica = start_replica_with_keys(&restricted, &primary)?;

    replica.signal("STOP")?;
    let primary = restart_empty(&launch, primary)?;
    set_megabytes(&primary, "new", 11)?;
    replica.signal("CONT")?;
    await_same_offset(&[&primary, &replica])?;
    replica.client()?.expect("DBSIZE", ":1\r\n")
}

fn a_replica_that_may_not_run_info_sets_its_data_aside_by_the_number_of_keys(
    setup: &Setup,
) -> Result<()> {
    let launch = without_disk(setup).config("user copier on >secret +ping +replconf +psync\n");
    let primary = launch.start()?;
    let restricted = with_aof(setup)
        .option("masteruser", "copier")
        .option("masterauth", "secret");
    let replica = start_replica_with_keys(&restricted, &primary)?;

    let primary = restart_empty(&launch, primary)?;
    await_same_offset(&[&primary, &replica])?;
    let copy = start_on_copy(&with_aof(setup), &replica)?;
    copy.client()?.expect("GET k", OLD_VALUE)
}

fn the_replica_of_a_promoted_server_follows_it_after_both_have_restarted(
    setup: &Setup,
) -> Result<()> {
    let launch = without_disk(setup);
    let old = launch.start()?;
    let promoted = start_replica_with_keys(&launch, &old)?;
    promoted.client()?.expect("REPLICAOF NO ONE", OK)?;
    let persistent = following(&with_save_points(setup), &promoted);
    let replica = start_replica_with_keys(&with_save_points(setup), &promoted)?;

    // Its snapshot tells of a promotion, but not of its own.
    replica.client()?.await_field("full_sync_unsaved", "0")?;
    let dir = stop(replica)?;
    let promoted = restart_empty(&launch, promoted)?;
    let replica = start_in_dir(&persistent, dir)?;
    ensure_same_data(&[&promoted, &replica])?;
    ensure!(copies(&replica)?.len() == 1, "{}", replica.log());
    Ok(())
}

fn a_former_primary_sets_its_data_aside_and_follows_its_successor(setup: &Setup) -> Result<()> {
    let launch = with_save_points(setup);
    let first = without_disk(setup).start()?;
    let former = start_replica_with_keys(&launch, &first)?;
    former.client()?.await_field("full_sync_unsaved", "0")?;
    for request in ["REPLICAOF NO ONE", "SET price old", "SAVE"] {
        former.client()?.expect(request, OK)?;
    }
    let dir = stop(former)?;

    // A start script has asked Sentinel for the primary, which has lost its data in a crash.
    let successor = without_disk(setup).start()?;
    successor.client()?.expect("SET price new", OK)?;
    let former = start_in_dir(&following(&launch, &successor), dir)?;
    ensure_same_data(&[&successor, &former])?;

    let copy = start_on_copy(&launch, &former)?;
    copy.client()?.expect("GET price", "$3\r\nold\r\n")
}

fn a_replica_under_quorum_keeps_its_data_until_an_operator_takes_its_advice(
    setup: &Setup,
) -> Result<()> {
    let launch = without_disk(setup);
    let primary = launch.start()?;
    let dir = stop(start_replica_with_keys(&with_aof(setup), &primary)?)?;
    let primary = restart_empty(&launch, primary)?;
    let strict = with_aof(setup).option("replication-mode", "quorum");
    let mut replica = start_in_dir(&following(&strict, &primary), dir)?;
    replica.wait_log("This replica keeps its own data")?;

    let mut client = replica.client()?;
    let follow = format!("REPLICAOF 127.0.0.1 {}", primary.port());
    let refusal = client.say(&follow)?.text();
    ensure!(refusal.contains("send REPLICAOF NO ONE first"), "{refusal}");
    client.expect("REPLICAOF NO ONE", OK)?;
    client.expect(&follow, OK)?;
    await_replication(&replica)
}

fn a_replica_saves_nothing_while_its_primary_cannot_serve_a_sync(setup: &Setup) -> Result<()> {
    let launch = with_save_points(setup);
    let primary = without_disk(setup).start()?;
    let mut replica = start_replica_with_keys(&launch, &primary)?;
    replica.client()?.await_field("full_sync_unsaved", "0")?;

    // After a failover, an outdated configuration can make two servers follow each other.
    let outdated = following(&without_disk(setup), &replica);
    let primary = restart_empty(&outdated, primary)?;
    replica.wait_log("cannot serve a sync yet")?;
    ensure!(copies(&replica)?.is_empty());

    primary.client()?.expect("REPLICAOF NO ONE", OK)?;
    ensure_same_data(&[&primary, &replica])?;
    ensure!(copies(&replica)?.len() == 1);
    Ok(())
}

fn the_end_of_a_chain_notices_a_loss_behind_a_replica_without_persistence(
    setup: &Setup,
) -> Result<()> {
    for has_snapshot in [true, false] {
        let launch = without_disk(setup);
        let primary = launch.start()?;
        let middle = start_replica_with_keys(&launch, &primary)?;
        let end = following(&with_aof(setup), &middle).start()?;
        await_replication(&end)?;
        end.client()?.await_field("full_sync_unsaved", "0")?;
        if has_snapshot {
            primary.client()?.expect("SAVE", OK)?;
        }
        primary.client()?.expect("SET lost v", OK)?;
        await_same_offset(&[&primary, &middle, &end])?;

        // The number of keys does not show the loss.
        middle.signal("STOP")?;
        let primary = crash_and_restart(&launch, primary)?;
        primary.client()?.expect("MSET k new a 1 b 2", OK)?;
        middle.signal("CONT")?;
        await_same_offset(&[&primary, &middle, &end])?;
        let copy = start_on_copy(&with_aof(setup), &end)?;
        copy.client()?.expect("GET lost", OLD_VALUE)?;
    }
    Ok(())
}

fn a_primary_that_restarts_without_data_gets_them_back_from_its_replica(
    setup: &Setup,
) -> Result<()> {
    // As behind a load balancer, the replica cannot recognize its primary by the address.
    let launch = recovering(without_disk(setup))
        .option("min-replicas-to-write", "1")
        .option("replica-announce-port", "1");
    let primary = launch.start()?;
    let replica = start_replica_with_keys(&with_aof(setup), &primary)?;

    let mut primary = restart_empty(&launch, primary)?;
    primary.wait_log("The lost data has been recovered")?;
    let mut client = primary.client()?;
    client.expect("GET k", OLD_VALUE)?;
    client.await_field("role", "master")?;
    await_replication(&replica)?;
    ensure!(copies(&replica)?.is_empty());
    replica.client()?.expect("DBSIZE", ":3\r\n")
}

fn a_replica_remembers_its_primary_across_a_restart(setup: &Setup) -> Result<()> {
    let launch = recovering(without_disk(setup));
    let primary = launch.start()?;
    let replica = start_replica_with_keys(&with_aof(setup), &primary)?;

    let dir = stop(replica)?;
    let mut primary = restart_empty(&launch, primary)?;
    let _replica = start_in_dir(&following(&with_aof(setup), &primary), dir)?;
    primary.wait_log("The lost data has been recovered")?;
    primary.client()?.expect("GET k", OLD_VALUE)
}

fn a_deleted_key_does_not_come_back_from_a_late_replica(setup: &Setup) -> Result<()> {
    let launch = recovering(without_disk(setup));
    let primary = launch.start()?;
    let replica = start_replica_with_keys(&without_disk(setup), &primary)?;

    replica.signal("STOP")?;
    let primary = restart_empty(&launch, primary)?;
    primary.client()?.expect("DEL k", ":0\r\n")?;
    replica.signal("CONT")?;
    await_same_offset(&[&primary, &replica])?;
    replica.client()?.expect("DBSIZE", ":0\r\n")
}

fn a_new_primary_takes_no_data_from_a_server_that_has_never_followed_it(
    setup: &Setup,
) -> Result<()> {
    let stranger = with_save_points(setup).start()?;
    stranger.client()?.expect("SET k v", OK)?;
    stranger.client()?.expect("SAVE", OK)?;
    let primary = recovering(without_disk(setup)).start()?;

    let launch = following(&with_save_points(setup), &primary);
    let replica = start_in_dir(&launch, stop(stranger)?)?;
    await_same_offset(&[&primary, &replica])?;
    primary.client()?.expect("DBSIZE", ":0\r\n")?;
    let copy = start_on_copy(&without_disk(setup), &replica)?;
    copy.client()?.expect("GET k", OLD_VALUE)
}

fn a_blank_aof_counts_as_lost_data(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup).option("appendfsync", "always");
    let primary = launch.start()?;
    let replica = start_replica_with_keys(&launch, &primary)?;

    // The primary loses its disk, creates a new AOF, and is killed before the replica has reached it.
    replica.signal("STOP")?;
    let primary = restart_empty(&launch, primary)?;
    await_no_rewrite(&primary)?;
    let primary = crash_and_restart(&launch, primary)?;
    replica.signal("CONT")?;

    await_same_offset(&[&primary, &replica])?;
    let copy = start_on_copy(&launch, &replica)?;
    copy.client()?.expect("GET k", OLD_VALUE)
}

fn a_dropped_tail_counts_as_lost_data_after_any_number_of_restarts(setup: &Setup) -> Result<()> {
    let launch = with_aof(setup)
        .option("appendfsync", "always")
        .option("aof-load-corrupt-tail-max-size", "1000");
    let primary = launch.start()?;
    let replica = start_replica_with_keys(&launch, &primary)?;
    primary.client()?.expect("SET damaged v", OK)?;
    await_same_offset(&[&primary, &replica])?;

    let files_of_replica = stop(replica)?;
    let port = primary.port();
    let dir = primary.into_dir();
    for file in fs::read_dir(dir.path().join("appendonlydir"))? {
        let path = file?.path();
        if let Ok(text) = fs::read_to_string(&path) {
            fs::write(path, text.replace("$7\r\ndamaged", "%7\r\ndamaged"))?;
        }
    }
    let mut primary = launch.spawn_in(dir, port)?;
    primary.wait_log("corrupt AOF file tail")?;
    primary.wait_ready()?;

    // After another restart, the AOF of the primary looks intact.
    let primary = crash_and_restart(&launch, primary)?;
    let mut replica = start_in_dir(&following(&launch, &primary), files_of_replica)?;
    replica.wait_log("it has dropped the damaged end of its AOF")?;
    await_replication(&replica)?;
    replica.client()?.expect("EXISTS damaged", ":0\r\n")?;
    await_no_rewrite(&replica)?;

    // The same loss counts only once.
    let primary = crash_and_restart(&launch, primary)?;
    let replica = crash_and_restart(&following(&launch, &primary), replica)?;
    await_replication(&replica)?;
    let copy = start_on_copy(&launch, &replica)?;
    copy.client()?.expect("GET damaged", OLD_VALUE)
}

fn deleted_keys_do_not_return_after_a_rewrite_of_an_empty_dataset(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = recovering(with_aof(setup))
            .option("appendfsync", "always")
            .option("aof-use-rdb-preamble", preamble);
        ensure_deleted_keys_stay_deleted(&launch)?;
    }
    Ok(())
}

fn ensure_deleted_keys_stay_deleted(launch: &Launch) -> Result<()> {
    let mut primary = launch.start()?;
    let copy = launch.start()?;
    replicate_from(&copy, primary.port())?;
    let mut client = primary.client()?;
    client.expect("SET k v", "+OK\r\n")?;
    await_same_offset(&[&primary, &copy])?;

    // The replica misses the deletion.
    copy.signal("STOP")?;
    client.say("CLIENT KILL TYPE replica")?;
    client.expect("DEL k", ":1\r\n")?;

    // The second rewrite is that of a process which has seen neither a change nor a replica.
    for _ in 0..2 {
        primary.client()?.say("BGREWRITEAOF")?;
        await_no_rewrite(&primary)?;
        primary = crash_and_restart(launch, primary)?;
    }
    copy.signal("CONT")?;

    let mut client = primary.client()?;
    client.await_field("connected_slaves", "1")?;
    client.expect("DBSIZE", ":0\r\n")
}

fn a_primary_that_has_saved_its_flush_takes_no_late_offer(setup: &Setup) -> Result<()> {
    let launch = recovering(without_disk(setup));
    let primary = launch.start()?;
    let mut client = primary.client()?;
    for request in ["SET k v", "FLUSHALL", "SAVE"] {
        client.expect(request, "+OK\r\n")?;
    }

    let primary = crash_and_restart(&launch, primary)?;
    let mut replica = primary.client()?;
    until("the time for offers to end", || {
        let uptime = replica.info()?.number("uptime_in_seconds")?;
        Ok((uptime > 10).then_some(()))
    })?;

    replica.expect("REPLCONF listening-port 1", "+OK\r\n")?;
    let reply = replica.say(&format!("REPLCONF keeps-data {}:100", "a".repeat(40)))?;
    ensure!(reply.text().starts_with("ERR"), "{reply:?}");
    Ok(())
}

fn a_flush_after_the_backlog_was_freed_reaches_a_stale_replica(setup: &Setup) -> Result<()> {
    for (appendonly, save) in [("no", "SAVE"), ("yes", "BGREWRITEAOF")] {
        let launch = recovering(without_disk(setup)).option("appendonly", appendonly);
        let mut primary = launch.start()?;
        let copy = without_disk(setup).start()?;
        replicate_from(&copy, primary.port())?;
        let mut client = primary.client()?;
        client.expect("SET k v", "+OK\r\n")?;
        await_same_offset(&[&primary, &copy])?;

        copy.signal("STOP")?;
        client.expect("CONFIG SET repl-backlog-ttl 1", "+OK\r\n")?;
        until("the end of the backlog", || {
            client.say("CLIENT KILL TYPE replica")?;
            Ok((client.info()?.number("repl_backlog_active")? == 0).then_some(()))
        })?;
        client.expect("FLUSHALL", "+OK\r\n")?;

        // The second file is that of a process which has never had a replica.
        for _ in 0..2 {
            primary.client()?.say(save)?;
            await_no_rewrite(&primary)?;
            primary = crash_and_restart(&launch, primary)?;
        }
        copy.signal("CONT")?;

        let mut other = copy.client()?;
        until("the flush on the replica", || {
            Ok((other.say("DBSIZE")?.integer() == Some(0)).then_some(()))
        })?;
        primary.client()?.expect("DBSIZE", ":0\r\n")?;
    }
    Ok(())
}

fn a_replica_takes_over_an_empty_dataset_if_its_primary_was_emptied_by_a_client(
    setup: &Setup,
) -> Result<()> {
    // The backlog is too small for what the replica misses, so it needs a snapshot.
    let primary = without_disk(setup)
        .option("repl-backlog-size", "16384")
        .start()?;
    let replica = with_aof(setup).start()?;
    let mut client = primary.client()?;
    client.expect("SET k v", "+OK\r\n")?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let mut other = replica.client()?;
    other.info()?.expect("role", "slave")?;
    replica.signal("STOP")?;
    client.expect("CLIENT KILL TYPE replica", ":1\r\n")?;
    for _ in 0..20 {
        client.expect(&format!("SET k {}", "x".repeat(2000)), "+OK\r\n")?;
    }
    client.expect("FLUSHALL", "+OK\r\n")?;
    replica.signal("CONT")?;
    other.await_field("master_link_status", "up")?;
    other.await_field(
        "master_repl_offset",
        client.info()?.text("master_repl_offset")?,
    )?;
    ensure!(copies(&replica)?.is_empty());
    other.expect("DBSIZE", ":0\r\n")
}
