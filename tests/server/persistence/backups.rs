//! HOTBACKUP with real files: restores, traffic, damage, and what a client must not be able to do.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::{ballast_keys, for_all_ballast, with_little_memory, write_ballast};
use dovetail_tests::durable::{
    Start, aof_folder, contents, ensure_same, refused, start_in, start_in_dir, stop,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::{run, run_any};
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::setup::{by_depth, checker};
use dovetail_tests::{Client, Launch, Server, Setup, one_poller, until};

use crate::checkpoints::{checkpoint, kill, start_checkpointed, with_checkpoints};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_backup_outlives_what_its_server_and_a_restored_one_do,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    each_backend_with_an_aof_can_be_restored,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    backups_under_traffic_and_checkpoints_are_consistent,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_value_is_named_and_the_others_are_restored,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_backup_is_not_started_with_the_store_of_its_server,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_checker_loads_and_converts_compressed_values_and_modules,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    damage_to_any_file_of_a_backup_is_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_file_of_another_backup_is_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_flipped_bit_in_a_cold_file_is_reported_or_harmless,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_backup_can_be_on_another_file_system_than_the_aof_or_the_store,
    a_truncation_does_not_make_a_damaged_backup_look_intact,
    #[ignore = "needs Redis 7.0"]
    redis_continues_a_backup_and_gives_it_back,
    a_failed_backup_leaves_nothing_behind,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_checker_leaves_the_vote_in_its_directory_alone,
    a_client_needs_permission_and_stays_in_the_directory,
    a_clone_of_a_backup_can_be_rolled_back_in_time,
}

fn back_up(server: &Server, name: &str) -> Result<PathBuf> {
    let reply = server.client()?.call(&["HOTBACKUP", name])?;
    ensure!(!reply.is_error(), "{reply}");
    Ok(reply.text().into())
}

/// A new directory with hard links to all files of a backup. No restore shares more with the original.
fn clone_of(backup: &Path) -> Result<TempDir> {
    let dir = TempDir::new()?;
    let mut copy = Command::new("cp");
    run(copy.arg("-al").arg(backup.join(".")).arg(dir.path()), b"")?;
    Ok(dir)
}

/// The files of a backup, with their bytes.
fn files_in(backup: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for folder in fs::read_dir(backup)? {
        for file in fs::read_dir(folder?.path())? {
            let path = file?.path();
            files.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(files)
}

/// Runs `dovetail-check`. Returns its output, and whether it has succeeded.
fn check(args: &[&str], path: &Path) -> Result<(String, bool)> {
    run_any(Command::new(checker()?).args(args).arg(path), b"")
}

fn the_checker_leaves_the_vote_in_its_directory_alone(setup: &Setup) -> Result<()> {
    let member = quick_replication(setup.launch())
        .option("appendonly", "yes")
        .option("replication-mode", "quorum")
        .option("replication-copies", "2");
    let primary = member.start()?;
    let address = format!("127.0.0.1 {}", primary.port());
    let _replica = member.clone().option("replicaof", &address).start()?;
    until("a majority", || {
        Ok((primary.client()?.say("SET a 1")?.text() == "OK").then_some(()))
    })?;
    let backup = back_up(&primary, "first")?;
    let dir = kill(primary)?;
    let vote = fs::read(dir.path().join("quorum.conf"))?;

    let mut check = Command::new(std::path::absolute(checker()?)?);
    run(check.arg(backup).current_dir(dir.path()), b"")?;
    ensure!(fs::read(dir.path().join("quorum.conf"))? == vote);
    Ok(())
}

fn a_backup_outlives_what_its_server_and_a_restored_one_do(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let live = start_checkpointed(&launch)?;
    live.client()?
        .expect("APPEND ballast:3 later", ":4005\r\n")?;
    let expected = contents(&mut live.client()?)?;
    let backup = back_up(&live, "first")?;
    let files = files_in(&backup)?;

    let is_linked = |path: &Path| fs::metadata(path).is_ok_and(|file| file.nlink() > 1);
    let mut cold_files = files
        .keys()
        .filter(|path| path.starts_with(backup.join("tiered")));
    ensure!(cold_files.any(|path| is_linked(path)), "no value is shared");
    let (report, is_intact) = check(&[], &backup)?;
    ensure!(is_intact, "{report}");

    let restored = start_in_dir(&launch, clone_of(&backup)?)?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)?;
    for_all_ballast(&mut restored.client()?, "APPEND", |at| at.to_string())?;
    checkpoint(&restored)?;

    let live = start_in_dir(&launch, kill(live)?)?;
    ensure_same(&expected, &contents(&mut live.client()?)?)?;
    for_all_ballast(&mut live.client()?, "APPEND", |at| at.to_string())?;
    checkpoint(&live)?;
    ensure!(files_in(&backup)? == files, "the backup has changed");
    Ok(())
}

fn each_backend_with_an_aof_can_be_restored(setup: &Setup) -> Result<()> {
    for backend in ["aof", "hybrid"] {
        let launch = with_little_memory(setup.launch()).option("persistence-backend", backend);
        let live = launch.start()?;
        write_ballast(&live)?;
        let expected = contents(&mut live.client()?)?;
        let backup = back_up(&live, backend)?;
        live.client()?.expect("FLUSHALL", "+OK\r\n")?;

        let restored = start_in_dir(&launch, clone_of(&backup)?)?;
        ensure_same(&expected, &contents(&mut restored.client()?)?).context(backend)?;
    }
    Ok(())
}

/// Each transaction appends a byte to a cold value, and counts. So the count decides the length of every value.
fn backups_under_traffic_and_checkpoints_are_consistent(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let live = start_checkpointed(&launch)?;
    let acknowledged = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);

    let write = || -> Result<()> {
        let mut client = live.client()?;
        while !is_over.load(Ordering::SeqCst) {
            let key = format!(
                "ballast:{}",
                acknowledged.load(Ordering::SeqCst) % ballast_keys()
            );
            let append = vec!["APPEND", &key, "!"];
            let replies =
                client.pipeline(&[vec!["MULTI"], append, vec!["INCR", "writes"], vec!["EXEC"]])?;
            ensure!(!replies.iter().any(|reply| reply.is_error()), "{replies:?}");
            acknowledged.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    };
    let back_up_often = || -> Result<Vec<(u64, PathBuf)>> {
        let mut backups = Vec::new();
        for round in 0..by_depth(3, 12) {
            let enough = acknowledged.load(Ordering::SeqCst) + 100;
            let has_written = || Ok((acknowledged.load(Ordering::SeqCst) >= enough).then_some(()));
            until("the client writes", has_written)?;
            // An error only says that a checkpoint is running already.
            live.client()?.say("BGREWRITEAOF FAST")?;
            backups.push((enough, back_up(&live, &round.to_string())?));
        }
        Ok(backups)
    };
    let backups = thread::scope(|scope| {
        let writer = scope.spawn(write);
        let backups = back_up_often();
        is_over.store(true, Ordering::SeqCst);
        writer
            .join()
            .expect("the writer does not panic")
            .and(backups)
    })?;

    for (least, backup) in backups {
        let restored = start_in_dir(&launch, clone_of(&backup)?)?;
        let mut client = restored.client()?;
        let writes: u64 = client.say("GET writes")?.text().parse()?;
        ensure!(writes >= least, "{writes} of {least} acknowledged writes");

        let keys = ballast_keys();
        let lengths = (0..keys).map(|at| vec!["STRLEN".to_owned(), format!("ballast:{at}")]);
        for (at, length) in (0..).zip(client.pipeline(&lengths.collect::<Vec<_>>())?) {
            let expected = 4000 + writes / keys + u64::from(at < writes % keys);
            ensure!(
                length.integer() == Some(expected.try_into()?),
                "key {at}: {length}"
            );
        }
    }
    Ok(())
}

fn a_damaged_value_is_named_and_the_others_are_restored(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let live = launch.start()?;
    let victim = "the victim's value ".repeat(100);
    live.client()?.call(&["SET", "victim", &victim])?;
    write_ballast(&live)?;
    checkpoint(&live)?;
    let mut expected = contents(&mut live.client()?)?;
    expected.remove(&(0, "victim".into()));

    // After a restart, the store has the only copy of the value.
    let dir = kill(live)?;
    for file in fs::read_dir(dir.path().join("tiered"))? {
        let path = file?.path();
        let mut bytes = fs::read(&path)?;
        if let Some(at) = bytes.windows(10).position(|text| text == b"the victim") {
            bytes[at] ^= 1;
            fs::write(path, bytes)?;
        }
    }
    let live = start_in_dir(&launch, dir)?;
    ensure!(live.client()?.say("GET victim")?.is_error());

    let backup = back_up(&live, "first")?;
    let (report, is_intact) = check(&[], &backup)?;
    ensure!(
        !is_intact && report.contains("damaged key in database 0: victim"),
        "{report}"
    );
    let (report, is_repaired) = check(&["--fix", "--yes"], &backup)?;
    ensure!(is_repaired, "{report}");
    let manifest = fs::read_to_string(aof_folder(&backup).join("appendonly.aof.manifest"))?;
    ensure!(manifest.contains(" trailer "), "{manifest}");
    let restored = start_in_dir(&launch, clone_of(&backup)?)?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)
}

fn a_backup_is_not_started_with_the_store_of_its_server(setup: &Setup) -> Result<()> {
    let store = TempDir::new()?;
    let launch = with_checkpoints(setup).option("tiered-dir", &store.path().display().to_string());
    let live = start_checkpointed(&launch)?;
    let expected = contents(&mut live.client()?)?;
    let clone = clone_of(&back_up(&live, "first")?)?;
    let _dir = kill(live)?;

    let refusal = refused(&launch, clone)?;
    ensure!(refusal.log.contains("dir is a backup"), "{}", refusal.log);
    let restored = start_in_dir(&launch.without("tiered-dir"), refusal.dir)?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)
}

/// The number of values that [`write_documents`] writes.
const DOCUMENTS: usize = 40;

/// A server that moves every value to its store at once.
fn with_all_cold(setup: &Setup) -> Launch {
    with_checkpoints(setup)
        .option("tiered-spill-all", "yes")
        .option("maxmemory", "100mb")
}

fn document(number: usize) -> String {
    format!("document {number}, ").repeat(100)
}

fn write_documents(client: &mut Client) -> Result<()> {
    for number in 0..DOCUMENTS {
        let reply = client.call(&["SET", &format!("doc:{number}"), &document(number)])?;
        ensure!(!reply.is_error(), "{reply}");
    }
    Ok(())
}

fn the_checker_loads_and_converts_compressed_values_and_modules(setup: &Setup) -> Result<()> {
    let launch = with_all_cold(setup)
        .option("tiered-compression", "lz4")
        .option("value-compression", "lz4")
        .option("value-compression-always", "yes");
    let live = launch.start()?;
    let mut client = live.client()?;
    write_documents(&mut client)?;
    client.expect("FT.CREATE names PREFIX 1 user: SCHEMA name TAG", "+OK\r\n")?;
    client.expect("HSET user:1 name Ann", ":1\r\n")?;
    client.expect("JSON.SET list $ [1]", "+OK\r\n")?;
    checkpoint(&live)?;
    for command in [
        "APPEND doc:1 !",
        "HSET user:1 name Bob",
        "JSON.ARRAPPEND list $ 2",
    ] {
        ensure!(!client.say(command)?.is_error(), "{command}");
    }

    let backup = back_up(&live, "first")?;
    let (report, is_intact) = check(&[], &backup)?;
    ensure!(is_intact, "{report}");

    let copy = TempDir::new()?;
    let convert = ["--convert", "redis8", &backup.display().to_string()];
    let (report, is_converted) = check(&convert, &aof_folder(copy.path()))?;
    ensure!(is_converted, "{report}");
    let converted = start_in_dir(&setup.launch().option("appendonly", "yes"), copy)?;
    let mut client = converted.client()?;
    ensure!(client.say("GET doc:0")?.text() == document(0));
    ensure!(client.say("GET doc:1")?.text() == document(1) + "!");
    client.expect("JSON.GET list", "$5\r\n[1,2]\r\n")?;
    client.expect("HGET user:1 name", "$3\r\nBob\r\n")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    FlipBit,
    Truncate,
    Remove,
}

/// A clone of `backup` in which the file at `path` is damaged.
fn harmed_clone(backup: &Path, path: &Path, harm: Harm) -> Result<TempDir> {
    let clone = clone_of(backup)?;
    let mut bytes = fs::read(path)?;
    let path = clone.path().join(path.strip_prefix(backup)?);
    fs::remove_file(&path)?;

    // Inside a value, a flipped bit leaves the format intact.
    let value = bytes.windows(8).position(|text| text == b"document");
    let flipped = value.unwrap_or(bytes.len() / 2);
    // So does a truncation before the last command.
    let command = bytes.windows(3).rposition(|text| text == b"\r\n*");
    let kept = command.map_or(bytes.len() / 2, |at| at + 2);
    match harm {
        Harm::FlipBit => bytes[flipped] ^= 1,
        Harm::Truncate => bytes.truncate(kept),
        Harm::Remove => return Ok(clone),
    }
    fs::write(path, bytes)?;
    Ok(clone)
}

/// Checks that a server fails the read of one document, and has all others.
fn ensure_one_document_is_refused(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    let mut errors = 0;
    for number in 0..DOCUMENTS {
        let reply = client.say(&format!("GET doc:{number}"))?;
        ensure!(reply.is_error() || reply.text() == document(number));
        errors += usize::from(reply.is_error());
    }
    ensure!(errors == 1, "{errors} reads have failed");
    Ok(())
}

fn damage_to_any_file_of_a_backup_is_refused(setup: &Setup) -> Result<()> {
    let with_backend = |backend| setup.launch().option("persistence-backend", backend);
    for launch in [
        with_all_cold(setup).option("tiered-compression", "none"),
        with_backend("aof"),
        with_backend("hybrid"),
        with_backend("hybrid").option("rdbchecksum", "no"),
    ] {
        let launch = launch
            .option("rdbcompression", "no")
            .option("value-compression", "none");
        let live = launch.start()?;
        let mut client = live.client()?;
        write_documents(&mut client)?;
        checkpoint(&live)?;
        // After a long value, a backup links the incremental file and begins another one.
        client.call(&["SET", "long", &"document".repeat(40_000)])?;
        back_up(&live, "first")?;
        client.expect("SET short document", "+OK\r\n")?;
        let backup = back_up(&live, "second")?;
        let (report, is_intact) = check(&[], &backup)?;
        ensure!(is_intact, "{report}");

        // The empty files only guard against mistakes in the configuration.
        let mut files = files_in(&backup)?;
        files.retain(|_, bytes| !bytes.is_empty());
        ensure!(files.len() >= 4, "{:?}", files.keys());
        for path in files.keys() {
            for harm in [Harm::FlipBit, Harm::Truncate, Harm::Remove] {
                let context = format!("{harm:?} {}", path.display());
                let clone = harmed_clone(&backup, path, harm)?;
                let (report, is_intact) = check(&["--no-replay"], clone.path())?;
                ensure!(!is_intact, "{context}: {report}");

                match start_in(&launch, clone)? {
                    Start::Refused(refusal) => refusal.ensure_clean_exit().context(context)?,
                    // A start reads no cold values, so a damaged one is refused when a client asks for it.
                    Start::Up(server) => {
                        let is_cold = path.starts_with(backup.join("tiered"));
                        ensure!(is_cold && harm == Harm::FlipBit, "{context}: it starts");
                        ensure_one_document_is_refused(&server).context(context)?;
                    }
                }
            }
        }
    }
    Ok(())
}

/// A clone of `backup` in which the file at `path` has these `bytes`.
fn clone_with(backup: &Path, path: &Path, bytes: &[u8]) -> Result<TempDir> {
    let clone = clone_of(backup)?;
    let path = clone.path().join(path.strip_prefix(backup)?);
    fs::remove_file(&path)?;
    fs::write(path, bytes)?;
    Ok(clone)
}

/// The path of the longest file of `backup` whose name contains `part`, and its bytes.
fn file_named(backup: &Path, part: &str) -> Result<(PathBuf, Vec<u8>)> {
    let mut files = files_in(backup)?;
    files.retain(|path, _| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().contains(part))
    });
    let longest = files.into_iter().max_by_key(|(_, bytes)| bytes.len());
    longest.with_context(|| format!("no file is named {part}"))
}

fn a_file_of_another_backup_is_refused(setup: &Setup) -> Result<()> {
    let hybrid = setup.launch().option("persistence-backend", "hybrid");
    let tiered = with_all_cold(setup).option("tiered-compression", "none");
    for (launch, part) in [
        (&hybrid, ".base."),
        (&tiered, ".base."),
        (&tiered, "cold-log.0"),
    ] {
        // The other server has more data, so that its file is not refused for its length.
        let mut backups = Vec::new();
        for extra_keys in [0, 10] {
            let live = launch.start()?;
            let mut client = live.client()?;
            write_documents(&mut client)?;
            for number in 0..extra_keys {
                client.call(&["SET", &format!("extra:{number}"), &document(number)])?;
            }
            checkpoint(&live)?;
            backups.push(clone_of(&back_up(&live, "first")?)?);
        }
        let (path, _) = file_named(backups[0].path(), part)?;
        let (_, foreign) = file_named(backups[1].path(), part)?;
        let mixed = clone_with(backups[0].path(), &path, &foreign)?;

        let files = files_in(mixed.path())?;
        for args in [&["--no-replay"][..], &["--fix", "--yes"]] {
            let (report, is_intact) = check(args, mixed.path())?;
            ensure!(!is_intact, "{part}: {report}");
        }
        ensure!(files_in(mixed.path())? == files, "{part} was repaired");
        refused(launch, mixed).context(part)?.ensure_clean_exit()?;
    }
    Ok(())
}

fn a_flipped_bit_in_a_cold_file_is_reported_or_harmless(setup: &Setup) -> Result<()> {
    let launch = with_all_cold(setup)
        .option("tiered-compression", "none")
        .option("value-compression", "none");
    let live = launch.start()?;
    let mut client = live.client()?;
    // The file gets live and deleted values, pages, and a delta.
    let set = |number| vec!["SET".to_owned(), format!("doc:{number}"), document(number)];
    client.pipeline(&(0..6).map(set).collect::<Vec<_>>())?;
    let fields: Vec<_> = (0..600)
        .map(|number| format!("{number} {number:040}"))
        .collect();
    client.expect(&format!("HSET hash {}", fields.join(" ")), ":600\r\n")?;
    checkpoint(&live)?;
    client.expect("DEL doc:1 doc:4", ":2\r\n")?;
    client.expect("HSET hash 7 changed", ":0\r\n")?;
    checkpoint(&live)?;
    let backup = back_up(&live, "first")?;
    let expected = contents(&mut client)?;

    // The first 48 bytes have the file's identity and the header of a value. Each flip that passes the checker stays.
    let (path, mut bytes) = file_named(&backup, "cold-log.0")?;
    let stride = bytes.len() / by_depth(30, 100);
    let places = (0..48).step_by(4).chain((48..bytes.len()).step_by(stride));
    let (mut reported, mut passed) = (0, 0);
    for at in places {
        let bit = 1 << (at % 8);
        bytes[at] ^= bit;
        let clone = clone_with(&backup, &path, &bytes)?;
        if check(&["--no-replay"], clone.path())?.1 {
            passed += 1;
        } else {
            reported += 1;
            bytes[at] ^= bit;
        }
    }
    ensure!(reported > 0 && passed > 0, "{reported} and {passed}");

    // A snapshot reads the file from its beginning to its end, and not only the values.
    let restored = start_in_dir(&launch, clone_with(&backup, &path, &bytes)?)?;
    restored.client()?.expect("SAVE", "+OK\r\n")?;
    ensure_same(&expected, &contents(&mut restored.client()?)?)
}

fn a_backup_can_be_on_another_file_system_than_the_aof_or_the_store(setup: &Setup) -> Result<()> {
    // Where there is no second file system, only the simulation covers the copies.
    let shared_memory = Some(PathBuf::from("/dev/shm")).filter(|path| path.is_dir());
    let parent = shared_memory.unwrap_or_else(std::env::temp_dir);
    for backups_are_beside_store in [true, false] {
        let other = tempfile::tempdir_in(&parent)?;
        let at = |name| other.path().join("new").join(name).display().to_string();
        let mut launch = with_all_cold(setup).option("tiered-dir", &at("store"));
        if backups_are_beside_store {
            launch = launch.option("hotbackup-dir", &at("backups"));
        }
        let live = launch.start()?;
        write_documents(&mut live.client()?)?;
        checkpoint(&live)?;
        // After a restart, the files of the store are complete, so a backup tries to link them.
        let live = start_in_dir(&launch, kill(live)?)?;
        let expected = contents(&mut live.client()?)?;
        let backup = back_up(&live, "first")?;

        let copy = TempDir::new()?;
        run(
            Command::new("cp")
                .arg("-R")
                .arg(backup.join("."))
                .arg(copy.path()),
            b"",
        )?;
        let restored = start_in_dir(&with_checkpoints(setup), copy)?;
        ensure_same(&expected, &contents(&mut restored.client()?)?)?;
    }
    Ok(())
}

fn a_truncation_does_not_make_a_damaged_backup_look_intact(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("persistence-backend", "aof");
    // Only the manifest has a checksum then.
    let launch = launch.option("aof-checksum", "no");
    let live = launch.option("aof-timestamp-enabled", "yes").start()?;
    live.client()?.expect("SET a document", "+OK\r\n")?;
    let backup = back_up(&live, "first")?;

    let path = aof_folder(&backup).join("appendonly.aof.1.incr.aof");
    let clone = harmed_clone(&backup, &path, Harm::FlipBit)?;
    let files = files_in(clone.path())?;
    let (report, is_fixed) = check(&["--fix", "--yes"], clone.path())?;
    ensure!(!is_fixed && report.contains("its checksum"), "{report}");
    ensure!(files_in(clone.path())? == files, "{report}");

    // Alone, the file shows no sign of the flipped bit, and its end seems torn.
    let path = clone.path().join(path.strip_prefix(&backup)?);
    let bytes = fs::read(&path)?;
    fs::write(&path, &bytes[..bytes.len() - 1])?;
    let (report, is_fixed) = check(&["--fix", "--yes"], &path)?;
    ensure!(!is_fixed && report.contains("its checksum"), "{report}");
    Ok(())
}

fn redis_continues_a_backup_and_gives_it_back(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let live = launch.start()?;
    live.client()?.expect("INCR count", ":1\r\n")?;
    let mut dir = clone_of(&back_up(&live, "first")?)?;

    let redis = launch_redis7()?.option("appendonly", "yes");
    for (count, launch) in (2..).zip([&redis, &launch, &launch]) {
        let server = start_in_dir(launch, dir)?;
        server
            .client()?
            .expect("INCR count", &format!(":{count}\r\n"))?;
        dir = stop(server)?;
    }
    Ok(())
}

fn a_failed_backup_leaves_nothing_behind(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "yes").start()?;
    for file in fs::read_dir(server.dir().join("appendonlydir"))? {
        fs::remove_file(file?.path())?;
    }
    ensure!(server.client()?.say("HOTBACKUP first")?.is_error());
    ensure!(fs::read_dir(server.dir().join("backups"))?.count() == 0);
    Ok(())
}

fn a_client_needs_permission_and_stays_in_the_directory(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "yes").start()?;
    let mut client = server.client()?;
    for name in ["", ".", "..", "../x", "/x", "a/b", "a\0b", &"x".repeat(129)] {
        let reply = client.call(&["HOTBACKUP", name])?.text();
        ensure!(reply.contains("The name of a backup"), "{name:?}: {reply}");
    }
    ensure!(client.say("CONFIG SET hotbackup-dir /")?.is_error());
    ensure!(
        client
            .say("EVAL return(redis.call('HOTBACKUP','x')) 0")?
            .is_error()
    );

    client.expect("ACL SETUSER app on nopass ~* +@all -@dangerous", "+OK\r\n")?;
    client.expect("AUTH app any", "+OK\r\n")?;
    ensure!(client.say("HOTBACKUP x")?.text().contains("NOPERM"));
    ensure!(!server.dir().join("backups").exists());
    Ok(())
}

fn unix_second(client: &mut Client) -> Result<String> {
    let time = client.say("TIME")?.items().context("two numbers")?;
    Ok(time[0].text())
}

fn a_clone_of_a_backup_can_be_rolled_back_in_time(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let launch = launch.option("aof-timestamp-enabled", "yes");
    let live = launch.start()?;
    let mut client = live.client()?;
    client.call(&["SET", "long", &"x".repeat(500_000)])?;
    let second = unix_second(&mut client)?;
    until("the next second", || {
        Ok((unix_second(&mut client)? != second).then_some(()))
    })?;
    client.expect("DEL long", ":1\r\n")?;

    let backup = back_up(&live, "first")?;
    let files = files_in(&backup)?;
    let clone = clone_of(&backup)?;
    let (report, is_cut) = check(&["--yes", "--truncate-to-timestamp", &second], clone.path())?;
    ensure!(is_cut, "{report}");
    ensure!(files_in(&backup)? == files, "the backup has changed");
    start_in_dir(&launch, clone)?
        .client()?
        .expect("STRLEN long", ":500000\r\n")
}
