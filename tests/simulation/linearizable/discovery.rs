//! What the members of a shard tell the clients that look for the primary.

use super::availability::{Connection, assert_sent_away};
use super::election::{await_write, with_three};
use super::script::say;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

/// The members exchange their statuses several times within this time.
const HEARTBEATS: Micros = Micros::from_millis(500);
/// A shard replaces its primary within this time, and an idle primary notices that it has lost its majority.
const DETECTION: Micros = Micros::from_secs(3);
/// A member reminds its subscribers of the primary once within this time.
const REMINDER: Micros = Micros::from_millis(10_500);

/// The members that `asked` offers for reads.
fn offered_replicas(cluster: &mut Cluster, asked: NodeId) -> Vec<NodeId> {
    let reply = cluster.ask(asked, &["SENTINEL", "REPLICAS", "mymaster"]);
    let all = reply.and_then(|reply| reply.items()).expect("a list");

    // Predis finds the address and the flags by their positions. rueidis looks only for `s-down-time`.
    let is_healthy = |fields: &Vec<Value>| {
        let is_up = fields[9].text() == "slave";
        let has_down_time = fields.iter().any(|field| field.text() == "s-down-time");
        assert_eq!(has_down_time, !is_up, "{fields:?}");
        is_up
    };
    let all = all.iter().map(|fields| fields.items().expect("a map"));
    let healthy = all.filter(is_healthy);
    let hosts: Vec<String> = healthy.map(|fields| fields[3].text()).collect();
    let is_offered = |node: &NodeId| hosts.contains(&cluster.address(*node).ip().to_string());
    cluster.nodes().filter(is_offered).collect()
}

#[track_caller]
fn assert_replica_without_primary(cluster: &mut Cluster, member: NodeId) {
    let role = say(cluster, member, "ROLE");
    assert_eq!(role, "*5 $5 slave $1 ? :0 $7 connect :-1");
    assert!(say(cluster, member, "HELLO").contains("role $7 replica"));

    let info = cluster.info(member, "replication").unwrap();
    let names = ["role", "master_host", "master_port", "master_link_status"];
    let values = names.map(|name| info.text(name).unwrap());
    assert_eq!(values, ["slave", "?", "0", "down"]);

    for question in ["MASTER", "GET-MASTER-ADDR-BY-NAME"] {
        assert_eq!(
            say(cluster, member, &format!("SENTINEL {question} mymaster")),
            "-IDONTKNOW This member knows no primary. Ask another member"
        );
    }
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

/// Connections under WATCH that have written: an ordinary one, and one that caches keys.
fn watchers(cluster: &mut Cluster, primary: NodeId) -> [Connection; 2] {
    let mut clients = ["PING", "HELLO 3, CLIENT TRACKING ON"].map(|setup| {
        let commands = format!("{setup}, INCR counter, WATCH stock");
        Connection::open(cluster, primary, &commands)
    });
    cluster.run_for(HEARTBEATS);
    for client in &mut clients {
        client.received();
    }
    clients
}

#[track_caller]
fn assert_transaction_fails_first(cluster: &mut Cluster, [mut buyer, mut cache]: [Connection; 2]) {
    assert_eq!(cache.received(), "<closed>");
    assert_eq!(buyer.received(), "");

    assert_eq!(buyer.say(cluster, "MULTI"), "+OK\r\n");
    let refusal = buyer.say(cluster, "SET stock 9");
    assert!(
        refusal.starts_with("-READONLY ") && refusal.ends_with("\r\n"),
        "{refusal}"
    );
    assert_sent_away(&buyer.say(cluster, "EXEC"), "-EXECABORT ");
}

#[test]
fn a_planned_failover_closes_a_connection_under_watch_only_after_its_transaction() {
    with_three(|cluster, [old, others @ ..]| {
        let clients = watchers(cluster, old);
        assert_eq!(say(cluster, old, "SENTINEL FAILOVER mymaster"), "+OK");
        await_write(cluster, &others, DETECTION)?;
        cluster.run_for(HEARTBEATS);

        assert_transaction_fails_first(cluster, clients);
        Ok(())
    });
}

#[test]
fn a_cut_off_primary_closes_a_connection_under_watch_only_after_its_transaction() {
    with_three(|cluster, [old, others @ ..]| {
        let clients = watchers(cluster, old);
        cluster.partition(&[old], &others, Traffic::Held);
        cluster.run_for(DETECTION);

        assert_transaction_fails_first(cluster, clients);
        Ok(())
    });
}

#[test]
fn the_first_answer_of_a_restarted_replica_names_the_primary() {
    with_three(|cluster, [primary, replica, _]| {
        let question = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
        let address = say(cluster, primary, question);

        cluster.kill(replica, CrashKind::Process);
        cluster.run_for(HEARTBEATS);
        cluster.start(replica);
        assert_eq!(say(cluster, replica, question), address);
        Ok(())
    });
}

/// Subscribes to all events, as Lettuce does, and discards those that come at once.
fn listen_to(cluster: &mut Cluster, member: NodeId) -> Connection {
    let mut subscriber = Connection::open(cluster, member, "PSUBSCRIBE +*");
    cluster.run_for(HEARTBEATS);
    subscriber.received();
    subscriber
}

/// Checks that `events` has only reminders of `primary`, and few of them. Any other event would make some client reconnect.
#[track_caller]
fn assert_reminded_of(cluster: &Cluster, events: &str, primary: NodeId) {
    let reminder = format!("master mymaster {} 6379", cluster.address(primary).ip());
    let count = events.matches("pmessage").count();
    assert!((1..=2).contains(&count), "{events:?}");
    assert_eq!(events.matches("+reset-master").count(), count, "{events:?}");
    assert_eq!(events.matches(&reminder).count(), count, "{events:?}");
}

#[test]
fn subscribers_that_have_missed_the_election_after_a_restart_of_all_members_are_reminded() {
    with_three(|cluster, members @ [old, others @ ..]| {
        for member in members {
            cluster.kill(member, CrashKind::Process);
        }
        for member in others {
            cluster.start(member);
        }
        let new = await_write(cluster, &others, DETECTION)?;
        cluster.start(old);
        cluster.run_for(DETECTION);

        // The client's first lookup can fail, so one reminder is not enough.
        let mut subscribers = members.map(|member| listen_to(cluster, member));
        for _ in 0..2 {
            cluster.run_for(REMINDER);
            for subscriber in &mut subscribers {
                assert_reminded_of(cluster, &subscriber.received(), new);
            }
        }
        Ok(())
    });
}

#[test]
fn a_member_that_knows_no_primary_sends_no_reminders() {
    with_three(|cluster, [primary, others @ ..]| {
        cluster.partition(&[primary], &others, Traffic::Held);
        cluster.run_for(DETECTION);

        let mut subscriber = Connection::open(cluster, primary, "SUBSCRIBE +reset-master");
        cluster.run_for(REMINDER);
        assert_eq!(subscriber.received(), "");
        Ok(())
    });
}

#[test]
fn only_a_member_that_reaches_a_majority_says_that_other_sentinels_are_down() {
    with_three(|cluster, [primary, one, other]| {
        cluster.partition(&[other], &[primary, one], Traffic::Held);
        cluster.run_for(DETECTION);

        let down = [primary, other].map(|asked| {
            let sentinels = say(cluster, asked, "SENTINEL SENTINELS mymaster");
            assert!(sentinels.starts_with("*2 "), "{sentinels}");
            sentinels.matches("s_down").count()
        });
        assert_eq!(down, [1, 0]);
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
