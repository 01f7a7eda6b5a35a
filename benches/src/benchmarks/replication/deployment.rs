//! The servers for one value of `ack` and the network between them: starts them, fails the primary, and promotes a replica.
//!
//! All that leaves the primary for a replica or for the emulated broker passes a proxy with a fixed delay. The primary's
//! machine "fails" when that proxy drops the data in flight; the kernel would still deliver what a killed process has sent.
//! The client of a real broker and an outside link make their own connections, so they get no proxy.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use dovetail_seam::replication::LINK_HOST;
use dovetail_testkit::process::{ReservedPort, TempDir};
use dovetail_testkit::proxy::{Direction, Proxy, ProxyConditions};

use super::ack::{self, Route};
use super::broker;
use super::group::{Group, addr_of, offset};
use super::modes::BROKER;
use crate::benchmarks::initial_keys;
use crate::benchmarks::replay::Recording;
use crate::load::{Client, wait_until};
use crate::round::Trial;
use crate::server::{Kind, Server, System};

/// How long a write may take to reach a replica, and a replica to notice that its primary is gone.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// A follower that gets nothing for so long, beyond the delay of the network, counts as having all that it can get.
const QUIET: Duration = Duration::from_millis(30);

pub(crate) struct Deployment {
    /// It has no replicas if no server can follow the link.
    pub(super) group: Group,
    route: Route,
    network: Network,
    emulated_broker: Option<Server>,
}

struct Network {
    /// `None` for direct connections.
    delay: Option<Duration>,
    /// The first carries all that the primary sends.
    proxies: Vec<Proxy>,
}

impl Network {
    /// The address at which another server reaches `server`.
    fn path_to(&mut self, server: &Server) -> Result<SocketAddr> {
        self.path_to_port(server.addr.port())
    }

    fn path_to_port(&mut self, port: u16) -> Result<SocketAddr> {
        let Some(delay) = self.delay else {
            return Ok((Ipv4Addr::LOCALHOST, port).into());
        };
        let proxy = Proxy::with_delay(port, delay)?;
        let addr = addr_of(&proxy);
        self.proxies.push(proxy);
        Ok(addr)
    }
}

impl Deployment {
    /// Starts the servers, with proxies between them if there is a `delay`, and with the initial keys of a `recording`.
    pub(crate) fn start(
        trial: Trial<'_>,
        replicas: usize,
        delay: Option<Duration>,
        recording: Option<&Arc<Recording>>,
    ) -> Result<Self> {
        let Trial {
            system, testbed, ..
        } = trial;
        let route = ack::route(system);
        ensure!(
            route == Route::Direct || matches!(system.kind, Kind::Dovetail(_)),
            "not supported: only Dovetail has this kind of replication"
        );

        let files = match (recording, route) {
            (None, _) => testbed.scratch()?,
            (Some(recording), Route::Members) => initial_keys::directory(
                &system.with_options(ack::DURABLE_OPTIONS),
                testbed,
                recording,
            )?,
            (Some(recording), _) => initial_keys::directory(system, testbed, recording)?,
        };
        let mut network = Network {
            delay,
            proxies: Vec::new(),
        };
        let mut emulated_broker = None;
        let group = match (route, trial.get(BROKER)) {
            (Route::Direct, _) => {
                let system = &ack::configured(system, replicas)?;
                let trial = Trial { system, ..trial };
                let mut group = Group::of_primary_in(trial, files)?;
                group.add_replicas(trial, replicas, network.path_to(&group.primary)?)?;
                group.await_writes()?;
                group
            }
            (Route::Members, _) => start_members(trial, files, &mut network, replicas)?,
            (Route::Log, None) => {
                let command = system.command.iter().map(String::as_str);
                let plain = System::new("broker", system.kind.clone(), command);
                let server = Server::start(&plain, testbed.scratch()?, testbed.pinning.client)?;
                let primary = broker::connected(system, network.path_to(&server)?)?;
                let follower = broker::connected(system, network.path_to(&server)?)?;
                emulated_broker = Some(server);
                start_linked(trial, files, &primary, &follower, replicas)?
            }
            (Route::Log, Some(url)) => {
                // A primary would adopt the data that an earlier trial has left under the same name.
                let name = format!("dovetail-bench-{}", UNIX_EPOCH.elapsed()?.as_micros());
                let linked = system.with_options([
                    "--replication-log",
                    url,
                    "--replication-log-name",
                    &name,
                ]);
                start_linked(trial, files, &linked, &linked, replicas)?
            }
            (Route::Outside, _) => {
                let (link, mode) = ack::link_and_mode(system).expect("this route has a link");
                let linked =
                    system.with_options(["--replication-link", link, "--replication-mode", mode]);
                start_linked(trial, files, &linked, &linked, replicas)?
            }
        };
        Ok(Self {
            group,
            route,
            network,
            emulated_broker,
        })
    }

    /// The primary, and the servers that must run beside it. Only for a deployment without proxies.
    pub(crate) fn into_servers(self) -> (Server, Vec<Server>) {
        let mut others = self.group.replicas;
        others.extend(self.emulated_broker);
        (self.group.primary, others)
    }

    pub(super) fn bypasses_proxies(&self) -> bool {
        self.network.proxies.is_empty()
    }

    pub(super) fn has_outside_link(&self) -> bool {
        self.route == Route::Outside
    }

    /// Ends the primary as a failure of its machine does: what it has sent and what has not arrived yet is lost.
    pub(super) fn fail_primary(&mut self) -> Result<()> {
        if let Some(uplink) = self.network.proxies.first() {
            // Silence begins on all connections at one moment. A cut closes them one after the other.
            let silent = ProxyConditions {
                silent: true,
                ..ProxyConditions::default()
            };
            let outwards = match self.route {
                Route::Direct | Route::Members => Direction::FromServer,
                Route::Log | Route::Outside => Direction::ToServer,
            };
            uplink.set(outwards, silent);
            uplink.refuse(true);
            uplink.cut();
        }
        if self.route == Route::Members && !self.network.proxies.is_empty() {
            // A refused connection starts the election at once. Its timeout would only make the round longer.
            self.network.proxies.remove(0);
        }
        self.group.primary.kill_now()
    }

    /// Promotes the replica with the largest offset, after each has got all that it can still get. `None` without replicas.
    pub(super) fn promote(&self) -> Result<Option<&Server>> {
        if self.route == Route::Members {
            return self.await_election();
        }

        let mut replicas = Vec::new();
        for replica in &self.group.replicas {
            let mut client = replica.client()?;
            wait_until(TIMEOUT, "a replica still waits for changes", || {
                self.is_drained(&mut client)
            })?;
            replicas.push((offset(&mut client)?, replica));
        }
        let Some((_, server)) = replicas.into_iter().max_by_key(|(offset, _)| *offset) else {
            return Ok(None);
        };

        // The promoted server has no replicas yet, so it must not wait for any. Other servers reject the directive.
        let mut best = server.client()?;
        best.ask(&["CONFIG", "SET", "replication-mode", "async"])?;
        best.call(&["REPLICAOF", "NO", "ONE"])?;
        if self.route == Route::Log {
            // The log accepts a new primary only when that has read all of it.
            await_publishing(&mut best)?;
        }
        Ok(Some(server))
    }

    fn await_election(&self) -> Result<Option<&Server>> {
        let mut elected = None;
        wait_until(TIMEOUT, "the members have elected no primary", || {
            for member in &self.group.replicas {
                if member.client()?.info("replication")?.field("role") == Some("master") {
                    elected = Some(member);
                }
            }
            Ok(elected.is_some())
        })?;
        Ok(elected)
    }

    fn is_drained(&self, replica: &mut Client) -> Result<bool> {
        if self.route == Route::Direct {
            return Ok(!replica.has_primary()?);
        }

        // A link stays up without its primary.
        let before = offset(replica)?;
        thread::sleep(QUIET + self.network.delay.unwrap_or_default());
        Ok(offset(replica)? == before)
    }
}

/// Starts `quorum-members` that know each other only by their addresses in the `network`.
fn start_members(
    trial: Trial<'_>,
    files: TempDir,
    network: &mut Network,
    replicas: usize,
) -> Result<Group> {
    let testbed = trial.testbed;
    let mut places = Vec::new();
    for _ in 0..=replicas {
        let port = ReservedPort::new()?;
        places.push((network.path_to_port(port.number())?, port));
    }
    let system = trial.system.with_options(ack::DURABLE_OPTIONS);
    let system = system.with_options(["--quorum-members"]);
    let system = system.with_options(places.iter().map(|(listed, _)| listed.to_string()));

    let start = |(listed, port): &(SocketAddr, ReservedPort), priority, directory, core| {
        let announced = listed.port().to_string();
        let own = [
            "--replica-announce-port",
            &announced,
            "--replica-priority",
            priority,
        ];
        testbed.start_on(&system.with_options(own), directory, core, port.number())
    };
    // The others become candidates only later. Otherwise one could win because it has reached all members first.
    let primary = start(&places[0], "1", files, testbed.pinning.server)?;
    let others = places[1..].iter();
    let others = others.map(|place| start(place, "0", testbed.scratch()?, testbed.pinning.client));
    let group = Group {
        primary,
        replicas: others.collect::<Result<_>>()?,
    };

    group.await_writes()?;
    // Only members with a vote can replace the primary.
    for member in &group.replicas {
        member.client()?.configure("replica-priority", "100")?;
        wait_until(TIMEOUT, "a member has no vote", || {
            Ok(member
                .client()?
                .info("replication")?
                .field("quorum_has_vote")
                == Some("1"))
        })?;
    }
    Ok(group)
}

/// Starts a primary that writes to a link, and `count` servers that follow it, if the link allows that.
fn start_linked(
    trial: Trial<'_>,
    files: TempDir,
    primary: &System,
    follower: &System,
    count: usize,
) -> Result<Group> {
    let mut group = Group::of_primary_in(
        Trial {
            system: primary,
            ..trial
        },
        files,
    )?;
    await_publishing(&mut group.primary.client()?)?;

    // A follower that started as a primary would compete for the link.
    let system = &follower.with_options(["--replicaof", LINK_HOST, "0"]);
    for _ in 0..count {
        let mut replica = group.start_replica(Trial { system, ..trial })?;
        // Unlike the directive, the command says if the link has no upstream.
        if replica.ask(&["REPLICAOF", LINK_HOST, "0"])?.is_error() {
            group.replicas.clear();
            break;
        }
    }
    group.await_links()?;
    Ok(group)
}

/// Waits until the link of a primary takes its changes.
fn await_publishing(primary: &mut Client) -> Result<()> {
    let mut problem = None;
    let waited = wait_until(TIMEOUT, "the state of its link is not 'publishing'", || {
        let info = primary.info("replication")?;
        problem = info.field("replication_log_problem").map(str::to_owned);
        Ok(info.field("replication_log_state") == Some("publishing"))
    });
    waited.with_context(|| problem.unwrap_or_else(|| "the primary is not ready".to_owned()))
}
