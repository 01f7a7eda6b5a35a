//! Truncates logs at every byte: the server must load exactly the complete records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    Contents, aof_folder, await_no_child, boundaries, contents, copy_with, ensure_same,
    last_increment, start_in_dir, stop,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::{by_depth, is_long};
use dovetail_tests::{Launch, Setup, one_poller};

use dovetail_tests::dataset::FAR_DEADLINE;

/// The number of bytes at the end at which the log is truncated.
const REACH: usize = 1000;
/// A short run tries only one in this many offsets that are not at the end of a record.
const STEP: usize = 37;

/// The records after the base: small ones of all kinds.
const TAIL: &[&str] = &[
    "SET string value",
    "INCR counter",
    "MULTI",
    "SET first 1",
    "SELECT 3",
    "RPUSH list a b c",
    "SELECT 0",
    "SET second 2",
    "EXEC",
    "RPUSH list 1 2 3",
    "LPOP list",
    "SADD set a b c 1 2 3",
    "SPOP set 2",
    "SREM set 1",
    "HSET hash f 1 g 2",
    "HINCRBY hash f 41",
    "SELECT 7",
    "ZADD zset 1 a 2.5 b",
    "ZINCRBY zset 0.5 a",
    "SET binary *3|$3|SET|$1|a|$1|b|",
    "MULTI",
    "INCR counter",
    "INCR counter",
    "DEL string",
    "EXEC",
    "SELECT 0",
    "APPEND string more",
    "MULTI",
    "DEL first",
    "SET second 3",
    "EXEC",
    "INCR counter",
    "SET late v",
    "DEL hash",
    "RPUSH list z",
];

/// A folder with a log.
pub(crate) struct Written {
    pub(crate) dir: TempDir,
    /// The name of the last increment.
    pub(crate) name: String,
    /// The content of the last increment.
    pub(crate) log: Vec<u8>,
}

/// Creates a log with small records of all kinds.
pub(crate) fn write(launch: &Launch) -> Result<Written> {
    let server = launch.start()?;
    let mut client = server.client()?;
    client.expect("SET base 1", "+OK\r\n")?;
    client.expect("RPUSH list base", ":1\r\n")?;
    client.expect(
        "BGREWRITEAOF",
        "+Background append only file rewriting started\r\n",
    )?;
    await_no_child(&mut client)?;
    for words in TAIL {
        // A value with line ends, which could be mistaken for the beginning of a record.
        let words = words.replace('|', "\r\n");
        let reply = client.say(&words)?;
        ensure!(!reply.is_error(), "{words}: {reply}");
    }
    client.expect(&format!("PEXPIREAT late {FAR_DEADLINE}"), ":1\r\n")?;
    let dir = stop(server)?;
    let path = last_increment(dir.path())?;
    let log = fs::read(&path)?;
    ensure!(log.len() > REACH, "only {} bytes", log.len());
    let name = path.file_name().context("its name")?;
    Ok(Written {
        name: name.to_string_lossy().into_owned(),
        log,
        dir,
    })
}

impl Written {
    /// A copy of the folder in which the last increment is `bytes`.
    fn with(&self, bytes: &[u8]) -> Result<TempDir> {
        copy_with(
            self.dir.path(),
            &format!("appendonlydir/{}", self.name),
            bytes,
        )
    }

    /// The datasets that redis-server loads from the log, truncated at each of these offsets.
    fn read_by_others(&self, ends: &[usize]) -> Result<BTreeMap<usize, Contents>> {
        let launch = launch_redis7()?.option("appendonly", "yes");
        let mut all = BTreeMap::new();
        for end in ends {
            let server = start_in_dir(&launch, self.with(&self.log[..*end])?)?;
            all.insert(*end, contents(&mut server.client()?)?);
        }
        Ok(all)
    }
}

/// The offsets at which to truncate: the end of every record and the byte before it, and some or all of the
/// others.
fn cuts(length: usize, ends: &[usize]) -> BTreeSet<usize> {
    let from = length - REACH;
    let step = if is_long() { 1 } else { STEP };
    let mut cuts: BTreeSet<usize> = (from..=length).step_by(step).collect();
    for end in ends.iter().filter(|end| **end > from) {
        cuts.extend([end - 1, *end]);
    }
    // An odd step keeps both kinds of offsets in a quick run.
    cuts.into_iter().step_by(by_depth(5, 1)).collect()
}

/// Truncates the log at every offset, appends `appended`, and starts a server.
fn truncate_everywhere(launch: &Launch, appended: &[u8]) -> Result<()> {
    let launch = launch
        .clone()
        .option("appendonly", "yes")
        .option("aof-load-truncated", "yes");
    let written = write(&launch)?;
    let log = &written.log;
    let ends = boundaries(log)?;
    let near: Vec<usize> = {
        let from = ends.partition_point(|end| *end <= log.len() - REACH) - 1;
        ends[from..].to_vec()
    };
    ensure!(near.len() > 15, "{} records", near.len());
    let expected = written.read_by_others(&near)?;
    for cut in cuts(log.len(), &near) {
        let end = near[near.partition_point(|end| *end <= cut) - 1];
        let check = || -> Result<()> {
            let bytes = [&log[..cut], appended].concat();
            let server = start_in_dir(&launch, written.with(&bytes)?)?;
            ensure_same(&expected[&end], &contents(&mut server.client()?)?)?;
            let kept = fs::read(aof_folder(server.dir()).join(&written.name))?;
            ensure!(
                kept == log[..end],
                "of {} bytes {} are kept, not {end}",
                bytes.len(),
                kept.len()
            );
            Ok(())
        };
        check().with_context(|| format!("cut at {cut} of {}", log.len()))?;
    }
    Ok(())
}

fn a_truncated_log_loads_up_to_its_last_complete_record(setup: &Setup) -> Result<()> {
    truncate_everywhere(&setup.launch().option("aof-use-rdb-preamble", "no"), &[])
}

fn a_truncated_log_without_timestamps_loads_up_to_its_last_complete_record(
    setup: &Setup,
) -> Result<()> {
    let launch = setup.launch().option("aof-checksum", "no");
    truncate_everywhere(&launch.option("aof-timestamp-enabled", "no"), &[])
}

fn a_truncated_checksummed_log_loads_up_to_its_last_complete_record(setup: &Setup) -> Result<()> {
    truncate_everywhere(&setup.launch().option("aof-checksum", "yes"), &[])
}

/// After a power loss, a file can have its full length, with zeros at the end.
fn a_log_that_ends_in_zeros_loads_up_to_its_last_complete_record(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("aof-use-rdb-preamble", "no");
    truncate_everywhere(&launch, &[0; 4097])
}

fn a_checksummed_log_that_ends_in_zeros_loads_up_to_its_last_complete_record(
    setup: &Setup,
) -> Result<()> {
    truncate_everywhere(&setup.launch().option("aof-checksum", "yes"), &[0; 100])
}

one_poller!(
    #[ignore = "needs Redis 7.0"]
    a_truncated_log_loads_up_to_its_last_complete_record,
    #[ignore = "needs Redis 7.0"]
    a_truncated_log_without_timestamps_loads_up_to_its_last_complete_record,
    #[ignore = "needs Redis 7.0"]
    a_truncated_checksummed_log_loads_up_to_its_last_complete_record,
    #[ignore = "needs Redis 7.0"]
    a_log_that_ends_in_zeros_loads_up_to_its_last_complete_record,
    #[ignore = "needs Redis 7.0"]
    a_checksummed_log_that_ends_in_zeros_loads_up_to_its_last_complete_record,
);
