//! Follows `backup.md`, `restore.md` and `repair.md` as root, on machines with the Debian package.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{await_no_child, contents};
use dovetail_tests::until;

use crate::data::{DOCUMENTS, ensure_data, populate, rewrite, tokens, write_documents};
use crate::machine::Machine;
use crate::page::{blocks, quoted};
use crate::site::{Site, await_link};

pub(crate) const RESTORE: &str = "restore.md#restore-everything";
pub(crate) const RESTORE_SNAPSHOT: &str = "restore.md#restore-a-snapshot";
pub(crate) const RESTORE_SHARD: &str = "restore.md#restore-a-linearizable-shard";
const RESTORE_HOT: &str = "restore.md#restore-a-hot-backup";
const S3: &str = "backup.md#back-up-to-s3-with-rclone";

/// Deletes, changes and adds keys.
fn make_a_mistake(machine: &Machine) -> Result<()> {
    let mut client = machine.client()?;
    client.expect("DEL user:7 user:8", ":2\r\n")?;
    write_documents(&mut client, DOCUMENTS - 50..DOCUMENTS + 50, "wrong")
}

/// Waits until the clock shows another second, and returns the time of day before that.
fn next_second(machine: &Machine) -> Result<String> {
    machine
        .run(r#"now=$(date +%T); while [ "$(date +%T)" = $now ]; do sleep 0.05; done; echo $now"#)
}

/// Gives the files of a hot backup to the server, and starts it.
fn start_restored(machine: &Machine) -> Result<()> {
    machine.follow(&quoted(RESTORE_HOT, "chown")?)?;
    machine.run("systemctl start dovetail-server").map(drop)
}

pub(crate) fn nightly_snapshot(site: &Site) -> Result<()> {
    let (db1, db2) = (site.start(1, "")?, site.start(2, "replicaof db1 6379")?);
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    await_link(db2)?;

    let schedule = "backup.md#schedule-nightly-backups";
    let [script] = blocks(schedule)?;
    db1.save(&script, "/usr/local/bin/nightly")?;
    db1.follow(&quoted(schedule, "install")?)?;
    db1.run("touch -d '16 days ago' /var/backups/dovetail/2000-01-01-0300.rdb")?;

    // With a wrong password, the script fails and deletes nothing.
    let mut client = db1.client()?;
    client.expect("CONFIG SET requirepass sesame", "+OK\r\n")?;
    db1.run("echo wrong >/etc/dovetail/password; if nightly; then exit 1; fi; ls /var/backups/dovetail/2000*")?;
    let said = db1.run("echo sesame >/etc/dovetail/password; nightly")?;
    ensure!(said.is_empty(), "the script is not quiet: {said}");
    ensure!(
        !client
            .call(&["CONFIG", "SET", "requirepass", ""])?
            .is_error()
    );
    let name = db1.run("ls /var/backups/dovetail")?;
    ensure!(name.lines().count() == 1, "the old backup is kept: {name}");

    make_a_mistake(db1)?;
    let [detach, stop, start, attach] = blocks(RESTORE)?;
    let [copy] = blocks(RESTORE_SNAPSHOT)?;
    let copy = copy.with("2026-12-20-0300.rdb", &name)?;
    for step in [detach, stop, copy, start, attach] {
        db1.follow(&step)?;
    }
    await_link(db2)?;
    ensure_data(&db2.address(6379), &expected)?;

    // The restored data must be in the new AOF too.
    db1.run("systemctl restart dovetail-server")?;
    ensure_data(&db1.address(6379), &expected)
}

pub(crate) fn some_keys(site: &Site) -> Result<()> {
    let db1 = site.start(1, "")?;
    populate(db1)?;
    site.features.await_effect(db1)?;
    let mut client = db1.client()?;
    client.expect("SET user:7 Ann", "+OK\r\n")?;
    let [back_up] = blocks("backup.md#make-a-backup")?;
    db1.follow(&back_up)?;

    write_documents(&mut client, 10..20, "newer")?;
    let expected = contents(&mut client)?;
    client.expect("DEL user:7", ":1\r\n")?;
    client.expect("SET user:8 wrong", "+OK\r\n")?;
    let [restore] = blocks("restore.md#restore-some-keys")?;
    db1.follow(&restore)?;
    ensure_data(&db1.address(6379), &expected)
}

pub(crate) fn hot_backup(site: &Site) -> Result<()> {
    let (db1, db2) = (site.start(1, "")?, site.start(2, "replicaof db1 6379")?);
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    await_link(db2)?;

    db1.run("mkdir /mnt/backups; mount -t tmpfs disk /mnt/backups")?;
    let [back_up, move_away] = blocks("backup.md#make-a-hot-backup")?;
    db1.follow(&back_up)?;
    make_a_mistake(db1)?;
    rewrite(db1)?;
    db1.follow(&move_away)?;
    db1.run("test ! -e /var/lib/dovetail/backups/monday")?;

    let [detach, stop, _, attach] = blocks(RESTORE)?;
    let [_, copy, _] = blocks(RESTORE_HOT)?;
    for step in [detach, stop, copy] {
        db1.follow(&step)?;
    }
    start_restored(db1)?;
    db1.follow(&attach)?;
    await_link(db2)?;
    ensure_data(&db1.address(6379), &expected)?;
    ensure_data(&db2.address(6379), &expected)
}

/// The layout that the guide to tiering calls typical.
pub(crate) fn store_on_its_own_disk(site: &Site) -> Result<()> {
    let db1 = site.install(1, "/usr/bin")?;
    let [config, allow] = blocks("tiering.md#set-it-up")?;
    db1.append(
        "/etc/dovetail/dovetail.conf",
        &config.with("8gb", "5mb")?.text,
    )?;
    db1.run("mkdir /mnt/ssd; mount -t tmpfs -o mode=755 disk /mnt/ssd")?;
    db1.follow(&allow)?;
    db1.run("systemctl start dovetail-server")?;
    // A backup links only the full files of the store, and the usual documents fill none if they are compressed.
    write_documents(&mut db1.client()?, DOCUMENTS..3 * DOCUMENTS, "new")?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;

    let backup = db1.run("redis-cli -e HOTBACKUP monday")?;
    let linked = db1.run(&format!("find {backup}/tiered -type f -links +1"))?;
    ensure!(!linked.is_empty(), "the backup has copied the whole store");
    db1.run(&format!("mkdir /mnt/backups; mv {backup} /mnt/backups"))?;
    make_a_mistake(db1)?;
    rewrite(db1)?;

    let [_, stop, _, _] = blocks(RESTORE)?;
    let [_, copy, move_store] = blocks(RESTORE_HOT)?;
    for step in [stop, copy, move_store] {
        db1.follow(&step)?;
    }
    start_restored(db1)?;
    ensure_data(&db1.address(6379), &expected)
}

pub(crate) fn through_s3(site: &Site) -> Result<()> {
    start_s3(site.machine(3)?)?;
    let (db1, db2) = (site.start(1, "")?, site.install(2, "/usr/bin")?);
    let [_, upload] = blocks(S3)?;
    let [download, _, _] = blocks(RESTORE_HOT)?;
    configure_rclone(db1)?;
    configure_rclone(db2)?;
    db1.save(&upload, "/usr/local/bin/backup-to-s3")?;
    db2.save(&download, "/usr/local/bin/restore-from-s3")?;

    // A checkpoint has the values in memory, so most must be on disk for an upload to be small.
    write_documents(&mut db1.client()?, DOCUMENTS..4 * DOCUMENTS, "old")?;
    populate(db1)?;
    site.features.await_effect(db1)?;
    let (first, all_bytes) = back_up_to_s3(db1)?;
    next_second(db1)?;
    write_documents(&mut db1.client()?, 0..DOCUMENTS / 100, "newer")?;
    if site.features.has_tiering() {
        await_automatic_rewrite(db1)?;
    }
    db1.client()?.say("APPEND user:300 later")?;
    let (second, new_bytes) = back_up_to_s3(db1)?;
    ensure!(
        new_bytes < all_bytes / 5,
        "{new_bytes} of {all_bytes} bytes"
    );
    let expected = contents(&mut db1.client()?)?;

    // Each backup is complete without the others.
    db1.follow(&quoted(S3, "rclone purge")?.with("NAME", &first)?)?;
    let listed = db2.follow(&quoted(RESTORE_HOT, "rclone lsf")?)?;
    let names: Vec<_> = listed
        .lines()
        .filter_map(|path| path.split('/').next())
        .collect();
    ensure!(names == [&second], "{listed}");
    let restore = quoted(RESTORE_HOT, "restore-from-s3")?.with("20261220-030000", &second)?;
    db2.follow(&restore)?;
    start_restored(db2)?;
    ensure_data(&db2.address(6379), &expected)?;

    // An upload that has ended before its last step is not taken for a backup.
    db1.run("rclone delete s3:dovetail/db1 --include '*.manifest'")?;
    let [_, stop, _, _] = blocks(RESTORE)?;
    db2.follow(&stop)?;
    let (report, is_restored) = db2.attempt(&restore, "")?;
    ensure!(!is_restored && report.contains("no manifest"), "{report}");
    Ok(())
}

/// Makes the server rewrite its AOF by itself, as it does between two backups in ordinary use.
fn await_automatic_rewrite(machine: &Machine) -> Result<()> {
    let mut client = machine.client()?;
    let before = client.info()?.number("aof_rewrites")?;
    let eager = "CONFIG SET auto-aof-rewrite-percentage 1 auto-aof-rewrite-min-size 1";
    client.expect(eager, "+OK\r\n")?;
    until("a rewrite begins", || {
        Ok((client.info()?.number("aof_rewrites")? != before).then_some(()))
    })?;
    client.expect("CONFIG SET auto-aof-rewrite-percentage 0", "+OK\r\n")?;
    await_no_child(&mut client)
}

/// Starts SeaweedFS with the port and the keys that the guide shows. It needs a machine, because two instances with the same
/// ports would share their unix sockets.
pub(crate) fn start_s3(machine: &Machine) -> Result<()> {
    let users = r#"{"identities": [{"name": "backup", "actions": ["Admin"],
        "credentials": [{"accessKey": "backup", "secretKey": "secret"}]}]}"#;
    machine.append("/srv/users.json", users)?;
    machine.run(
        "systemd-run /opt/seaweedfs/bin/weed server -dir=/srv -ip=s3.example.com -master.peers=none \
             -master.volumeSizeLimitMB=64 -volume.max=40 -s3 -s3.config=/srv/users.json
         until : </dev/tcp/s3.example.com/8333; do sleep 0.1; done 2>/dev/null",
    )?;
    Ok(())
}

pub(crate) fn configure_rclone(machine: &Machine) -> Result<()> {
    let [config, _] = blocks(S3)?;
    let path = machine.run(&format!("echo {}", quoted(S3, "~/")?.text))?;
    machine.save(&config, &path)
}

/// Runs `backup-to-s3`. Returns the name of the backup, and the bytes in the files that rclone has uploaded.
fn back_up_to_s3(machine: &Machine) -> Result<(String, u64)> {
    let name = machine.run(
        "rm -f rclone.log
         RCLONE_LOG_FILE=rclone.log RCLONE_LOG_LEVEL=INFO backup-to-s3 || { cat rclone.log; exit 1; }",
    )?;
    let log = machine.run("cat rclone.log")?;

    let mut uploaded = 0;
    let list = format!("rclone lsf -R --files-only --format sp s3:dovetail/db1/{name}");
    for line in machine.run(&list)?.lines() {
        let (size, file) = line.split_once(';').context("a size and a path")?;
        if !log.contains(&format!("{file}: Copied (server-side copy)")) {
            uploaded += size.parse::<u64>()?;
        }
    }
    Ok((name, uploaded))
}

/// The only backup has lost the end of its last command.
pub(crate) fn damaged_backup(site: &Site) -> Result<()> {
    let db1 = site.start(1, "")?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    db1.client()?.expect("SET last write", "+OK\r\n")?;
    db1.run(
        "mkdir /mnt/backups; cp -a $(redis-cli -e HOTBACKUP monday) /mnt/backups
         file=$(ls -v /mnt/backups/monday/appendonlydir/*.incr.aof | tail -n 1)
         truncate --size $(grep -abo write $file | tail -n 1 | cut -d: -f1) $file",
    )?;

    let [_, stop, _, _] = blocks(RESTORE)?;
    let [_, copy, _] = blocks(RESTORE_HOT)?;
    db1.follow(&stop)?;
    let (report, is_accepted) = db1.attempt(&copy, "")?;
    ensure!(!is_accepted, "{report}");

    let [remove_checksums] = blocks("repair.md#checksums")?;
    let [repair] = blocks("repair.md#repair-a-truncated-aof")?;
    db1.follow(&remove_checksums)?;
    db1.follow_answering(&repair, "y\n")?;
    db1.append("/etc/dovetail/dovetail.conf", "aof-load-truncated no")?;
    start_restored(db1)?;
    ensure_data(&db1.address(6379), &expected)
}

/// The disk changes a value in the AOF, and later the operator does.
pub(crate) fn changed_aof(site: &Site) -> Result<()> {
    const EXAMPLE: &str = "appendonlydir/appendonly.aof.1.incr.aof";

    let no_checkpoints = quoted("restore.md#point-in-time-recovery", "auto-aof-rewrite")?;
    let db1 = site.start(1, &no_checkpoints.text)?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    db1.change_folder("/var/lib/dovetail")?;
    let change_and_follow = |section| -> Result<()> {
        db1.client()?.expect("SET note first-draft", "+OK\r\n")?;
        db1.client()?.expect("SET later write", "+OK\r\n")?;
        let file = db1.run(
            "systemctl stop dovetail-server; cd /var/lib/dovetail
             file=$(ls -v appendonlydir/*.incr.aof | tail -n 1)
             LC_ALL=C sed -i s/first-draft/final-draft/ $file; echo $file",
        )?;
        let [block] = blocks(section)?;
        db1.follow(&block.with(EXAMPLE, &file)?)?;
        db1.run("systemctl start dovetail-server").map(drop)
    };

    change_and_follow("repair.md#repair-a-damaged-aof")?;
    ensure_data(&db1.address(6379), &expected)?;

    change_and_follow("repair.md#edit-the-aof-by-hand")?;
    db1.client()?.expect("GET note", "$11\r\nfinal-draft\r\n")
}

pub(crate) fn damaged_value(site: &Site) -> Result<()> {
    let db1 = site.start(1, "tiered-spill-all yes")?;
    let mut expected = populate(db1)?;
    expected.remove(&(0, "user:7".into()));
    rewrite(db1)?;
    db1.client()?
        .await_field("tiered_pending_stash_bytes", "0")?;

    // Compression keeps most of the random tokens as they are. This changes one byte in each.
    db1.append("tokens", &tokens(7).join("\n"))?;
    db1.run(
        "grep -Habo -Ff tokens /var/lib/dovetail/tiered/* >places
         while IFS=: read -r file at _; do printf x | dd of=$file bs=1 seek=$at conv=notrunc; done <places
         redis-cli -e HOTBACKUP monday",
    )?;
    let [check] = blocks("repair.md#if-a-value-is-damaged")?;
    let (report, is_accepted) = db1.attempt(&check, "")?;
    ensure!(!is_accepted, "{report}");

    // The repair runs as root, and the server must still be able to use its files.
    db1.run("systemctl stop dovetail-server")?;
    db1.change_folder("/var/lib/dovetail")?;
    let [repair] = blocks("tiering.md#check-and-repair-a-checkpoint")?;
    let repair = repair.with(
        "dovetail-check appendonlydir",
        "! dovetail-check appendonlydir",
    )?;
    db1.follow_answering(&repair, "y\n")?;
    db1.run("systemctl start dovetail-server")?;
    ensure_data(&db1.address(6379), &expected)
}

pub(crate) fn point_in_time(site: &Site) -> Result<()> {
    let no_checkpoints = quoted("restore.md#point-in-time-recovery", "auto-aof-rewrite")?;
    let db1 = site.start(1, &no_checkpoints.text)?;
    let db2 = site.start(2, "replicaof db1 6379")?;
    let expected = populate(db1)?;
    site.features.await_effect(db1)?;
    await_link(db2)?;
    let before = next_second(db1)?;
    // With tiering, a flush starts a checkpoint. `history::undo_a_flush` undoes that one.
    if !site.features.has_tiering() {
        db1.client()?.expect("FLUSHALL", "+OK\r\n")?;
    }
    write_documents(&mut db1.client()?, 0..10, "wrong")?;

    let [detach, _, _, attach] = blocks(RESTORE)?;
    let [stop, truncate] = blocks("restore.md#point-in-time-recovery")?;
    db1.follow(&detach)?;
    db1.follow(&stop)?;
    db1.follow_answering(&truncate.with("10:14:59", &before)?, "y\n")?;
    db1.follow(&attach)?;
    await_link(db2)?;
    ensure_data(&db1.address(6379), &expected)?;
    ensure_data(&db2.address(6379), &expected)
}
