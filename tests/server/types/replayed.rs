//! Redis propagates some commands for which Dovetail gives a client an error. In an AOF, they keep the effect that they had.

use anyhow::{Result, ensure};
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::generate::words;
use dovetail_tests::process::TempDir;
use dovetail_tests::replicas::{await_same_offset, quick_replication, start_chain};
use dovetail_tests::value::request;
use dovetail_tests::{Setup, one_poller};

one_poller! {
    a_command_that_a_client_may_not_send_keeps_its_effect_in_an_aof,
    a_replica_gets_the_effect_that_a_command_has_for_a_client,
}

/// Commands, and then a command with the integer that it returns. A client gets an error for the last of the first ones.
const CASES: [(&str, &str, i64); 12] = [
    (
        "TS.ADD comma 1 21,5",
        "EVAL return(redis.call('TS.GET','comma')[2].ok*1) 0",
        21,
    ),
    ("TS.INCRBY endless inf TIMESTAMP 1", "EXISTS endless", 1),
    ("TS.CREATE typo RETENSION 5", "EXISTS typo", 1),
    (
        "TS.CREATE label LABELS retention 5",
        "EVAL return(redis.call('TS.INFO','label')[10]) 0",
        5,
    ),
    (
        "TS.CREATE raw RETENTION 10; TS.CREATE sum; TS.CREATERULE raw sum AGGREGATION sum 100; TS.CREATE avg; \
         TS.CREATERULE raw avg AGGREGATION avg 100; TS.MADD raw 1 1 raw 95 2 raw 100 1; TS.ADD raw 94 4",
        "EVAL return(redis.call('TS.GET','sum')[2].ok*1) 0",
        6,
    ),
    ("BF.RESERVE bloom 0.1 10 UNKNOWN", "EXISTS bloom", 1),
    ("BF.INSERT short CAP 10 I a", "BF.EXISTS short a", 1),
    (
        "BF.RESERVE full 0.001 1 NONSCALING; BF.ADD full a; BF.ADD full b",
        "BF.CARD full",
        1,
    ),
    ("CF.RESERVE cuckoo 10 UNKNOWN 1", "EXISTS cuckoo", 1),
    ("CF.INSERT brief I a", "CF.COUNT brief a", 1),
    (
        "TDIGEST.CREATE digest; TDIGEST.MERGE merged 1 digest other OVERRIDE",
        "EXISTS merged",
        1,
    ),
    (
        "ARSET ring 0 a b c d e; ARDEL ring 2; ARRING ring 4 f",
        "ARCOUNT ring",
        3,
    ),
];

fn a_command_that_a_client_may_not_send_keeps_its_effect_in_an_aof(setup: &Setup) -> Result<()> {
    let lines = CASES.iter().flat_map(|case| case.0.split("; "));
    let aof: Vec<u8> = lines.flat_map(|line| request(&words(line))).collect();
    let dir = TempDir::new()?;
    std::fs::write(dir.path().join("appendonly.aof"), aof)?;
    // None of them may count as failed, or a replica of Redis would need a full resync for it.
    let launch = setup
        .launch()
        .option("appendonly", "yes")
        .option("propagation-error-behavior", "panic");
    let server = start_in_dir(&launch, dir)?;

    let mut client = server.client()?;
    for (lines, question, answer) in CASES {
        let reply = client.say(question)?;
        ensure!(reply.integer() == Some(answer), "{lines}: {reply}");
    }

    client.expect("FLUSHALL", "+OK\r\n")?;
    for (lines, ..) in CASES {
        let replies = client.pipeline(&lines.split("; ").map(words).collect::<Vec<_>>())?;
        let first_error = replies.iter().position(|reply| reply.is_error());
        ensure!(
            first_error == Some(replies.len() - 1),
            "{lines}: {replies:?}"
        );
    }
    Ok(())
}

fn a_replica_gets_the_effect_that_a_command_has_for_a_client(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let servers = start_chain(&[launch.clone(), launch])?;
    let mut primary = servers[0].client()?;
    for line in [
        "TS.ADD added 1 1 LABELS format uncompressed IGNORE 5 1 ON_DUPLICATE LAST",
        "TS.CREATE named RETENTION 7 LABELS retention 1d",
        "TS.CREATE altered",
        "TS.ALTER altered LABELS a b IGNORE 5 1 RETENTION 7",
        "TDIGEST.CREATE digest",
        "PEXPIREAT digest 9999999999999",
        "TDIGEST.MERGE digest 1 digest",
        "FT.SUGADD names lamp 0 PAYLOAD new",
        "FT.SUGADD names lantern 5 PAYLOAD old",
        "FT.SUGADD names lantern -0",
    ] {
        let reply = primary.say(line)?;
        ensure!(!reply.is_error(), "{line}: {reply}");
    }

    await_same_offset(&[&servers[0], &servers[1]])?;
    let mut replica = servers[1].client()?;
    ensure!(primary.say("DEBUG DIGEST")? == replica.say("DEBUG DIGEST")?);
    replica.expect("PEXPIRETIME digest", ":9999999999999\r\n")
}
