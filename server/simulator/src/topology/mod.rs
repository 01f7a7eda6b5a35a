//! Builds servers, replicated groups and clusters, and waits until they are ready.

mod cluster;
mod elections;
mod group;

pub use cluster::{Cluster, ClusterOptions};
pub use group::{Group, GroupOptions};

use crate::error::{Error, ErrorKind, Result};
use crate::programs::ServerProgram;
use crate::simulation::Simulation;
use crate::wire;
use crate::world::Node;
use dovetail_base::Micros;
use dovetail_resp::Value;
use std::time::Duration;

/// How long each step of a setup may take, in simulated time.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two inspections while the simulator waits for servers.
const INSPECTION_PERIOD: Micros = Micros::from_millis(100);

/// When a primary acknowledges a write: the directive `replication-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// At once, as in Redis. A failover can lose acknowledged writes.
    Async,
    /// Once a majority of the servers has it on disk. A failover loses no acknowledged write.
    Quorum,
}

impl Mode {
    /// The directives of a shard with this many servers, followed by the user's.
    fn directives(self, servers: usize, extra: &[String]) -> Vec<String> {
        let mut lines = vec!["repl-diskless-sync-delay 0".to_owned()];
        if self == Self::Quorum {
            lines.push(format!("replication-copies {servers}"));
            lines.extend(
                [
                    "replication-mode quorum",
                    "appendonly yes",
                    "appendfsync always",
                ]
                .map(String::from),
            );
        }
        lines.extend_from_slice(extra);
        lines
    }
}

impl Simulation {
    /// Adds a single server. Each directive is a line of its configuration file, such as `"appendonly yes"`.
    ///
    /// `maxmemory` needs [`CountingAllocator`](crate::CountingAllocator) as the global allocator of your program.
    ///
    /// # Errors
    /// `Config` if the server refuses a directive, and `Misuse` if there are 200 machines.
    pub fn add_server(&self, directives: &[&str]) -> Result<Node> {
        let directives: Vec<String> = directives.iter().copied().map(String::from).collect();
        ServerProgram::check(&directives).map_err(Error::config)?;
        self.world().add_server(&directives)
    }

    /// Runs the setup of a topology, without its changes of roles in the timeline.
    fn set_up<T>(&self, what: &str, build: impl FnOnce() -> Result<T>) -> Result<T> {
        self.world().timeline.is_setting_up = true;
        let built = build();

        let mut world = self.world();
        world.timeline.is_setting_up = false;
        if built.is_ok() {
            world.note(what, "is ready");
        }
        built
    }
}

/// Sends the simulator's own commands to the machines of a topology.
#[derive(Clone, Debug)]
struct Inspector {
    simulation: Simulation,
    /// The servers' `requirepass`; empty if they have none.
    password: String,
}

impl Inspector {
    /// Checks the directives of a topology's servers, and lets them log in to each other.
    fn new(simulation: &Simulation, directives: &mut Vec<String>) -> Result<Self> {
        let config = ServerProgram::check(directives).map_err(Error::config)?;
        let password = String::from_utf8_lossy(config.security.requirepass.expose()).into_owned();
        let inspector = Self {
            simulation: simulation.clone(),
            password,
        };

        if let Some(password) = inspector.quoted_password() {
            directives.insert(0, format!("masterauth {password}"));
        }
        Ok(inspector)
    }

    /// The password as an argument of a directive.
    fn quoted_password(&self) -> Option<String> {
        let escaped = self.password.as_bytes().escape_ascii();
        (!self.password.is_empty()).then(|| format!("\"{escaped}\""))
    }

    /// The reply to a command; `None` if the machine does not answer.
    fn ask(&self, node: Node, command: &[&str]) -> Option<Value> {
        let login: &[&str] = &["AUTH", &self.password];
        let mut world = self.simulation.world();
        if self.password.is_empty() {
            world.inspect(node, &[command])?.pop()
        } else {
            world.inspect(node, &[login, command])?.pop()
        }
    }

    /// The fields of a reply in the format of INFO.
    fn fields(&self, node: Node, command: &[&str]) -> Fields {
        Fields(
            self.ask(node, command)
                .as_ref()
                .map(wire::text)
                .unwrap_or_default(),
        )
    }

    fn replication(&self, server: Node) -> Fields {
        self.fields(server, &["INFO", "replication"])
    }

    /// Waits until `check` returns a value.
    fn wait<T>(&self, what: &str, check: impl FnMut() -> Option<T>) -> Result<T> {
        let result = self
            .simulation
            .poll(what, SETUP_TIMEOUT, INSPECTION_PERIOD, check);
        result.map_err(|error| {
            Error::new(
                ErrorKind::NotReady,
                format!("the setup {error}; see the verbose timeline"),
            )
        })
    }

    fn wait_until(&self, what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
        self.wait(what, || holds().then_some(()))
    }

    /// Repeats a command until the server accepts it.
    fn order(&self, server: Node, command: &[&str]) -> Result<()> {
        let mut last_reply = None;
        let accepted = self.wait_until(&command.join(" "), || {
            last_reply = self.ask(server, command);
            matches!(last_reply, Some(Value::Status(_)))
        });

        accepted.map_err(|error| match &last_reply {
            Some(reply) => Error::new(
                ErrorKind::NotReady,
                format!("{error}. The last reply was {}", wire::summarize(reply)),
            ),
            None => error,
        })
    }

    /// Waits until all `servers` but the primary are its replicas, and have received a write.
    fn wait_for_replicas(&self, primary: Node, servers: &[Node]) -> Result<()> {
        let replicas = || servers.iter().filter(|server| **server != primary);
        self.wait_until("the replicas to connect", || {
            replicas()
                .all(|replica| self.replication(*replica).get("master_link_status") == Some("up"))
        })?;

        // A quorum shard tolerates failures only after its first write. This one leaves no key behind.
        self.order(primary, &["FLUSHDB"])?;
        let written = self.replication(primary).number("master_repl_offset");
        self.wait_until("the replicas to catch up", || {
            replicas().all(|replica| {
                let info = self.replication(*replica);
                info.number("slave_repl_offset") >= written
                    && info.get("quorum_has_vote") != Some("0")
            })
        })
    }
}

/// Lines of the form `name:value`.
struct Fields(String);

impl Fields {
    fn get(&self, name: &str) -> Option<&str> {
        self.0
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }
}
