//! `dovetail-bench record`: writes the keys and the traffic of a running server into one file, for `workload=FILE`.
//!
//! The keys are copied while MONITOR runs, and each copy takes the place of its DUMP among the application's commands. A replay of
//! this part so arrives at the state of one moment, and the server needs neither a fork nor a pause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_config::parse_memory;
use dovetail_config::text::quote;
use dovetail_engine::command::options::is;
use dovetail_engine::core::KeyUse;
use dovetail_testkit::Value;

use super::cache::{Database, ask_each, databases, measure};
use super::monitor::{MONITOR_WARNING, Monitor, Next, backlog_limit, without_unread_bytes};
use super::{countdown, observation_time, remote_of, with_remedy};
use crate::escape::shell_line;
use crate::load::recorded::{
    Directives, LargeKey, MEMBERS, Mark, Memory, RECORDER, RecordedServer, Totals, is_message,
    is_subscription,
};
use crate::load::{Client, Endpoint, Fields};
use crate::report::{capital, number, print_text};
use crate::server::TlsFiles;
use crate::trace::monitor::{Decoder, Line};

/// The number of keys that are scanned and copied at a time.
const BATCH_KEYS: usize = 128;
/// The recording ends when the traffic has this size.
const MAX_TRAFFIC_BYTES: usize = 512 << 20;
/// The file names at most this many keys that are too large to copy.
const MAX_LARGE_KEYS: usize = 1000;
/// `MEMORY USAGE` leaves out a key's share of the hash tables, which is never more than this.
const KEY_OVERHEAD_MAX: u64 = 64;
/// The connection for commands, and the one for MONITOR.
const OWN_CONNECTIONS: u64 = 2;
/// The longest scan for expired keys. MONITOR stays on meanwhile, although the time is up or the user has pressed Ctrl-C.
const MAX_FINAL_SCAN: Duration = Duration::from_secs(5);

/// The only directives that a recording notes. They also appear in the reports, so none may hold a password, a path or an address.
#[rustfmt::skip]
const COMPARED_DIRECTIVES: [&str; 14] = [
    "poller",
    "save", "appendonly", "appendfsync", "no-appendfsync-on-rewrite", "aof-use-rdb-preamble", "persistence-backend", "disk",
    "maxmemory", "maxmemory-policy", "maxmemory-policy-db",
    "replication-mode", "replication-copies", "quorum-lease-ms",
];

/// The options of `record`.
#[derive(clap::Args)]
pub(crate) struct RecordArgs {
    /// A server, given as redis://USER:PASSWORD@HOST:PORT, or rediss://... for TLS. Only HOST is required. You can also put
    /// the password in the variable DOVETAIL_PASSWORD
    url: String,
    /// The file to create. It will hold keys and values, so only you can read it
    file: PathBuf,
    /// Record for this many minutes. Ctrl-C ends the recording early
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Copy at most this much of the existing data. Each replay must restore it first
    #[arg(long, value_name = "SIZE", default_value = "64mb")]
    max_copy: String,
    #[command(flatten)]
    tls: TlsFiles,
}

impl std::fmt::Debug for RecordArgs {
    /// Leaves out the URL, which may have a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordArgs").finish_non_exhaustive()
    }
}

pub(crate) fn run(args: &RecordArgs) -> Result<()> {
    record(args).map_err(with_remedy)
}

fn record(args: &RecordArgs) -> Result<()> {
    let time = observation_time(args.minutes)?;
    let max_copy =
        parse_memory(args.max_copy.as_bytes()).context("--max-copy must be a size, such as 1gb")?;
    let remote = remote_of(&args.url, &args.tls)?;
    let endpoint = remote.own_endpoint()?;
    ensure!(
        endpoint.login.database == 0,
        "MONITOR shows all databases: leave the number out of the URL"
    );
    let product = product_at(&endpoint).with_context(|| format!("cannot record {remote}"))?;

    // An existing file would keep its permissions.
    let path = args.file.display();
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&args.file);
    let file = file.with_context(|| format!("creating {path}"))?;
    print_text(&format!(
        "Copying the keys of {product} at {remote}.\n{MONITOR_WARNING}"
    ));

    let copied = Recorder::start(&endpoint, file).and_then(|recorder| recorder.copy_keys(max_copy));
    if copied.is_err() {
        fs::remove_file(&args.file)?;
    }
    let lines = copied
        .and_then(|recorder| recorder.record(time))
        .map_err(without_unread_bytes)?;
    if lines == 0 {
        fs::remove_file(&args.file)?;
        bail!("no client has sent a command: record while the application runs");
    }

    let workload = shell_line(&[format!("workload={path}")]);
    print_text(&format!(
        "Wrote {lines} commands to {path}. It holds your keys and values, so keep it private.\n\
         Next, run `dovetail-bench pollers {workload}`, or persistence, eviction or replication."
    ));
    Ok(())
}

/// The name and the version of the server. Fails if something else listens there, or if it refuses INFO.
fn product_at(endpoint: &Endpoint) -> Result<String> {
    let mut client = Client::connect(endpoint)?;
    match client.ask(&["INFO", "server"]) {
        Ok(reply) if reply.is_error() => bail!("INFO: {}", reply.text()),
        Ok(_) => Ok(capital(&client.product_version())),
        // The TLS handshake may have failed, and its error says why.
        Err(error) if endpoint.tls.is_some() => Err(error),
        Err(_) => bail!("it is not a Redis-compatible server, or it needs TLS (rediss://)"),
    }
}

/// A database and a name.
type Key = (u32, Vec<u8>);

type BytesByAddress = BTreeMap<String, Option<u64>>;

/// What the recording shows of pub/sub.
#[derive(Default)]
struct Messages {
    /// The published messages of the measured part, and their size with their channels.
    count: u64,
    bytes: u64,
    /// The addresses of the clients that have subscribed during the recording.
    subscribers: HashSet<String>,
    sent_at_start: BytesByAddress,
}

impl Messages {
    fn note(&mut self, line: &Line) {
        if is_subscription(line) {
            self.subscribers.insert(line.client.clone());
        } else if is_message(line) {
            self.count += 1;
            self.bytes += line.args.iter().map(|arg| arg.len() as u64).sum::<u64>();
        }
    }
}

/// The unfinished scan of a database.
struct Scan {
    db: u32,
    cursor: Option<Vec<u8>>,
    keys: u64,
    seen: u64,
    /// The keys of one step. A small database has small steps, or it would weigh too much in the sample.
    batch: u64,
}

impl Scan {
    fn of(db: &Database, most_keys: u64) -> Self {
        Self {
            db: db.number,
            cursor: Some(b"0".to_vec()),
            keys: db.keys,
            seen: 0,
            batch: (BATCH_KEYS as u64 * db.keys / most_keys.max(1)).max(1),
        }
    }

    /// The keys that it has seen, per million.
    fn progress(&self) -> u64 {
        1_000_000 * self.seen / self.keys.max(1)
    }
}

/// What the scan has found out about the keys.
#[derive(Default)]
struct Inventory {
    /// The memory of all copied keys, and the sample of each database.
    copied_bytes: u64,
    samples: BTreeMap<u32, Sample>,
    /// The keys that are too large to copy, and their memory.
    large: Vec<LargeKey>,
    large_bytes: u64,
    /// All keys without a copy.
    left_out: u64,
}

/// The number of copies, and the memory of their keys.
#[derive(Clone, Copy, Default)]
struct Sample {
    keys: u64,
    bytes: u64,
}

impl Inventory {
    fn into_server(self, info: &Fields, directives: Directives) -> Result<RecordedServer> {
        let unseen = self.left_out - self.large.len() as u64;
        let bytes_of = |db: &Database| {
            let sample = self.samples.get(&db.number).copied().unwrap_or_default();
            db.keys * (sample.bytes / sample.keys.max(1) + KEY_OVERHEAD_MAX)
        };
        let ordinary_bytes = databases(info).iter().map(bytes_of).sum();

        // A large key that the scan has not reached shows as memory that the sample does not explain.
        let dataset = info
            .integer("used_memory_dataset")
            .ok()
            .filter(|_| unseen > 0);
        let unexplained = dataset.unwrap_or(0).saturating_sub(ordinary_bytes);

        Ok(RecordedServer {
            left_out: self.left_out,
            connections: info
                .integer("connected_clients")?
                .saturating_sub(OWN_CONNECTIONS),
            directives,
            databases: Some(databases(info).iter().map(|db| db.number).collect()),
            is_shard: info.field("cluster_enabled") == Some("1"),
            is_replica: info.field("role") == Some("slave"),
            large_keys: self.large,
            stated_memory: Some(Memory {
                ordinary_bytes,
                large_bytes: self.large_bytes.max(unexplained),
            }),
        })
    }
}

struct Recorder {
    client: Client,
    monitor: Monitor,
    file: BufWriter<File>,
    /// The most bytes of replies that may wait in the server.
    reply_limit: u64,
    evicted_before: u64,
    misses_before: u64,
    /// The TTL and the payload of each copy whose DUMP has not come through MONITOR yet.
    copies: HashMap<Key, (i64, Value)>,
    /// During the copy: how often the application has changed each key.
    changes: Option<HashMap<Key, u64>>,
    decoder: Decoder,
    /// The hashes of the scripts that the application has called.
    scripts: HashSet<Vec<u8>>,
    messages: Messages,
    /// It takes the place of the recorder's next command.
    mark: Option<Mark>,
    has_ended: bool,
    /// The application's commands, and their size.
    lines: u64,
    bytes: usize,
}

impl Recorder {
    fn start(endpoint: &Endpoint, file: File) -> Result<Self> {
        let mut client = Client::connect(endpoint)?;
        // A copy should not count as a use for eviction. Servers before Redis 7.2 refuse this.
        client.ask(&["CLIENT", "NO-TOUCH", "ON"])?;
        let info = client.info("default")?;
        let reply_limit = backlog_limit(info.integer("maxmemory")?, info.integer("used_memory")?);
        Ok(Self {
            client,
            monitor: Monitor::start(endpoint, reply_limit)?,
            file: BufWriter::new(file),
            reply_limit,
            evicted_before: info.integer("evicted_keys")?,
            misses_before: 0,
            copies: HashMap::new(),
            changes: Some(HashMap::new()),
            decoder: Decoder::new(),
            scripts: HashSet::new(),
            messages: Messages::default(),
            mark: Some(Mark::Copy),
            has_ended: false,
            lines: 0,
            bytes: 0,
        })
    }

    fn copy_keys(mut self, max_bytes: u64) -> Result<Self> {
        self.catch_up()?;
        let mut inventory = Inventory::default();
        let databases = databases(&self.client.info("keyspace")?);
        let most_keys = databases.iter().map(|db| db.keys).max().unwrap_or(0);
        let mut scans = Vec::from_iter(databases.iter().map(|db| Scan::of(db, most_keys)));

        // All databases advance together, so that the copies are a sample of each. A slow copy of a busy server must leave
        // room in the file for the measured part.
        while inventory.copied_bytes < max_bytes
            && self.bytes < MAX_TRAFFIC_BYTES / 2
            && let Some(scan) = scans.iter_mut().min_by_key(|scan| scan.progress())
            && let Some(names) = self.scan(scan.db, &mut scan.cursor, scan.batch)?
        {
            scan.seen += names.len() as u64;
            self.copy(scan.db, &names, max_bytes, &mut inventory)?;
            scans.retain(|scan| scan.cursor.is_some());
        }
        let unseen = scans.iter().map(|scan| scan.keys.saturating_sub(scan.seen));
        inventory.left_out += unseen.sum::<u64>();

        // A command such as LMOVE goes wrong in the replay if only one of its keys has been copied. So the busiest keys are
        // copied again, together.
        let mut busiest = Vec::from_iter(self.changes.take().unwrap_or_default());
        busiest.sort_by_key(|&(_, changes)| Reverse(changes));
        let mut names_by_db: BTreeMap<u32, Vec<Vec<u8>>> = BTreeMap::new();
        for ((db, name), _) in busiest.into_iter().take(BATCH_KEYS) {
            names_by_db.entry(db).or_default().push(name);
        }
        let mut again = Inventory::default();
        for (db, names) in names_by_db {
            self.copy(db, &names, max_bytes, &mut again)?;
        }

        let directives = self.read_directives()?;
        self.messages.sent_at_start = self.list_subscribers()?.unwrap_or_default();
        (self.messages.count, self.messages.bytes) = (0, 0);
        let info = self.client.info("default")?;
        self.misses_before = info.integer("keyspace_misses")?;
        let server = inventory.into_server(&info, directives)?;
        print_gaps(&server);
        self.mark = Some(Mark::Start(server));
        self.catch_up()?;
        Ok(self)
    }

    /// The values of [`COMPARED_DIRECTIVES`]. Managed services often refuse CONFIG, and the present setup is then unknown.
    fn read_directives(&mut self) -> Result<Directives> {
        let mut directives = Directives::new();
        for name in COMPARED_DIRECTIVES {
            if let [_, value] = self.client.ask(&["CONFIG", "GET", name])?.elements() {
                directives.insert(name.to_owned(), value.text());
            }
        }

        // The addresses of the members are private, so only their number is noted.
        if let [_, members] = self.client.ask(&["CONFIG", "GET", MEMBERS])?.elements() {
            let count = members.text().split_whitespace().count();
            directives.insert(MEMBERS.to_owned(), count.to_string());
        }
        Ok(directives)
    }

    /// About `count` further names of a scan. At its end, the cursor becomes `None`.
    fn scan(
        &mut self,
        db: u32,
        cursor: &mut Option<Vec<u8>>,
        count: u64,
    ) -> Result<Option<Vec<Vec<u8>>>> {
        let Some(position) = cursor.take() else {
            return Ok(None);
        };
        let count = count.to_string();
        let request = vec![&b"SCAN"[..], &position, b"COUNT", count.as_bytes()];
        let reply = ask_each(&mut self.client, db, &[request])?.remove(0);
        let [next, names] = reply.elements() else {
            bail!("SCAN: {}", reply.text());
        };
        self.catch_up()?;

        *cursor = next.bytes().filter(|next| next != b"0").map(Vec::from);
        Ok(Some(
            names
                .elements()
                .iter()
                .filter_map(Value::bytes)
                .map(Vec::from)
                .collect(),
        ))
    }

    /// Copies keys until the `inventory` has `max_bytes`. A key that is too large for one reply is only measured.
    fn copy(
        &mut self,
        db: u32,
        names: &[Vec<u8>],
        max_bytes: u64,
        inventory: &mut Inventory,
    ) -> Result<()> {
        let asked = Vec::from_iter(names.iter().map(|name| (&name[..], false)));
        let sizes = measure(&mut self.client, db, &asked)?;

        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        for (name, size) in names.iter().zip(sizes) {
            let bytes = u64::from(size.bytes);
            if bytes > self.reply_limit {
                inventory.left_out += 1;
                inventory.large_bytes += bytes;
                if inventory.large.len() < MAX_LARGE_KEYS {
                    inventory.large.push(self.measure_large(db, name)?);
                }
                continue;
            }
            if inventory.copied_bytes >= max_bytes {
                inventory.left_out += 1;
                continue;
            }
            if batch_bytes + bytes > self.reply_limit {
                self.dump(db, &std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
            batch.push(&name[..]);
            batch_bytes += bytes;
            inventory.copied_bytes += bytes;
            let sample = inventory.samples.entry(db).or_default();
            sample.keys += 1;
            sample.bytes += bytes;
        }
        self.dump(db, &batch)
    }

    fn measure_large(&mut self, db: u32, name: &[u8]) -> Result<LargeKey> {
        let measured = measure(&mut self.client, db, &[(name, true)])?[0];
        Ok(LargeKey {
            db,
            name: name.to_vec(),
            bytes: measured.bytes,
            ttl_ms: u32::try_from(measured.ttl_ms.unwrap_or(0).max(0)).unwrap_or(u32::MAX),
        })
    }

    fn dump(&mut self, db: u32, names: &[&[u8]]) -> Result<()> {
        let requests = names
            .iter()
            .flat_map(|&name| [vec![b"DUMP", name], vec![b"PTTL", name]]);
        let replies = ask_each(&mut self.client, db, &Vec::from_iter(requests))?;
        if let Some(error) = replies.iter().find(|reply| reply.is_error()) {
            bail!(
                "copying a key: {}. To record only the traffic, add --max-copy 0",
                error.text()
            );
        }

        for (name, [payload, ttl]) in names.iter().zip(replies.as_chunks().0) {
            // For RESTORE, 0 means no TTL.
            let ttl = ttl
                .integer()
                .filter(|&ttl| ttl != -1)
                .map_or(0, |ttl| ttl.max(1));
            self.copies
                .insert((db, name.to_vec()), (ttl, payload.clone()));
        }
        self.catch_up().map(drop)
    }

    /// Records the traffic, and then the number of keys. Returns the number of commands.
    fn record(mut self, time: Duration) -> Result<u64> {
        let mut goes_on = countdown(time)?;
        print_text(&format!(
            "Recording for {:.0} s. Press Ctrl-C to stop earlier.",
            time.as_secs_f64()
        ));
        self.lines = 0;
        while goes_on() && self.bytes < MAX_TRAFFIC_BYTES {
            let pause = self
                .catch_up()
                .context("the recording has ended early, but its file can be replayed")?;
            std::thread::sleep(pause);
        }
        drop(goes_on);

        let hidden_deliveries = self.count_hidden_deliveries()?;
        self.remove_expired_keys()?;
        self.catch_up()?;
        let info = self.client.info("default")?;
        let since = |name, before| anyhow::Ok(info.integer(name)?.saturating_sub(before));
        self.mark = Some(Mark::End(Totals {
            keys: databases(&info).iter().map(|db| db.keys).sum(),
            evicted: since("evicted_keys", self.evicted_before)?,
            misses: Some(since("keyspace_misses", self.misses_before)?),
            hidden_deliveries,
        }));
        self.catch_up()?;
        self.file.flush()?;
        Ok(self.lines)
    }

    /// The clients that have subscriptions, each with the bytes that it has been sent if the server counts them. `None` if
    /// the server does not list its clients.
    fn list_subscribers(&mut self) -> Result<Option<BytesByAddress>> {
        let reply = self.client.ask(&["CLIENT", "LIST", "TYPE", "pubsub"])?;
        self.catch_up()?;

        let parse = |line: &str| {
            let field = |name| line.split(' ').find_map(|field| field.strip_prefix(name));
            let sent = field("tot-net-out=").and_then(|bytes| bytes.parse().ok());
            Some((field("addr=")?.to_owned(), sent))
        };
        Ok((!reply.is_error()).then(|| reply.text().lines().filter_map(parse).collect()))
    }

    /// How many messages have gone to clients that subscribed before the recording. No command tells to what they did.
    fn count_hidden_deliveries(&mut self) -> Result<Option<u64>> {
        let Some(subscribers) = self.list_subscribers()? else {
            return Ok(None);
        };

        let messages = &self.messages;
        let mean_bytes = messages.bytes / messages.count.max(1);
        let deliveries = |(address, sent): (&String, &Option<u64>)| {
            let before = messages.sent_at_start.get(address).copied().flatten();
            let bytes = sent.map(|sent| sent.saturating_sub(before.unwrap_or(0)));
            bytes.map_or(messages.count, |bytes| {
                messages.count.min(bytes / mean_bytes.max(1))
            })
        };
        let hidden = subscribers
            .iter()
            .filter(|(address, _)| !messages.subscribers.contains(*address));
        Ok(Some(hidden.map(deliveries).sum()))
    }

    /// The server counts an expired key until something, such as a scan, comes across it.
    fn remove_expired_keys(&mut self) -> Result<()> {
        let deadline = Instant::now() + MAX_FINAL_SCAN;
        for db in databases(&self.client.info("keyspace")?) {
            let mut cursor = (db.expiring > 0).then(|| b"0".to_vec());
            while Instant::now() < deadline
                && self
                    .scan(db.number, &mut cursor, BATCH_KEYS as u64)?
                    .is_some()
            {}
        }
        Ok(())
    }

    /// Writes what the server has run until now. Returns how long the next call may wait.
    fn catch_up(&mut self) -> Result<Duration> {
        // The text of a script must come before its first call, so the lines are held back.
        let mut output = Vec::new();
        let mut new_scripts = Vec::new();
        let mut first_time = None;
        let next = self
            .monitor
            .catch_up(&mut self.client, |text, line, is_own| {
                if self.has_ended {
                    return Ok(());
                }
                first_time.get_or_insert(line.time);
                if is_own {
                    if let Some(mark) = self.mark.take() {
                        self.has_ended = matches!(mark, Mark::End(_));
                        let args = [&b"ECHO"[..], &serde_json::to_vec(&mark)?];
                        return Ok(write_line(&mut output, line.time, line.db, &args)?);
                    }
                    return Ok(write_copy(&mut output, line, &mut self.copies)?);
                }

                if let Some(changes) = &mut self.changes {
                    let mentions = self.decoder.mentions(line, u64::MAX).into_iter();
                    for key in mentions.filter(|key| key.kind != KeyUse::Read) {
                        *changes.entry((key.db, key.name)).or_default() += 1;
                    }
                }
                self.messages.note(line);
                if let [command, hash, ..] = &line.args[..]
                    && (is(command, "evalsha") || is(command, "evalsha_ro"))
                    && self.scripts.insert(hash.clone())
                {
                    new_scripts.push(String::from_utf8_lossy(hash).into_owned());
                }

                self.lines += 1;
                self.bytes += text.len();
                output.extend_from_slice(text);
                output.push(b'\n');
                Ok(())
            });

        // Valkey and Dovetail return the text of a script. Redis refuses, and a replay then sends the script's commands.
        for hash in new_scripts {
            if let Ok(reply) = self.client.ask(&["SCRIPT", "SHOW", &hash])
                && let Some(text) = reply.bytes().filter(|_| !reply.is_error())
            {
                let time = first_time.unwrap_or_default();
                write_line(&mut self.file, time, 0, &[b"SCRIPT", b"LOAD", text])?;
            }
        }
        self.file.write_all(&output)?;

        match next? {
            Next::Pause(pause) => Ok(pause),
            Next::Stop => bail!(
                "the output of MONITOR piled up in the server, where it takes memory from the keys: record closer to the server"
            ),
        }
    }
}

/// Tells the user what the file will lack.
fn print_gaps(server: &RecordedServer) {
    if server.unseen_keys() > 0 {
        print_text(&format!(
            "Left out {} keys because of --max-copy or heavy traffic. The others serve as a sample.",
            server.unseen_keys()
        ));
    }
    if let Some(memory) = server.memory().filter(|memory| memory.large_bytes > 0) {
        print_text(&format!(
            "About {} MB are in large keys, or not explained by the sample. They count only by their size.",
            number(memory.large_bytes as f64 / 1e6)
        ));
    }
    server.blind_spots().for_each(print_text);
}

/// Writes the copy of a key in place of its DUMP. Does nothing for the recorder's other commands.
fn write_copy(
    output: &mut impl Write,
    line: &Line,
    copies: &mut HashMap<Key, (i64, Value)>,
) -> io::Result<()> {
    if let [command, name] = &line.args[..]
        && command == b"DUMP"
        && let Some((ttl, payload)) = copies.remove(&(line.db, name.clone()))
    {
        let ttl = ttl.to_string();
        let args: &[&[u8]] = match payload.bytes() {
            Some(payload) => &[b"RESTORE", name, ttl.as_bytes(), payload, b"REPLACE"],
            None => &[b"DEL", name],
        };
        write_line(output, line.time, line.db, args)?;
    }
    Ok(())
}

/// Writes a line as MONITOR would show it, for the client [`RECORDER`].
fn write_line(output: &mut impl Write, time: Duration, db: u32, args: &[&[u8]]) -> io::Result<()> {
    let (seconds, micros) = (time.as_secs(), time.subsec_micros());
    write!(output, "{seconds}.{micros:06} [{db} {RECORDER}] ")?;
    output.write_all(&Vec::from_iter(args.iter().copied().map(quote)).join(&b' '))?;
    output.write_all(b"\n")
}
