//! `kill -9` at random moments under load: after the restart all acknowledged writes must be there, nothing
//! that was not sent, and no half of a transaction or script.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dovetail_tests::client::Address;
use dovetail_tests::durable::{seed, setup, start_in_dir};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::{ShortError, by_depth, is_long};
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Launch, Server};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The number of writing clients.
const WRITERS: u64 = 4;
/// The number of keys that exist from the beginning, so that saving takes a child some time.
const FILLER_KEYS: u32 = 5_000;
/// How many times a server is killed in one folder.
const RESTARTS: u64 = 3;
/// How many times in a long run.
const RESTARTS_LONG: u64 = 60;
/// The number of keys that a writer sets in turn.
const SLOTS: u64 = 50;

/// The writes of one client. Each pair holds the number of acknowledged writes and the number of sent ones.
#[derive(Clone, Debug, Default)]
struct WriterLog {
    /// `INCR count:<writer>`
    count: (u64, u64),
    /// `RPUSH list:<writer>` of the numbers from 1 on
    list: (u64, u64),
    /// `SET slot:<writer>:<number % SLOTS> <number>`
    slots: (u64, u64),
    /// `MULTI`, `INCR` of two keys, `EXEC`
    pair: (u64, u64),
    /// A script that increments two keys
    script: (u64, u64),
    /// `RPUSH to:<writer>` of the numbers from 1 on, each moved by `LMOVE` from another list
    moved: (u64, u64),
    /// Keys that are set with an expiry time and deleted at once: `SET`, `DEL`
    removed: (u64, u64),
}

/// A kind of write. It consists of several commands; the last reply acknowledges it.
#[derive(Clone, Copy, Debug)]
enum WriteKind {
    Count,
    List,
    Slot,
    Pair,
    Script,
    Move,
    Pass,
}

const WRITE_KINDS: [WriteKind; 7] = [
    WriteKind::Count,
    WriteKind::List,
    WriteKind::Slot,
    WriteKind::Pair,
    WriteKind::Script,
    WriteKind::Move,
    WriteKind::Pass,
];

const BOTH: &str = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";

impl WriterLog {
    fn counts(&mut self, write_kind: WriteKind) -> &mut (u64, u64) {
        match write_kind {
            WriteKind::Count => &mut self.count,
            WriteKind::List => &mut self.list,
            WriteKind::Slot => &mut self.slots,
            WriteKind::Pair => &mut self.pair,
            WriteKind::Script => &mut self.script,
            WriteKind::Move => &mut self.moved,
            WriteKind::Pass => &mut self.removed,
        }
    }

    /// The commands of the next write of this kind.
    fn commands(&mut self, writer: u64, write_kind: WriteKind) -> Vec<Vec<String>> {
        let counts = self.counts(write_kind);
        counts.1 += 1;
        let n = counts.1;
        let words = |text: String| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        match write_kind {
            WriteKind::Count => vec![words(format!("INCR count:{writer}"))],
            WriteKind::List => vec![words(format!("RPUSH list:{writer} {n}"))],
            WriteKind::Slot => vec![words(format!("SET slot:{writer}:{} {n}", n % SLOTS))],
            WriteKind::Pair => vec![
                words("MULTI".to_owned()),
                words(format!("INCR pair:{writer}:a")),
                words(format!("INCR pair:{writer}:b")),
                words("EXEC".to_owned()),
            ],
            WriteKind::Script => {
                let mut script = vec!["EVAL".to_owned(), BOTH.to_owned()];
                script.extend(words(format!("2 script:{writer}:a script:{writer}:b")));
                vec![script]
            }
            WriteKind::Move => vec![
                words(format!("RPUSH from:{writer} {n}")),
                words(format!("LMOVE from:{writer} to:{writer} LEFT RIGHT")),
            ],
            WriteKind::Pass => vec![
                words(format!("SET pass:{writer}:{n} v PX 100000000")),
                words(format!("DEL pass:{writer}:{n}")),
            ],
        }
    }
}

/// The loop of a writer: sends batches of writes until the server is killed or the test sets `end`.
fn write(
    address: &Address,
    writer: u64,
    writer_log: &mut WriterLog,
    rng: &mut SmallRng,
    end: &AtomicBool,
) -> Result<()> {
    let Ok(mut client) = Client::connect(address) else {
        // The server was killed before this writer began.
        return Ok(());
    };
    client.set_timeout(Duration::from_secs(30))?;
    while !end.load(Ordering::Relaxed) {
        let write_kinds: Vec<WriteKind> = (0..rng.random_range(1..12))
            .filter_map(|_| WRITE_KINDS.choose(rng).copied())
            .collect();
        let mut batch = Vec::new();
        let mut replies = Vec::new();
        for write_kind in &write_kinds {
            let commands = writer_log.commands(writer, *write_kind);
            replies.push(commands.len());
            batch.extend(commands);
        }
        let bytes: Vec<u8> = batch
            .iter()
            .flat_map(|words| dovetail_tests::value::request(words))
            .collect();
        // The server may be killed in the middle of the batch. Replies until then count.
        if client.send_raw(&bytes).is_err() {
            return Ok(());
        }
        for (write_kind, count) in write_kinds.iter().zip(replies) {
            for _ in 0..count {
                let Ok(reply) = client.read() else {
                    return Ok(());
                };
                let failed = reply.is_error() || reply.is_null();
                ensure!(!failed, "{write_kind:?}: {reply}");
            }
            writer_log.counts(*write_kind).0 += 1;
        }
    }
    Ok(())
}

/// A test that kills a server again and again, always in the same folder.
struct KillTest {
    launch: Launch,
    /// Commands that start background saves during the load.
    background_commands: &'static [&'static str],
    /// The range of run times before a kill.
    run_time_ms: Range<u64>,
}

impl KillTest {
    fn log(fsync: &str, preamble: &str) -> Result<Self> {
        let launch = setup(0)?
            .launch()
            .option("appendonly", "yes")
            .option("appendfsync", fsync)
            .option("aof-use-rdb-preamble", preamble);
        Ok(Self {
            launch,
            background_commands: &["BGREWRITEAOF", "BGSAVE"],
            run_time_ms: 20..500,
        })
    }

    fn option(mut self, name: &str, value: &str) -> Self {
        self.launch = self.launch.option(name, value);
        self
    }

    /// Runs and kills the server several times, and checks the dataset after every restart.
    fn run(&self) -> Result<()> {
        let seed = seed()?;
        let restarts = if is_long() {
            RESTARTS_LONG
        } else {
            by_depth(2, RESTARTS)
        };
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut dir = TempDir::new()?;
        let mut writer_logs = vec![WriterLog::default(); usize::try_from(WRITERS)?];
        for restart in 0..restarts {
            let about = || format!("seed {seed}, restart {restart}");
            let server =
                start_in_dir(&self.launch_with_poller(restart)?, dir).with_context(about)?;
            check_all(&server, &mut writer_logs).with_context(about)?;
            self.run_until_killed(&server, &mut writer_logs, &mut rng)
                .with_context(about)?;
            dir = server.into_dir();
        }
        let server = start_in_dir(&self.launch, dir).context("the last start")?;
        check_all(&server, &mut writer_logs)
            .with_context(|| format!("seed {seed}, the last start"))?;
        dovetail_tests::durable::stop(server).map(drop)
    }

    /// Each restart uses another poller.
    fn launch_with_poller(&self, restart: u64) -> Result<Launch> {
        let setup = setup(usize::try_from(restart)?)?;
        Ok(match setup.poller {
            Some(poller) => self.launch.clone().option("poller", poller),
            None => self.launch.clone(),
        })
    }

    /// Runs the writers and the background commands, and kills the server.
    fn run_until_killed(
        &self,
        server: &Server,
        writer_logs: &mut [WriterLog],
        rng: &mut SmallRng,
    ) -> Result<()> {
        let address = server.address();
        let end = AtomicBool::new(false);
        let until =
            Instant::now() + Duration::from_millis(rng.random_range(self.run_time_ms.clone()));
        let mut background_commands = server.client()?;
        fill(&mut background_commands)?;
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (writer, writer_log) in (0..).zip(writer_logs.iter_mut()) {
                let mut own = SmallRng::seed_from_u64(rng.random());
                let address = &address;
                let end = &end;
                threads
                    .push(scope.spawn(move || write(address, writer, writer_log, &mut own, end)));
            }
            let mut ran = Ok(());
            while Instant::now() < until && ran.is_ok() {
                if rng.random_bool(0.05) {
                    ran = self.run_background_command(&mut background_commands, rng);
                }
                thread::sleep(Duration::from_millis(1));
            }
            // Child processes continue, as after a real crash.
            let killed = server.signal("KILL");
            end.store(true, Ordering::Relaxed);
            for thread in threads {
                let result = thread.join();
                result.map_err(|_| anyhow::anyhow!("a writer panicked"))??;
            }
            ran.and(killed)
        })
    }

    fn run_background_command(&self, client: &mut Client, rng: &mut SmallRng) -> Result<()> {
        let Some(background_command) = self.background_commands.choose(rng) else {
            return Ok(());
        };
        let reply = client.say(background_command)?;
        // The server refuses a second child at the same time.
        let busy = ["in progress", "Another child"];
        ensure!(
            !reply.is_error() || busy.iter().any(|text| reply.text().contains(text)),
            "{background_command}: {reply}"
        );
        Ok(())
    }
}

fn fill(client: &mut Client) -> Result<()> {
    if client.say("DBSIZE")?.integer() >= Some(i64::from(FILLER_KEYS)) {
        return Ok(());
    }
    let sets: Vec<Vec<String>> = (0..FILLER_KEYS)
        .map(|n| vec!["SET".to_owned(), format!("ballast:{n}"), "x".repeat(50)])
        .collect();
    for reply in client.pipeline(&sets)? {
        ensure!(reply == Value::ok(), "{reply}");
    }
    Ok(())
}

fn number(client: &mut Client, key: &str) -> Result<u64> {
    let reply = client.call(&["GET", key])?;
    let text = reply.text();
    if text.is_empty() {
        return Ok(0);
    }
    text.parse().with_context(|| format!("{key}: {reply}"))
}

/// Checks that `held` is at least the number of acknowledged writes and at most that of the sent ones. Both
/// counts continue from there after the restart.
fn check_count(what: &str, counts: &mut (u64, u64), held: u64) -> Result<()> {
    let (answered, sent) = *counts;
    ensure!(
        (answered..=sent).contains(&held),
        "{what}: {held} of {sent} sent, {answered} were answered"
    );
    *counts = (held, held);
    Ok(())
}

fn check_all(server: &Server, writer_logs: &mut [WriterLog]) -> Result<()> {
    let mut client = server.client()?;
    for (writer, writer_log) in writer_logs.iter_mut().enumerate() {
        check(&mut client, writer, writer_log)
            .with_context(|| format!("writer {writer}; the log:\n{}", server.log()))?;
    }
    Ok(())
}

fn check(client: &mut Client, writer: usize, writer_log: &mut WriterLog) -> Result<()> {
    let count = number(client, &format!("count:{writer}"))?;
    check_count("INCR", &mut writer_log.count, count)?;
    let listed = read_sequence(client, &format!("list:{writer}"))?;
    check_count("RPUSH", &mut writer_log.list, listed)?;
    for (kind, counts) in [
        ("pair", &mut writer_log.pair),
        ("script", &mut writer_log.script),
    ] {
        let first = number(client, &format!("{kind}:{writer}:a"))?;
        let second = number(client, &format!("{kind}:{writer}:b"))?;
        ensure!(first == second, "{kind}: {first} and {second}");
        check_count(kind, counts, first)?;
    }
    check_slots(client, writer, &mut writer_log.slots)?;
    check_moved(client, writer, &mut writer_log.moved)?;
    check_removed(client, writer, &mut writer_log.removed)
}

/// Checks that a list contains the numbers from 1 on; returns its length.
fn read_sequence(client: &mut Client, key: &str) -> Result<u64> {
    let items = client.call(&["LRANGE", key, "0", "-1"])?;
    let items = items.items().context("a list")?;
    for (n, item) in (1..).zip(&items) {
        ensure!(item.text() == n.to_string(), "{key}: {item} at {n}");
    }
    Ok(u64::try_from(items.len())?)
}

/// Checks that every slot holds the last number that was set there; the highest number tells how many writes
/// survived.
fn check_slots(client: &mut Client, writer: usize, counts: &mut (u64, u64)) -> Result<()> {
    let mut last = 0;
    let mut held = Vec::new();
    for slot in 0..SLOTS {
        let n = number(client, &format!("slot:{writer}:{slot}"))?;
        ensure!(n == 0 || n % SLOTS == slot, "slot {slot} has {n}");
        held.push((slot, n));
        last = last.max(n);
    }
    for (slot, n) in held {
        let back = (last + SLOTS - slot) % SLOTS;
        let expected = last.saturating_sub(back);
        ensure!(n == expected, "slot {slot} has {n} when {last} was set");
    }
    check_count("SET", counts, last)
}

/// Checks that every element is in exactly one of the two lists. An element that was pushed but not moved
/// before the kill is moved now.
fn check_moved(client: &mut Client, writer: usize, counts: &mut (u64, u64)) -> Result<()> {
    let arrived = read_sequence(client, &format!("to:{writer}"))?;
    let waiting = client.say(&format!("LRANGE from:{writer} 0 -1"))?;
    let waiting = waiting.items().context("a list")?;
    for (n, item) in (arrived + 1..).zip(&waiting) {
        ensure!(item.text() == n.to_string(), "{item} waits, not {n}");
        client.say(&format!("LMOVE from:{writer} to:{writer} LEFT RIGHT"))?;
    }
    ensure!(arrived >= counts.0, "{arrived} of {} moved", counts.0);
    let all = arrived + u64::try_from(waiting.len())?;
    check_count("LMOVE", counts, all)
}

/// Of the keys that are set and deleted at once, only the last one may exist.
fn check_removed(client: &mut Client, writer: usize, counts: &mut (u64, u64)) -> Result<()> {
    let (answered, sent) = *counts;
    for n in answered.saturating_sub(20)..=answered {
        let reply = client.say(&format!("EXISTS pass:{writer}:{n}"))?;
        ensure!(reply == Value::Integer(0), "{n} was removed");
    }
    for n in answered + 1..=sent {
        client.say(&format!("DEL pass:{writer}:{n}"))?;
    }
    *counts = (sent, sent);
    Ok(())
}

/// Makes one test per combination of `appendfsync` and base format.
macro_rules! kill_tests {
    ($($name:ident: $fsync:literal $preamble:literal),+ $(,)?) => {$(
        #[test]
        fn $name() -> Result<(), ShortError> {
            Ok(KillTest::log($fsync, $preamble)?.run()?)
        }
    )+};
}

kill_tests!(
    no_write_is_lost_with_appendfsync_always_and_snapshot_bases: "always" "yes",
    no_write_is_lost_with_appendfsync_always_and_command_bases: "always" "no",
    no_write_is_lost_with_appendfsync_everysec_and_snapshot_bases: "everysec" "yes",
    no_write_is_lost_with_appendfsync_everysec_and_command_bases: "everysec" "no",
    no_write_is_lost_with_appendfsync_no_and_snapshot_bases: "no" "yes",
    no_write_is_lost_with_appendfsync_no_and_command_bases: "no" "no",
);

/// Little space is zeroed at a time, so that some kills meet a growing file.
#[test]
#[ignore = "needs io_uring and direct I/O"]
fn no_write_is_lost_with_the_direct_disk() -> Result<(), ShortError> {
    if !crate::direct_disk::is_available()? {
        return Ok(());
    }
    let mut test = KillTest::log("always", "yes")?
        .option("disk", "direct")
        .option("backend-parameters", "direct.ahead-kb=8");
    test.background_commands = &[
        "BGREWRITEAOF",
        "CONFIG SET appendfsync everysec",
        "CONFIG SET appendfsync always",
        "CONFIG SET appendfsync always",
    ];
    Ok(test.run()?)
}

/// Automatic rewrites happen whenever the log has grown a little.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_acknowledged_write_is_lost_during_automatic_rewrites() -> Result<(), ShortError> {
    let test = KillTest::log("everysec", "yes")?
        .option("auto-aof-rewrite-percentage", "10")
        .option("auto-aof-rewrite-min-size", "10kb")
        .option("aof-timestamp-enabled", "yes");
    Ok(test.run()?)
}

/// With `aof-checksum`, the log contains a checksum line after every batch.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_acknowledged_write_is_lost_from_a_checksummed_log() -> Result<(), ShortError> {
    let test = KillTest::log("everysec", "yes")?.option("aof-checksum", "yes");
    Ok(test.run()?)
}

/// Without a log, the dataset after a restart must be that of the last finished snapshot, without parts of a
/// later unfinished one.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_last_finished_snapshot_is_complete() -> Result<(), ShortError> {
    Ok(snapshots()?)
}

fn snapshots() -> Result<()> {
    let test = KillTest {
        launch: setup(0)?.launch().option("rdb-key-save-delay", "5"),
        background_commands: &["BGSAVE"],
        run_time_ms: 50..700,
    };
    let seed = seed()?;
    let restarts = if is_long() {
        RESTARTS_LONG
    } else {
        by_depth(RESTARTS, 2 * RESTARTS)
    };
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut dir = TempDir::new()?;
    let mut writer_logs = vec![WriterLog::default(); usize::try_from(WRITERS)?];
    for restart in 0..restarts {
        let about = || format!("seed {seed}, life {restart}");
        let server = start_in_dir(&test.launch_with_poller(restart)?, dir).with_context(about)?;
        check_all(&server, &mut writer_logs).with_context(about)?;
        let mut client = server.client()?;
        fill(&mut client)?;
        // Writes acknowledged before this point must be in the snapshot; later ones may be.
        client.expect("SAVE", "+OK\r\n")?;
        let floor = writer_logs.clone();
        test.run_until_killed(&server, &mut writer_logs, &mut rng)
            .with_context(about)?;
        for (writer_log, floor) in writer_logs.iter_mut().zip(floor) {
            for write_kind in WRITE_KINDS {
                writer_log.counts(write_kind).0 = floor.clone().counts(write_kind).0;
            }
        }
        dir = server.into_dir();
    }
    let server = start_in_dir(&test.launch, dir).context("the last start")?;
    check_all(&server, &mut writer_logs)?;
    server
        .client()?
        .info()?
        .expect("rdb_last_bgsave_status", "ok")?;
    Ok(())
}
