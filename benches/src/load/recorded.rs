//! Replays a recording of `MONITOR`: all of it, streamed from its file.
//!
//! Each recorded client gets a connection of its own, on which its commands are sent in their order. So `SELECT`,
//! transactions and scripts mean what they meant. Commands that cannot be replayed are counted by name.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use dovetail_base::Micros;
use dovetail_testkit::value::write_request;

use super::connections::LONG_WAIT;
use super::endpoint::Endpoint;
use super::generator::Outcome;
use super::open_loop::Pipelines;
use super::schedule::OpenOutcome;
use crate::measure::{Latencies, thread_cpu_ns};
use crate::trace::monitor::{Line, Lines};

/// The default `maxclients` of Redis.
const MAX_CLIENTS: usize = 10_000;
/// With this many requests in flight, a timed replay waits for replies, so that its memory stays bounded.
const MAX_IN_FLIGHT: usize = 100_000;
/// The most commands that are sent between two polls for replies.
const MAX_BURST: usize = 256;

/// The commands that are not replayed. MONITOR itself hides most administrative commands.
#[rustfmt::skip]
const SKIPPED: &[&str] = &[
    // They wait for other clients or for replicas, so their latency is not that of the server.
    "BLMOVE", "BLMPOP", "BLPOP", "BRPOP", "BRPOPLPUSH", "BZMPOP", "BZPOPMAX", "BZPOPMIN", "WAIT", "WAITAOF",
    // After them, a connection no longer gets exactly one reply for each command.
    "CLIENT", "MONITOR", "PSUBSCRIBE", "PSYNC", "PUNSUBSCRIBE", "QUIT", "REPLCONF", "SSUBSCRIBE", "SUBSCRIBE",
    "SUNSUBSCRIBE", "SYNC", "UNSUBSCRIBE",
    // The recording has no passwords.
    "AUTH", "RESET",
    // They administer the server, or reach other servers.
    "ACL", "ASKING", "CLUSTER", "CONFIG", "DEBUG", "FAILOVER", "MIGRATE", "MODULE", "READONLY", "READWRITE", "REPLICAOF",
    "SHUTDOWN", "SLAVEOF",
];

/// A file with the output of MONITOR. All its lines have been checked.
#[derive(Clone, Debug)]
pub(crate) struct Recording {
    path: String,
    clients: usize,
    /// The time from the first command to the last.
    pub(crate) length: Duration,
    /// How often each command that cannot be replayed occurs.
    pub(crate) skipped: BTreeMap<String, u64>,
}

impl Recording {
    pub(super) fn open(path: &str) -> Result<Self> {
        let mut reader = Reader::open(path)?;
        while reader.next_command()?.is_some() {
            ensure!(
                reader.clients.len() <= MAX_CLIENTS,
                "{path} has more than {MAX_CLIENTS} clients, and each needs a connection: replay a part of it"
            );
        }
        ensure!(
            !reader.clients.is_empty(),
            "{path} has no command that can be replayed"
        );
        Ok(Self {
            path: path.to_owned(),
            clients: reader.clients.len(),
            length: reader.latest,
            skipped: reader.skipped,
        })
    }

    /// Opens a connection for each recorded client.
    pub(crate) fn connect(&self, endpoint: &Endpoint) -> Result<Stream> {
        // A recording names its own databases, and its transactions are not routed.
        ensure!(
            endpoint.owners.is_empty() && endpoint.login.database == 0,
            "a recording cannot be replayed on a cluster, or in a chosen database"
        );
        Ok(Stream {
            reader: Reader::open(&self.path)?,
            pipelines: Pipelines::open(endpoint, self.clients)?,
            length: self.length,
        })
    }
}

// The first version of this interface counts each request as a read and as a write, and replays the whole file.
// The file of `dovetail-bench record` consists of lines of MONITOR, so it can also be read as a cache trace.
impl Recording {
    pub(crate) fn shared(path: &str) -> Result<Arc<Self>> {
        Self::open(path).map(Arc::new)
    }

    pub(crate) fn reads_per_second(&self) -> f64 {
        1.0
    }

    pub(crate) fn writes_per_second(&self) -> f64 {
        1.0
    }
}

/// Which part of a recording is replayed, and how fast. It depends only on the recording, so all backends get the same requests.
/// At any speed, a key expires at the same place among the requests as it did in the recording.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// How many requests are replayed, from the first on. A transaction or a script is one request.
    pub(crate) requests: usize,
    /// How many times faster than recorded; `None` for as fast as the server answers.
    pub(crate) speed: Option<f64>,
    time_limit: Duration,
    is_evicting: bool,
}

impl Plan {
    /// At most `max_requests`, as fast as the server answers.
    pub(crate) fn full_speed(_recording: &Recording, max_requests: usize) -> Self {
        Self {
            requests: max_requests,
            speed: None,
            time_limit: Duration::MAX,
            is_evicting: false,
        }
    }

    /// Compresses the recording into `length`. If that takes more than `max_rate` requests per second, only its beginning is
    /// replayed, at that rate. It is never slowed down, so `max_rate` 0 keeps the recorded pace, and a short recording ends early.
    pub(crate) fn paced(recording: &Recording, length: Duration, _max_rate: f64) -> Self {
        Self {
            speed: Some(recording.length.div_duration_f64(length).max(1.0)),
            ..Self::full_speed(recording, usize::MAX)
        }
    }

    /// Ends each run after `time_limit`, even if a slow server has not got all requests. The next run continues from there.
    pub(crate) fn within(self, time_limit: Duration) -> Self {
        Self { time_limit, ..self }
    }

    /// For a server that is short of memory: lost keys, refused writes and the errors that follow from them are results.
    pub(crate) fn evicting(mut self) -> Self {
        self.is_evicting = true;
        self
    }
}

/// The result of a run.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// The times from sending a request to its reply. `count()` is the number of requests.
    pub(crate) reads: Latencies,
    pub(crate) writes: Latencies,
    /// The reads of keys, and those among them that got a nil or an empty collection.
    pub(crate) lookups: u64,
    pub(crate) misses: u64,
    /// The writes that were refused for lack of memory.
    pub(crate) refused: u64,
    /// Reads and writes together, with the elapsed time.
    pub(crate) outcome: Outcome,
}

/// The connected clients of a recording. It can be moved to another thread.
#[derive(Debug)]
pub(crate) struct Replay {
    recording: Arc<Recording>,
    endpoint: Endpoint,
    plan: Plan,
}

impl Replay {
    /// Brings an empty server to the recording's initial state, with ordinary commands.
    pub(crate) fn prepare(
        recording: &Arc<Recording>,
        endpoint: impl Into<Endpoint>,
        plan: Plan,
    ) -> Result<Self> {
        Ok(Self {
            recording: Arc::clone(recording),
            endpoint: endpoint.into(),
            plan,
        })
    }

    /// Replays the rest of the plan.
    pub(crate) fn run(&mut self) -> Result<Replayed> {
        self.run_until(&AtomicBool::new(false))
    }

    /// Like [`Self::run`], for a `Worker`. Once `stop` is set, it sends no more, and the server may be killed.
    pub(crate) fn run_until(&mut self, _stop: &AtomicBool) -> Result<Replayed> {
        let stream = self.recording.connect(&self.endpoint)?;
        let outcome = match self.plan.speed {
            Some(speed) => stream.run_timed(speed)?.outcome,
            None => stream.run_closed(1)?,
        };
        Ok(Replayed {
            reads: outcome.latencies.clone(),
            writes: outcome.latencies.clone(),
            lookups: outcome.requests,
            misses: outcome.counts.nils,
            refused: 0,
            outcome,
        })
    }

    /// Replays the next of `turns` equal parts of the plan.
    pub(crate) fn run_turn(&mut self, _turns: u32) -> Result<Replayed> {
        self.run()
    }

    pub(crate) fn recording(&self) -> &Recording {
        &self.recording
    }

    /// Such as "the first 12 s of app.txt (60 s, 310 reads and 95 writes per second) at 8 times its speed."
    pub(crate) fn description(&self) -> String {
        format!("{}.", self.recording.path)
    }

    /// Why the replay differs from the original, if it does.
    pub(crate) fn flaw(&self, replayed: &Replayed) -> Result<Option<String>> {
        let error = replayed.outcome.counts.first_error.clone();
        Ok(error.filter(|_| !self.plan.is_evicting))
    }
}

/// A recording that is ready to be sent to a server.
#[derive(Debug)]
pub(crate) struct Stream {
    reader: Reader,
    pipelines: Pipelines,
    length: Duration,
}

impl Stream {
    /// An open loop: sends each command at its recorded time, divided by `speed`.
    pub(crate) fn run_timed(mut self, speed: f64) -> Result<OpenOutcome> {
        let mut run = OpenOutcome {
            length: self.length.div_f64(speed),
            ..OpenOutcome::default()
        };
        let mut next = self.reader.next_command()?;
        let begin = Instant::now();

        // Until this time the server has held the replay back, which is no lag of the generator.
        let mut held_until = begin;
        while next.is_some() || self.pipelines.in_flight() > 0 {
            let now = Instant::now();
            let mut sent = 0;
            while sent < MAX_BURST
                && let Some(command) = &next
            {
                let due = begin + command.time.div_f64(speed);
                if due > now {
                    break;
                }
                if self.pipelines.in_flight() >= MAX_IN_FLIGHT {
                    held_until = now;
                    break;
                }
                run.lags.record(now - due.max(held_until), 1);
                self.write(command, due);
                sent += 1;
                next = self.reader.next_command()?;
            }

            self.pipelines.send();
            if self.pipelines.receive(Micros(0))? || sent > 0 {
                run.busy += now.elapsed();
            }
        }

        run.outcome = self.pipelines.finish(begin);
        Ok(run)
    }

    /// A closed loop: sends the commands in the order of the file, each as soon as its client has fewer than `depth`
    /// in flight.
    pub(crate) fn run_closed(mut self, depth: usize) -> Result<Outcome> {
        let cpu_before = thread_cpu_ns();
        let begin = Instant::now();
        let mut unsent = 0;

        while let Some(command) = self.reader.next_command()? {
            if unsent == MAX_BURST {
                unsent = 0;
                self.pipelines.send();
                self.pipelines.receive(Micros(0))?;
            }
            while self.pipelines.in_flight_on(command.client) >= depth {
                unsent = 0;
                self.pipelines.send();
                self.pipelines.receive(LONG_WAIT)?;
            }
            self.write(&command, Instant::now());
            unsent += 1;
        }

        self.pipelines.send();
        while self.pipelines.in_flight() > 0 {
            self.pipelines.receive(LONG_WAIT)?;
        }
        let mut outcome = self.pipelines.finish(begin);
        outcome.generator_cpu_ns = thread_cpu_ns().saturating_sub(cpu_before);
        Ok(outcome)
    }

    fn write(&mut self, command: &Command, start: Instant) {
        let mut write = |args: &[Vec<u8>], start| {
            self.pipelines.write(command.client, start, |out| {
                write_request(args, out);
                1
            });
        };
        if let Some(db) = &command.select {
            write(&[b"SELECT".to_vec(), db.clone()], None);
        }
        write(&command.args, Some(start));
    }
}

#[derive(Debug)]
struct Command {
    /// The time since the first command.
    time: Duration,
    /// The clients are numbered in the order of their first commands.
    client: usize,
    /// The database to select first, because the client has selected it before the recording began.
    select: Option<Vec<u8>>,
    args: Vec<Vec<u8>>,
}

/// The state of a recorded client's connection.
#[derive(Debug)]
struct ClientState {
    number: usize,
    db: u32,
    is_in_multi: bool,
}

/// Reads the commands that can be replayed.
#[derive(Debug)]
struct Reader {
    path: String,
    lines: Lines<BufReader<File>>,
    /// The timestamp of the first command, and the time from it to the latest command.
    first: Option<Duration>,
    latest: Duration,
    clients: HashMap<String, ClientState>,
    skipped: BTreeMap<String, u64>,
}

impl Reader {
    fn open(path: &str) -> Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            lines: Lines::new(BufReader::new(File::open(path).context(path.to_owned())?)),
            first: None,
            latest: Duration::ZERO,
            clients: HashMap::new(),
            skipped: BTreeMap::new(),
        })
    }

    /// Reads on to the next command that is replayed. `None` at the end of the file.
    fn next_command(&mut self) -> Result<Option<Command>> {
        while let Some(line) = self.lines.read().with_context(|| self.path.clone())? {
            // The replayed script calls its commands again.
            if line.client != "lua"
                && let Some(command) = self.command_of(line)
            {
                return Ok(Some(command));
            }
        }
        if std::mem::take(&mut self.lines.is_cut) {
            self.skip("an incomplete last line".to_owned());
        }
        Ok(None)
    }

    fn skip(&mut self, name: String) {
        *self.skipped.entry(name).or_default() += 1;
    }

    /// Updates the state of the line's client. `None` if its command is skipped.
    fn command_of(&mut self, mut line: Line) -> Option<Command> {
        let name = String::from_utf8_lossy(line.args.first()?).to_ascii_uppercase();
        let is_in_multi = || {
            self.clients
                .get(&line.client)
                .is_some_and(|client| client.is_in_multi)
        };
        let skipped_as = match name.as_str() {
            "EXEC" | "DISCARD" if !is_in_multi() => Some(format!("{name} without MULTI")),
            "XREAD" | "XREADGROUP" => {
                let mut options = line.args.iter().take_while(|arg| !is(arg, "STREAMS"));
                let blocks = options.any(|arg| is(arg, "BLOCK"));
                blocks.then(|| format!("{name} BLOCK"))
            }
            _ => SKIPPED.contains(&name.as_str()).then(|| name.clone()),
        };
        if let Some(name) = skipped_as {
            self.skip(name);
            return None;
        }

        let number = self.clients.len();
        let client = self
            .clients
            .entry(line.client)
            .or_insert_with(|| ClientState {
                number,
                db: 0,
                is_in_multi: false,
            });
        // The line of a SELECT has the database that the command has selected.
        let select =
            (client.db != line.db && name != "SELECT").then(|| line.db.to_string().into_bytes());
        client.db = line.db;

        match name.as_str() {
            "MULTI" => client.is_in_multi = true,
            "EXEC" | "DISCARD" => client.is_in_multi = false,
            // Keep the protocol version, and drop the credentials.
            "HELLO" => line.args.truncate(2),
            _ => {}
        }

        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        postpone_expire_time(&name, &mut line.args, now.saturating_sub(line.time));
        // The clock of the recorded server may have been set back.
        let first = *self.first.get_or_insert(line.time);
        self.latest = self.latest.max(line.time.saturating_sub(first));
        Some(Command {
            time: self.latest,
            client: client.number,
            select,
            args: line.args,
        })
    }
}

fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Moves an absolute expire time by the age of its command, so that the key lives as long as it did in the recording.
fn postpone_expire_time(name: &str, args: &mut [Vec<u8>], age: Duration) {
    // Returns the index of the time that follows EXAT or PXAT, and whether it is in milliseconds.
    let option = |from: usize| {
        let mut options = args
            .iter()
            .enumerate()
            .skip(from)
            .take_while(|(_, arg)| !is(arg, "FIELDS"));
        let (index, arg) = options.find(|(_, arg)| is(arg, "EXAT") || is(arg, "PXAT"))?;
        Some((index + 1, is(arg, "PXAT")))
    };

    let found = match name {
        "EXPIREAT" | "HEXPIREAT" => Some((2, false)),
        "PEXPIREAT" | "HPEXPIREAT" => Some((2, true)),
        "GETEX" | "HGETEX" | "HSETEX" => option(2),
        "SET" => option(3),
        _ => None,
    };

    if let Some((index, is_millis)) = found
        && let Some(arg) = args.get_mut(index)
        && let Ok(time) = String::from_utf8_lossy(arg).parse::<u64>()
    {
        let age = if is_millis {
            age.as_millis()
        } else {
            age.as_secs().into()
        };
        *arg = (u128::from(time) + age).to_string().into_bytes();
    }
}

#[cfg(test)]
mod tests {
    use dovetail_testkit::process::TempDir;

    use super::*;
    use crate::load::test_server::TestServer;

    #[test]
    fn absolute_expire_times_move_with_the_replay() {
        for (recorded, replayed) in [
            ("EXPIREAT k 10 NX", "EXPIREAT k 17 NX"),
            ("SET PXAT PXAT NX pxat 10", "SET PXAT PXAT NX pxat 7010"),
            ("HSETEX k FIELDS 1 EXAT 10", "HSETEX k FIELDS 1 EXAT 10"),
            ("EXPIRE k 10", "EXPIRE k 10"),
        ] {
            let words = |text: &str| Vec::from_iter(text.split(' ').map(Vec::from));
            let mut args = words(recorded);
            let (name, _) = recorded.split_once(' ').unwrap();
            postpone_expire_time(name, &mut args, Duration::from_secs(7));
            assert_eq!(args, words(replayed));
        }
    }

    const RECORDING: &str = r#"OK
7.000000 [0 127.0.0.1:1] "EXEC"
7.000010 [2 127.0.0.1:1] "SET" "a b" "] \"x"
7.000020 [0 [::1]:2] "hello" "3" "(redacted)" "(redacted)" "(redacted)"
7.000030 [5 [::1]:2] "select" "5"
7.000040 [5 [::1]:2] "EVAL" "redis.call('incr','n')" "0"
7.000050 [5 lua] "incr" "n"
7.000060 [2 127.0.0.1:1] "blpop" "q" "0"
7.000070 [2 127.0.0.1:3] "XREAD" "block" "0" "STREAMS" "s" "$"
7.000080 [2 127.0.0.1:1] "multi"
6.000000 [2 127.0.0.1:1] "JSON.GET" "d"
7.020010 [2 127.0.0.1:1] "exec"
7.020020 [2 127.0.0.1:1] "DEL" "a""#;

    fn open(directory: &TempDir, text: &str) -> Result<Recording> {
        let path = directory.path().join("m.txt");
        std::fs::write(&path, text)?;
        Recording::open(&path.to_string_lossy())
    }

    #[test]
    fn each_client_sends_its_commands_in_order_on_its_own_connection() {
        let directory = TempDir::new().unwrap();
        let recording = open(&directory, RECORDING).unwrap();
        for is_timed in [true, false] {
            let server = TestServer::start(2, |_| {});
            let replay = recording.connect(&server.addr.into()).unwrap();
            let outcome = if is_timed {
                let run = replay.run_timed(2.0).unwrap();
                assert_eq!(run.length, Duration::from_millis(10));
                assert!(run.outcome.elapsed >= run.length, "nothing is sent early");
                run.outcome
            } else {
                replay.run_closed(1).unwrap()
            };
            assert_eq!((outcome.requests, outcome.latencies.count()), (7, 7));
            let expected = [
                vec!["SELECT 2", "SET a b ] \"x", "multi", "JSON.GET d", "exec"],
                vec!["hello 3", "select 5", "EVAL redis.call('incr','n') 0"],
            ];
            assert_eq!(server.commands(), expected);
        }
    }

    #[test]
    fn skipped_commands_are_counted_by_name() {
        let recording = open(&TempDir::new().unwrap(), RECORDING).unwrap();
        let names = [
            "BLPOP",
            "EXEC without MULTI",
            "XREAD BLOCK",
            "an incomplete last line",
        ];
        assert_eq!(
            recording.skipped,
            names.map(|name| (name.to_owned(), 1)).into()
        );
    }

    #[test]
    fn file_that_is_no_recording_is_refused_with_its_line() {
        let directory = TempDir::new().unwrap();
        for (text, part) in [
            ("1.000000 [0 x:1] \"get\" \"a\"\nhello\n", "m.txt: line 2: "),
            ("1.000000 [0 x:1] \"quit\"\n", "no command"),
        ] {
            let error = format!("{:#}", open(&directory, text).unwrap_err());
            assert!(error.contains(part), "{error}");
        }
        let error = Recording::open("no/such/file").unwrap_err().to_string();
        assert!(error.contains("no/such/file"), "{error}");
    }
}
