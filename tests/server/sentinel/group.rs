//! A primary, two replicas, and three sentinels that watch them.

use crate::partition::{Access, OpenAccess};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::oracle::{launch_redis7, redis7_program};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::replicas::quick_replication;
use dovetail_tests::setup::subject;
use dovetail_tests::{Address, Client, Launch, Server, Value, until};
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

/// A server, and how the other servers and sentinels reach it.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) server: Server,
    pub(crate) access: Access,
}

impl Member {
    fn start(launch: &Launch, access: OpenAccess) -> Result<Self> {
        let server = launch.start()?;
        let access = access(server.port())?;
        let member = Self { server, access };
        let ip = member.at().ip();
        let port = member.at().port();
        let announce = format!("CONFIG SET replica-announce-ip {ip} replica-announce-port {port}");
        member.server.client()?.expect(&announce, "+OK\r\n")?;
        Ok(member)
    }

    /// Its address for the other servers and sentinels.
    pub(crate) fn at(&self) -> SocketAddr {
        self.access.address_of(self.server.port())
    }
}

/// A running group.
#[derive(Debug)]
pub(crate) struct Group {
    plan: Plan,
    pub(crate) members: Vec<Member>,
    pub(crate) sentinels: Vec<Server>,
}

/// Starts a sentinel with this file, and waits until it answers.
pub(crate) fn start_sentinel(make: Make, file: &str) -> Result<Server> {
    let launch = Launch::bare(&make.program()?).config(file).flag("sentinel");
    answering(launch.spawn(free_port()?)?)
}

/// Starts a sentinel again in its old folder.
pub(crate) fn restart_sentinel(make: Make, dir: TempDir, port: u16) -> Result<Server> {
    let launch = Launch::bare(&make.program()?)
        .reuse("server.conf")
        .flag("sentinel");
    answering(launch.spawn_in(dir, port)?)
}

fn answering(mut sentinel: Server) -> Result<Server> {
    until("a reply of the sentinel", || {
        sentinel.assert_alive()?;
        Ok(ask(&sentinel, "PING"))
    })?;
    Ok(sentinel)
}

/// Sends a command to a server. Returns `None` if the server is not running, or closes the connection, as it
/// does for all clients when its role changes.
fn ask(server: &Server, words: &str) -> Option<Value> {
    let client = Client::connect(&server.address()).ok();
    client.and_then(|mut client| client.say(words).ok())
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
        let mut members = vec![Member::start(&plan.server, plan.access)?];
        let at = members[0].at();
        let ip = at.ip();
        let port = at.port();
        for _ in 0..2 {
            let replica = Member::start(&plan.server, |_| Ok(Access::Open))?;
            let follow = format!("REPLICAOF {ip} {port}");
            replica.server.client()?.expect(&follow, "+OK\r\n")?;
            members.push(replica);
        }
        until("both replicas in sync", || {
            let info = members[0].server.client()?.say("INFO replication")?.text();
            Ok((info.matches("state=online").count() == 2).then_some(()))
        })?;
        let file = format!(
            "bind 127.0.0.1\n\
             sentinel monitor {NAME} {ip} {port} 2\n\
             sentinel down-after-milliseconds {NAME} 1000\n\
             sentinel failover-timeout {NAME} 4000\n"
        );
        let sentinels = plan.sentinels.map(|make| start_sentinel(make, &file));
        let group = Self {
            plan,
            members,
            sentinels: sentinels.into_iter().collect::<Result<_>>()?,
        };
        for sentinel in &group.sentinels {
            // Shorten the periods, to make the test faster.
            let hurry = "SENTINEL DEBUG PUBLISH-PERIOD 200 INFO-PERIOD 500";
            sentinel.client()?.expect(hurry, "+OK\r\n")?;
        }
        group.meet()?;
        Ok(group)
    }

    /// Waits until every sentinel knows two replicas and two other sentinels.
    pub(crate) fn meet(&self) -> Result<()> {
        until("all sentinels to discover the group", || {
            let knows_all = |sentinel: &Server| {
                let fields = sentinel.client()?.say(&format!("SENTINEL MASTER {NAME}"))?;
                let count = |name| field(&fields, name);
                let both = Some("2".to_owned());
                anyhow::Ok(count("num-slaves") == both && count("num-other-sentinels") == both)
            };
            let all = self
                .sentinels
                .iter()
                .map(knows_all)
                .collect::<Result<Vec<_>>>()?;
            Ok(all.into_iter().all(|knows| knows).then_some(()))
        })
    }

    /// The server with this address.
    pub(crate) fn member(&self, at: SocketAddr) -> Result<&Member> {
        let member = self.members.iter().find(|member| member.at() == at);
        member.with_context(|| format!("no member has the address {at}"))
    }

    /// The address of the primary, if all sentinels report the same one.
    fn agreed(&self) -> Result<Option<SocketAddr>> {
        let named = self.sentinels.iter().map(|it| primary_by(it.port()));
        // A sentinel that is cut off from the others names no primary that does not serve.
        let Ok(named) = named.collect::<Result<Vec<_>>>() else {
            return Ok(None);
        };
        Ok(named.iter().all(|at| *at == named[0]).then_some(named[0]))
    }

    /// Waits until all sentinels report the same new primary (not `old`), and it accepts writes.
    pub(crate) fn replaced(&self, old: SocketAddr) -> Result<SocketAddr> {
        let new = until("a new primary that accepts writes", || {
            let Some(new) = self.agreed()?.filter(|at| *at != old) else {
                return Ok(None);
            };
            let reply = ask(&self.member(new)?.server, "SET k v");
            Ok(reply.filter(|it| it.text() == "OK").map(|_| new))
        });
        new.with_context(|| self.logs())
    }

    /// Waits until all sentinels report the same primary and all replicas are in sync with it.
    pub(crate) fn settled(&self) -> Result<SocketAddr> {
        let primary = until("all replicas in sync with one primary", || {
            let Some(at) = self.agreed()? else {
                return Ok(None);
            };
            let ip = at.ip();
            let port = at.port();
            let wanted =
                format!("master_host:{ip}\r\nmaster_port:{port}\r\nmaster_link_status:up\r\n");
            let follows = |member: &Member| {
                let info = ask(&member.server, "INFO replication");
                info.is_some_and(|info| info.text().contains(&wanted))
            };
            let mut others = self.members.iter().filter(|member| member.at() != at);
            Ok(others.all(follows).then_some(at))
        });
        primary.with_context(|| self.logs())
    }

    /// Restarts the killed server of this address.
    pub(crate) fn start_in_dir(&mut self, at: SocketAddr) -> Result<()> {
        let place = self.members.iter().position(|member| member.at() == at);
        let Member { server, access } = self.members.remove(place.context("it was one of ours")?);
        let port = server.port();
        let mut server = self.plan.server.spawn_in(server.into_dir(), port)?;
        server.wait_ready()?;
        self.members.push(Member { server, access });
        Ok(())
    }

    /// The logs of all members.
    pub(crate) fn logs(&self) -> String {
        let servers = self.members.iter().map(|member| &member.server);
        let all = self.sentinels.iter().chain(servers);
        let logs = all.map(|it| format!("--- {}\n{}", it.port(), it.log()));
        logs.collect::<Vec<_>>().join("\n")
    }
}

/// The address of the primary that the sentinel on this port reports.
pub(crate) fn primary_by(sentinel: u16) -> Result<SocketAddr> {
    let mut client = Client::connect(&Address::local(sentinel))?;
    let reply = client.say(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME {NAME}"))?;
    let items = reply.items().context("an address")?;
    ensure!(items.len() == 2, "{reply}");
    Ok(SocketAddr::new(
        items[0].text().parse()?,
        items[1].text().parse()?,
    ))
}
