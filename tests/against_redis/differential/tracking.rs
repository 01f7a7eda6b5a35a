//! Client-side caching: clients in all modes of CLIENT TRACKING must get the same messages at the same place among
//! their replies.

use anyhow::{Context, Result, bail};
use dovetail_tests::compare::{exec_mismatch, mismatch};
use dovetail_tests::differences::has_other_messages;
use dovetail_tests::generate::{Command, words};
use dovetail_tests::server_pair::{ClientPair, ServerPair};
use dovetail_tests::value::{Value, shown};
use dovetail_tests::{Client, Setup, each_poller};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The number of requests in a run.
const REQUESTS: usize = 1_500;

/// The options of the clients that keep copies. In RESP2, a subscriber gets the messages.
const RESP3_CLIENTS: &[&str] = &[
    "on",
    "on OPTIN",
    "on OPTOUT",
    "on BCAST",
    "on BCAST NOLOOP PREFIX k PREFIX h",
    "on NOLOOP",
];

const READS: &[&str] = &[
    "GET k1",
    "GET k2",
    "MGET k1 k2 k3",
    "EXISTS k3 k1",
    "TTL k1",
    "STRLEN k2",
    "TYPE h1",
    "HGETALL h1",
    "HGET h1 f",
    "HGET k1 f",
    "LRANGE l 0 -1",
    "SMEMBERS s",
    "ZRANGE z 0 -1",
    "OBJECT ENCODING k1",
    "PFCOUNT p",
    "GETBIT k3 7",
    "SORT_RO l",
    "SORT_RO l BY k*",
    "XPENDING x g",
    "XLEN x",
    "EVAL return(redis.call('GET',KEYS[1])) 1 k2",
    "PING",
];

const WRITES: &[&str] = &[
    "SET k1 a",
    "SET k1 a",
    "SET k2 5 EX 1000",
    "SET k3 x NX",
    "SETNX k1 y",
    "MSET k3 1 k1 2 other 3",
    "MSETNX k1 2 k9 3",
    "APPEND k1 b",
    "SETRANGE k2 0 6",
    "SETBIT k3 7 1",
    "INCR k2",
    "GETDEL k3",
    "DEL k1 k2 missing",
    "UNLINK h1",
    "EXPIRE k1 1000",
    "EXPIREAT k2 1",
    "PERSIST k1",
    "RENAME k1 k2",
    "RENAMENX k2 k1",
    "COPY k1 k3 REPLACE",
    "COPY k1 k2",
    "HSET h1 f 1 g 2",
    "HINCRBY h1 f 1",
    "HDEL h1 f missing",
    "HDEL h1 f g",
    "RPUSH l 1 2",
    "LPOP l",
    "LREM l 0 2",
    "LSET l 0 9",
    "SADD s a b",
    "SREM s a",
    "SMOVE s s2 b",
    "ZADD z 1 a",
    "ZINCRBY z 1 a",
    "ZREM z a",
    "ZUNIONSTORE z 2 z s",
    "PFADD p a b",
    "LPUSH k1 x",
    "XADD x MAXLEN 3 5-* a b",
    "XTRIM x MAXLEN 1",
    "XGROUP CREATE x g 0 MKSTREAM",
    "XREADGROUP GROUP g c STREAMS x >",
    "EVAL redis.call('SET',KEYS[1],1)redis.call('SET',KEYS[2],1)return(redis.call('DEL',KEYS[1])) 2 k1 k2",
    "FLUSHDB",
    "GETEX k1",
    "SORT l",
    "BITFIELD k1 GET u8 0",
    "SWAPDB 0 1",
];

/// A random request of one client: a command, or several that belong together.
fn request(rng: &mut SmallRng, options: &str) -> Vec<Command> {
    let pick = |rng: &mut SmallRng| loop {
        let from = if rng.random_bool(0.6) { READS } else { WRITES };
        let line = from.choose(rng).copied().unwrap_or("PING");
        let is_rare = line == "FLUSHDB" && rng.random_bool(0.8);
        // The oracle tells clients of the writes of their own scripts, whatever NOLOOP says.
        let is_rare =
            is_rare || options.contains("NOLOOP") && line.starts_with("EVAL redis.call('SET'");
        if !is_rare && !has_other_messages(&words(line)) {
            return words(line);
        }
    };
    let mut commands = vec![pick(rng)];
    if rng.random_bool(0.1) {
        commands = (0..rng.random_range(1..4)).map(|_| pick(rng)).collect();
        commands.insert(0, words("MULTI"));
        commands.push(words("EXEC"));
    }
    if options.contains("OPTIN") && rng.random_bool(0.6) {
        commands.insert(0, words("CLIENT CACHING YES"));
    }
    commands
}

/// The messages before the next reply, and the reply.
fn next_reply(client: &mut Client) -> Result<(Vec<Value>, Value)> {
    let mut messages = Vec::new();
    loop {
        match client.read()? {
            message @ Value::Push(_) => messages.push(message),
            reply => return Ok((messages, reply)),
        }
    }
}

/// Sends the commands one by one, and compares replies and messages.
fn compare_replies(pair: &mut ClientPair, commands: &[Command]) -> Result<()> {
    for (at, command) in commands.iter().enumerate() {
        pair.subject.send(command)?;
        pair.oracle.send(command)?;
        let (mut messages, ours) = next_reply(&mut pair.subject)?;
        let (mut expected, theirs) = next_reply(&mut pair.oracle).context("the oracle")?;
        // The oracle delays this reply until the memory is free, so the message overtakes it.
        if command == &words("FLUSHDB") && theirs.text() == "OK" {
            messages.extend(pair.subject.drain("flushed")?);
            expected.extend(pair.oracle.drain("flushed")?);
        }
        if messages != expected {
            bail!("before the reply: got {messages:?}, want {expected:?}");
        }
        let begin = commands.iter().position(|it| it == &words("MULTI"));
        let want = match begin {
            Some(begin) if command == &words("EXEC") => {
                exec_mismatch(&commands[begin + 1..at], &ours, &theirs)
            }
            _ => mismatch(command, &ours, &theirs),
        };
        if let Some(want) = want {
            bail!("{}\n got {ours}\nwant {want}", shown(command));
        }
    }
    Ok(())
}

/// What both servers have sent to a connection until they answer a PING.
fn compare_messages(pair: &mut ClientPair, token: &str) -> Result<()> {
    let ours = pair.subject.drain(token)?;
    let theirs = pair.oracle.drain(token).context("the oracle")?;
    if ours != theirs {
        let list = |values: &[Value]| values.iter().map(Value::to_string).collect::<Vec<_>>();
        bail!("\n got {:?}\nwant {:?}", list(&ours), list(&theirs));
    }
    Ok(())
}

/// Connects a client in RESP2 whose messages go to a subscriber, and this subscriber.
fn redirected(servers: &ServerPair) -> Result<[ClientPair; 2]> {
    let mut client = servers.pair()?;
    let mut subscriber = servers.pair()?;
    let ends = [
        (&mut client.subject, &mut subscriber.subject),
        (&mut client.oracle, &mut subscriber.oracle),
    ];
    for (client, subscriber) in ends {
        let id = subscriber.say("CLIENT ID")?.integer().context("an id")?;
        subscriber.say("SUBSCRIBE __redis__:invalidate")?;
        client.expect(&format!("CLIENT TRACKING on REDIRECT {id}"), "+OK\r\n")?;
    }
    Ok([client, subscriber])
}

fn clients_get_the_messages_of_the_oracle(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let [client, mut subscriber] = redirected(&servers)?;
    let mut clients = vec![("a client in RESP2", client), ("a writer", servers.pair()?)];
    for options in RESP3_CLIENTS {
        let line = words(&format!("CLIENT TRACKING {options}"));
        if has_other_messages(&line) {
            continue;
        }
        let mut pair = servers.pair()?;
        pair.both(&words("HELLO 3"))?;
        pair.expect_same(&line)?;
        clients.push((options, pair));
    }
    let seed = setup
        .name()
        .bytes()
        .fold(3, |sum, byte| sum * 31 + u64::from(byte));
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut played = Vec::new();
    for at in 0..REQUESTS {
        let sender = rng.random_range(0..clients.len());
        let (options, pair) = &mut clients[sender];
        let commands = request(&mut rng, options);
        let lines: Vec<String> = commands.iter().map(|command| shown(command)).collect();
        played.push(format!("{options}> {}", lines.join("; ")));
        let history = || played[played.len().saturating_sub(12)..].join("\n");
        compare_replies(pair, &commands).with_context(history)?;
        for (options, pair) in &mut clients {
            let who = || format!("{}\nthe messages of: {options}", history());
            compare_messages(pair, &format!("t{at}")).with_context(who)?;
        }
        let who = || format!("{}\nthe messages of the subscriber", history());
        compare_messages(&mut subscriber, &format!("t{at}")).with_context(who)?;
    }
    Ok(())
}

/// The options are valid or not depending on those that the client has.
fn options_are_accepted_and_refused_as_by_the_oracle(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let present = ["off", "on", "on OPTIN", "on OPTOUT", "on BCAST PREFIX a"];
    let next = [
        "on",
        "on NOLOOP",
        "on OPTIN",
        "on OPTOUT",
        "on OPTIN OPTOUT",
        "on BCAST",
        "on BCAST OPTIN",
        "on BCAST OPTIN OPTOUT",
        "on BCAST OPTOUT PREFIX a",
        "on BCAST PREFIX b PREFIX c NOLOOP",
        "on BCAST PREFIX ab",
        "on BCAST PREFIX b PREFIX bc",
        "on PREFIX a",
        "on PREFIX",
        "on REDIRECT",
        "on REDIRECT x",
        "on REDIRECT 0",
        "on REDIRECT 9999999",
        "on nonsense",
        "off PREFIX a",
        "off nonsense",
        "nonsense",
        "nonsense REDIRECT 9999999",
    ];
    for resp in [2, 3] {
        for before in present {
            for after in next {
                let mut pair = servers.pair()?;
                pair.both(&words(&format!("HELLO {resp}")))?;
                let lines = [
                    format!("CLIENT TRACKING {before}"),
                    format!("CLIENT TRACKING {after}"),
                    "CLIENT TRACKINGINFO".to_owned(),
                    "CLIENT GETREDIR".to_owned(),
                    "CLIENT CACHING maybe".to_owned(),
                    "CLIENT CACHING no".to_owned(),
                    "CLIENT CACHING yes".to_owned(),
                    "CLIENT TRACKINGINFO".to_owned(),
                    "RESET".to_owned(),
                    "CLIENT TRACKINGINFO".to_owned(),
                ];
                for line in lines {
                    let context = || format!("RESP{resp}, {before}, then {after}");
                    pair.expect_same(&words(&line)).with_context(context)?;
                }
            }
        }
    }
    Ok(())
}

each_poller!(
    clients_get_the_messages_of_the_oracle,
    options_are_accepted_and_refused_as_by_the_oracle,
);
