//! A primary, two replicas, and three sentinels that watch them.

use crate::partition::{Access, OpenAccess};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::node::logs;
use dovetail_tests::oracle::{launch_redis7, redis7_program};
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::setup::subject;
use dovetail_tests::{Launch, Node, Replicated, Sentinels, Value, eventually};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The name of the primary.
pub(crate) const NAME: &str = "db";

/// The implementation of a server or sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Make {
    Dovetail,
    Redis,
}

impl Make {
    pub(crate) fn program(self) -> Result<PathBuf> {
        match self {
            Self::Dovetail => subject(),
            Self::Redis => redis7_program("redis-server"),
        }
    }

    pub(crate) fn launch(self) -> Result<Launch> {
        Ok(quick_replication(match self {
            Self::Dovetail => Launch::new(&subject()?),
            Self::Redis => launch_redis7()?,
        }))
    }
}

/// Three Dovetail sentinels.
pub(crate) const OURS: [Make; 3] = [Make::Dovetail; 3];

/// The members of a group.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    server: Launch,
    sentinels: [Make; 3],
    access: OpenAccess,
}

impl Plan {
    /// A plan with servers of this implementation and these sentinels.
    pub(crate) fn new(servers: Make, sentinels: [Make; 3]) -> Result<Self> {
        Ok(Self {
            server: servers.launch()?,
            sentinels,
            access: |_| Ok(Access::Open),
        })
    }

    /// Adds an option to all servers.
    pub(crate) fn option(mut self, name: &str, value: &str) -> Self {
        self.server = self.server.option(name, value);
        self
    }

    /// Sets how servers and sentinels reach the primary.
    pub(crate) fn accessed_by(mut self, access: OpenAccess) -> Self {
        self.access = access;
        self
    }
}

/// A running group.
#[derive(Debug)]
pub(crate) struct Group {
    /// Its `primary` is the first one, also after a failover.
    pub(crate) servers: Replicated,
    /// How the other servers and the sentinels reach that primary.
    pub(crate) access: Access,
    pub(crate) sentinels: Sentinels,
}

/// Starts a sentinel with this file, and waits until it answers.
pub(crate) fn start_sentinel(make: Make, file: &str) -> Result<Node> {
    Node::start(&Launch::bare(&make.program()?).config(file).flag("sentinel"))
}

/// The fields of a reply that is a list of names and values.
pub(crate) fn field(fields: &Value, name: &str) -> Option<String> {
    let items = fields.items()?;
    let mut pairs = items.chunks(2);
    pairs
        .find(|pair| pair[0].text() == name)
        .map(|pair| pair[1].text())
}

impl Group {
    /// Starts all members and waits until they have discovered each other.
    pub(crate) fn start(plan: Plan) -> Result<Self> {
        let launch = plan.server.option("replica-announce-ip", "127.0.0.1");
        let mut primary = Node::new(&launch)?;
        let access = (plan.access)(primary.port())?;
        let address = access.address_of(primary.port());
        primary.set_public_address(address);
        primary.set_option("replica-announce-ip", &address.ip().to_string());
        primary.set_option("replica-announce-port", &address.port().to_string());
        let servers = Replicated::of(primary, Node::several(&launch, 2)?)?;

        let new_node = |make: &Make| Node::new(&Launch::bare(&make.program()?));
        let nodes = plan.sentinels.iter().map(new_node).collect::<Result<_>>()?;
        let directives = format!(
            "sentinel down-after-milliseconds {NAME} 1000\n\
             sentinel failover-timeout {NAME} 4000\n"
        );
        let sentinels = Sentinels::spawn(nodes, &servers, NAME, |_| directives.clone())?;
        for sentinel in &sentinels.nodes {
            // Shorten the periods, to make the test faster.
            sentinel.run("SENTINEL DEBUG PUBLISH-PERIOD 200 INFO-PERIOD 500")?;
        }
        sentinels.await_ready()?;
        Ok(Self {
            servers,
            access,
            sentinels,
        })
    }

    /// The server with this public address.
    pub(crate) fn server(&self, at: SocketAddr) -> Result<&Node> {
        let server = self
            .servers
            .nodes()
            .find(|node| node.public_address() == at);
        server.with_context(|| format!("no server has the address {at}"))
    }

    /// Waits until all sentinels report the same new primary (not `old`), and it accepts writes.
    pub(crate) fn replaced(&self, old: SocketAddr) -> Result<SocketAddr> {
        eventually(self.nodes(), || {
            let new = self.sentinels.primary()?;
            ensure!(new != old, "the sentinels still name {old}");
            self.server(new)?.run("SET k v")?;
            Ok(new)
        })
    }

    /// Waits until all sentinels report the same primary and all replicas are in sync with it.
    pub(crate) fn settled(&self) -> Result<SocketAddr> {
        eventually(self.nodes(), || {
            let primary = self.sentinels.primary()?;
            for replica in self
                .servers
                .nodes()
                .filter(|node| node.public_address() != primary)
            {
                let info = replica.client()?.info_of("replication")?;
                info.expect("master_host", &primary.ip().to_string())?;
                info.expect("master_port", &primary.port().to_string())?;
                info.expect("master_link_status", "up")?;
            }
            Ok(primary)
        })
    }

    /// The ends of all logs.
    pub(crate) fn logs(&self) -> String {
        logs(self.nodes())
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.sentinels.nodes.iter().chain(self.servers.nodes())
    }
}
