//! A test dataset with all types and encodings, and commands that change it in all ways.

use std::io::{self, Write};

use anyhow::{Context, Result, ensure};

use crate::client::Client;
use crate::oracle::{NewerServer, launch_redis7};
use crate::process::{Launch, Server};
use crate::setup::is_long;
use crate::value::{Value, shown};

/// The words of a command.
pub type Args = Vec<Vec<u8>>;

/// An expiry time in the far future.
pub const FAR_DEADLINE: &str = "33177117420000";

/// A value that compresses well.
pub const COMPRESSIBLE: &str = "round and round and round and round and round and round";

/// A command of these words.
#[must_use]
pub fn command(words: &[&str]) -> Args {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

/// A command that begins with `head`, followed by the words of `word(0)` to `word(count - 1)`.
pub fn many(head: &[&str], count: u32, word: impl Fn(u32) -> Vec<Vec<u8>>) -> Args {
    let mut words = command(head);
    words.extend((0..count).flat_map(word));
    words
}

/// Makes words that consist of `prefix` and a number.
pub fn numbered(prefix: &'static str) -> impl Fn(u32) -> Vec<Vec<u8>> {
    move |n| vec![format!("{prefix}{n}").into_bytes()]
}

fn multiples(n: u32) -> Vec<Vec<u8>> {
    vec![(n * 3).to_string().into_bytes()]
}

fn scored(n: u32) -> Vec<Vec<u8>> {
    let score = f64::from(n) * 1.1 - 100.0;
    vec![score.to_string().into_bytes(), format!("m{n}").into_bytes()]
}

fn paired(n: u32) -> Vec<Vec<u8>> {
    vec![
        format!("field-{n}").into_bytes(),
        (n * 12_345).to_string().into_bytes(),
    ]
}

fn strings() -> Vec<Args> {
    let bytes: Vec<u8> = (0..=255).collect();
    let long: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    let mut all = vec![
        command(&["SET", "empty", ""]),
        command(&["SET", "", "a key without a name"]),
        command(&["SET", "word", "value"]),
        command(&["SET", "packable", &COMPRESSIBLE.repeat(40)]),
        command(&["SET", "later", "v", "PXAT", FAR_DEADLINE]),
        vec![b"SET".to_vec(), b"long".to_vec(), long],
        vec![b"SET".to_vec(), bytes.clone(), bytes],
        command(&["APPEND", "edited", "part"]),
        command(&["APPEND", "edited", "s"]),
    ];
    for number in [
        "0",
        "-1",
        "127",
        "-129",
        "40000",
        "-2147483648",
        "2147483648",
        "007",
        "-0",
    ] {
        all.push(command(&["SET", &format!("number {number}"), number]));
    }
    all
}

fn collections() -> Vec<Args> {
    vec![
        many(&["RPUSH", "list"], 20, numbered("element")),
        many(&["RPUSH", "long list"], 3000, numbered("element")),
        many(&["RPUSH", "bulky list"], 6, |n| {
            vec![vec![b'a'; 5000 * n as usize]]
        }),
        many(&["HSET", "hash"], 10, paired),
        many(&["HSET", "big hash"], 700, paired),
        command(&["HSET", "wide hash", "f", &"v".repeat(100)]),
        many(&["SADD", "ints"], 100, multiples),
        many(&["SADD", "many ints"], 600, multiples),
        command(&["SADD", "wide ints", "1", "-70000", "9223372036854775807"]),
        many(&["SADD", "set"], 10, numbered("member")),
        many(&["SADD", "big set"], 300, numbered("member")),
        command(&["SADD", "wide set", "1", &"m".repeat(100)]),
        many(&["ZADD", "zset"], 20, scored),
        many(&["ZADD", "big zset"], 300, scored),
        command(&[
            "ZADD", "ends", "-inf", "a", "inf", "b", "0", "c", "1e10", "d", "0.1", "e",
        ]),
        command(&["PEXPIREAT", "big zset", FAR_DEADLINE]),
        command(&["PEXPIREAT", "list", FAR_DEADLINE]),
    ]
}

/// Streams: with several nodes, with deleted entries, and without entries; with groups that have entries pending.
#[must_use]
pub fn streams() -> Vec<Args> {
    let mut all: Vec<Args> = [
        "XADD stream 1-1 a 1 b 2",
        "XADD stream 1-2 a 3 b 4",
        "XADD stream 5-0 z q",
        "XADD stream 6-0 a x b y",
        "XGROUP CREATE stream readers 0",
        "XREADGROUP GROUP readers alice COUNT 2 STREAMS stream >",
        "XREADGROUP GROUP readers bob COUNT 1 STREAMS stream >",
        "XDEL stream 1-2",
        "XGROUP CREATE stream idle $",
        "XGROUP CREATECONSUMER stream idle carol",
        "XGROUP CREATE without-entries readers $ MKSTREAM",
    ]
    .iter()
    .map(|words| command(&words.split(' ').collect::<Vec<_>>()))
    .collect();
    for n in 0..250_u32 {
        let id = format!("{}-1", 1000 + n * n);
        let value = (n * 7919).to_string();
        all.push(command(&[
            "XADD",
            "long stream",
            &id,
            "sensor",
            "s1",
            "value",
            &value,
        ]));
    }
    all
}

/// Makes the stream `s` with three entries that are pending in the group `g`. The consumer `c` has released two of
/// them.
///
/// # Errors
/// When a command fails.
pub fn release_entries(client: &mut Client) -> Result<()> {
    let all = [
        "XADD s 1-1 a 1",
        "XADD s 1-2 a 2",
        "XADD s 1-3 a 3",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        "XNACK s g FAIL IDS 2 1-3 1-1",
    ];
    run(
        client,
        &all.map(|line| command(&line.split(' ').collect::<Vec<_>>())),
    )
}

/// Checks that the entries of [`release_entries`] are still released. For Dovetail and Redis 8.8 only.
///
/// # Errors
/// When they are not.
pub fn ensure_released(client: &mut Client) -> Result<()> {
    let entry = |id: &str| format!("*4\r\n$3\r\n{id}\r\n$0\r\n\r\n:-1\r\n:1\r\n");
    let reply = format!("*2\r\n{}{}", entry("1-1"), entry("1-3"));
    client.expect("XPENDING s g IDLE 100000000 - + 10", &reply)
}

/// A library with the functions `name` and `other_name`.
#[must_use]
pub fn library(name: &str) -> String {
    format!(
        "#!lua name={name}\n\
         redis.register_function('{name}', function(keys, args) return redis.call('SET', keys[1], args[1]) end)\n\
         redis.register_function{{function_name='other_{name}', flags={{'no-writes'}}, description='it only reads', \
         callback=function(keys) return redis.call('GET', keys[1]) end}}"
    )
}

/// Creates keys of all types and encodings in three databases, and two libraries of functions.
///
/// # Errors
/// When a command fails.
pub fn fill(client: &mut Client) -> Result<()> {
    let mut all = strings();
    all.extend(collections());
    all.extend(streams());
    all.extend([
        command(&["SELECT", "9"]),
        command(&["SET", "elsewhere", "1"]),
        command(&["SELECT", "15"]),
        many(&["HSET", "hash"], 3, paired),
        command(&["SELECT", "0"]),
        command(&["FUNCTION", "LOAD", "REPLACE", &library("kept")]),
        command(&["FUNCTION", "LOAD", "REPLACE", &library("removed")]),
    ]);
    run(client, &all)
}

/// Sends entries with idempotent ids, and deletes the first one. Returns the replies: all the same when it is called
/// again, as long as the server remembers the ids.
///
/// # Errors
/// When a command fails.
pub fn send_entries(client: &mut Client) -> Result<Vec<Value>> {
    let entries = [
        "XADD sent IDMP p first * a 1",
        "XADD sent IDMP p 2 * a 1",
        "XADD sent IDMP q 2 * a 1",
        "XADD sent IDMPAUTO p MAXLEN ~ 1000 * a 1 b 2",
    ];
    let mut ids = Vec::new();
    for entry in entries {
        let id = client.say(entry)?;
        ensure!(!id.is_error(), "{entry}: {id}");
        ids.push(id);
    }
    client.call(&[b"XDEL", &b"sent"[..], ids[0].bytes().context("an id")?])?;
    Ok(ids)
}

/// Commands that change the dataset. Most of them are logged as other commands than those that were sent.
const CHANGES: &[&str] = &[
    "SETEX k:setex 100000 v",
    "PSETEX k:psetex 100000000 v",
    "SET k:ex v EX 100000",
    "SET k:nx v PX 100000000 NX",
    "SET k:keep v EX 100000",
    "SET k:keep w KEEPTTL",
    "GETSET k:getset v",
    "SET k:getdel v",
    "GETDEL k:getdel",
    "SET k:getex v",
    "GETEX k:getex EX 100000",
    "SET k:persist v EX 100000",
    "GETEX k:persist PERSIST",
    "SET k:past v",
    "PEXPIREAT k:past 1",
    "SET k:float 10.5",
    "INCRBYFLOAT k:float 0.1",
    "INCRBY k:counter 7",
    "DECR k:counter",
    "SETRANGE k:range 5 hello",
    "HINCRBY hash new2 5",
    "HDEL hash field-0 field-1",
    "EXPIRE hash 100000",
    "SADD k:pop a b c d e f g h",
    "SPOP k:pop",
    "SPOP k:pop 3",
    "SADD k:gone a b",
    "SPOP k:gone 5",
    "SMOVE set k:other-set member0",
    "SADD k:moved 1 2 3",
    "SINTERSTORE k:inter ints k:moved",
    "RPUSH k:list a b c d e f",
    "LMPOP 2 k:none k:list LEFT COUNT 2",
    "LMOVE k:list k:other LEFT RIGHT",
    "RPOPLPUSH k:list k:other",
    "LINSERT k:other BEFORE f x",
    "ZADD k:z 1 a 2 b 3 c 4 d 2.5 e",
    "ZINCRBY k:z 0.1 a",
    "ZPOPMIN k:z",
    "ZMPOP 1 k:z MAX COUNT 2",
    "ZRANGESTORE k:stored zset 0 9",
    "ZADD k:z 5 f",
    "SORT k:list ALPHA STORE k:sorted",
    "XADD k:stream * a 1",
    "XADD k:stream * a 2",
    "XADD k:stream MAXLEN ~ 1 * a 3",
    "XGROUP CREATE k:stream g 0",
    "XREADGROUP GROUP g c COUNT 2 STREAMS k:stream >",
    "XAUTOCLAIM k:stream g d 0 0 COUNT 1",
    "XTRIM k:stream MAXLEN 2",
    "RENAME k:float k:renamed",
    "COPY hash k:copied",
    "MOVE k:range 3",
    "SWAPDB 9 10",
    "PERSIST later",
    "MULTI",
    "SET k:multi 1",
    "INCR k:multi",
    "SELECT 2",
    "SET k:second db",
    "SELECT 0",
    "EXEC",
    "MULTI",
    "SET k:single 1",
    "EXEC",
    "MULTI",
    "GET k:single",
    "EXEC",
];

/// Changes the keys of `fill` with all kinds of commands.
///
/// # Errors
/// When a command fails.
pub fn change(server: &Server) -> Result<()> {
    let mut client = server.client()?;
    let words: Vec<Args> = CHANGES
        .iter()
        .map(|words| command(&words.split(' ').collect::<Vec<_>>()))
        .collect();
    run(&mut client, &words)?;
    // Redis 8 logs this as a command with field expiry, which older servers do not know.
    let info = client.info_of("server")?;
    if info.get("server_name") == Some("dovetail") || !info.text("redis_version")?.starts_with("8.")
    {
        run(
            &mut client,
            &[command(&["HINCRBYFLOAT", "hash", "new", "3.25"])],
        )?;
    }
    let script = "redis.call('SET', KEYS[1], 1) redis.call('INCR', KEYS[1]) \
                  return redis.call('SPOP', KEYS[2])";
    run(
        &mut client,
        &[command(&["EVAL", script, "2", "k:script", "k:pop"])],
    )?;
    let payload = client.call(&["DUMP", "big hash"])?;
    let payload = payload.bytes().context("a payload")?.to_vec();
    let mut restore = command(&["RESTORE", "k:restored", "100000000"]);
    restore.push(payload);
    run(&mut client, &[restore])?;
    change_libraries(&mut client)?;
    serve_blocked(server, &mut client)
}

/// Changes the libraries of `fill` with all commands that do so, and calls a function.
fn change_libraries(client: &mut Client) -> Result<()> {
    let payload = client.call(&["FUNCTION", "DUMP"])?;
    let payload = payload.bytes().context("a payload")?.to_vec();
    let mut restore = command(&["FUNCTION", "RESTORE"]);
    restore.push(payload);
    let added = library("added");
    let changed = format!("{} -- changed", library("kept"));
    run(
        client,
        &[
            command(&["FUNCTION", "FLUSH"]),
            restore,
            command(&["FUNCTION", "LOAD", &added]),
            command(&["FUNCTION", "LOAD", "REPLACE", &changed]),
            command(&["FUNCTION", "DELETE", "removed"]),
            command(&["FCALL", "kept", "1", "k:function", "v"]),
        ],
    )
}

/// Serves blocked clients.
fn serve_blocked(server: &Server, client: &mut Client) -> Result<()> {
    for (wait, push) in [
        ("BLPOP k:wait 0", "RPUSH k:wait a b c"),
        ("BLMOVE k:source k:target LEFT LEFT 0", "RPUSH k:source a"),
        (
            "BLMPOP 0 1 k:several RIGHT COUNT 2",
            "RPUSH k:several a b c",
        ),
        ("BZPOPMIN k:scores 0", "ZADD k:scores 1 a 2 b"),
    ] {
        let mut waiting = server.client()?;
        waiting.send(&wait.split(' ').collect::<Vec<_>>())?;
        client.await_field("blocked_clients", "1")?;
        let reply = client.say(push)?;
        ensure!(!reply.is_error(), "{push}: {reply}");
        let reply = waiting.read()?;
        ensure!(!reply.is_error(), "{wait}: {reply}");
    }
    Ok(())
}

fn run(client: &mut Client, commands: &[Args]) -> Result<()> {
    for words in commands {
        let reply = client.call(words)?;
        let failed = reply.is_error() || reply.is_null() && words[0] == b"EXEC";
        ensure!(!failed, "{}: {reply}", shown(&words[..words.len().min(4)]));
    }
    Ok(())
}

/// The reference servers: Redis 7.0, and the newer ones that are installed. Missing ones are reported on
/// standard error, which bypasses the captured output of tests, so that `cargo x test` can show them. A long
/// run needs all of them.
///
/// # Errors
/// When a required server is missing.
pub fn reference_servers() -> Result<Vec<(&'static str, Launch)>> {
    let mut all = vec![("redis 7.0", launch_redis7()?)];
    for (name, peer) in [
        ("redis 8.0", NewerServer::Redis8),
        ("valkey 9.1", NewerServer::Valkey9),
    ] {
        match peer.launch() {
            Ok(launch) => all.push((name, launch)),
            Err(error) if is_long() => return Err(error),
            Err(error) => writeln!(io::stderr(), "left out: {name}, for {error}")?,
        }
    }
    Ok(all)
}
