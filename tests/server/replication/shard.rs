//! A primary and two replicas in one `replication-mode`, whose links a test can cut.

use anyhow::{Context as _, Result};
use dovetail_tests::durable::field;
use dovetail_tests::process::tail;
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_tests::replicas::{await_same_offset, quick_replication, replicate_from};
use dovetail_tests::{Launch, Server, Value, until};

/// The first server is the primary. The others follow it through proxies.
pub(crate) struct Shard {
    pub(crate) launch: Launch,
    pub(crate) servers: Vec<Server>,
    proxies: Vec<Proxy>,
}

impl Shard {
    /// Starts the servers, and waits until they are in sync. No request times out by itself.
    pub(crate) fn start(launch: Launch, mode: &str) -> Result<Self> {
        let launch = quick_replication(launch)
            .option("replication-mode", mode)
            .option("repl-ack-timeout-ms", "1000000");
        let mut servers = vec![launch.start()?];
        let mut proxies = Vec::new();
        for _ in 0..2 {
            let replica = launch.start()?;
            let proxy = Proxy::to(servers[0].port())?;
            replicate_from(&replica, proxy.port())?;
            servers.push(replica);
            proxies.push(proxy);
        }
        await_same_offset(&servers.iter().collect::<Vec<_>>())?;
        for server in servers.iter().filter(|_| mode != "async") {
            // Until then, a new shard needs all its founders.
            await_field(server, "quorum_members", |members| {
                !members.starts_with('!')
            })?;
        }
        Ok(Self {
            launch,
            servers,
            proxies,
        })
    }

    pub(crate) fn all(&self) -> Vec<&Server> {
        self.servers.iter().collect()
    }

    /// Sets for each replica whether the stream of the primary arrives.
    pub(crate) fn reach(&self, reaches: &[bool; 2]) {
        for (proxy, reaches) in self.proxies.iter().zip(reaches) {
            let conditions = ProxyConditions {
                silent: !reaches,
                ..ProxyConditions::default()
            };
            proxy.set(Direction::FromServer, conditions);
        }
    }
}

/// Waits until a field of INFO has a value for which `is_wanted` holds.
pub(crate) fn await_field(
    server: &Server,
    name: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<()> {
    let mut client = server.client()?;
    let found = until(name, || {
        let value = field(&mut client, name).ok();
        Ok(value.filter(|value| is_wanted(value)).map(drop))
    });
    found.with_context(|| tail(&server.log()))
}

/// Waits until a majority confirms a read of `primary`.
pub(crate) fn await_serving(primary: &Server) -> Result<()> {
    await_field(primary, "quorum_state", |state| state == "primary")?;
    let mut client = primary.client()?;
    let read = until("a confirmed read", || {
        Ok((client.say("EXISTS none")? == Value::Integer(0)).then_some(()))
    });
    read.with_context(|| tail(&primary.log()))
}
