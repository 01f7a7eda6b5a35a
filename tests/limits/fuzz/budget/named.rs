//! Each guard by itself: what it refuses under small limits, that a refusal changes nothing, and what it must allow.

use super::{SMALL, Scale, load, start};
use anyhow::{Result, ensure};
use dovetail_engine::command::Group;
use dovetail_tests::setup::subject;
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Launch, until};

const SCALE: Scale = Scale {
    long: 20_000,
    ..SMALL
};

/// Requests for the data of [`load`]. `(x)*` stands for 1,000 times `x`, and `~` for a space inside an argument.
type Table = &'static [(Group, &'static [&'static str])];

const REFUSED: Table = &[
    (
        Group::String,
        &[
            "SETRANGE new 100000000 a",
            "SETRANGE long 100000000 a",
            "SETBIT long 800000000 1",
            "BITFIELD new SET u8 800000000 1",
            "BITOP OR new( long)*",
        ],
    ),
    (
        Group::Hash,
        &[
            "HGETEX long PERSIST FIELDS 1000( 1)*",
            "HSCAN long 0 MATCH *(a)*b",
            "HRANDFIELD many -50000",
        ],
    ),
    (
        Group::Set,
        &[
            "SUNIONSTORE new( many)*",
            "SINTERCARD 1000( many)*",
            "SSCAN long 0 MATCH *(a)*b",
        ],
    ),
    (
        Group::SortedSet,
        &["ZUNIONSTORE new 1000( many)*", "ZSCAN long 0 MATCH *(a)*b"],
    ),
    (
        Group::Geo,
        &["GEOSEARCHSTORE new many BYPOLYGON 3000( 0 0 3 0 2 3)*"],
    ),
    (Group::Hyperloglog, &["PFMERGE new( many)*"]),
    (
        Group::Stream,
        &[
            "XREAD STREAMS( many)*( 0)*",
            "XCLAIM long 1 2 0( 1)*",
            "XREADGROUP GROUP 1 1 STREAMS( odd)*( 0)*",
        ],
    ),
    (
        Group::Generic,
        &[
            "KEYS *(a)*b",
            "SCAN 0 MATCH *(a)*b COUNT 10000",
            "SORT odd BY * ALPHA STORE new",
            "SORT many( GET #)* STORE new",
            "COMMAND DOCS( client)*",
            "CONFIG GET *[(b)*]",
            "CONFIG GET( *z)*",
        ],
    ),
    (
        Group::Json,
        &[
            "JSON.GET long $[(0,)*0]",
            "JSON.GET many INDENT (~)* $",
            "JSON.MGET( many)* $..b",
            "JSON.RESP long $[(0,)*0]",
            "JSON.SET many $[*].a \"(aaaaaaaaaa)*\"",
            "JSON.MSET( many $..a 1)*",
            // Each write multiplies the matches of the next one.
            "JSON.MSET odd $..[?@==1] [(1,)*1] odd $..[?@==1] [(1,)*1] odd $..[?@==1] 2",
        ],
    ),
    (Group::Bloom, &["BF.MEXISTS odd( 1)*", "BF.MADD odd( a)*"]),
    (
        Group::CountMin,
        &[
            "CMS.INCRBY long( a 1)*",
            "CMS.QUERY long( a)*",
            "CMS.MERGE many 1000( many)*",
        ],
    ),
    (
        Group::TopK,
        &[
            "TOPK.COUNT long( a)*",
            "TOPK.ADD long( b)*",
            "TOPK.RESERVE new 1000000",
        ],
    ),
    (Group::Tdigest, &["TDIGEST.MERGE new 1000( many)*"]),
    (
        Group::TimeSeries,
        &[
            "TS.MADD( odd 1000 2)*",
            "TS.RANGE many - + AGGREGATION sum 1 EMPTY",
            "TS.RANGE many - + AGGREGATION (sum,)*sum 1000000",
            "TS.NRANGE 1000( many)* - +",
            "TS.MGET FILTER( a=1)*",
            "TS.MRANGE - + SELECTED_LABELS (aaaaaaaaaaaaaaaaaaaa)* FILTER a=1",
        ],
    ),
    (
        Group::Module,
        &[
            "VADD new REDUCE 1000 VALUES 1000( 1)* a",
            "VSIM many ELE 1 TRUTH FILTER (.a==0~or~)*1",
        ],
    ),
];

const ALLOWED: Table = &[
    (
        Group::String,
        &["LCS many long", "SETBIT long 100 1", "MSET( a 1)*"],
    ),
    (
        Group::Hash,
        &[
            "HGETALL long",
            "HMGET long 1 1",
            "HSCAN many 0 MATCH *1* COUNT 10000",
        ],
    ),
    (
        Group::Set,
        &[
            "SUNIONSTORE new many long odd many a b",
            "SRANDMEMBER many 100000",
        ],
    ),
    (
        Group::Stream,
        &[
            "XRANGE many - +",
            "XREAD STREAMS many long odd a b 0 0 0 0 0",
        ],
    ),
    (
        Group::Generic,
        &[
            "KEYS *1*",
            "SORT many BY a* GET # GET b*",
            "COMMAND DOCS",
            "COMMAND INFO set get",
            "CONFIG GET * *max* port",
        ],
    ),
    (
        Group::Json,
        &[
            "JSON.GET many $..* $[*].a",
            "JSON.GET many INDENT ~~ $",
            "JSON.MGET many long odd $..b",
            "JSON.NUMINCRBY many $..a 1",
            "JSON.MSET many $..a 1 many $..a 2",
        ],
    ),
    (Group::Bloom, &["BF.MADD many( a)*"]),
    (
        Group::Cuckoo,
        &["CF.INSERT new ITEMS( a)*", "CF.MEXISTS new( a)*"],
    ),
    (
        Group::TopK,
        &[
            "TOPK.ADD many( a)*",
            "TOPK.INCRBY many( b 1000)*",
            "TOPK.QUERY many( a)*",
            "TOPK.COUNT many( a)*",
        ],
    ),
    (Group::Tdigest, &["TDIGEST.CDF many( 1)*"]),
    (
        Group::CountMin,
        &["CMS.INCRBY many( a 1)*", "CMS.MERGE many 2 many many"],
    ),
    (
        Group::TimeSeries,
        &[
            "TS.MRANGE - + FILTER a=1",
            "TS.ADD long 1000 2",
            "TS.MADD( long 1000 2)*",
            "TS.RANGE many - + AGGREGATION sum 1000 EMPTY",
        ],
    ),
    (
        Group::Module,
        &[
            "VSIM many ELE 1 TRUTH FILTER .a>1~and~.a<9",
            "VSIM many ELE 1 TRUTH FILTER .a~in~[(0,)*1]",
        ],
    ),
];

fn send(client: &mut Client, template: &str) -> Result<Value> {
    let mut line = template.to_owned();
    while let Some((before, rest)) = line.split_once('(')
        && let Some((part, after)) = rest.split_once(")*")
    {
        line = [before, &part.repeat(1000), after].concat();
    }
    let args: Vec<_> = line.split(' ').map(|it| it.replace('~', " ")).collect();
    client.call(&args)
}

#[test]
fn a_command_over_its_budget_gets_an_error_and_changes_nothing() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    let mut wrong = Vec::new();
    for (group, requests) in REFUSED {
        load(&mut client, *group, SCALE)?;
        let digest = client.say("DEBUG DIGEST")?;
        for request in *requests {
            let reply = send(&mut client, request)?;
            if !reply.is_error() || !reply.text().contains("command-max-") {
                wrong.push(format!("{request}: {:.100}", reply.to_string()));
            }
        }
        if client.say("DEBUG DIGEST")? != digest {
            wrong.push(format!("the data of {group:?} have changed"));
        }
    }
    ensure!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}

#[test]
fn a_few_passes_over_the_input_are_allowed_whatever_the_limits() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    let mut wrong = Vec::new();
    for (group, requests) in ALLOWED {
        client.say("CONFIG SET command-max-steps 0 command-max-memory 0")?;
        load(&mut client, *group, SCALE)?;
        client.say("CONFIG SET command-max-steps 1000 command-max-memory 10000")?;
        for request in *requests {
            let reply = send(&mut client, request)?.to_string();
            if reply.contains("ERR") {
                wrong.push(format!("{request}: {reply:.100}"));
            }
        }
    }
    ensure!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}

#[test]
fn a_table_is_not_created_far_beyond_maxmemory() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    for request in [
        "BF.RESERVE new 0.01 100000000",
        "CF.RESERVE new 100000000",
        "CMS.INITBYDIM new 25000000 1",
        "TOPK.RESERVE new 1 12500000 1 0.9",
    ] {
        let reply = client.say(request)?;
        ensure!(reply.text().contains("maxmemory"), "{request}: {reply}");
    }
    client.expect("DBSIZE", ":0\r\n")?;
    client.expect("CMS.INITBYDIM new 2500000 1", "+OK\r\n")
}

#[test]
fn a_compressed_payload_is_not_restored_far_beyond_maxmemory() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    client.say("SETRANGE k 8000000 a")?;
    let payload = client.say("DUMP k")?;
    let restore = [
        b"RESTORE",
        &b"k"[..],
        b"0",
        payload.bytes().unwrap_or_default(),
    ];
    client.say("DEL k")?;
    leave_free(&mut client, 2 << 20)?;
    let reply = client.call(&restore)?;
    ensure!(
        reply.text().starts_with("OOM the command would add"),
        "{reply}"
    );
    client.say("CONFIG SET maxmemory 100mb")?;
    ensure!(client.call(&restore)? == Value::ok());
    Ok(())
}

#[test]
fn a_script_cannot_take_much_more_than_its_budget() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    // Nothing is free.
    client.say("CONFIG SET maxmemory 1")?;
    let table = "local~s,t=string.rep('a',100000),{}~for~i=1,100~do~t[i]=s~end~";
    for script in [
        "return~#string.rep('a',10000000)",
        "return~#table.concat(t)",
        "return~#cjson.encode(t)",
        "return~#cmsgpack.pack(t)",
        "return~redis.call('sadd','k',unpack(t))",
        "return~t",
        "local~u={}~for~i=1,16~do~u={u,u}~end~return~u",
    ] {
        let reply = send(&mut client, &format!("EVAL {table}{script} 0"))?;
        let is_refused = ["command-max-", "too large"].map(|it| reply.text().contains(it));
        ensure!(
            is_refused.contains(&true),
            "{script}: {:.100}",
            reply.to_string()
        );
    }
    // It may use what is free, and hold a value that it reads. Its garbage does not count.
    client.say("CONFIG SET maxmemory 48mb")?;
    client.call(&["SET", "k", &"a".repeat(8 << 20)])?;
    let copied_twice = send(&mut client, "EVAL return~#string.rep('a',30000000) 0")?;
    ensure!(copied_twice.is_error(), "{copied_twice}");
    for (script, expected) in [
        ("return~#string.rep('a',10000000)", 10_000_000),
        ("return~#redis.call('get','k')", 8 << 20),
        (
            "for~i=1,200~do~local~s=string.rep('a',100000+i)~end~return~1",
            1,
        ),
    ] {
        let reply = send(&mut client, &format!("EVAL {script} 0"))?;
        ensure!(reply.integer() == Some(expected), "{script}: {reply}");
    }
    Ok(())
}

#[test]
fn a_script_cannot_multiply_a_string_in_the_log_or_in_a_library() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    let script = format!(
        "local s=string.rep('a',1000) redis.log(redis.LOG_WARNING{})",
        ",s".repeat(200)
    );
    client.call(&["EVAL", &script, "0"])?;
    until("the log has the truncated line", || {
        Ok(server.log().contains("aaa...").then_some(()))
    })?;
    let library = format!(
        "#!lua name=l\nlocal s='{}' for i=1,100 do \
         redis.register_function{{function_name='f'..i,callback=function() end,description=s}} end",
        "a".repeat(100_000)
    );
    let reply = client.call(&["FUNCTION", "LOAD", &library])?;
    ensure!(reply.text().contains("not enough memory"), "{reply}");
    Ok(())
}

#[test]
fn a_sample_of_a_million_draws_is_within_the_default_budget() -> Result<()> {
    let server = Launch::new(&subject()?).start()?;
    let mut client = server.client()?;
    client.expect("SADD dice 1 2 3 4 5 6", ":6\r\n")?;
    let draws = client.say("SRANDMEMBER dice -1000000")?;
    ensure!(draws.elements().len() == 1_000_000);
    Ok(())
}

#[test]
fn all_pending_entries_of_a_usual_consumer_can_be_listed() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    load(&mut client, Group::Stream, SCALE)?;
    send(&mut client, "XREADGROUP GROUP 1 worker STREAMS many >")?;
    client.expect("CONFIG SET command-max-steps 1000", "+OK\r\n")?;
    ensure!(!client.say("XINFO STREAM many FULL COUNT 0")?.is_error());
    Ok(())
}

#[test]
fn a_long_consumer_name_is_not_repeated_beyond_the_budget() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    load(&mut client, Group::Stream, SCALE)?;
    send(&mut client, "XREADGROUP GROUP 1 (cccc)* STREAMS many >")?;
    for request in ["XINFO STREAM many FULL COUNT 0", "XPENDING many 1 - + 1000"] {
        let reply = client.say(request)?;
        ensure!(
            reply.is_error() && reply.text().contains("command-max-"),
            "{request}"
        );
    }
    ensure!(!client.say("XINFO STREAM odd FULL COUNT 0")?.is_error());
    // The AOF would get the name with each entry.
    client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
    client.await_info("the AOF is written", |info| {
        Ok(info.number("aof_rewrite_in_progress")? + info.number("aof_rewrite_scheduled")? == 0)
    })?;
    for request in [
        "XREADGROUP GROUP 1 (cccc)* STREAMS many 0",
        "XCLAIM many 1 (cccc)* 0( 1)* JUSTID",
        "XAUTOCLAIM many 1 (cccc)* 0 0 COUNT 1000",
    ] {
        let reply = send(&mut client, request)?;
        ensure!(
            reply.is_error() && reply.text().contains("command-max-"),
            "{request}"
        );
    }
    ensure!(
        !send(
            &mut client,
            "XREADGROUP GROUP 1 (cccc)* COUNT 10 STREAMS many 0"
        )?
        .is_error()
    );
    Ok(())
}

#[test]
fn sort_does_not_store_far_beyond_maxmemory() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    client.say("SETRANGE pad1 4000 a")?;
    send(&mut client, "RPUSH list( 1)*")?;
    // All data count as the input of SORT, so only the limit on growth refuses it.
    client.say("SETRANGE other 4000000 a")?;
    leave_free(&mut client, 1 << 20)?;
    let reply = client.say("SORT list GET pad* STORE new")?;
    ensure!(
        reply.text().starts_with("OOM the command would add"),
        "{reply}"
    );
    client.expect("EXISTS new", ":0\r\n")?;
    client.say("CONFIG SET maxmemory 100mb")?;
    client.expect("SORT list GET pad* STORE new", ":1000\r\n")
}

#[test]
fn a_costly_pattern_is_not_stored() -> Result<()> {
    let server = start(SCALE)?;
    let mut client = server.client()?;
    let pattern = format!("*{}", "a".repeat(257));
    for start in [
        "PSUBSCRIBE a* ",
        "ACL SETUSER u ~",
        "ACL SETUSER u %R~",
        "ACL SETUSER u &",
    ] {
        let reply = client.say(&format!("{start}{pattern}"))?;
        ensure!(
            reply.text().contains("more than 256 bytes"),
            "{start}: {reply}"
        );
    }
    client.expect("PUBSUB NUMPAT", ":0\r\n")
}

#[test]
fn a_replica_gets_exactly_the_items_that_the_budget_has_paid_for() -> Result<()> {
    let primary = start(SCALE)?;
    let replica = start(SCALE)?;
    let mut writer = primary.client()?;
    let mut reader = replica.client()?;
    // The replica could pay for nothing, if its limits applied.
    reader.say("CONFIG SET command-max-steps 1 command-max-memory 1")?;
    writer.say("CONFIG SET repl-diskless-sync-delay 0")?;
    reader.say(&format!("REPLICAOF 127.0.0.1 {}", primary.port()))?;
    let items: String = (0..1000).map(|n| format!(" a{n}")).collect();
    for (group, command) in [
        (Group::Bloom, "BF.INSERT new CAPACITY 1 EXPANSION 1 ITEMS"),
        (Group::Cuckoo, "CF.INSERT long ITEMS"),
    ] {
        load(&mut writer, group, SCALE)?;
        await_replica(&mut writer)?;
        let replies = writer.say(&format!("{command}{items}{items}"))?.items();
        let last = replies.as_ref().and_then(|it| it[1..].last());
        ensure!(
            last.is_some_and(|it| it.text().contains("command-max-steps")),
            "{command}: {last:?}"
        );
        await_replica(&mut writer)?;
        ensure!(
            writer.say("DEBUG DIGEST")? == reader.say("DEBUG DIGEST")?,
            "{command}"
        );
    }
    Ok(())
}

/// Sets `maxmemory` to `bytes` more than the server uses.
fn leave_free(client: &mut Client, bytes: u64) -> Result<()> {
    let limit = client.info_of("memory")?.number("used_memory")? + bytes;
    client.expect(&format!("CONFIG SET maxmemory {limit}"), "+OK\r\n")
}

fn await_replica(primary: &mut Client) -> Result<()> {
    until("the replica has all writes", || {
        Ok((primary.say("WAIT 1 100")?.integer() == Some(1)).then_some(()))
    })
}
