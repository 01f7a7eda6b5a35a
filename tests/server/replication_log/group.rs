//! A primary and its followers, with a log between them.

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::nats::{self, Cluster};
use dovetail_tests::process::{free_port, tail};
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::setup::subject;
use dovetail_tests::{Launch, Server, until};

use crate::log::Place;

/// A primary that writes to the log.
pub(crate) fn launch(log: &impl Place) -> Result<Launch> {
    let launch = quick_replication(Launch::new(&subject()?));
    let launch = launch.option("replication-log", &log.addresses());
    Ok(launch.option("replication-log-name", log.name()))
}

/// The same as a follower of the log.
pub(crate) fn follower(log: &impl Place) -> Result<Launch> {
    Ok(launch(log)?.option("replicaof", "replication-log 0"))
}

/// Starts a follower, and waits until it has loaded the last snapshot in the log.
pub(crate) fn start_follower(log: &impl Place) -> Result<Server> {
    let server = follower(log)?.start()?;
    patiently(|| await_replication(&server))?;
    Ok(server)
}

/// Checks that a follower has needed no second snapshot, which means that it has executed every change since its first.
pub(crate) fn ensure_no_gap(follower: &Server) -> Result<()> {
    let output = follower.log();
    let snapshots = output.matches("Full resync from master").count();
    ensure!(snapshots == 1, "{snapshots} snapshots:\n{}", tail(&output));
    Ok(())
}

/// Waits until a follower has executed a `PUBLISH` from the log.
pub(crate) fn await_published(follower: &Server) -> Result<()> {
    follower
        .client()?
        .await_info("the published message", |info| {
            Ok(info.calls("publish")? > 0)
        })?;
    Ok(())
}

/// Waits until a server reports this state of the log.
pub(crate) fn await_state(server: &Server, state: &str) -> Result<()> {
    let reached = server.client()?.await_field("replication_log_state", state);
    reached.with_context(|| format!("the log of the server ends with:\n{}", tail(&server.log())))
}

/// Waits until the log has all changes that the primary has made so far. Returns the sequence of its last message.
pub(crate) fn await_stored(primary: &Server) -> Result<u64> {
    await_state(primary, "publishing")?;
    let mut client = primary.client()?;
    client.await_field("replication_log_behind_bytes", "0")?;
    client.info()?.number("replication_log_sequence")
}

/// Waits until the problem that a server reports begins with `text`.
pub(crate) fn await_problem(server: &Server, text: &str) -> Result<()> {
    let mut client = server.client()?;
    let reached = patiently(|| {
        client.await_info(&format!("the problem `{text}`"), |info| {
            let problem = info.get("replication_log_problem");
            Ok(problem.is_some_and(|problem| problem.starts_with(text)))
        })?;
        Ok(())
    });
    reached.with_context(|| format!("the log of the server ends with:\n{}", tail(&server.log())))
}

/// Waits until the output of a server has `text`.
pub(crate) fn await_log(server: &Server, text: &str) -> Result<()> {
    let found = until(text, || Ok(server.log().contains(text).then_some(())));
    found.with_context(|| tail(&server.log()))
}

/// Kills a server, and starts it again at once with what is on its disk.
pub(crate) fn restart(launch: &Launch, server: Server) -> Result<Server> {
    let port = server.port();
    let mut server = launch.spawn_in(server.into_dir(), port)?;
    server.wait_ready()?;
    Ok(server)
}

/// Makes the primary start the log over with a snapshot, by giving it another history.
pub(crate) fn force_snapshot(primary: &Server) -> Result<()> {
    replicate_from(primary, free_port()?)?;
    await_state(primary, "idle")?;
    let mut client = primary.client()?;
    client.expect("DEBUG CHANGE-REPL-ID", "+OK\r\n")?;
    client.expect("REPLICAOF NO ONE", "+OK\r\n")
}

/// The network between one server and the log.
pub(crate) struct Network(Vec<Proxy>);

impl Network {
    pub(crate) fn to(log: &Cluster) -> Result<Self> {
        log.ports().map(Proxy::to).collect::<Result<_>>().map(Self)
    }

    /// The value of `replication-log` for the server.
    pub(crate) fn addresses(&self) -> String {
        nats::addresses(self.0.iter().map(Proxy::port))
    }

    /// Whether nothing arrives in either direction, although connections stay open and new ones are accepted.
    pub(crate) fn set_silent(&self, silent: bool) {
        for proxy in &self.0 {
            set_silent(proxy, silent);
        }
    }

    /// Closes all connections. What has not arrived yet is lost.
    pub(crate) fn cut(&self) {
        self.0.iter().for_each(Proxy::cut);
    }
}

/// Whether nothing passes `proxy` in either direction.
pub(crate) fn set_silent(proxy: &Proxy, silent: bool) {
    let conditions = ProxyConditions {
        silent,
        ..ProxyConditions::default()
    };
    proxy.set(Direction::ToServer, conditions);
    proxy.set(Direction::FromServer, conditions);
}
