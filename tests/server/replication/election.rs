//! `quorum-members`: three processes elect their primary, and tell clients where it is.

use crate::shard::await_field;
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::durable::{await_no_child, field};
use dovetail_tests::process::{free_port, tail};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Address, Client, Launch, Server, Value, one_poller, until};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    members_replace_a_killed_primary_and_take_it_back,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    members_elect_and_fail_over_with_tls,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_operator_moves_the_primary,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_member_is_replaced_by_one_at_another_address,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_slow_command_causes_no_failover,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replaced_primary_ends_its_endless_script,
    a_member_describes_the_shard_while_it_loads,
    a_member_without_news_answers_between_the_slow_steps_of_its_load,
    a_single_server_becomes_a_shard_with_its_data,
    members_that_have_reached_maxclients_still_fail_over,
    a_copy_of_the_primary_is_refused,
    members_save_without_a_fork,
    directives_that_contradict_the_election_are_refused,
}

const OK: &str = "+OK\r\n";
const ANN: &str = "$3\r\nann\r\n";

struct Members {
    launch: Launch,
    servers: Vec<Server>,
}

impl Members {
    /// Starts three members, and returns when all can vote and the first is the primary.
    fn start(launch: Launch) -> Result<Self> {
        let ports = [free_port()?, free_port()?, free_port()?];
        let launch = with_members(launch, &ports);
        let start = |port| {
            let mut server = launch.spawn(port)?;
            server.wait_ready()?;
            Ok(server)
        };
        let servers = ports.into_iter().map(start).collect::<Result<_>>()?;

        let mut members = Self { launch, servers };
        members.settle()?;
        members.servers[0].client()?.expect("SET owner ann", OK)?;
        Ok(members)
    }

    /// Waits until all servers have a vote and name the same primary, and moves that to the front.
    fn settle(&mut self) -> Result<()> {
        let servers = &self.servers;
        let found = until("one primary", || {
            let mut named = Vec::new();
            for server in servers {
                named.push(port_named_by_voter(server)?);
            }
            let is_named = |server: &Server| named.iter().all(|port| *port == Some(server.port()));
            Ok(servers.iter().position(is_named))
        });

        let primary = found.with_context(|| tail(&servers[0].log()))?;
        self.servers.swap(0, primary);
        Ok(())
    }
}

/// The timeout is so long that a slow machine causes no failover. The exit of a process needs no timeout.
fn with_members(launch: Launch, ports: &[u16]) -> Launch {
    launch
        .without("quorum-members")
        .option("quorum-members", &list(ports))
        .option("quorum-election-timeout-ms", "10000")
        .option("repl-ack-timeout-ms", "1000000")
}

fn list(ports: &[u16]) -> String {
    let members: Vec<_> = ports
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    members.join(" ")
}

fn named_port(member: &Server) -> Result<Option<u16>> {
    let reply = member
        .client()?
        .say("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
    Ok(match reply {
        Value::Array(address) => Some(address[1].text().parse()?),
        _ => None,
    })
}

/// The port of the primary that `member` names. `None` until the member has a vote.
fn port_named_by_voter(member: &Server) -> Result<Option<u16>> {
    let has_vote = field(&mut member.client()?, "quorum_has_vote").is_ok_and(|vote| vote == "1");
    Ok(named_port(member)?.filter(|_| has_vote))
}

fn kill(mut server: Server) -> Result<Server> {
    server.send_kill()?;
    server.wait_exit()?;
    Ok(server)
}

fn members_replace_a_killed_primary_and_take_it_back(setup: &Setup) -> Result<()> {
    let mut members = Members::start(setup.launch())?;
    let mut subscriber = members.servers[1].client()?;
    subscriber.say("SUBSCRIBE +switch-master")?;

    let old = kill(members.servers.remove(0))?;
    let old_port = old.port();
    members.settle()?;
    let new_port = members.servers[0].port();
    members.servers[0].client()?.expect("GET owner", ANN)?;

    let message = subscriber.read()?.encode();
    let switch = format!("mymaster 127.0.0.1 {old_port} 127.0.0.1 {new_port}\r\n");
    ensure!(
        message.ends_with(switch.as_bytes()),
        "{}",
        message.escape_ascii()
    );
    until("the alert", || {
        Ok(members.servers[0]
            .log()
            .contains("Alert (members-down)")
            .then_some(()))
    })?;

    let mut returned = members.launch.spawn_in(old.into_dir(), old_port)?;
    returned.wait_ready()?;
    members.servers.push(returned);
    members.settle()?;
    ensure!(
        members.servers[0].port() == new_port,
        "the old primary has deposed the new one"
    );
    Ok(())
}

/// Starts three members, and gives the primary a snapshot of 6,000 keys with a kilobyte each.
fn members_with_data(setup: &Setup) -> Result<Members> {
    let members = Members::start(setup.launch().option("rdbcompression", "no"))?;
    let fill = "for key = 1, 6000 do redis.call('SETRANGE', key, 1024, 'x') end";
    let mut writer = members.servers[0].client()?;
    ensure!(!writer.call(&["EVAL", fill, "0"])?.is_error());
    until("a rewrite is accepted", || {
        Ok((!writer.say("BGREWRITEAOF")?.is_error()).then_some(()))
    })?;
    await_no_child(&mut writer)?;
    Ok(members)
}

fn a_member_describes_the_shard_while_it_loads(setup: &Setup) -> Result<()> {
    let mut members = members_with_data(setup)?;

    // The former primary needs ten minutes for its keys, so only the others can tell it who has replaced it.
    let old = kill(members.servers.remove(0))?;
    members.settle()?;
    let discovery_port = free_port()?;
    let slowly = (members.launch.clone())
        .option("quorum-discovery-port", &discovery_port.to_string())
        .option("key-load-delay", "100000")
        .option("loading-process-events-interval-bytes", "1024");
    let port = old.port();
    let loading = slowly.spawn_in(old.into_dir(), port)?;
    let mut client = until("a connection", || Ok(loading.client().ok()))?;

    let [primary, replica] = [0, 1].map(|index| members.servers[index].port());
    let questions = [
        ("GET-MASTER-ADDR-BY-NAME mymaster", primary),
        ("MASTER mymaster", primary),
        ("MASTERS", primary),
        ("REPLICAS mymaster", replica),
        ("SENTINELS mymaster", primary),
        ("SENTINELS mymaster", replica),
    ];
    for (question, port) in questions {
        let field = format!("\r\n{port}\r\n");
        until(question, || {
            let reply = client.say(&format!("SENTINEL {question}"))?.encode();
            Ok(String::from_utf8(reply)?.contains(&field).then_some(()))
        })?;
    }

    // Lettuce needs HELLO, and Redisson needs PING.
    ensure!(!client.say("HELLO 2")?.is_error());
    Client::connect(&Address::local(discovery_port))?.expect("PING", "+PONG\r\n")?;

    // rueidis listens only to the member that it has asked.
    let mut subscriber = loading.client()?;
    subscriber.say("SUBSCRIBE +switch-master")?;
    until("a planned failover", || {
        let mut leaving = members.servers[0].client()?;
        if field(&mut leaving, "role")? == "master" {
            leaving.say("SENTINEL FAILOVER mymaster")?;
        }
        let named = client.say("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
        Ok(named
            .to_string()
            .contains(&replica.to_string())
            .then_some(()))
    })?;
    ensure!(subscriber.read()?.to_string().contains("+switch-master"));

    ensure!(field(&mut client, "loading")? == "1");
    Ok(())
}

fn a_member_without_news_answers_between_the_slow_steps_of_its_load(setup: &Setup) -> Result<()> {
    let mut members = members_with_data(setup)?;

    // The others cannot log in, as if each attempt timed out. The load takes 50 minutes, in steps of half a second.
    let old = kill(members.servers.remove(0))?;
    let slowly = (members.launch.clone())
        .option("requirepass", "example")
        .option("key-load-delay", "500000")
        .option("loading-process-events-interval-bytes", "1024");
    let port = old.port();
    let loading = slowly.spawn_in(old.into_dir(), port)?;
    let mut client = until("a connection", || Ok(loading.client().ok()))?;
    client.expect("AUTH example", OK)?;

    let unknown = "-IDONTKNOW This member knows no primary. Ask another member\r\n";
    client.expect("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", unknown)?;
    ensure!(field(&mut client, "loading")? == "1");
    Ok(())
}

fn members_save_without_a_fork(setup: &Setup) -> Result<()> {
    let members = Members::start(setup.launch().without("snapshot-method"))?;
    for server in &members.servers {
        let mut client = server.client()?;
        until("a rewrite is accepted", || {
            Ok((!client.say("BGREWRITEAOF")?.is_error()).then_some(()))
        })?;
        await_no_child(&mut client)?;
        ensure!(field(&mut client, "total_forks")? == "0");
    }
    Ok(())
}

fn members_elect_and_fail_over_with_tls(setup: &Setup) -> Result<()> {
    // The members know only each other's TLS ports. The test itself uses the plain ones.
    let certificates = Certificates::new()?;
    let tls_ports = [free_port()?, free_port()?, free_port()?];
    let launch = with_members(setup.launch(), &tls_ports)
        .option("tls-replication", "yes")
        .option("tls-check-hostnames", "yes");
    let mut servers = Vec::new();
    for port in tls_ports {
        servers.push((port, certificates.serve(launch.clone(), port).start()?));
    }

    let await_primary = |servers: &[(u16, Server)]| {
        until("one primary", || {
            let mut named = Vec::new();
            for (_, server) in servers {
                named.push(port_named_by_voter(server)?);
            }
            let is_named =
                |(port, _): &(u16, Server)| named.iter().all(|named| *named == Some(*port));
            Ok(servers.iter().position(is_named))
        })
    };

    let (_, primary) = servers.remove(await_primary(&servers)?);
    primary.client()?.expect("SET owner ann", OK)?;
    kill(primary)?;

    let (_, successor) = &servers[await_primary(&servers)?];
    successor.client()?.expect("GET owner", ANN)
}

fn an_operator_moves_the_primary(setup: &Setup) -> Result<()> {
    let mut members = Members::start(setup.launch())?;

    // FAILOVER goes to the primary, and SENTINEL FAILOVER to the member that is to take over.
    for asked in [0, 2] {
        let target = &members.servers[2];
        let port = target.port();
        let request = match asked {
            0 => format!("FAILOVER TO 127.0.0.1 {port}"),
            _ => "SENTINEL FAILOVER mymaster".to_owned(),
        };
        members.servers[asked].client()?.expect(&request, OK)?;
        await_field(target, "quorum_state", |state| state == "primary")?;

        members.settle()?;
        ensure!(
            members.servers[0].port() == port,
            "another member has taken over"
        );
        members.servers[0].client()?.expect("GET owner", ANN)?;
    }
    Ok(())
}

fn a_member_is_replaced_by_one_at_another_address(setup: &Setup) -> Result<()> {
    let mut members = Members::start(setup.launch())?;
    // It keeps running and replicating, but is no longer listed.
    let replaced = members.servers.remove(2);

    let ports = [
        members.servers[0].port(),
        members.servers[1].port(),
        free_port()?,
    ];
    let mut new = with_members(members.launch.clone(), &ports).spawn(ports[2])?;
    new.wait_ready()?;
    for server in &members.servers {
        let reply = server
            .client()?
            .call(&["CONFIG", "SET", "quorum-members", &list(&ports)])?;
        ensure!(reply == Value::ok(), "{reply:?}");
    }
    members.servers.push(new);
    members.settle()?;

    kill(replaced)?;

    // The new member is now half of the majority.
    let settled = field(&mut members.servers[2].client()?, "quorum_members")?;
    await_field(&members.servers[1], "quorum_members", |now| now == settled)?;
    kill(members.servers.remove(0))?;
    members.settle()?;
    members.servers[0].client()?.expect("GET owner", ANN)
}

/// Short enough to wait for, and still long enough for a slow machine.
const SHORTER_TIMEOUT: &str = "CONFIG SET quorum-election-timeout-ms 3000";

fn a_slow_command_causes_no_failover(setup: &Setup) -> Result<()> {
    // The notices must get through TLS, and need no password.
    let certificates = Certificates::new()?;
    let tls_ports = [free_port()?, free_port()?, free_port()?];
    let launch = with_members(setup.launch(), &tls_ports).option("tls-replication", "yes");
    let mut servers = Vec::new();
    for port in tls_ports {
        servers.push(certificates.serve(launch.clone(), port).start()?);
    }
    let mut clients = Vec::new();
    for server in &servers {
        await_field(server, "quorum_has_vote", |vote| vote == "1")?;
        clients.push(server.client()?);
    }
    for client in &mut clients {
        client.expect(SHORTER_TIMEOUT, OK)?;
        client.expect("CONFIG SET requirepass secret", OK)?;
    }

    let index = until("a primary", || {
        let mut states = clients
            .iter_mut()
            .map(|client| field(client, "quorum_state"));
        Ok(states.position(|state| state.is_ok_and(|state| state == "primary")))
    })?;
    let primary = &mut clients[index];
    let epoch = field(primary, "quorum_epoch")?;
    // The first sleep may still have begun under the longer timeout.
    for request in ["DEBUG SLEEP 1", "DEBUG SLEEP 5", "SET owner ann"] {
        primary.expect(request, OK)?;
    }
    ensure!(
        field(primary, "quorum_epoch")? == epoch,
        "{}",
        tail(&servers[index].log())
    );
    Ok(())
}

fn a_replaced_primary_ends_its_endless_script(setup: &Setup) -> Result<()> {
    let mut members = Members::start(setup.launch().option("busy-reply-threshold", "10"))?;
    let old_port = members.servers[0].port();
    let mut client = members.servers[0].client()?;
    client.expect(SHORTER_TIMEOUT, OK)?;

    let reply = client.call(&["EVAL_RO", "while true do end", "0"])?;
    ensure!(reply.is_error(), "{reply:?}");
    members.servers[0].wait_log("Killing the running script")?;
    members.settle()?;
    ensure!(members.servers[0].port() != old_port);
    members.servers[0].client()?.expect("GET owner", ANN)
}

fn a_single_server_becomes_a_shard_with_its_data(setup: &Setup) -> Result<()> {
    let single = setup.launch().option("appendonly", "yes").start()?;
    single.client()?.expect("SET owner ann", OK)?;
    let single = kill(single)?;

    let ports = [free_port()?, free_port()?, single.port()];
    let launch = with_members(setup.launch(), &ports);
    let mut servers = vec![launch.spawn(ports[0])?, launch.spawn(ports[1])?];
    servers.push(launch.spawn_in(single.into_dir(), ports[2])?);
    servers.iter_mut().try_for_each(Server::wait_ready)?;

    let mut members = Members { launch, servers };
    members.settle()?;
    kill(members.servers.remove(0))?;
    members.settle()?;
    members.servers[0].client()?.expect("GET owner", ANN)
}

fn members_that_have_reached_maxclients_still_fail_over(setup: &Setup) -> Result<()> {
    let mut members = Members::start(setup.launch().option("maxclients-reserved", "0"))?;
    let primary = members.servers.remove(0);
    let mut clients = Vec::new();
    for replica in &members.servers {
        let mut client = replica.client()?;
        client.expect("CONFIG SET maxclients 1", OK)?;
        clients.push(client);
    }

    kill(primary)?;
    until("a new primary", || {
        let mut states = clients
            .iter_mut()
            .map(|client| field(client, "quorum_state"));
        Ok(states
            .any(|state| state.is_ok_and(|state| state == "primary"))
            .then_some(()))
    })?;
    for client in &mut clients {
        client.expect("CONFIG SET maxclients 100", OK)?;
    }
    members.settle()?;
    members.servers[0].client()?.expect("GET owner", ANN)
}

fn a_copy_of_the_primary_is_refused(setup: &Setup) -> Result<()> {
    let mut members = Members::start(setup.launch())?;
    let replaced = kill(members.servers.remove(2))?;
    let (port, dir) = (replaced.port(), replaced.into_dir());
    std::fs::copy(
        members.servers[0].dir().join("quorum.conf"),
        dir.path().join("quorum.conf"),
    )?;

    let _copy = members.launch.spawn_in(dir, port)?;
    for server in &mut members.servers {
        server.wait_log("it has the same quorum ID")?;
    }
    members.servers[0].client()?.expect("GET owner", ANN)
}

fn directives_that_contradict_the_election_are_refused(setup: &Setup) -> Result<()> {
    let ensure_refused = |server: &Server, words: &[&str], why: &str| -> Result<()> {
        let reply = server.client()?.call(words)?;
        ensure!(
            reply.is_error() && reply.text().contains(why),
            "{words:?}: {reply:?}"
        );
        Ok(())
    };

    let ports = [free_port()?, free_port()?, free_port()?];
    let mut alone = with_members(setup.launch(), &ports).spawn(ports[0])?;
    alone.wait_ready()?;
    ensure!(named_port(&alone)?.is_none());
    ensure_refused(&alone, &["SET", "owner", "ann"], "No majority")?;
    ensure_refused(&alone, &["REPLICAOF", "NO", "ONE"], "Use FAILOVER")?;
    ensure_refused(
        &alone,
        &["CONFIG", "SET", "replication-mode", "async"],
        "needs replication-mode",
    )?;
    ensure_refused(
        &alone,
        &["CONFIG", "SET", "replication-copies", "5"],
        "must not exceed",
    )?;
    ensure_refused(
        &alone,
        &["CONFIG", "SET", "quorum-members", "a:1 b:2"],
        "3 to 15",
    )?;
    ensure_refused(&alone, &["SENTINEL", "MASTER", "other"], "No such master")?;

    let plain = setup.launch().start()?;
    ensure_refused(
        &plain,
        &["CONFIG", "SET", "quorum-members", &list(&ports)],
        "restart",
    )?;
    ensure_refused(&plain, &["SENTINEL", "MASTERS"], "unknown command")
}
