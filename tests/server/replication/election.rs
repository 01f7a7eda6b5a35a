//! `quorum-members`: three processes elect their primary, and tell clients where it is.

use crate::members::{await_primary, list, patient, settle, start_unannounced};
use anyhow::{Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::durable::await_no_child;
use dovetail_tests::process::{free_port, tail};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Address, Client, Launch, Members, Node, Value, one_poller, until};
use std::net::Ipv4Addr;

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
    members_fork_to_save,
    directives_that_contradict_the_election_are_refused,
}

const OK: &str = "+OK\r\n";
const ANN: &str = "$3\r\nann\r\n";

/// Starts three members with a key. The first is the primary.
fn start(launch: Launch) -> Result<Members> {
    let mut members = Members::start(&patient(launch), 3)?;
    settle(&mut members)?;
    members.nodes[0].client()?.expect("SET owner ann", OK)?;
    Ok(members)
}

/// Starts three members that know only each other's TLS ports. The test itself uses the plain ones.
fn start_with_tls(launch: Launch, certificates: &Certificates) -> Result<Members> {
    let launch = patient(launch).option("tls-replication", "yes");
    let mut nodes = Vec::new();
    for _ in 0..3 {
        let tls_port = free_port()?;
        let mut node = Node::new(&certificates.serve(launch.clone(), tls_port))?;
        node.set_public_address((Ipv4Addr::LOCALHOST, tls_port).into());
        nodes.push(node);
    }
    start_unannounced(nodes, "127.0.0.1")
}

/// Kills a member, and takes it out of the group.
fn kill(members: &mut Members, index: usize) -> Result<Node> {
    let mut member = members.nodes.remove(index);
    member.crash()?;
    Ok(member)
}

fn members_replace_a_killed_primary_and_take_it_back(setup: &Setup) -> Result<()> {
    let mut members = start(setup.launch())?;
    let mut subscriber = members.nodes[1].client()?;
    subscriber.say("SUBSCRIBE +switch-master")?;

    let mut old = kill(&mut members, 0)?;
    let old_port = old.port();
    settle(&mut members)?;
    let new_port = members.nodes[0].port();
    members.nodes[0].client()?.expect("GET owner", ANN)?;

    let message = subscriber.read()?.encode();
    let switch = format!("mymaster 127.0.0.1 {old_port} 127.0.0.1 {new_port}\r\n");
    ensure!(
        message.ends_with(switch.as_bytes()),
        "{}",
        message.escape_ascii()
    );
    members.nodes[0].await_log("Alert (members-down)")?;

    old.restart()?;
    members.nodes.push(old);
    settle(&mut members)?;
    ensure!(
        members.nodes[0].port() == new_port,
        "the old primary has deposed the new one"
    );
    Ok(())
}

/// Starts three members, and gives the primary a snapshot of 6,000 keys with a kilobyte each.
fn members_with_data(setup: &Setup) -> Result<Members> {
    let members = start(setup.launch().option("rdbcompression", "no"))?;
    let fill = "for key = 1, 6000 do redis.call('SETRANGE', key, 1024, 'x') end";
    let mut writer = members.nodes[0].client()?;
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
    let mut loading = kill(&mut members, 0)?;
    settle(&mut members)?;
    let discovery_port = free_port()?;
    loading.set_option("quorum-discovery-port", &discovery_port.to_string());
    loading.set_option("key-load-delay", "100000");
    loading.set_option("loading-process-events-interval-bytes", "1024");
    loading.spawn()?;
    let mut client = until("a connection", || Ok(loading.client().ok()))?;

    let [primary, replica] = [0, 1].map(|index| members.nodes[index].port());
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
        let mut leaving = members.nodes[0].client()?;
        if leaving.info()?.text("role")? == "master" {
            leaving.say("SENTINEL FAILOVER mymaster")?;
        }
        let named = client.say("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
        Ok(named
            .to_string()
            .contains(&replica.to_string())
            .then_some(()))
    })?;
    ensure!(subscriber.read()?.to_string().contains("+switch-master"));

    ensure!(client.info()?.number("loading")? == 1);
    Ok(())
}

fn a_member_without_news_answers_between_the_slow_steps_of_its_load(setup: &Setup) -> Result<()> {
    let mut members = members_with_data(setup)?;

    // The others cannot log in, as if each attempt timed out. The load takes 50 minutes, in steps of half a second.
    let mut loading = kill(&mut members, 0)?;
    loading.set_option("requirepass", "example");
    loading.set_option("key-load-delay", "500000");
    loading.set_option("loading-process-events-interval-bytes", "1024");
    loading.spawn()?;
    let mut client = until("a connection", || Ok(loading.client().ok()))?;
    client.expect("AUTH example", OK)?;

    let unknown = "-IDONTKNOW This member knows no primary. Ask another member\r\n";
    client.expect("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", unknown)?;
    ensure!(client.info()?.number("loading")? == 1);
    Ok(())
}

fn members_fork_to_save(setup: &Setup) -> Result<()> {
    let members = start(setup.launch().without("snapshot-method"))?;
    for server in &members.nodes {
        let mut client = server.client()?;
        until("a rewrite is accepted", || {
            Ok((!client.say("BGREWRITEAOF")?.is_error()).then_some(()))
        })?;
        await_no_child(&mut client)?;
        ensure!(client.info()?.number("total_forks")? > 0);
    }
    Ok(())
}

fn members_elect_and_fail_over_with_tls(setup: &Setup) -> Result<()> {
    let certificates = Certificates::new()?;
    let launch = setup.launch().option("tls-check-hostnames", "yes");
    let mut members = start_with_tls(launch, &certificates)?;
    members.nodes[0].client()?.expect("SET owner ann", OK)?;

    kill(&mut members, 0)?;
    settle(&mut members)?;
    members.nodes[0].client()?.expect("GET owner", ANN)
}

fn an_operator_moves_the_primary(setup: &Setup) -> Result<()> {
    let mut members = start(setup.launch())?;

    // FAILOVER goes to the primary, and SENTINEL FAILOVER to the member that is to take over.
    for asked in [0, 2] {
        let target = &members.nodes[2];
        let port = target.port();
        let request = match asked {
            0 => format!("FAILOVER TO 127.0.0.1 {port}"),
            _ => "SENTINEL FAILOVER mymaster".to_owned(),
        };
        members.nodes[asked].client()?.expect(&request, OK)?;
        target.await_field("quorum_state", "primary")?;

        settle(&mut members)?;
        ensure!(
            members.nodes[0].port() == port,
            "another member has taken over"
        );
        members.nodes[0].client()?.expect("GET owner", ANN)?;
    }
    Ok(())
}

fn a_member_is_replaced_by_one_at_another_address(setup: &Setup) -> Result<()> {
    let mut members = start(setup.launch())?;
    // It keeps running and replicating, but is no longer listed.
    let mut replaced = members.nodes.remove(2);

    members.nodes.push(Node::new(replaced.launch())?);
    Members::configure(&mut members.nodes);
    members.nodes[2].restart()?;
    let list = list(&members.nodes, "127.0.0.1");
    for member in &members.nodes[..2] {
        let reply = member
            .client()?
            .call(&["CONFIG", "SET", "quorum-members", &list])?;
        ensure!(reply == Value::ok(), "{reply:?}");
    }
    settle(&mut members)?;

    replaced.crash()?;

    // The new member is now half of the majority.
    let settled = members.nodes[2].info()?;
    members.nodes[1].await_field("quorum_members", settled.text("quorum_members")?)?;
    kill(&mut members, 0)?;
    settle(&mut members)?;
    members.nodes[0].client()?.expect("GET owner", ANN)
}

/// Short enough to wait for, and still long enough for a slow machine.
const SHORTER_TIMEOUT: &str = "CONFIG SET quorum-election-timeout-ms 3000";

fn a_slow_command_causes_no_failover(setup: &Setup) -> Result<()> {
    // The notices must get through TLS, and need no password.
    let certificates = Certificates::new()?;
    let members = start_with_tls(setup.launch(), &certificates)?;
    let mut clients: Vec<Client> = members
        .nodes
        .iter()
        .map(Node::client)
        .collect::<Result<_>>()?;
    for client in &mut clients {
        client.expect(SHORTER_TIMEOUT, OK)?;
        client.expect("CONFIG SET requirepass secret", OK)?;
    }

    let index = await_primary(&mut clients)?;
    let primary = &mut clients[index];
    let epoch = primary.info()?.number("quorum_epoch")?;
    // The first sleep may still have begun under the longer timeout.
    for request in ["DEBUG SLEEP 1", "DEBUG SLEEP 5", "SET owner ann"] {
        primary.expect(request, OK)?;
    }
    ensure!(
        primary.info()?.number("quorum_epoch")? == epoch,
        "{}",
        tail(&members.nodes[index].log())
    );
    Ok(())
}

fn a_replaced_primary_ends_its_endless_script(setup: &Setup) -> Result<()> {
    let mut members = start(setup.launch().option("busy-reply-threshold", "10"))?;
    let old_port = members.nodes[0].port();
    let mut client = members.nodes[0].client()?;
    client.expect(SHORTER_TIMEOUT, OK)?;

    let reply = client.call(&["EVAL_RO", "while true do end", "0"])?;
    ensure!(reply.is_error(), "{reply:?}");
    members.nodes[0].await_log("Killing the running script")?;
    settle(&mut members)?;
    ensure!(members.nodes[0].port() != old_port);
    members.nodes[0].client()?.expect("GET owner", ANN)
}

fn a_single_server_becomes_a_shard_with_its_data(setup: &Setup) -> Result<()> {
    let mut single = Node::start(&setup.launch().option("appendonly", "yes"))?;
    single.client()?.expect("SET owner ann", OK)?;
    single.crash()?;

    let launch = patient(setup.launch());
    single.set_launch(&launch);
    let mut members = Members::of(vec![Node::new(&launch)?, Node::new(&launch)?, single])?;
    settle(&mut members)?;
    kill(&mut members, 0)?;
    settle(&mut members)?;
    members.nodes[0].client()?.expect("GET owner", ANN)
}

fn members_that_have_reached_maxclients_still_fail_over(setup: &Setup) -> Result<()> {
    let mut members = start(setup.launch().option("maxclients-reserved", "0"))?;
    let mut clients = Vec::new();
    for replica in &members.nodes[1..] {
        let mut client = replica.client()?;
        client.expect("CONFIG SET maxclients 1", OK)?;
        clients.push(client);
    }

    kill(&mut members, 0)?;
    await_primary(&mut clients)?;
    for client in &mut clients {
        client.expect("CONFIG SET maxclients 100", OK)?;
    }
    settle(&mut members)?;
    members.nodes[0].client()?.expect("GET owner", ANN)
}

fn a_copy_of_the_primary_is_refused(setup: &Setup) -> Result<()> {
    let mut members = start(setup.launch())?;
    let mut copy = kill(&mut members, 2)?;
    std::fs::copy(
        members.nodes[0].dir().join("quorum.conf"),
        copy.dir().join("quorum.conf"),
    )?;

    copy.spawn()?;
    for server in &members.nodes {
        server.await_log("it has the same quorum ID")?;
    }
    members.nodes[0].client()?.expect("GET owner", ANN)
}

fn directives_that_contradict_the_election_are_refused(setup: &Setup) -> Result<()> {
    let ensure_refused = |server: &Node, words: &[&str], why: &str| -> Result<()> {
        let reply = server.client()?.call(words)?;
        ensure!(
            reply.is_error() && reply.text().contains(why),
            "{words:?}: {reply:?}"
        );
        Ok(())
    };

    let mut nodes = Node::several(&patient(setup.launch()), 3)?;
    Members::configure(&mut nodes);
    nodes[0].restart()?;
    let alone = &nodes[0];
    let named = alone
        .client()?
        .say("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
    ensure!(!matches!(named, Value::Array(_)), "{named}");
    ensure_refused(alone, &["SET", "owner", "ann"], "No majority")?;
    ensure_refused(alone, &["REPLICAOF", "NO", "ONE"], "Use FAILOVER")?;
    ensure_refused(
        alone,
        &["CONFIG", "SET", "replication-mode", "async"],
        "needs replication-mode",
    )?;
    ensure_refused(
        alone,
        &["CONFIG", "SET", "replication-copies", "5"],
        "must not exceed",
    )?;
    ensure_refused(
        alone,
        &["CONFIG", "SET", "quorum-members", "a:1 b:2"],
        "3 to 15",
    )?;
    ensure_refused(alone, &["SENTINEL", "MASTER", "other"], "No such master")?;

    let plain = Node::start(&setup.launch())?;
    ensure_refused(
        &plain,
        &[
            "CONFIG",
            "SET",
            "quorum-members",
            &list(&nodes, "127.0.0.1"),
        ],
        "restart",
    )?;
    ensure_refused(&plain, &["SENTINEL", "MASTERS"], "unknown command")
}
