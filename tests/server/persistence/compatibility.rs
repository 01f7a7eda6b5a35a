//! Dovetail and redis-server load each other's files.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    Contents, aof_folder, await_no_child, contents, ensure_same, manifest, refused, start_in_dir,
    stop, write_aof,
};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::{self, ShortError};
use dovetail_tests::{Client, Launch, Server, Setup, one_poller};

use dovetail_tests::dataset::{change, ensure_released, fill, reference_servers, release_entries};

/// How a dataset is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    /// A snapshot.
    Rdb,
    /// A log without a rewrite.
    Feed,
    /// A rewritten log with a base of commands, and further commands.
    Commands,
    /// A rewritten log with a snapshot as base, and further commands.
    Hybrid,
}

const STORAGES: [Storage; 4] = [
    Storage::Rdb,
    Storage::Feed,
    Storage::Commands,
    Storage::Hybrid,
];

impl Storage {
    fn apply(self, launch: Launch) -> Launch {
        let log = if self == Self::Rdb { "no" } else { "yes" };
        let preamble = if self == Self::Hybrid { "yes" } else { "no" };
        launch
            .option("appendonly", log)
            .option("aof-use-rdb-preamble", preamble)
    }

    /// Stores a dataset in a new folder; returns the folder and the dataset.
    fn write(self, launch: &Launch) -> Result<(TempDir, Contents)> {
        let server = self.apply(launch.clone()).start()?;
        let mut client = server.client()?;
        fill(&mut client)?;
        if self != Self::Rdb {
            self.finish(&mut client)?;
        }
        change(&server)?;
        let expected = contents(&mut client)?;
        ensure!(expected.len() > 60, "{} keys", expected.len());
        if self == Self::Rdb {
            self.finish(&mut client)?;
        }
        let dir = stop(server)?;
        self.ensure_written(dir.path())?;
        Ok((dir, expected))
    }

    /// Writes the files that are not written with each change.
    fn finish(self, client: &mut Client) -> Result<()> {
        match self {
            Self::Rdb => client.expect("SAVE", "+OK\r\n"),
            Self::Feed => Ok(()),
            Self::Commands | Self::Hybrid => {
                let reply = client.say("BGREWRITEAOF")?;
                ensure!(!reply.is_error(), "{reply}");
                await_no_child(client)
            }
        }
    }

    fn ensure_written(self, dir: &Path) -> Result<()> {
        if self == Self::Rdb {
            let file = fs::read(dir.join("dump.rdb"))?;
            ensure!(file.len() > 1000, "a snapshot of {} bytes", file.len());
            return Ok(());
        }
        let lines = manifest(dir)?;
        let base = lines.iter().find(|line| line.2 == "b").context("a base")?;
        let begin = fs::read(aof_folder(dir).join(&base.0))?;
        let is_snapshot = begin.starts_with(b"REDIS") || begin.starts_with(b"VALKEY");
        ensure!(is_snapshot == (self == Self::Hybrid), "{}", base.0);
        let seq = if self == Self::Feed { 1 } else { 2 };
        ensure!(base.1 == seq && lines.len() == 2, "{lines:?}");
        Ok(())
    }
}

fn read_all(server: &Server) -> Result<Contents> {
    contents(&mut server.client()?)
}

/// `to` loads the files of `from` and changes the dataset; then `from` loads the files of `to`.
fn check_exchange(storage: Storage, from: &Launch, to: &Launch) -> Result<()> {
    let (dir, expected) = storage.write(from)?;
    let second = start_in_dir(&storage.apply(to.clone()), dir).context("the second server")?;
    ensure_same(&expected, &read_all(&second)?).context("the second server")?;
    let mut client = second.client()?;
    client.expect("SET added here", "+OK\r\n")?;
    client.expect("RPUSH list one two", ":22\r\n")?;
    client.expect("SELECT 11", "+OK\r\n")?;
    client.expect("INCR counter", ":1\r\n")?;
    if storage == Storage::Rdb {
        client.expect("SAVE", "+OK\r\n")?;
    }
    let expected = read_all(&second)?;
    let first = start_in_dir(&storage.apply(from.clone()), stop(second)?).context("back again")?;
    ensure_same(&expected, &read_all(&first)?).context("back again")
}

fn check_exchange_with_all(storage: Storage, setup: &Setup) -> Result<()> {
    let ours = setup.launch();
    for (name, theirs) in reference_servers()? {
        check_exchange(storage, &ours, &theirs)
            .with_context(|| format!("{storage:?} to {name}"))?;
        check_exchange(storage, &theirs, &ours)
            .with_context(|| format!("{storage:?} from {name}"))?;
    }
    check_exchange(storage, &ours, &ours).with_context(|| format!("{storage:?} to itself"))
}

fn redis_and_dovetail_load_each_others_snapshots(setup: &Setup) -> Result<()> {
    check_exchange_with_all(Storage::Rdb, setup)
}

fn redis_and_dovetail_load_each_others_new_logs(setup: &Setup) -> Result<()> {
    check_exchange_with_all(Storage::Feed, setup)
}

fn redis_and_dovetail_load_each_others_rewritten_logs_of_commands(setup: &Setup) -> Result<()> {
    check_exchange_with_all(Storage::Commands, setup)
}

fn redis_and_dovetail_load_each_others_logs_with_a_snapshot(setup: &Setup) -> Result<()> {
    check_exchange_with_all(Storage::Hybrid, setup)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_8_and_dovetail_load_each_others_files_by_default() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        check_all_exchanges(&setup.launch(), &NewerServer::Redis88.launch()?)
    })
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_8_and_dovetail_load_each_others_files() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let ours = setup.launch().option("rdb-format", "redis88");
        check_all_exchanges(&ours, &NewerServer::Redis88.launch()?)
    })
}

fn check_all_exchanges(ours: &Launch, theirs: &Launch) -> Result<()> {
    for storage in STORAGES {
        check_exchange(storage, ours, theirs).with_context(|| format!("{storage:?} to"))?;
        check_exchange(storage, theirs, ours).with_context(|| format!("{storage:?} from"))?;
    }
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_streams_cross_to_redis_8_8_and_back_with_all_they_have() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let ours = setup.launch().option("rdb-format", "redis88");
        let theirs = NewerServer::Redis88.launch()?;
        let mut server = ours.start()?;
        let mut client = server.client()?;
        release_entries(&mut client)?;
        client.expect("XCFGSET s IDMP-DURATION 86400 IDMP-MAXSIZE 7", "+OK\r\n")?;
        client.say("XADD s IDMPAUTO p * a 4")?;
        // The two servers count the nodes of their trees in different ways.
        let describe = |client: &mut Client, key: &str| {
            let fields = client.say(&format!("XINFO STREAM {key} FULL"))?.items();
            anyhow::Ok(fields.context("a map")?.split_off(6))
        };
        let expected = describe(&mut client, "s")?;
        for next in [&theirs, &ours] {
            let payload = client.say("DUMP s")?;
            client.expect("SAVE", "+OK\r\n")?;
            server = start_in_dir(next, stop(server)?)?;
            client = server.client()?;
            let payload = payload.bytes().context("a payload")?;
            client.call(&[&b"RESTORE"[..], b"copy", b"0", payload, b"REPLACE"])?;
            for key in ["s", "copy"] {
                let found = describe(&mut client, key)?;
                ensure!(found == expected, "{key}: {found:?}, not {expected:?}");
            }
        }
        Ok(())
    })
}

fn entries_that_xnack_has_released_are_so_in_the_files_of_all_servers(setup: &Setup) -> Result<()> {
    let ours = setup.launch();
    for (name, theirs) in reference_servers()? {
        for storage in STORAGES {
            check_released(storage, &ours, &theirs)
                .with_context(|| format!("{storage:?} to {name}"))?;
        }
    }
    Ok(())
}

/// `theirs` loads released entries from the files of `ours`, and a consumer there can take them over. Then `ours` loads
/// the files of `theirs`.
fn check_released(storage: Storage, ours: &Launch, theirs: &Launch) -> Result<()> {
    let server = storage.apply(ours.clone()).start()?;
    let mut client = server.client()?;
    release_entries(&mut client)?;
    storage.finish(&mut client)?;
    let second = start_in_dir(&storage.apply(theirs.clone()), stop(server)?)?;
    let mut client = second.client()?;
    client.expect("XADD s 1-4 a 4", "$3\r\n1-4\r\n")?;
    let summary = "*4\r\n:3\r\n$3\r\n1-1\r\n$3\r\n1-3\r\n*2\r\n*2\r\n$0\r\n\r\n$1\r\n2\r\n\
                   *2\r\n$1\r\nc\r\n$1\r\n1\r\n";
    client.expect("XPENDING s g", summary)?;
    storage.finish(&mut client)?;
    let first = start_in_dir(&storage.apply(ours.clone()), stop(second)?)?;
    ensure_released(&mut first.client()?)
}

fn a_log_with_an_unknown_command_is_refused_and_the_error_names_it(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let log = dovetail_tests::durable::records(&["SELECT 0", "SET a 1", "PHSET paths p a"]);
    let manifest = "file appendonly.aof.1.incr.aof seq 1 type i\n";
    write_aof(dir.path(), manifest, &[("appendonly.aof.1.incr.aof", &log)])?;
    let refusal = refused(&setup.launch().option("appendonly", "yes"), dir)?;
    let log = &refusal.log;
    ensure!(log.to_lowercase().contains("phset"), "{log}");
    let begin = records_len(&["SELECT 0", "SET a 1"]);
    refusal.ensure_log_names("appendonly.aof.1.incr.aof", begin..begin + 1)
}

fn records_len(commands: &[&str]) -> u64 {
    dovetail_tests::durable::records(commands).len() as u64
}

one_poller!(
    #[ignore = "needs Redis 7.0"]
    redis_and_dovetail_load_each_others_snapshots,
    #[ignore = "needs Redis 7.0"]
    redis_and_dovetail_load_each_others_new_logs,
    #[ignore = "needs Redis 7.0"]
    redis_and_dovetail_load_each_others_rewritten_logs_of_commands,
    #[ignore = "needs Redis 7.0"]
    redis_and_dovetail_load_each_others_logs_with_a_snapshot,
    #[ignore = "needs Redis 7.0"]
    entries_that_xnack_has_released_are_so_in_the_files_of_all_servers,
    a_log_with_an_unknown_command_is_refused_and_the_error_names_it,
);
