//! A primary with an AOF and a replica, and the comparisons of their data.

use crate::requests::Request;
use anyhow::{Context, Error, Result, anyhow, ensure};
use dovetail_tests::process::tail;
use dovetail_tests::setup::subject;
use dovetail_tests::value::shown;
use dovetail_tests::{Client, Cluster, Launch, Node, Replicated, Server, Value, eventually, until};

/// Requests that show the data which are not in keys. The order of the elements in their replies does not count.
const OTHER_DATA: [&str; 5] = [
    "FUNCTION LIST WITHCODE",
    "FT._LIST",
    "FT._ALIASLIST",
    "FT.DICTDUMP 1",
    "FT.SYNDUMP 1",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tiering {
    Off,
    /// There is a cold store, but all values fit in memory, so requests take the fast path.
    AllHot,
    AllCold,
}

/// The features that the servers of a round start with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Features {
    tiering: Tiering,
    compression: bool,
    pub(super) cluster: bool,
}

impl Features {
    /// The first two rounds have each feature once, and twelve rounds have all combinations.
    pub(super) const fn of_round(number: u64) -> Self {
        Self {
            tiering: match number % 3 {
                0 => Tiering::AllCold,
                1 => Tiering::AllHot,
                _ => Tiering::Off,
            },
            compression: matches!(number % 4, 1 | 2),
            cluster: number % 2 == 1,
        }
    }

    fn launch(self) -> Result<Launch> {
        let mut launch = Launch::new(&subject()?)
            .option("propagation-error-behavior", "panic")
            .option("notify-keyspace-events", "KA")
            .option("repl-diskless-sync-delay", "0")
            // Without pings, only changes move the replication offset.
            .option("repl-ping-replica-period", "100000")
            .option("repl-timeout", "200000")
            // Each server forgets idempotent IDs by its own clock, which changes the digest of their stream.
            .option("stream-idmp-duration", "86400")
            // Small values then have several nodes, and the encodings of large ones.
            .option("list-max-listpack-size", "8")
            .option("stream-node-max-entries", "8")
            .option("zset-max-listpack-entries", "24");

        if self.tiering != Tiering::Off {
            launch = launch.option("tiered-store", "log");
        }
        if self.tiering == Tiering::AllCold {
            launch = launch
                .option("tiered-spill-all", "yes")
                .option("tiered-min-value-size", "0")
                .option("tiered-page-size", "32");
        }
        if self.compression {
            launch = launch
                .option("value-compression", "lz4")
                .option("value-compression-always", "yes")
                .option("list-compress-depth", "1");
        }
        if self.cluster {
            launch = launch
                .option("cluster-databases", "16")
                .option("cluster-node-timeout", "600000");
        }
        Ok(launch)
    }

    fn launch_with_aof(self) -> Result<Launch> {
        // A rewrite would replace the commands whose replay is to be tested.
        let launch = self.launch()?.option("auto-aof-rewrite-percentage", "0");
        Ok(launch
            .option("appendonly", "yes")
            .option("appendfsync", "no"))
    }
}

/// The servers of a round.
pub(super) struct Servers {
    features: Features,
    pub(super) primary: Node,
    replica: Node,
    /// The server to which MIGRATE moves keys.
    pub(super) target: Server,
    pub(super) to_primary: Client,
    to_replica: Client,
}

impl Servers {
    pub(super) fn start(features: Features) -> Result<Self> {
        let primary = Node::new(&features.launch_with_aof()?)?;
        // With the order of its primary, a replica would hide a propagated command whose result depends on that order.
        let replica = Node::new(&features.launch()?.option("hash-seed", "replica"))?;
        let (primary, replica) = if features.cluster {
            let mut cluster = Cluster::of(vec![primary, replica], &Cluster::even_slots(1))?;
            cluster.replicate(1, 0)?;
            (cluster.nodes.remove(0), cluster.nodes.remove(0))
        } else {
            let mut group = Replicated::of(primary, vec![replica])?;
            (group.primary, group.replicas.remove(0))
        };
        Ok(Self {
            features,
            to_primary: primary.client()?,
            to_replica: replica.client()?,
            primary,
            replica,
            target: Launch::new(&subject()?).start()?,
        })
    }

    /// The replication offset of the primary.
    pub(super) fn offset(&mut self) -> Result<i64> {
        let role = self.to_primary.say("ROLE").context("asking the primary")?;
        role.elements()
            .get(1)
            .and_then(Value::integer)
            .with_context(|| format!("ROLE: {role}"))
    }

    fn await_replica(&mut self) -> Result<()> {
        let offset = self.offset()?;
        until("the replica has all changes", || {
            let role = self.to_replica.say("ROLE").context("asking the replica")?;
            let reached = role.elements().last().and_then(Value::integer);
            Ok((reached >= Some(offset)).then_some(()))
        })
    }

    /// Checks that the replica has the same values and TTLs in `keys`. Without keys, it compares the [`OTHER_DATA`].
    pub(super) fn compare_replica(&mut self, keys: &[Vec<u8>]) -> Result<()> {
        let queries = if keys.is_empty() {
            OTHER_DATA.map(words).to_vec()
        } else {
            keys.iter().map(|key| digest_query(key)).collect()
        };

        self.await_replica()?;
        let expected = self.to_primary.pipeline(&queries)?;
        ensure_replies(&mut self.to_replica, &queries, &expected).context("the replica differs")
    }

    /// Compares all data with those of the replica, and with those after a restart. Returns the restarted primary.
    pub(super) fn restart_and_compare(mut self) -> Result<Node> {
        // The digest of everything comes last, because that of a key tells which turn has caused a difference.
        let keys = self.to_primary.say("KEYS *")?;
        let keys = keys.elements().iter().filter_map(Value::bytes);
        let mut queries: Vec<_> = keys.map(digest_query).collect();
        queries.extend(OTHER_DATA.map(words));
        queries.push(words("DEBUG DIGEST"));
        let expected = self.to_primary.pipeline(&queries)?;

        self.await_replica()?;
        ensure_replies(&mut self.to_replica, &queries, &expected).context("the replica differs")?;
        for (name, expected) in [("sync_full", "1"), ("sync_partial_ok", "0")] {
            self.to_primary
                .info()?
                .expect(name, expected)
                .with_context(|| tail(&self.replica.log()))?;
        }

        drop(self.replica);
        self.to_primary.await_field("connected_slaves", "0")?;
        self.primary.stop()?;
        self.primary.restart()?;
        let mut client = self.primary.client()?;
        if self.features.cluster {
            eventually([&self.primary], || {
                client.cluster_info()?.expect("cluster_state", "ok")
            })?;
        }
        ensure_replies(&mut client, &queries, &expected)
            .context("the data differ after a restart")?;
        Ok(self.primary)
    }

    /// Adds the [`last_words`] of each server that no longer answers.
    pub(super) fn with_crash_reports(&self, mut error: Error) -> Error {
        for (name, server) in [("primary", &self.primary), ("replica", &self.replica)] {
            if server
                .client()
                .and_then(|mut client| client.say("PING"))
                .is_err()
            {
                error = anyhow!("{error:#}\nThe {name} has ended:\n{}", last_words(server));
            }
        }
        error
    }
}

/// The beginning of the server's crash report, which has the message of the panic, or else the end of its log.
pub(super) fn last_words(server: &Node) -> String {
    let log = server.log();
    match log.split_once("BUG REPORT START") {
        Some((_, report)) => report
            .lines()
            .skip(1)
            .take(12)
            .collect::<Vec<_>>()
            .join("\n"),
        None => tail(&log),
    }
}

fn words(line: &str) -> Request {
    line.split(' ').map(Vec::from).collect()
}

fn digest_query(key: &[u8]) -> Request {
    vec!["DEBUG".into(), "DIGEST-VALUE".into(), key.into()]
}

fn ensure_replies(client: &mut Client, queries: &[Request], expected: &[Value]) -> Result<()> {
    for ((query, expected), got) in queries.iter().zip(expected).zip(client.pipeline(queries)?) {
        ensure!(
            sorted(expected) == sorted(&got),
            "{}: expected {expected}, got {got}",
            shown(query)
        );
    }
    Ok(())
}

/// The reply with the elements of each array in a fixed order.
fn sorted(reply: &Value) -> Value {
    let Value::Array(elements) = reply else {
        return reply.clone();
    };
    let mut elements: Vec<_> = elements.iter().map(sorted).collect();
    elements.sort_by_cached_key(Value::encode);
    Value::Array(elements)
}
