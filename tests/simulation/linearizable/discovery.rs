//! What the members of a shard tell the clients that look for the primary.

use super::availability::{Connection, assert_sent_away};
use super::election::{await_write, with_three};
use super::script::say;
use super::shard::field;
use dovetail_base::Micros;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

/// The members exchange their statuses several times within this time.
const HEARTBEATS: Micros = Micros::from_millis(500);
/// A shard replaces its primary within this time, and an idle primary notices that it has lost its majority.
const DETECTION: Micros = Micros::from_secs(3);

/// The members that `asked` offers for reads.
fn offered_replicas(cluster: &mut Cluster, asked: NodeId) -> Vec<NodeId> {
    let reply = cluster.ask(asked, &["SENTINEL", "REPLICAS", "mymaster"]);
    let all = reply.and_then(|reply| reply.items()).expect("a list");

    // Predis finds the address and the flags by their positions.
    let all = all.iter().map(|fields| fields.items().expect("a map"));
    let healthy = all.filter(|fields| fields[9].text() == "slave");
    let hosts: Vec<String> = healthy.map(|fields| fields[3].text()).collect();
    let is_offered = |node: &NodeId| hosts.contains(&cluster.address(*node).ip().to_string());
    cluster.nodes().filter(is_offered).collect()
}

#[track_caller]
fn assert_replica_without_primary(cluster: &mut Cluster, member: NodeId) {
    let role = say(cluster, member, "ROLE");
    assert_eq!(role, "*5 $5 slave $1 ? :0 $7 connect :-1");
    assert!(say(cluster, member, "HELLO").contains("role $7 replica"));

    let info = cluster.ask(member, &["INFO", "replication"]);
    let info = info.expect("it runs").text();
    let names = ["role", "master_host", "master_port", "master_link_status"];
    let values = names.map(|name| field(&info, name));
    assert_eq!(values, ["slave", "?", "0", "down"]);

    let primary = say(cluster, member, "SENTINEL MASTER mymaster");
    assert_eq!(
        primary,
        "-ERR This member knows no primary. Ask another member"
    );
}

#[test]
fn a_former_primary_closes_the_refused_connections_that_came_after_its_demotion() {
    with_three(|cluster, [old, one, other]| {
        assert_eq!(say(cluster, old, "SENTINEL FAILOVER mymaster"), "+OK");
        await_write(cluster, &[one, other], DETECTION)?;
        cluster.run_for(HEARTBEATS);

        for refused in ["INCR counter", "GET key", "WATCH key", "PUBLISH news 1"] {
            let mut pooled = Connection::open(cluster, old, "PING");
            assert_sent_away(&pooled.say(cluster, refused), "-READONLY ");
        }

        // A client that asks only for what a replica offers stays.
        let mut reader = Connection::open(cluster, old, "READONLY");
        assert_eq!(reader.say(cluster, "EXISTS key"), ":1\r\n");
        Ok(())
    });
}

/// What a writer, a blocked worker and a caller of WAIT receive from a primary that is cut off while they wait.
fn interrupt_clients(cluster: &mut Cluster, [primary, others @ ..]: [NodeId; 3]) -> [String; 3] {
    let mut clients = ["PING", "BRPOP jobs 0", "WAIT 3 0"]
        .map(|command| Connection::open(cluster, primary, command));
    cluster.run_for(HEARTBEATS);
    for client in &mut clients {
        client.received();
    }

    cluster.partition(&[primary], &others, Traffic::Held);
    assert_eq!(clients[0].say(cluster, "INCR counter, PING"), "");
    cluster.run_for(DETECTION);
    clients.map(|mut client| client.received())
}

#[test]
fn a_cut_off_member_closes_the_connections_of_waiting_clients_without_a_reply() {
    with_three(|cluster, members| {
        assert_eq!(interrupt_clients(cluster, members), ["<closed>"; 3]);
        Ok(())
    });
}

#[test]
fn a_directive_gives_the_waiting_clients_errors_instead() {
    with_three(|cluster, members| {
        let errors = "CONFIG SET quorum-uncertain-errors yes";
        assert_eq!(say(cluster, members[0], errors), "+OK");

        let [writer, worker, waiter] = interrupt_clients(cluster, members);
        assert!(writer.starts_with("-UNCERTAIN "), "{writer}");
        assert!(writer.ends_with("+PONG\r\n"), "{writer}");
        assert_sent_away(&worker, "-READONLY ");
        assert_sent_away(&waiter, "-UNCERTAIN ");
        Ok(())
    });
}

#[test]
fn a_slow_reader_gets_its_confirmed_replies_before_the_connection_closes() {
    with_three(|cluster, [primary, others @ ..]| {
        assert_eq!(say(cluster, primary, "SETRANGE long 999999 x"), ":1000000");
        let mut client = cluster.post(primary, &["GET", "long"]).ok_or("refused")?;
        cluster.run_for(HEARTBEATS);
        cluster.partition(&[primary], &others, Traffic::Held);
        client.write(b"INCR counter\r\n");
        cluster.run_for(DETECTION);

        let mut received = Vec::new();
        let is_closed = &mut |_: &mut Cluster| client.read(&mut received).is_none();
        assert!(cluster.run_until(Micros::from_secs(60), Micros::from_millis(1), is_closed));
        assert!(received.ends_with(b"x\r\n"), "{} bytes", received.len());
        Ok(())
    });
}

#[test]
fn a_planned_failover_closes_the_connections_of_blocked_clients_and_idle_writers_without_a_reply() {
    with_three(|cluster, [old, others @ ..]| {
        let mut clients = ["BRPOP jobs 0", "INCR counter", "PING"]
            .map(|command| Connection::open(cluster, old, command));
        cluster.run_for(HEARTBEATS);
        for client in &mut clients {
            client.received();
        }

        assert_eq!(say(cluster, old, "SENTINEL FAILOVER mymaster"), "+OK");
        await_write(cluster, &others, DETECTION)?;
        cluster.run_for(HEARTBEATS);
        let received = clients.map(|mut client| client.received());
        assert_eq!(received, ["<closed>", "<closed>", ""]);
        Ok(())
    });
}

#[test]
fn members_offer_only_the_replicas_that_answer_reads() {
    with_three(|cluster, members @ [_, reader, _]| {
        cluster.run_for(HEARTBEATS);
        for asked in members {
            assert_eq!(offered_replicas(cluster, asked), []);
        }

        let allow = "CONFIG SET quorum-replica-reads yes";
        assert_eq!(say(cluster, reader, allow), "+OK");
        cluster.run_for(HEARTBEATS);
        for asked in members {
            assert_eq!(offered_replicas(cluster, asked), [reader]);
        }
        assert_eq!(say(cluster, reader, "GET key"), "$1 1");
        Ok(())
    });
}

#[test]
fn only_a_member_that_serves_says_that_it_is_the_primary() {
    with_three(|cluster, [primary, one, other]| {
        assert!(say(cluster, primary, "ROLE").starts_with("*3 $6 master"));
        assert!(say(cluster, primary, "HELLO").contains("role $6 master"));

        cluster.partition(&[primary], &[one, other], Traffic::Held);
        cluster.run_for(DETECTION);
        assert_replica_without_primary(cluster, primary);

        // A member starts without a primary, whatever it was before.
        cluster.kill(one, CrashKind::Process);
        cluster.kill(other, CrashKind::Process);
        cluster.start(one);
        cluster.run_for(HEARTBEATS);
        assert_replica_without_primary(cluster, one);
        Ok(())
    });
}
