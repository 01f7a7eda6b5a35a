//! Files with flipped bits, missing and additional bytes: the server must load the original data or refuse
//! the file by name. It must never crash, and never load other data that a checksum covers.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    Contents, Start, contents, copy_with, ensure_same, seed, start_in, start_in_dir, stop,
};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::{by_depth, is_long};
use dovetail_tests::{Client, Launch, Setup, one_poller};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::truncated_log;
use dovetail_tests::dataset::{COMPRESSIBLE, FAR_DEADLINE, change, fill};

/// Encoding thresholds so low that a few elements exceed them.
const SMALL: &[(&str, &str)] = &[
    ("hash-max-listpack-entries", "3"),
    ("zset-max-listpack-entries", "3"),
    ("set-max-intset-entries", "3"),
    ("list-max-listpack-size", "3"),
];

/// Commands that create every type and encoding with few bytes.
const FEW: &[&str] = &[
    "SET string value",
    "SET number 12345",
    "SET negative -1",
    "HSET hash f 1 g two",
    "HSET big-hash a 1 b 2 c 3 d 4",
    "SADD ints 1 2 70000",
    "SADD big-ints 1 2 3 4",
    "SADD set a b 1",
    "ZADD zset 1 a 2.5 b",
    "ZADD big-zset 1 a 2 b inf c -1.5 d",
    "RPUSH list a 1",
    "RPUSH long-list a b c d e f g 1 2 3",
    "SELECT 5",
    "SET elsewhere 1",
    "SELECT 0",
];

/// Which damage the checksums of a file detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChecksumCoverage {
    /// All damage: loading other data is a failure.
    Wholly,
    /// All damage except missing bytes at the end.
    ButItsEnd,
    /// None: the server may load any data, but must not crash.
    Not,
}

/// A file that the test damages again and again.
struct DamagedFile<'a> {
    launch: &'a Launch,
    dir: &'a Path,
    /// The path of the file within the folder.
    file: &'a str,
    coverage: ChecksumCoverage,
    expected: Contents,
}

impl DamagedFile<'_> {
    /// Damages the file `count` times and starts a server each time. A quick run tries a fifth as many. A long run tries twenty times as many,
    /// and flips every bit.
    fn damage_and_start(&self, count: u32) -> Result<()> {
        let whole = fs::read(self.dir.join(self.file)).context(self.file.to_owned())?;
        let seed = seed()?;
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = if is_long() {
            count * 20
        } else {
            by_depth(count.div_ceil(5), count)
        };
        for round in 0..count {
            let (bytes, what) = damage(&whole, &mut rng);
            if self.is_believed(&whole, &bytes) {
                continue;
            }
            self.start(&bytes)
                .with_context(|| format!("seed {seed}, round {round}, {what}"))?;
        }
        if is_long() {
            for bit in 0..whole.len().min(1000) * 8 {
                let mut bytes = whole.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                if self.is_believed(&whole, &bytes) {
                    continue;
                }
                self.start(&bytes)
                    .with_context(|| format!("bit {} of byte {}", bit % 8, bit / 8))?;
            }
        }
        Ok(())
    }

    /// Whether the damaged file is valid with another meaning: it ends earlier.
    fn is_believed(&self, whole: &[u8], bytes: &[u8]) -> bool {
        let is_cut = whole.starts_with(bytes) && bytes.ends_with(b"\n");
        self.coverage == ChecksumCoverage::ButItsEnd && is_cut
    }

    fn start(&self, bytes: &[u8]) -> Result<()> {
        let dir = copy_with(self.dir, self.file, bytes)?;
        let mut server = match start_in(self.launch, dir)? {
            Start::Refused(refusal) => {
                refusal.ensure_clean_exit()?;
                let name = self.file.rsplit('/').next().unwrap_or_default();
                if name.ends_with("manifest") {
                    // After damage to the manifest, the error may name another missing file.
                    ensure!(refusal.log.contains("appendonly"), "{}", refusal.log);
                    return Ok(());
                }
                return refusal.ensure_log_names(name, 0..bytes.len() as u64 + 1);
            }
            Start::Up(server) => server,
        };
        let mut client = server.client()?;
        if self.coverage != ChecksumCoverage::Not {
            return ensure_same(&self.expected, &contents(&mut client)?);
        }
        // Whatever was loaded, reads and writes must work.
        contents(&mut client)?;
        let reply = client.say("SAVE")?;
        ensure!(!reply.is_error(), "SAVE: {reply}");
        server.assert_alive()
    }
}

/// Damages a copy of the bytes; returns it with a description.
fn damage(whole: &[u8], rng: &mut SmallRng) -> (Vec<u8>, String) {
    let mut bytes = whole.to_vec();
    let at = rng.random_range(0..bytes.len());
    let count = rng.random_range(1..20);
    let end = (at + count).min(bytes.len());
    let what = match rng.random_range(0..10) {
        0 => {
            bytes.truncate(at);
            format!("cut at {at}")
        }
        1 => {
            bytes[at..end].fill(0);
            format!("zeros from {at} to {end}")
        }
        2 => {
            drop(bytes.drain(at..end));
            format!("{at} to {end} left out")
        }
        3 => {
            let again = bytes[at..end].to_vec();
            drop(bytes.splice(at..at, again));
            format!("{at} to {end} twice")
        }
        4 | 5 => {
            let value = [0xff, 0x80, 0x81, 0xc3, 0x00, rng.random()][rng.random_range(0..6)];
            bytes[at] = value;
            format!("byte {at} made {value:#04x}")
        }
        _ => {
            let bit = rng.random_range(0..8);
            bytes[at] ^= 1 << bit;
            format!("bit {bit} of byte {at}")
        }
    };
    (bytes, what)
}

fn say_all(client: &mut Client) -> Result<()> {
    for words in FEW {
        let reply = client.say(words)?;
        ensure!(!reply.is_error(), "{words}: {reply}");
    }
    client.call(&["SET", "packed", &COMPRESSIBLE.repeat(2)])?;
    client.call(&["SET", "", "nameless"])?;
    for key in ["number", "zset"] {
        client.expect(&format!("PEXPIREAT {key} {FAR_DEADLINE}"), ":1\r\n")?;
    }
    Ok(())
}

/// A folder with a small snapshot, and its dataset.
fn few(launch: &Launch) -> Result<(TempDir, Contents)> {
    let small = SMALL.iter().fold(launch.clone(), |launch, (name, value)| {
        launch.option(name, value)
    });
    let server = small.start()?;
    let mut client = server.client()?;
    say_all(&mut client)?;
    let expected = contents(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    Ok((stop(server)?, expected))
}

fn a_damaged_snapshot_is_refused(setup: &Setup) -> Result<()> {
    let launch = setup.launch();
    let (dir, expected) = few(&launch)?;
    DamagedFile {
        launch: &launch,
        dir: dir.path(),
        file: "dump.rdb",
        coverage: ChecksumCoverage::Wholly,
        expected,
    }
    .damage_and_start(80)
}

fn a_damaged_snapshot_of_all_types_is_refused(setup: &Setup) -> Result<()> {
    let launch = setup.launch();
    let server = launch.start()?;
    let mut client = server.client()?;
    fill(&mut client)?;
    change(&server)?;
    let expected = contents(&mut client)?;
    client.expect("SAVE", "+OK\r\n")?;
    DamagedFile {
        launch: &launch,
        dir: stop(server)?.path(),
        file: "dump.rdb",
        coverage: ChecksumCoverage::Wholly,
        expected,
    }
    .damage_and_start(60)
}

/// Without a checksum the server cannot detect changed values, but it must detect invalid lengths and
/// encodings.
fn a_damaged_snapshot_without_a_checksum_causes_no_crash(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("rdbchecksum", "no");
    let (dir, expected) = few(&launch)?;
    let bytes = fs::read(dir.path().join("dump.rdb"))?;
    ensure!(bytes.ends_with(&[0; 8]), "it has a checksum");
    DamagedFile {
        launch: &launch,
        dir: dir.path(),
        file: "dump.rdb",
        coverage: ChecksumCoverage::Not,
        expected,
    }
    .damage_and_start(150)
}

/// Damages one file of a log: the base, the increment or the manifest.
fn damaged_log(launch: &Launch, file: &str, coverage: ChecksumCoverage, count: u32) -> Result<()> {
    let launch = launch.clone().option("appendonly", "yes");
    let written = truncated_log::write(&launch)?;
    let folder = written.dir.path();
    let name = written.name.as_str();
    let server = match start_in(&launch, copy_with(folder, "note", b"")?)? {
        Start::Up(server) => server,
        Start::Refused(refusal) => anyhow::bail!("{}", refusal.log),
    };
    let expected = contents(&mut server.client()?)?;
    let file = file.replace("INCR", name);
    DamagedFile {
        launch: &launch,
        dir: folder,
        file: &format!("appendonlydir/{file}"),
        coverage,
        expected,
    }
    .damage_and_start(count)
}

fn a_damaged_base_is_refused(setup: &Setup) -> Result<()> {
    let name = "appendonly.aof.2.base.rdb";
    damaged_log(&setup.launch(), name, ChecksumCoverage::Wholly, 60)
}

/// The manifest has no checksum, but its lines must match the files in the folder.
fn a_damaged_manifest_loses_no_data(setup: &Setup) -> Result<()> {
    let name = "appendonly.aof.manifest";
    damaged_log(&setup.launch(), name, ChecksumCoverage::ButItsEnd, 80)
}

fn a_damaged_log_causes_no_crash(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("aof-checksum", "no");
    damaged_log(&launch, "INCR", ChecksumCoverage::Not, 80)
}

fn a_damaged_checksummed_log_is_refused(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("aof-checksum", "yes");
    let strict = launch.option("aof-load-truncated", "no");
    damaged_log(&strict, "INCR", ChecksumCoverage::ButItsEnd, 80)
}

/// With such an offset, the replication stream would overflow.
fn an_impossible_replication_offset_in_a_snapshot_is_ignored(setup: &Setup) -> Result<()> {
    let id = "a".repeat(40);
    for (stored, expected) in [("1000", "1000"), ("18446744073709551615", "0")] {
        let mut snapshot = b"REDIS0009".to_vec();
        for (name, value) in [
            ("repl-id", &*id),
            ("repl-stream-db", "0"),
            ("repl-offset", stored),
        ] {
            snapshot.push(0xfa);
            for text in [name, value] {
                snapshot.push(u8::try_from(text.len())?);
                snapshot.extend_from_slice(text.as_bytes());
            }
        }
        // The end, without a checksum.
        snapshot.extend_from_slice(b"\xff\0\0\0\0\0\0\0\0");
        let dir = TempDir::new()?;
        fs::write(dir.path().join("dump.rdb"), snapshot)?;
        let server = start_in_dir(&setup.launch(), dir)?;
        let mut client = server.client()?;
        client.info()?.expect("master_repl_offset", expected)?;
        client.expect("SET a 1", "+OK\r\n")?;
    }
    Ok(())
}

one_poller!(
    an_impossible_replication_offset_in_a_snapshot_is_ignored,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_snapshot_is_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_snapshot_of_all_types_is_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_snapshot_without_a_checksum_causes_no_crash,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_base_is_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_manifest_loses_no_data,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_log_causes_no_crash,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_damaged_checksummed_log_is_refused,
);
