//! Runs each feature in a burst, removes the data, and waits until `used_memory` is near its value before the burst.
//!
//! Each row of a table has its own server. All bursts of a table run first, so that the servers become idle side by side.

use super::{KB, MB, used_memory};
use anyhow::{Context, Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::process::{free_port, has_io_threads};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::value::write_request;
use dovetail_tests::{Address, Client, Launch, Server, Setup, each_poller, one_poller, until};

/// The number of keys, channels or elements in a burst.
const ITEMS: usize = 10_000;
/// The number of connections in a burst.
const CROWD: usize = 150;
/// What any server may keep: the statistics of the commands that it has run, and small buffers.
const SLACK: i64 = 400 * KB;

/// A burst of one feature.
#[derive(Clone, Copy)]
struct Burst {
    name: &'static str,
    options: &'static [(&'static str, &'static str)],
    /// Whether the server has a replica, which must become small again too.
    has_replica: bool,
    /// The requests of one client, which stays connected; see [`run_line`].
    lines: &'static [&'static str],
    /// What the lines cannot express. It runs before them.
    prepare: fn(&mut Run) -> Result<()>,
    /// The buffers of a fixed size that the feature keeps, in bytes.
    kept: i64,
}

const fn burst(name: &'static str, lines: &'static [&'static str]) -> Burst {
    Burst {
        name,
        options: &[],
        has_replica: false,
        lines,
        prepare: |_| Ok(()),
        kept: 0,
    }
}

impl Burst {
    const fn options(self, options: &'static [(&'static str, &'static str)]) -> Self {
        Self { options, ..self }
    }

    const fn after(self, prepare: fn(&mut Run) -> Result<()>) -> Self {
        Self { prepare, ..self }
    }

    const fn keeps(self, kept: i64) -> Self {
        Self { kept, ..self }
    }

    /// A replica keeps the buffer of 1 MB into which it reads the changes.
    const fn with_replica(self) -> Self {
        Self {
            has_replica: true,
            kept: MB,
            ..self
        }
    }
}

/// The servers and clients of a burst.
struct Run {
    launch: Launch,
    server: Server,
    client: Client,
    /// Clients and servers that stay while the server becomes idle.
    other_clients: Vec<Client>,
    other_servers: Vec<Server>,
}

/// Sends the requests for a line as one pipeline, and fails if a reply is an error. Semicolons separate commands.
///
/// A line with `#` is sent for each of [`ITEMS`] numbers. A word with `%` is repeated for each number instead, and commas
/// divide it into several arguments. `TEXT` stands for 200 bytes, `LARGE` for 3 MB, and `~` for a space.
fn run_line(client: &mut Client, line: &str) -> Result<()> {
    let line = line.replace("TEXT", &"t".repeat(200));
    let requests = if line.contains('#') { ITEMS } else { 1 };

    let mut pipeline = Vec::new();
    for number in 0..requests {
        let numbered = line.replace('#', &number.to_string());
        for command in numbered.split("; ") {
            let args: Vec<String> = command.split(' ').flat_map(expand).collect();
            write_request(&args, &mut pipeline);
        }
    }
    client.send_raw(&pipeline)?;

    for reply in client.drain("end")? {
        ensure!(!reply.is_error(), "{line}: {reply}");
    }
    Ok(())
}

/// The arguments for a word of [`run_line`].
fn expand(word: &str) -> Vec<String> {
    if word == "LARGE" {
        return vec!["l".repeat(3 << 20)];
    }
    if !word.contains('%') {
        return vec![word.replace('~', " ")];
    }

    let mut args = Vec::new();
    for number in 0..ITEMS {
        let numbered = word.replace('%', &number.to_string());
        args.extend(numbered.split(',').map(str::to_owned));
    }
    args
}

/// A server that has had its burst.
struct Idle {
    name: String,
    observer: Client,
    bytes_max: i64,
}

impl Idle {
    /// Measures a server before its burst.
    fn expect(name: String, server: &Server, kept: i64) -> Result<Self> {
        let mut observer = server.client()?;
        let threads = if has_io_threads() {
            2 * THREAD_BUFFERS
        } else {
            0
        };
        let bytes_max = used_memory(&mut observer)? + kept + threads + SLACK;
        Ok(Self {
            name,
            observer,
            bytes_max,
        })
    }
}

fn run_burst(setup: &Setup, burst: &Burst, idle: &mut Vec<Idle>) -> Result<Run> {
    let mut launch = quick_replication(setup.launch()).option("repl-backlog-size", "16kb");
    for (name, value) in burst.options {
        launch = launch.option(name, value);
    }
    let server = launch.start()?;
    let client = server.client()?;
    let mut run = Run {
        launch,
        server,
        client,
        other_clients: Vec::new(),
        other_servers: Vec::new(),
    };

    if burst.has_replica {
        let replica = start_replica(&run)?;
        idle.push(Idle::expect(
            format!("{}, on the replica", burst.name),
            &replica,
            burst.kept,
        )?);
        run.other_servers.push(replica);
    }
    idle.push(Idle::expect(
        burst.name.to_owned(),
        &run.server,
        burst.kept,
    )?);

    (burst.prepare)(&mut run)?;
    for line in burst.lines {
        run_line(&mut run.client, line)?;
    }
    if burst.has_replica {
        await_same_offset(&[&run.server, &run.other_servers[0]])?;
    }
    Ok(run)
}

fn memory_comes_back(setup: &Setup, bursts: &[Burst]) -> Result<()> {
    let mut idle = Vec::new();
    let mut runs = Vec::new();
    for burst in cases_by_depth(3, bursts) {
        runs.push(run_burst(setup, burst, &mut idle).context(burst.name)?);
    }

    let mut too_large = Vec::new();
    let waited = until("all servers are small again", || {
        too_large.clear();
        for server in &mut idle {
            let excess = used_memory(&mut server.observer)? - server.bytes_max;
            if excess > 0 {
                too_large.push(format!("{}: {} KB too much", server.name, excess / KB));
            }
        }
        // Only paces the polling: each round sends a request to every server.
        std::thread::sleep(std::time::Duration::from_millis(100));
        Ok(too_large.is_empty().then_some(()))
    });
    waited.with_context(|| too_large.join("; "))
}

fn start_replica(run: &Run) -> Result<Server> {
    let replica = run.launch.start()?;
    replicate_from(&replica, run.server.port())?;
    await_replication(&replica)?;
    Ok(replica)
}

/// Lets many clients get a long reply in the same iteration.
fn crowd_reads(run: &mut Run) -> Result<()> {
    run.client.call(&["SET", "k", &"v".repeat(12_000)])?;
    let mut crowd = Vec::new();
    for _ in 0..CROWD {
        let mut client = run.server.client()?;
        client.send(&["BLMOVE", "go", "go", "LEFT", "LEFT", "0"])?;
        client.send_raw(b"GET k\r\nGET k\r\nGET k\r\n")?;
        crowd.push(client);
    }
    run.client
        .await_field("blocked_clients", &CROWD.to_string())?;

    run.client.say("RPUSH go now")?;
    for client in &mut crowd {
        client.read_many(4)?;
    }
    Ok(())
}

/// Lets many clients connect with TLS, and leave together.
fn encrypted_crowd(run: &mut Run) -> Result<()> {
    let certificates = Certificates::new()?;
    let port = free_port()?;
    let [certificate, key, authority] =
        ["server.crt", "server.key", "ca.crt"].map(|file| certificates.text(file));
    let files =
        format!("tls-cert-file {certificate} tls-key-file {key} tls-ca-cert-file {authority}");
    run_line(
        &mut run.client,
        &format!("CONFIG SET {files} tls-port {port}"),
    )?;

    let address = Address::Tls(
        ([127, 0, 0, 1], port).into(),
        certificates.client(Some("client"))?,
    );
    let mut crowd = Vec::new();
    for _ in 0..CROWD {
        let mut client = Client::connect(&address)?;
        client.say("PING")?;
        crowd.push(client);
    }
    Ok(())
}

/// Lets replies that share a value pile up for a client, which then leaves.
fn stalled_reader_leaves(run: &mut Run) -> Result<()> {
    const REQUESTS: usize = 3000;

    run.client.call(&["SET", "k", &"v".repeat(300_000)])?;
    let mut reader = run.server.client()?;
    reader.send_raw(&b"GET k\r\n".repeat(REQUESTS))?;
    run.client
        .await_field("keyspace_hits", &REQUESTS.to_string())
}

/// Writes batches, each in an iteration of its own, so that each is sent to the replica by itself.
fn steady_writes(run: &mut Run) -> Result<()> {
    let value = "v".repeat(10_000);
    for _ in 0..400 {
        run.client.call(&["SET", "k", &value])?;
    }
    Ok(())
}

/// Adds a client that runs `lines`, and then stays without a further request.
fn add_client(run: &mut Run, lines: &[&str]) -> Result<()> {
    let mut client = run.server.client_resp3()?;
    for line in lines {
        run_line(&mut client, line)?;
    }
    run.other_clients.push(client);
    Ok(())
}

/// Lets a client that has run `line` receive what a burst of writes causes.
fn observe_writes(run: &mut Run, line: &str) -> Result<()> {
    let mut observer = run.server.client_resp3()?;
    observer.say(line)?;
    for line in ["MSET key:%,v", "DEL key:%", "PUBLISH news LARGE"] {
        run_line(&mut run.client, line)?;
    }
    observer.drain("end")?;
    run.other_clients.push(observer);
    Ok(())
}

fn tracking_client_leaves(run: &mut Run) -> Result<()> {
    add_client(run, &["CLIENT TRACKING ON"])?;
    add_client(
        run,
        &["CLIENT TRACKING ON", "MGET TEXT:%", "CLIENT TRACKING OFF"],
    )
}

fn load_and_delete_library(run: &mut Run) -> Result<()> {
    let library = format!(
        "#!lua name=library\nlocal text = '{}' redis.register_function('f', function() return text end)",
        "t".repeat(1 << 20)
    );
    let reply = run.client.call(&["FUNCTION", "LOAD", &library])?;
    ensure!(!reply.is_error(), "{reply}");
    Ok(())
}

fn fill(run: &mut Run) -> Result<()> {
    run_line(&mut run.client, "MSET key:%,TEXT large LARGE")
}

/// Runs `command` in the background, and waits until the field `in_progress` of INFO shows its end.
fn save(run: &mut Run, command: &str, in_progress: &str) -> Result<()> {
    fill(run)?;
    run_line(&mut run.client, command)?;
    run_line(&mut run.client, "MSET key:%,other")?;
    run.client.await_field(in_progress, "0")
}

fn full_resync(run: &mut Run) -> Result<()> {
    fill(run)?;
    let replica = start_replica(run)?;
    run.other_servers.push(replica);
    Ok(())
}

fn migrate(run: &mut Run) -> Result<()> {
    fill(run)?;
    let target = run.launch.start()?;
    let line = format!(
        "MIGRATE 127.0.0.1 {}  0 60000 KEYS large key:%",
        target.port()
    );
    run.other_servers.push(target);
    run_line(&mut run.client, &line)
}

const PIPELINES: &[&str] = &["SET key:# TEXT", "GET key:#", "DEL key:%"];
const LARGE_REQUESTS: &[&str] = &[
    "SET k LARGE",
    "GET k",
    "ECHO LARGE",
    "RPUSH list LARGE",
    "LPOP list",
    "MSET key:%,TEXT",
    "MGET key:%",
    "DEL k key:%",
];
/// Commands that are propagated in another form, or only to replicas.
const LARGE_CHANGES: &[&str] = &[
    "SET k LARGE EX 1000",
    "PUBLISH news LARGE",
    "MULTI; MSET key:%,TEXT; DEL k key:%; EXEC",
];
const DELETE_ALL: &[&str] = &["DEL large key:%"];

const THREADS: &[(&str, &str)] = &[("io-threads", "3"), ("io-threads-always-active", "yes")];
const AOF: &[(&str, &str)] = &[("appendonly", "yes"), ("auto-aof-rewrite-percentage", "0")];

/// An I/O thread keeps up to 2.5 MB: its batches, and a few spare buffers. [`THREADS`] starts two such threads.
const THREAD_BUFFERS: i64 = 5 * MB;

const CONNECTIONS: &[Burst] = &[
    burst("pipelines", PIPELINES),
    burst("large requests", LARGE_REQUESTS),
    burst("many clients", &[]).after(crowd_reads),
    burst("threads", LARGE_REQUESTS)
        .after(crowd_reads)
        .options(THREADS)
        .keeps(THREAD_BUFFERS),
    burst("unread replies", &["DEL k"]).after(stalled_reader_leaves),
    burst("TLS sessions", &[]).after(encrypted_crowd),
    burst("a replica", &[]).after(steady_writes).with_replica(),
];

const CLIENT_STATE: &[Burst] = &[
    burst(
        "channels",
        &["SUBSCRIBE stays name:%", "UNSUBSCRIBE name:%"],
    ),
    burst(
        "patterns",
        &["PSUBSCRIBE stays name:%", "PUNSUBSCRIBE name:%"],
    ),
    burst(
        "shard channels",
        &["SSUBSCRIBE stays name:%", "SUNSUBSCRIBE name:%"],
    ),
    burst("notifications", &[])
        .options(&[("notify-keyspace-events", "KA")])
        .after(|run| observe_writes(run, "PSUBSCRIBE *")),
    burst("MONITOR", &[]).after(|run| observe_writes(run, "MONITOR")),
    burst("broadcasts", &[]).after(|run| observe_writes(run, "CLIENT TRACKING ON BCAST")),
    burst(
        "invalidations",
        &[
            "HELLO 3",
            "CLIENT TRACKING ON",
            "MGET key:%",
            "MSET key:%,v",
            "DEL key:%",
        ],
    ),
    burst("keys of a tracking client that has left", &[]).after(tracking_client_leaves),
    burst("WATCH", &["WATCH key:% other:%", "UNWATCH"]),
    burst("blocking", &["BLPOP key:% 0.001"]),
    burst(
        "Lua garbage",
        &["EVAL local~t={}~for~i=1,50000~do~t[i]='s'..i~end 0"],
    ),
    burst(
        "Lua arguments",
        &["EVAL return~{ARGV[1]..'s',cjson.encode(ARGV),cmsgpack.pack(ARGV)} 0 LARGE key:%"],
    ),
    burst("scripts", &["SCRIPT LOAD return~#", "SCRIPT FLUSH"]),
    burst("functions", &["FCALL f 0 LARGE", "FUNCTION DELETE library"])
        .after(load_and_delete_library),
];

const PERSISTENCE_AND_REPLICATION: &[Burst] = &[
    burst("AOF", LARGE_CHANGES).options(AOF).keeps(MB),
    burst("AOF rewrite", DELETE_ALL)
        .options(AOF)
        .after(|run| save(run, "BGREWRITEAOF", "aof_rewrite_in_progress"))
        .keeps(MB),
    burst("snapshot in slices", DELETE_ALL)
        .options(&[("snapshot-method", "slices")])
        .after(|run| save(run, "BGSAVE", "rdb_bgsave_in_progress")),
    burst("loading", &["DEBUG RELOAD", "DEL large key:%"]).after(fill),
    burst("large changes", LARGE_CHANGES).with_replica(),
    burst("full resync", DELETE_ALL).after(full_resync),
    burst("MIGRATE", &[]).after(migrate),
];

const DATA: &[Burst] = &[
    burst("expiry", &["SET key:# TEXT PX 500"]),
    burst(
        "TTLs of deleted keys",
        &["SET key:# v EX 1000#", "DEL key:%"],
    ),
    burst("eviction", PIPELINES)
        .options(&[("maxmemory", "2mb"), ("maxmemory-policy", "allkeys-s3fifo")]),
    burst(
        "deleted collections",
        &[
            "ZADD k %,member:%",
            "ZRANGESTORE copy:# k 0 69",
            "DEL k copy:%",
        ],
    )
    .options(&[("zset-max-listpack-entries", "0")]),
    burst("hash", &["HSET k stays v field:%,TEXT", "HDEL k field:%"]),
    burst("set", &["SADD k stays TEXT:%", "SREM k TEXT:%"]),
    burst("sorted set", &["ZADD k 1 stays %,TEXT:%", "ZREM k TEXT:%"]),
    burst(
        "list",
        &["RPUSH k stays TEXT:%", "SORT k ALPHA", "LTRIM k 0 0"],
    ),
    burst(
        "stream",
        &[
            "XGROUP CREATE k group 0 MKSTREAM",
            "XADD k * number:# TEXT",
            "XREADGROUP GROUP group reader STREAMS k >",
            "XGROUP DELCONSUMER k group reader",
            "XTRIM k MAXLEN 0",
        ],
    ),
    burst(
        "consumers",
        &[
            "XGROUP CREATE k group 0 MKSTREAM",
            "XGROUP CREATECONSUMER k group #",
            "XGROUP DELCONSUMER k group #",
        ],
    ),
    burst(
        "search",
        &[
            "FT.CREATE index SCHEMA tag TAG number NUMERIC",
            "HSET key:# tag tag# number #",
            "FT.SEARCH index * LIMIT 0 10000",
            "DEL key:%",
        ],
    ),
    burst(
        "tiering",
        &["SET key:# TEXTTEXTTEXT", "GET key:#", "DEL key:%"],
    )
    .options(&[("maxmemory", "4mb"), ("tiered-store", "log")])
    .keeps(3 * MB),
];

fn connections_give_their_memory_back(setup: &Setup) -> Result<()> {
    memory_comes_back(setup, CONNECTIONS)
}

fn the_state_of_clients_gives_its_memory_back(setup: &Setup) -> Result<()> {
    memory_comes_back(setup, CLIENT_STATE)
}

fn persistence_and_replication_give_their_memory_back(setup: &Setup) -> Result<()> {
    memory_comes_back(setup, PERSISTENCE_AND_REPLICATION)
}

fn removed_data_give_their_memory_back(setup: &Setup) -> Result<()> {
    memory_comes_back(setup, DATA)
}

each_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    connections_give_their_memory_back,
);

one_poller!(
    the_state_of_clients_gives_its_memory_back,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    persistence_and_replication_give_their_memory_back,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    removed_data_give_their_memory_back,
);
