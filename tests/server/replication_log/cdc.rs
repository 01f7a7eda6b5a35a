//! Change data capture with real brokers: the example of a consumer keeps SQLite equal to the dataset.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::mirror::Mirror;
use dovetail_tests::nats::{self, Cluster};
use dovetail_tests::process::{TempDir, free_port, tail};
use dovetail_tests::programs::{Background, python_program, run};
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::subject;
use dovetail_tests::{Client, Launch, Node, SOURCES, Server, until};

use crate::group::restart;
use crate::kafka::Broker;
use crate::log::{Log, Place as _, each_log};

each_log! {
    on_kafka:
        sqlite_follows_crashes_and_failovers,
        sqlite_follows_collections_that_change_during_their_rewrite,
        a_consumer_learns_why_a_key_is_gone,
        an_emptied_topic_is_filled_again,
        sqlite_follows_a_cluster_through_resharding;
    on_own_kafka:
        sqlite_catches_up_after_an_outage_of_the_broker;
}

const EXAMPLE: &str = include_str!("../../../server/examples/cdc_to_sqlite.py");
/// The end of the example. Tests put their own code before it, or in its place.
const EXAMPLE_MAIN: &str = "if __name__ == \"__main__\":\n    main()\n";

/// Prints the tables of the consumer, with bytes in hex.
const PRINT_TABLES: &str = "
import ast, sqlite3
db = sqlite3.connect('copy.db', timeout=30)
rows = '''SELECT k.db, k.key, k.type, k.expires_at, e.id, e.value, e.expires_at FROM keys k LEFT JOIN elements e USING (db, key)'''
if db.execute('SELECT count(*) FROM sqlite_master WHERE name = ?', ('elements',)).fetchone()[0]:
    for *row, value, time in db.execute(rows):
        value = bytes(1).join(ast.literal_eval(value)) if isinstance(value, str) else value
        print(*(cell.hex() if isinstance(cell, bytes) else cell for cell in (*row, value, time)), sep=',')
";

/// Makes the consumer print a line after each commit.
const PRINT_COMMITS: &str = "
class Announcing:
    execute, silent = db.execute, db.commit
    def commit(self):
        self.silent()
        print('committed', flush=True)
db = Announcing()
";

/// The blocks of code in a page of `docs/operations`.
pub(crate) fn code_blocks(page: &str, language: &str) -> Result<Vec<String>> {
    let guide = fs::read_to_string(Path::new(SOURCES).join("../docs/operations").join(page))?;
    let fence = format!("```{language}\n");
    let rests = guide.split(&fence).skip(1);
    let blocks = rests.filter_map(|rest| rest.split("```").next());
    Ok(blocks.map(str::to_owned).collect())
}

/// The example of a consumer, in its own folder.
pub(crate) struct Consumer {
    process: Background,
    dir: TempDir,
}

impl Consumer {
    /// Starts it. The topic must exist. `extra` is more Python, which runs before the loop.
    fn start(log: &Log, extra: &str) -> Result<Self> {
        let package = match log {
            Log::Kafka(_) => "confluent_kafka",
            Log::JetStream(_) => "nats",
        };
        Self::start_with(
            log,
            python_program(package, &[])?,
            &format!("{extra}{EXAMPLE_MAIN}"),
        )
    }

    /// Starts `python` with the tables and the function `apply` of the example, followed by `main`.
    pub(crate) fn start_with(log: &Log, mut python: Command, main: &str) -> Result<Self> {
        let definitions = EXAMPLE
            .strip_suffix(EXAMPLE_MAIN)
            .context("the example must end with its call of `main`")?;
        let dir = TempDir::new()?;
        fs::write(
            dir.path().join("consumer.py"),
            [definitions, PRINT_COMMITS, main].concat(),
        )?;
        let addresses = log.addresses();
        let address = addresses
            .split(',')
            .next()
            .unwrap_or_default()
            .trim_start_matches("kafka://");

        python
            .current_dir(dir.path())
            .args(["consumer.py", address, log.name()]);
        let process = Background::start(&mut python, dir.path().join("output"))?;
        Ok(Self { process, dir })
    }

    /// Waits until SQLite has exactly the keys of `primaries`.
    pub(crate) fn await_equal(&mut self, primaries: &[&Server]) -> Result<()> {
        let mut dataset = Mirror::default();
        for primary in primaries {
            await_field(primary, "cdc_caught_up", "1")?;
            let mut client = primary.client()?;
            dataset.read_server(&mut |db, args| {
                client.expect(&format!("SELECT {db}"), "+OK\r\n")?;
                client.call(args)
            })?;
        }

        let mut difference = String::new();
        let mut commits_seen = None;
        let equal = self.process.until("SQLite equals the dataset", || {
            // Each look starts Python, so look only after another commit.
            let output = fs::read_to_string(self.dir.path().join("output"))?;
            let commits = output.matches("committed").count();
            if commits_seen.replace(commits) == Some(commits) {
                return Ok(None);
            }

            let Err(error) = read_tables(self.dir.path())?.ensure_equals(&dataset) else {
                return Ok(Some(()));
            };
            difference = error.to_string();
            Ok(None)
        });
        equal.context(difference)
    }
}

fn read_tables(dir: &Path) -> Result<Mirror> {
    let unhex = |text: &str| -> Result<Vec<u8>> {
        let pairs = (0..text.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&text[at..at + 2], 16));
        Ok(pairs.collect::<Result<_, _>>()?)
    };

    let mut mirror = Mirror::default();
    for line in run(
        Command::new("python3")
            .args(["-c", PRINT_TABLES])
            .current_dir(dir),
        b"",
    )?
    .lines()
    {
        let [db, name, type_name, expires_at, id, value, time] =
            line.split(',').collect::<Vec<_>>()[..]
        else {
            bail!("unexpected output: {line}");
        };
        let key = mirror.0.entry((db.parse()?, unhex(name)?)).or_default();
        key.type_name = type_name.to_owned();
        key.expires_at = expires_at.parse().ok();
        if id != "None" {
            key.elements
                .insert(unhex(id)?, (unhex(value)?, time.parse().ok()));
        }
    }
    Ok(mirror)
}

pub(crate) fn launch(log: &Log) -> Result<Launch> {
    let launch = quick_replication(Launch::new(&subject()?));
    let launch = launch
        .option("cdc-url", &log.addresses())
        .option("cdc-topic", log.name());
    Ok(launch
        .option("cdc-partitions", "3")
        .option("cdc-max-whole-size", "200")
        .option("cdc-max-record-size", "64kb"))
}

/// Waits until a field of `INFO` begins with `value`.
pub(crate) fn await_field(server: &Server, name: &str, value: &str) -> Result<()> {
    let mut client = server.client()?;
    let reached = client.await_info(&format!("{name}:{value}"), |info| {
        Ok(info.get(name).is_some_and(|text| text.starts_with(value)))
    });
    reached
        .map(drop)
        .with_context(|| format!("the log of the server ends with:\n{}", tail(&server.log())))
}

pub(crate) fn say_all(client: &mut Client, lines: &[&str]) -> Result<()> {
    for line in lines {
        let reply = client.say(line)?;
        ensure!(!reply.is_error(), "{line}: {reply:?}");
    }
    Ok(())
}

/// Changes keys of all types and sizes. In a cluster, a node executes only the commands for its own keys.
pub(crate) fn write(server: &Server, round: u32) -> Result<()> {
    let mut commands: Vec<Vec<Vec<u8>>> = Vec::new();
    for number in round * 30..(round + 1) * 30 {
        let lines = format!(
            "INCR counter:{};HSET hash field{number} value;HPEXPIRE hash 900000 FIELDS 1 field{number};SADD set member{number};\
             ZADD scores {number}.5 player{number};LPUSH list element{number};LTRIM list 0 49;XADD stream MAXLEN 40 * n {number};\
             ARSET array {number} element;HSET small:{round} a 1 b 2;SET ttl:{round} v EX 900;JSON.SET document $ [{number}]",
            number % 20
        );
        commands.extend(
            lines
                .split(';')
                .map(|line| line.split(' ').map(Vec::from).collect()),
        );
    }
    let binary = [b"\xff\0. *>".to_vec(), round.to_be_bytes().to_vec()].concat();
    commands.push(vec![b"SADD".to_vec(), binary.clone(), binary]);
    commands.push(vec![
        b"SET".to_vec(),
        "\u{20ac}\"\n".repeat(200).into(),
        round.to_string().repeat(70_000).into(),
    ]);

    let replies = server.client()?.pipeline(&commands)?;
    let error = replies
        .iter()
        .find(|reply| reply.is_error() && !reply.text().starts_with("MOVED"));
    ensure!(error.is_none(), "{error:?}");
    Ok(())
}

fn sqlite_follows_crashes_and_failovers(log: Log) -> Result<()> {
    let launch = launch(&log)?;
    let first = launch.start()?;
    write(&first, 0)?;
    await_field(&first, "cdc_state", "streaming")?;
    let mut consumer = Consumer::start(&log, "")?;
    write(&first, 1)?;
    say_all(
        &mut first.client()?,
        &[
            "SET brief v PX 1",
            "MOVE small:0 3",
            "RENAME small:1 renamed",
            "SAVE",
        ],
    )?;
    consumer.await_equal(&[&first])?;

    // A crash loses writes that the topic has.
    write(&first, 2)?;
    say_all(&mut first.client()?, &["DEL renamed scores", "SWAPDB 3 4"])?;
    consumer.await_equal(&[&first])?;
    let first = restart(&launch, first)?;
    consumer.await_equal(&[&first])?;

    // So does a failover. The old primary stays alive, and goes on taking writes.
    let second = launch.start()?;
    replicate_from(&second, first.port())?;
    await_replication(&second)?;
    await_same_offset(&[&first, &second])?;
    replicate_from(&second, free_port()?)?;
    write(&first, 3)?;
    consumer.await_equal(&[&first])?;
    say_all(&mut second.client()?, &["REPLICAOF NO ONE"])?;
    await_field(&first, "cdc_problem", "another server")?;
    write(&first, 4)?;
    write(&second, 5)?;
    consumer.await_equal(&[&second])?;
    drop(first);

    say_all(&mut second.client()?, &["FLUSHALL", "SET last 1"])?;
    consumer.await_equal(&[&second])
}

fn sqlite_follows_collections_that_change_during_their_rewrite(log: Log) -> Result<()> {
    let server = launch(&log)?.option("cdc-interval-ms", "0").start()?;
    await_field(&server, "cdc_state", "streaming")?;
    let mut consumer = Consumer::start(&log, "")?;

    let mut client = server.client()?;
    let pairs: String = (0..2_000)
        .map(|number| format!(" {number} {number:v>100}"))
        .collect();
    for (fill, change) in [
        ("HSET hash", "HDEL hash {}"),
        ("ZADD scores", "ZADD scores -{} player{}"),
        ("RPUSH list", "LREM list 1 {}"),
    ] {
        say_all(&mut client, &[&format!("{fill}{pairs}")])?;
        for number in 0..50 {
            say_all(
                &mut client,
                &[&change.replace("{}", &(number * 37).to_string())],
            )?;
        }
    }
    consumer.await_equal(&[&server])
}

/// Makes the consumer print the reason for each deletion.
const PRINT_REASONS: &str = "
silent = apply
def apply(key, value):
    if value and (event := json.loads(value)['payload'])['op'] == 'd':
        print(event['before']['key'], event['source']['reason'], flush=True)
    silent(key, value)
";

fn a_consumer_learns_why_a_key_is_gone(log: Log) -> Result<()> {
    let server = launch(&log)?.start()?;
    await_field(&server, "cdc_state", "streaming")?;
    let mut consumer = Consumer::start(&log, PRINT_REASONS)?;
    let mut client = server.client()?;

    say_all(
        &mut client,
        &[
            "MSET a 1 b 1 kept 1",
            "DEL a",
            "SET c 1 EX 900",
            "PEXPIRE b 1",
        ],
    )?;
    until("the expiry", || {
        Ok((client.say("DBSIZE")?.integer() == Some(2)).then_some(()))
    })?;
    say_all(
        &mut client,
        &["CONFIG SET maxmemory-policy volatile-lru maxmemory 1"],
    )?;
    until("the eviction", || {
        Ok((client.say("DBSIZE")?.integer() == Some(1)).then_some(()))
    })?;
    say_all(&mut client, &["CONFIG SET maxmemory 0"])?;
    consumer.await_equal(&[&server])?;

    until("three reasons", || {
        let output = consumer.process.output();
        Ok(["a write", "b expiry", "c eviction"]
            .iter()
            .all(|line| output.contains(line))
            .then_some(()))
    })
}

/// Makes the consumer end with an error if a key is deleted, or if a counter goes down.
const ONLY_GROWTH: &str = "
counters, unchecked = {}, apply
def apply(key, value):
    if json.loads(key)['payload']['part'] == 0:
        after = json.loads(value)['payload']['after']
        if after['key'].startswith('counter:'):
            assert int(after['value']) >= counters.get(key, 0), value
            counters[key] = int(after['value'])
        assert after['type'], value
    unchecked(key, value)
";

/// Two primaries, and a replica of the second.
fn start_cluster(log: &Log) -> Result<[Node; 3]> {
    let nodes = Node::several(&launch(log)?, 3)?;
    let cluster = dovetail_tests::Cluster::of(nodes, &[0..=8000, 8001..=16383])?;
    cluster.replicate(2, 1)?;
    cluster
        .nodes
        .try_into()
        .ok()
        .context("there are three nodes")
}

/// Waits until `node` is a primary that serves `key`.
fn await_owner(node: &Server, key: &str) -> Result<()> {
    let mut client = node.client()?;
    until("the new owner", || {
        Ok((!client.say(&format!("GET {key}"))?.is_error()).then_some(()))
    })
}

fn sqlite_follows_a_cluster_through_resharding(log: Log) -> Result<()> {
    let [left_node, mut right_node, replica_node] = start_cluster(&log)?;
    let (left, right, replica) = (
        left_node.server()?,
        right_node.server()?,
        replica_node.server()?,
    );
    await_field(left, "cdc_state", "streaming")?;
    let mut consumer = Consumer::start(&log, ONLY_GROWTH)?;
    let write_all =
        |round, nodes: [&Server; 2]| nodes.into_iter().try_for_each(|node| write(node, round));
    write_all(0, [left, right])?;
    consumer.await_equal(&[left, right])?;

    // The keys `b` and `a` are in the slots 3300 and 15495.
    write_all(1, [left, right])?;
    say_all(
        &mut left.client()?,
        &[&format!(
            "CLUSTER MIGRATESLOTS SLOTSRANGE 1 8000 NODE {}",
            right_node.id()?
        )],
    )?;
    await_owner(right, "b")?;
    write(right, 2)?;
    consumer.await_equal(&[left, right])?;

    let (source, target) = (right_node.id()?, left_node.id()?);
    say_all(
        &mut left.client()?,
        &[&format!("CLUSTER SETSLOT 15495 IMPORTING {source}")],
    )?;
    let migrate = format!("MIGRATE 127.0.0.1 {} counter:{{a}} 0 60000", left.port());
    say_all(&mut right.client()?, &["INCR counter:{a}"])?;
    consumer.await_equal(&[left, right])?;
    say_all(
        &mut right.client()?,
        &[
            &format!("CLUSTER SETSLOT 15495 MIGRATING {target}"),
            "INCR counter:{a}",
            &migrate,
        ],
    )?;
    for node in [left, right] {
        say_all(
            &mut node.client()?,
            &[&format!("CLUSTER SETSLOT 15495 NODE {target}")],
        )?;
    }
    consumer.await_equal(&[left, right])?;

    write(right, 3)?;
    await_same_offset(&[right, replica])?;
    right_node.kill()?;
    say_all(&mut replica.client()?, &["CLUSTER FAILOVER TAKEOVER"])?;
    await_owner(replica, "b")?;
    write(replica, 4)?;
    consumer.await_equal(&[left, replica])
}

fn sqlite_catches_up_after_an_outage_of_the_broker(mut log: Log) -> Result<()> {
    let server = launch(&log)?.option("cdc-buffer-size", "16kb").start()?;
    write(&server, 0)?;
    await_field(&server, "cdc_caught_up", "1")?;

    log.signal("KILL")?;
    let pairs: String = (0..500)
        .map(|number| format!(" key:{number} value"))
        .collect();
    say_all(
        &mut server.client()?,
        &[&format!("MSET{pairs}"), "DEL hash counter:3"],
    )?;
    let mut client = server.client()?;
    let info = client.await_info("a problem", |info| {
        Ok(!info.text("cdc_problem")?.is_empty())
    })?;
    ensure!(info.number("cdc_dropped_changes")? > 0);

    log.restart()?;
    await_field(&server, "cdc_caught_up", "1")?;
    ensure!(client.info()?.text("cdc_problem")?.is_empty());
    Consumer::start(&log, "")?.await_equal(&[&server])
}

/// Runs a line of Python that can use `admin`, an admin client for Kafka, and `topic`.
fn administer(log: &Log, line: &str) -> Result<()> {
    let script = format!(
        "import sys\nfrom confluent_kafka.admin import *\n\
         admin, topic = AdminClient({{'bootstrap.servers': sys.argv[1], 'log_level': 0}}), sys.argv[2]\n{line}"
    );
    let address = log.addresses().replace("kafka://", "");
    let mut python = python_program("confluent_kafka", &[])?;
    python.args(["-c", script.as_str(), address.as_str(), log.name()]);
    run(&mut python, b"")?;
    Ok(())
}

fn an_emptied_topic_is_filled_again(log: Log) -> Result<()> {
    let server = launch(&log)?.start()?;
    let mut client = server.client()?;
    say_all(&mut client, &["MSET a 1 b 2"])?;
    await_field(&server, "cdc_caught_up", "1")?;
    let snapshots = client.info()?.number("cdc_snapshots")?;

    match &log {
        Log::Kafka(_) => administer(&log, "admin.delete_topics([topic])[topic].result()")?,
        Log::JetStream(cluster) => {
            let subject = format!("$JS.API.STREAM.PURGE.{}", log.name());
            cluster.client()?.command(&subject, "")?;
        }
    }
    until("another snapshot", || {
        Ok((client.info()?.number("cdc_snapshots")? != snapshots).then_some(()))
    })?;
    await_field(&server, "cdc_caught_up", "1")?;
    Consumer::start(&log, "")?.await_equal(&[&server])
}

#[test]
fn a_topic_without_compaction_is_refused_on_kafka() -> Result<()> {
    let log = Log::on_kafka()?;
    administer(
        &log,
        "admin.create_topics([NewTopic(topic, 1, 1, config={'cleanup.policy': 'delete'})])[topic].result()",
    )?;
    let server = launch(&log)?.start()?;
    let problem = format!("the topic {} has the cleanup.policy `delete`", log.name());
    await_field(&server, "cdc_problem", &problem)
}

/// Writes new keys with values of this size, and checks that one session captures them. Prints how long that takes.
fn ensure_burst_is_captured(log: &Log, keys: usize, value_bytes: usize) -> Result<()> {
    let server = Launch::new(&subject()?)
        .option("cdc-url", &log.addresses())
        .option("cdc-topic", log.name())
        .start()?;
    await_field(&server, "cdc_caught_up", "1")?;
    let mut client = server.client()?;
    let snapshots = client.info()?.number("cdc_snapshots")?;

    let begun = Instant::now();
    let value = "x".repeat(value_bytes);
    let set = |number| vec!["SET".to_owned(), format!("key:{number}"), value.clone()];
    let commands: Vec<_> = (0..keys).map(set).collect();
    for part in commands.chunks(1000) {
        client.pipeline(part)?;
    }

    patiently(|| {
        until("a record for each key", || {
            let is_stored = client.info()?.parse::<usize>("cdc_records")? >= keys;
            let has_failed = client.info()?.number("cdc_snapshots")? != snapshots;
            Ok((is_stored || has_failed).then_some(()))
        })
    })?;
    let bytes = client.info()?.number("cdc_bytes")?;
    writeln!(
        io::stderr(),
        "{bytes} bytes of records in {:?}",
        begun.elapsed()
    )?;
    let has_failed = client.info()?.number("cdc_snapshots")? != snapshots;
    ensure!(!has_failed, "{}", tail(&server.log()));
    Ok(())
}

#[test]
fn a_quota_only_slows_capture_down_on_own_kafka() -> Result<()> {
    let broker = Broker::start()?;
    broker.limit_producers(512 << 10)?;
    ensure_burst_is_captured(&Log::Kafka(broker), 20_000, 700)
}

#[test]
fn small_records_fit_into_a_topic_with_a_low_limit_on_own_kafka() -> Result<()> {
    let broker = Broker::start_with(&[], "message.max.bytes=65536", &[])?;
    ensure_burst_is_captured(&Log::Kafka(broker), 100_000, 10)
}

/// NATS checks the condition of a claim in another place if the stream has several copies.
#[test]
fn a_purge_of_a_replicated_stream_is_noticed_on_jetstream() -> Result<()> {
    an_emptied_topic_is_filled_again(Log::JetStream(Cluster::start(3)?))
}

#[test]
fn a_stream_that_drops_old_messages_is_refused_on_jetstream() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let config = r#"{"name":"dovetail","subjects":["dovetail.>","dovetail-writers.*"],"max_msgs_per_subject":1,"max_msgs":9}"#;
    let mut nats = cluster.client()?;
    nats.command("$JS.API.STREAM.CREATE.dovetail", config)?;

    let log = Log::JetStream(cluster);
    let server = launch(&log)?.start()?;
    await_field(&server, "cdc_problem", "the stream dovetail has limits")
}

#[test]
fn shards_share_a_replicated_stream_on_jetstream() -> Result<()> {
    sqlite_follows_a_cluster_through_resharding(Log::JetStream(Cluster::start(3)?))
}

/// A replica that restarts between two pipelined messages must judge their conditions as its leader did.
#[test]
fn a_restarted_replica_of_the_stream_has_all_records_on_jetstream() -> Result<()> {
    const KEYS: u64 = 500;
    /// The claim and the padding.
    const OTHER_MESSAGES: u64 = 2;

    let mut cluster = Cluster::start(3)?;
    let proxy = Proxy::to(cluster.ports().next().context("no port")?)?;
    let server = Launch::new(&subject()?)
        .option("cdc-url", &format!("nats://127.0.0.1:{}", proxy.port()))
        .option("cdc-topic", "shop")
        .start()?;
    await_field(&server, "cdc_caught_up", "1")?;
    let replica = if cluster.leader("shop")? == 1 { 2 } else { 1 };
    let await_records = |cluster: &Cluster, count| {
        until(&format!("{count} records in the replica"), || {
            let stored = cluster.stored_messages(replica).unwrap_or_default();
            Ok((stored >= count + OTHER_MESSAGES).then_some(()))
        })
    };

    // On a slow connection, the replica stops while a window is on its way.
    let slow = ProxyConditions {
        bytes_per_second: Some(100_000),
        ..ProxyConditions::default()
    };
    proxy.set(Direction::ToServer, slow);
    let pairs: String = (0..KEYS).map(|key| format!(" {key} value")).collect();
    say_all(&mut server.client()?, &[&format!("MSET{pairs}")])?;
    await_records(&cluster, 10)?;
    cluster.stop(replica)?;
    await_field(&server, "cdc_caught_up", "1")?;

    cluster.restart(replica)?;
    await_records(&cluster, KEYS)
}

/// A former writer can have a whole window on its way, even if its claim is gone.
#[test]
fn a_new_writer_begins_after_any_delayed_window_on_jetstream() -> Result<()> {
    const WINDOW_MESSAGES: u64 = 256;

    let cluster = Cluster::start(1)?;
    let mut client = cluster.client()?;
    let log = Log::JetStream(cluster);
    let server = launch(&log)?.start()?;
    say_all(&mut server.client()?, &["SET k v"])?;
    await_field(&server, "cdc_caught_up", "1")?;

    let query = r#"{"last_by_subj":"dovetail.0.k"}"#;
    let record = client.command("$JS.API.STREAM.MSG.GET.dovetail", query)?;
    ensure!(nats::number_in(&record, "seq")? > WINDOW_MESSAGES, record);
    Ok(())
}

/// Commits an old value of the key `k`, and then aborts a copy of its present record.
const ABORT_A_COPY: &str = "
import sys
from confluent_kafka import Consumer, Producer, TopicPartition
brokers, topic = {'bootstrap.servers': sys.argv[1], 'log_level': 0}, sys.argv[2]
consumer = Consumer({**brokers, 'group.id': 'unused'})
consumer.assign([TopicPartition(topic, partition, 0) for partition in range(3)])
record = consumer.poll(60)
producer = Producer({**brokers, 'transactional.id': topic + '.test', 'partitioner': 'murmur2'})
producer.init_transactions(60)
def check(error, copy):
    assert not error and copy.partition() == record.partition()
for value, end in (record.value().replace(b'new', b'old'), producer.commit_transaction), (record.value(), producer.abort_transaction):
    producer.begin_transaction()
    producer.produce(topic, value, record.key(), on_delivery=check)
    producer.flush(60)
    end(60)
";

#[test]
fn an_aborted_record_does_not_count_as_published_on_kafka() -> Result<()> {
    let log = Log::on_kafka()?;
    let server = launch(&log)?.start()?;
    say_all(&mut server.client()?, &["SET k new"])?;
    await_field(&server, "cdc_caught_up", "1")?;

    let address = log.addresses().replace("kafka://", "");
    run(
        python_program("confluent_kafka", &[])?.args(["-c", ABORT_A_COPY, &address, log.name()]),
        b"",
    )?;
    // The flush starts a snapshot.
    let mut client = server.client()?;
    say_all(&mut client, &["CONFIG RESETSTAT", "SELECT 1", "FLUSHDB"])?;
    await_field(&server, "cdc_caught_up", "1")?;
    ensure!(client.info()?.text("cdc_records")? == "1");
    Consumer::start(&log, "")?.await_equal(&[&server])
}
