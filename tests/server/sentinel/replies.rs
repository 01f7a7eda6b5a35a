//! Compares the replies of Dovetail and Redis sentinels.

use crate::group::{Group, Make, NAME, Plan, field, start_sentinel};
use anyhow::{Result, ensure};
use dovetail_tests::Value;
use dovetail_tests::value::escape;

/// Commands whose replies must have the same bytes. Unknown ones have an argument: without one, Dovetail words the error as
/// Redis 8.8 does, and this Redis is 7.0.
const SAME: &[&str] = &[
    "PING",
    "PING a",
    "PONG a",
    "GET a",
    "SSUBSCRIBE a",
    "CONFIG GET port",
    "SENTINEL",
    "SENTINEL foo",
    "SENTINEL MASTER",
    "SENTINEL MASTER x",
    "SENTINEL MASTERS a",
    "SENTINEL REPLICAS x",
    "SENTINEL SENTINELS x",
    "SENTINEL SENTINELS m",
    "SENTINEL GET-MASTER-ADDR-BY-NAME m",
    "SENTINEL GET-MASTER-ADDR-BY-NAME x",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 x *",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 2 0 *",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 5 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 5 bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 3 bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb",
    "SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 1 6 bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb",
    "SENTINEL CKQUORUM x",
    "SENTINEL FAILOVER x",
    "SENTINEL FAILOVER m",
    "SENTINEL MONITOR m 127.0.0.1 1 1",
    "SENTINEL MONITOR n nohost 1 1",
    "SENTINEL MONITOR n 127.0.0.1 x 1",
    "SENTINEL MONITOR n 127.0.0.1 99999 1",
    "SENTINEL MONITOR n 127.0.0.1 1 0",
    "SENTINEL MONITOR n 127.0.0.1 1 x",
    "SENTINEL MONITOR n 127.0.0.1 1 1",
    "SENTINEL SET m foo 1",
    "SENTINEL SET m quorum",
    "SENTINEL SET m quorum 0",
    "SENTINEL SET m down-after-milliseconds 0",
    "SENTINEL SET m notification-script /bin/true",
    "SENTINEL SET m quorum 1 failover-timeout 5",
    "SENTINEL REMOVE n",
    "SENTINEL REMOVE n",
    "SENTINEL CONFIG GET announce-*",
    "SENTINEL CONFIG GET",
    "SENTINEL CONFIG SET foo 1",
    "SENTINEL CONFIG SET announce-port x",
    "SENTINEL CONFIG SET resolve-hostnames maybe",
    "SENTINEL CONFIG SET announce-ip 10.0.0.1",
    "SENTINEL CONFIG GET announce-ip",
    "SENTINEL DEBUG",
    "SENTINEL DEBUG foo 1",
    "SENTINEL DEBUG ping-period 0",
    "SENTINEL DEBUG ping-period 900",
    "SENTINEL SIMULATE-FAILURE help",
    "SENTINEL SIMULATE-FAILURE foo",
    "SENTINEL PENDING-SCRIPTS",
    "SENTINEL FLUSHCONFIG",
    "SENTINEL RESET nothing",
    "SENTINEL RESET *",
    "PUBLISH a b",
    "PUBLISH __sentinel__:hello garbage",
    "ROLE",
    "AUTH x",
    "SUBSCRIBE +sdown",
    "UNSUBSCRIBE",
    "ACL",
    "ACL FOO",
    "ACL WHOAMI",
    "ACL USERS",
    "ACL CAT foo",
    "ACL GETUSER x",
    "ACL GENPASS 0",
    "ACL GENPASS x",
    "ACL GENPASS 1 2",
    "ACL DRYRUN x ping",
    "ACL DRYRUN default foo",
    "ACL DRYRUN default ping",
    "ACL SETUSER x +get",
    "ACL SETUSER x +sentinel|foo",
    "ACL SETUSER x +sentinel|masters -sentinel|slaves",
    "ACL DELUSER default",
    "ACL DELUSER x y",
    "ACL LOAD",
    "ACL SAVE",
    "ACL LOG x",
    "ACL LOG RESET",
    "ACL LOG",
    "CLIENT FOO",
    "CLIENT SETNAME a",
    "CLIENT GETNAME",
    "CLIENT GETREDIR",
    "CLIENT KILL TYPE foo",
    "CLIENT LIST TYPE pubsub",
    "CLIENT NO-EVICT maybe",
    "CLIENT UNPAUSE",
    "COMMAND FOO",
    "COMMAND COUNT",
    "COMMAND INFO ping role",
    "COMMAND GETKEYS ping a",
    "INFO keyspace",
    "SHUTDOWN foo",
    "ECHO a",
    "MULTI a",
    "QUIT a",
];

#[test]
fn replies_equal_those_of_redis_sentinel() -> Result<()> {
    let file = "sentinel monitor m 127.0.0.1 1 2\n";
    let ours = start_sentinel(Make::Dovetail, file)?;
    let theirs = start_sentinel(Make::Redis, file)?;
    let mut ours = ours.client()?;
    let mut theirs = theirs.client()?;
    let mut different = Vec::new();
    for request in SAME {
        let got = ours.say(request)?.encode();
        let wanted = theirs.say(request)?.encode();
        if got != wanted {
            different.push(format!(
                "{request}\n  got  {}\n  want {}",
                escape(&got),
                escape(&wanted)
            ));
        }
    }
    ensure!(different.is_empty(), "{}", different.join("\n"));
    // The categories of modules follow, so that a sentinel accepts the same ACL file as its servers.
    let mut got = ours.say("ACL CAT")?.items();
    // Redis 8.8 has this one among those of Redis 7.0, too.
    got.iter_mut()
        .for_each(|all| all.retain(|it| it.text() != "array"));
    let wanted = theirs.say("ACL CAT")?.items();
    let begins_alike = got.as_ref().zip(wanted);
    let begins_alike = begins_alike.is_some_and(|(got, wanted)| got.starts_with(&wanted));
    ensure!(begins_alike, "{got:?}");
    Ok(())
}

/// The field names in a list of names and values, in order.
fn names(fields: &Value) -> Vec<String> {
    let items = fields.items().unwrap_or_default();
    items.chunks(2).map(|pair| pair[0].text()).collect()
}

#[test]
fn hello_and_info_show_a_sentinel_as_redis_does() -> Result<()> {
    let describe = |make| -> Result<Vec<String>> {
        let sentinel = start_sentinel(make, "sentinel monitor m 127.0.0.1 1 2\n")?;
        let mut client = sentinel.client()?;
        let hello = client.say("HELLO 2")?;
        let mut facts = names(&hello);
        facts.extend(field(&hello, "mode"));
        for request in ["INFO", "INFO all", "INFO sentinel", "INFO cpu sentinel"] {
            let info = client.say(request)?.text();
            let starts = ["#", "redis_mode:", "sentinel_masters:", "sentinel_tilt:"];
            let is_fixed = |line: &&str| starts.iter().any(|start| line.starts_with(start));
            facts.extend(info.lines().filter(is_fixed).map(str::to_owned));
        }
        Ok(facts)
    };
    let got = describe(Make::Dovetail)?;
    let wanted = describe(Make::Redis)?;
    ensure!(got == wanted, "{got:?}\n{wanted:?}");
    Ok(())
}

#[test]
fn dovetail_and_redis_sentinels_describe_a_group_alike() -> Result<()> {
    let makes = [Make::Dovetail, Make::Redis, Make::Redis];
    let mut group = Group::start(Plan::new(Make::Redis, makes)?)?;
    let mut ours = group.sentinels.nodes[0].client()?;
    let mut theirs = group.sentinels.nodes[1].client()?;
    let request = format!("SENTINEL MASTER {NAME}");
    let got = ours.say(&request)?;
    let wanted = theirs.say(&request)?;
    ensure!(names(&got) == names(&wanted), "{got}\n{wanted}");
    for name in [
        "ip",
        "port",
        "runid",
        "flags",
        "config-epoch",
        "quorum",
        "role-reported",
    ] {
        ensure!(
            field(&got, name).is_some() && field(&got, name) == field(&wanted, name),
            "{name}: {got}\n{wanted}"
        );
    }
    for list in ["REPLICAS", "SENTINELS"] {
        let request = format!("SENTINEL {list} {NAME}");
        let first = |reply: Value| reply.items().and_then(|items| items.into_iter().next());
        let got = first(ours.say(&request)?);
        let wanted = first(theirs.say(&request)?);
        ensure!(
            got.is_some() && got.as_ref().map(names) == wanted.as_ref().map(names),
            "{got:?}\n{wanted:?}"
        );
    }
    let line = "+OK 3 usable Sentinels. Quorum and failover authorization can be reached\r\n";
    ours.expect(&format!("SENTINEL CKQUORUM {NAME}"), line)?;
    for sentinel in &mut group.sentinels.nodes[1..] {
        sentinel.kill()?;
    }
    let reason = dovetail_tests::until("a quorum that cannot be reached", || {
        let reply = ours.say(&format!("SENTINEL CKQUORUM {NAME}"))?;
        Ok(reply.is_error().then(|| reply.text()))
    })?;
    let gone = format!("127.0.0.1:{}", group.sentinels.nodes[1].port());
    ensure!(
        reason.starts_with("NOQUORUM ") && reason.contains(&gone),
        "{reason}"
    );
    Ok(())
}
