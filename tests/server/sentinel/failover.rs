//! Tests of failovers: killed, hanging and manually replaced primaries, with Dovetail and Redis sentinels.

use crate::group::{Group, Make, NAME, OURS, Plan, field};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::{Client, until};

/// Redis servers with three Dovetail sentinels.
fn group() -> Result<Group> {
    Group::start(Plan::new(Make::Redis, OURS)?)
}

/// The names of all events up to the one named `last`.
fn events(listener: &mut Client, last: &str) -> Result<Vec<String>> {
    let mut seen = Vec::new();
    while seen.last().is_none_or(|name| name != last) {
        let message = listener.read()?;
        let words = message.items().context("a message")?;
        ensure!(words[0].text() == "pmessage", "{message}");
        seen.push(words[2].text());
    }
    Ok(seen)
}

#[test]
fn a_killed_primary_is_replaced_and_returns_as_a_replica() -> Result<()> {
    let mut group = group()?;
    let mut listeners = Vec::new();
    for sentinel in &group.sentinels.nodes {
        let mut listener = sentinel.client()?;
        listener.say("PSUBSCRIBE *")?;
        listeners.push(listener);
    }
    let at = group.servers.primary.public_address();
    group.servers.primary.kill()?;
    group.replaced(at)?;
    let mut led = 0;
    for listener in &mut listeners {
        let seen = events(listener, "+switch-master")?;
        if seen.contains(&"+elected-leader".to_owned()) {
            led += 1;
            let steps = seen
                .iter()
                .filter(|name| name.starts_with("+failover-state"));
            let steps: Vec<&String> = steps.collect();
            let wanted = [
                "+failover-state-select-slave",
                "+failover-state-send-slaveof-noone",
                "+failover-state-wait-promotion",
                "+failover-state-reconf-slaves",
            ];
            ensure!(steps == wanted, "{seen:?}");
        } else {
            ensure!(seen.contains(&"+config-update-from".to_owned()), "{seen:?}");
        }
    }
    ensure!(led == 1, "{led} sentinels have led:\n{}", group.logs());
    group.servers.primary.restart()?;
    group.settled()?;
    Ok(())
}

#[test]
fn a_hanging_primary_is_replaced_and_becomes_a_replica() -> Result<()> {
    let mut group = group()?;
    let at = group.servers.primary.public_address();
    group.servers.primary.pause()?;
    group.replaced(at)?;
    group.servers.primary.resume()?;
    group.settled()?;
    Ok(())
}

#[test]
fn sentinel_failover_promotes_a_replica_and_the_old_primary_follows_it() -> Result<()> {
    let group = group()?;
    let at = group.servers.primary.public_address();
    let mut client = group.sentinels.nodes[0].client()?;
    client.expect(&format!("SENTINEL FAILOVER {NAME}"), "+OK\r\n")?;
    group.replaced(at)?;
    group.settled()?;
    Ok(())
}

/// redis-py looks for the address in SENTINEL MASTERS. Telling the other replicas takes a while, and longer if they need
/// a full resync.
#[test]
fn clients_find_a_promoted_replica_before_the_other_replicas_follow_it() -> Result<()> {
    let group = group()?;
    let old = group.servers.primary.public_address().port().to_string();
    let mut client = group.sentinels.nodes[0].client()?;
    client.expect(&format!("SENTINEL FAILOVER {NAME}"), "+OK\r\n")?;
    until("a new address", || {
        // Both are answered in one iteration, so nothing changes between them.
        let both = client.pipeline(&[
            vec!["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME],
            vec!["SENTINEL", "MASTER", NAME],
        ])?;
        let port = both[0].items().context("an address")?[1].text();
        let described = field(&both[1], "port");
        ensure!(described.as_ref() == Some(&port), "{both:?}");
        Ok((port != old).then_some(()))
    })
}

/// The users have only the rights that the documentation of Redis gives to sentinels and replicas.
#[test]
fn sentinels_and_replicas_can_log_in_as_users_with_few_rights() -> Result<()> {
    let mut group = Group::start(Plan::new(Make::Dovetail, OURS)?)?;
    for member in group.servers.nodes() {
        let mut client = member.client()?;
        for line in [
            "ACL SETUSER watcher on >pw allchannels +multi +slaveof +ping +exec +subscribe +config|rewrite +role \
             +publish +info +client|setname +client|kill +script|kill",
            "ACL SETUSER copier on >pw +psync +replconf +ping",
            "CONFIG SET masteruser copier masterauth pw",
        ] {
            client.expect(line, "+OK\r\n")?;
        }
    }
    for sentinel in &group.sentinels.nodes {
        let login = format!("SENTINEL SET {NAME} auth-user watcher auth-pass pw");
        sentinel.client()?.expect(&login, "+OK\r\n")?;
    }
    for member in group.servers.nodes() {
        member.client()?.say("CLIENT KILL TYPE normal")?;
        member.client()?.say("CLIENT KILL TYPE pubsub")?;
    }
    group.sentinels.await_ready()?;
    let at = group.servers.primary.public_address();
    group.servers.primary.kill()?;
    group.replaced(at)?;
    let next = group.servers.replicas.iter().map(|member| {
        let clients = member.client()?.say("CLIENT LIST")?.text();
        anyhow::Ok(clients.contains(" user=watcher "))
    });
    let next = next.collect::<Result<Vec<bool>>>()?;
    ensure!(next == [true, true], "{next:?}");
    Ok(())
}

/// Kills the primary of a mixed group, and then the next primary.
fn fail_over_twice(servers: Make, sentinels: [Make; 3]) -> Result<()> {
    let mut group = Group::start(Plan::new(servers, sentinels)?)?;
    let first = group.servers.primary.public_address();
    group.servers.primary.kill()?;
    group.replaced(first)?;
    group.servers.primary.restart()?;
    // The leader of the second failover may be a sentinel of the other implementation.
    let second = group.settled()?;
    let mut replicas = group.servers.replicas.iter_mut();
    let promoted = replicas.find(|node| node.public_address() == second);
    promoted.unwrap_or(&mut group.servers.primary).kill()?;
    group.replaced(second)?;
    Ok(())
}

#[test]
fn one_dovetail_sentinel_works_with_two_redis_sentinels() -> Result<()> {
    fail_over_twice(Make::Redis, [Make::Dovetail, Make::Redis, Make::Redis])
}

#[test]
fn two_dovetail_sentinels_work_with_one_redis_sentinel() -> Result<()> {
    fail_over_twice(Make::Redis, [Make::Dovetail, Make::Dovetail, Make::Redis])
}

#[test]
fn redis_sentinels_watch_dovetail_servers() -> Result<()> {
    fail_over_twice(Make::Dovetail, [Make::Redis; 3])
}

#[test]
fn dovetail_sentinels_watch_dovetail_servers() -> Result<()> {
    fail_over_twice(Make::Dovetail, OURS)
}

#[test]
fn a_restarted_sentinel_knows_its_state() -> Result<()> {
    let mut group = group()?;
    let sentinel = &mut group.sentinels.nodes[0];
    let id = sentinel.run("SENTINEL MYID")?;
    sentinel.restart()?;
    ensure!(
        sentinel.client()?.say("SENTINEL MYID")? == id,
        "the id is unchanged"
    );
    group.sentinels.await_ready()?;
    let old = group.servers.primary.public_address();
    group.servers.primary.kill()?;
    group.replaced(old)?;
    Ok(())
}
