//! Definitions of search reach all shards, and the commands that show them merge what the shards know.

use crate::life::dovetail;
use crate::search::{CREATE, await_all, fill, query, three_shards};
use anyhow::{Result, ensure};
use dovetail_tests::Client;
use dovetail_tests::deadline::until;
use dovetail_tests::value::Value;

const OK: &str = "+OK\r\n";

/// A conversation whose replies do not depend on where the documents are.
const COMMANDS: &[&str] = &[
    CREATE,
    "FT.CREATE bad SCHEMA x NOTHING",
    "FT.CREATE other PREFIX 1 other: SCHEMA t TEXT",
    "FT._CREATEIFNX other SCHEMA t TEXT",
    "FT._LIST",
    "FT.ALTER idx SCHEMA ADD n AS twin NUMERIC",
    "FT.ALTER idx SCHEMA ADD n AS twin NUMERIC",
    "FT.ALTER none SCHEMA ADD t TAG",
    "FT.ALIASADD nick other",
    "FT.ALIASADD nick idx",
    "FT.ALIASUPDATE nick idx",
    "FT.SYNUPDATE nick group odd uneven",
    "FT.SYNDUMP idx",
    "FT.SEARCH nick uneven\t@twin:[0\t20] SORTBY colour DESC LIMIT 0 0",
    "FT.SEARCH nick *=>[KNN\t9\t@v\t$to] PARAMS 2 to !! LIMIT 2 4 NOCONTENT DIALECT 2",
    "FT.SEARCH nick *=>[KNN\t9\t@v\t$to] PARAMS 2 to !! LIMIT 0 0 DIALECT 2",
    "FT.TAGVALS nick colour",
    "FT.TAGVALS nick n",
    "FT.DICTADD names oda evan",
    "FT.DICTADD names oda otto",
    "FT.DICTDEL names otto nobody",
    "FT.DICTDUMP names",
    "FT.SPELLCHECK idx odx\teven\tnumbr TERMS INCLUDE names FULLSCOREINFO",
    "FT.SPELLCHECK idx oda\tevn TERMS EXCLUDE names",
    "FT.SPELLCHECK idx odx TERMS INCLUDE none",
    "FT.ALIASDEL nick",
    "FT.ALIASDEL nick",
    "FT.SEARCH nick *",
    "FT.INFO nick",
    "FT.DROPINDEX other",
    "FT.DROPINDEX other",
    "FT.DROPINDEX idx DD",
    "FT._LIST",
    "DBSIZE",
];

#[test]
fn definitions_change_as_on_a_single_server() -> Result<()> {
    let cluster = three_shards()?;
    let single = dovetail()?.start()?;
    let mut one = single.client_resp3()?;
    one.expect(CREATE, OK)?;
    fill(|words| one.call(words))?;
    for (text, member) in COMMANDS.iter().zip(cluster.nodes.iter().cycle()) {
        let found = query(&mut member.server()?.client_resp3()?, text)?;
        let expected = query(&mut one, text)?;
        ensure!(found == expected, "{text}:\n{found}\nand not\n{expected}");
    }
    Ok(())
}

#[test]
fn a_drop_with_documents_takes_several_slices_on_the_coordinator() -> Result<()> {
    let cluster = three_shards()?;
    // The last node owns the slot of the tag `a`.
    let mut client = cluster.nodes[2].client()?;
    for number in 0..1000 {
        client.call(&["HSET", &format!("doc:{{a}}more{number}"), "n", "1"])?;
    }
    client.expect("FT.DROPINDEX idx DD", OK)?;
    for member in &cluster.nodes {
        member.client()?.expect("DBSIZE", ":0\r\n")?;
    }
    Ok(())
}

#[test]
fn a_change_that_a_shard_has_refused_is_completed_later() -> Result<()> {
    let cluster = three_shards()?;
    let mut client = cluster.nodes[0].client()?;
    let full = &cluster.nodes[1];
    let alter = "FT.ALTER idx SCHEMA ADD n AS twin NUMERIC";
    full.run("CONFIG SET maxmemory 1")?;
    for command in [alter, "FT.CREATE new SCHEMA t TEXT", "FT.ALIASADD nick idx"] {
        let reply = client.say(command)?.to_string();
        ensure!(
            reply.contains(&full.id()?) && reply.contains("OOM"),
            "{reply}"
        );
    }
    full.run("CONFIG SET maxmemory 0")?;
    let missing = full.client()?.say("FT.SYNDUMP new")?;
    ensure!(missing.is_error(), "{missing}");
    client.expect(alter, OK)?;
    let mut late = full.client()?;
    late.expect("FT.SEARCH new * LIMIT 0 0", "*1\r\n:90\r\n")?;
    client.expect("FT.SEARCH nick @twin:[0,9] LIMIT 0 0", "*1\r\n:10\r\n")?;
    late.expect("FT.SYNDUMP new", "*0\r\n")?;
    let info = client.say("FT.INFO nick")?.items().unwrap_or_default();
    let count = info.iter().skip_while(|it| it.text() != "num_docs").nth(1);
    ensure!(count.and_then(Value::integer) == Some(90), "{info:?}");
    Ok(())
}

#[test]
fn a_query_does_not_undo_a_drop() -> Result<()> {
    let cluster = three_shards()?;
    let mut client = cluster.nodes[0].client()?;
    client.expect("FT._SHARDDEL FT.DROPINDEX idx", OK)?;
    for member in &cluster.nodes {
        let reply = member.client()?.say("FT.SEARCH idx *")?;
        ensure!(reply.to_string().contains("no such index"), "{reply}");
    }
    client.expect("FT.DROPINDEX idx", OK)?;
    client.expect("FT._LIST", "*0\r\n")?;
    client.expect(CREATE, OK)?;
    await_all(&cluster)
}

#[test]
fn a_replica_gets_the_changes_and_copies_of_its_primary() -> Result<()> {
    let mut cluster = three_shards()?;
    let replica = cluster.add(&dovetail()?, Some(1))?;
    let mut client = cluster.nodes[0].client()?;
    for name in ["first", "second"] {
        client.expect(&format!("FT._SHARDADD FT.CREATE {name} SCHEMA t TAG"), OK)?;
    }
    // The primary takes one copy as a coordinator, and one as a shard.
    cluster.nodes[1].run("FT.SEARCH first * LIMIT 0 0")?;
    client.expect("FT.SEARCH second * LIMIT 0 0", "*1\r\n:90\r\n")?;
    client.expect("FT.ALIASADD nick idx", OK)?;
    let mut follower = cluster.nodes[replica].client()?;
    for name in ["first", "second", "nick"] {
        until("the replica has the name", || {
            let reply = follower.call(&["FT.SYNDUMP", name])?;
            Ok((!reply.is_error()).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn a_new_shard_gets_all_definitions_with_its_first_slots() -> Result<()> {
    let mut cluster = three_shards()?;
    let mut client = cluster.nodes[0].client()?;
    client.expect("FT.ALIASADD nick idx", OK)?;
    client.expect("FT.DICTADD names oda", ":1\r\n")?;
    let damaged = client.say("FT._SHARDCOPY u1 u0")?;
    ensure!(damaged.is_error(), "{damaged}");
    for moves_whole_slots in [true, false] {
        let new = cluster.add(&dovetail()?, None)?;
        let target = cluster.nodes[new].id()?;
        if moves_whole_slots {
            let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE {target}");
            until("the source knows the new node", || {
                Ok(cluster.nodes[0].run(&request).ok())
            })?;
            cluster.await_owner(0, new)?;
        } else {
            cluster.await_health()?;
            cluster.reshard(2, 1, new)?;
        }
        // Both commands look at this node only, so they copy nothing.
        let mut heir = cluster.nodes[new].client()?;
        until("the new shard has the index and its alias", || {
            Ok((!heir.say("FT.SYNDUMP nick")?.is_error()).then_some(()))
        })?;
        heir.expect("FT._SHARDADD FT.DICTADD names oda", ":0\r\n")?;
    }
    await_all(&cluster)
}

#[test]
fn the_coordinator_checks_the_rights_of_its_user() -> Result<()> {
    let mut cluster = three_shards()?;
    let without_slots = cluster.add(&dovetail()?, None)?;
    await_all(&cluster)?;
    for member in [&cluster.nodes[0], &cluster.nodes[without_slots]] {
        let mut client = member.client()?;
        client.expect("ACL SETUSER guest on nopass ~other:* +@all", OK)?;
        client.expect("AUTH guest any", OK)?;
        for command in ["FT.SEARCH idx *", "FT.INFO idx", "FT.AGGREGATE idx *"] {
            let reply = client.say(command)?.to_string();
            ensure!(reply.contains("NOPERM"), "{command}: {reply}");
        }
        for command in ["FT.DROPINDEX idx DD", "FT.CREATE all SCHEMA t TEXT"] {
            ensure!(client.say(command)?.is_error(), "{command}");
        }
        client.expect("FT._LIST", "*0\r\n")?;
        client.expect("ACL SETUSER guest -@admin +@search", OK)?;
        let reply = client.say("FT._SHARDADD FT.CREATE own PREFIX 1 other: SCHEMA t TAG")?;
        ensure!(reply.text().contains("PSYNC"), "{reply}");
    }
    await_all(&cluster)
}

fn ensure_refuses(client: &mut Client, command: &str, text: &str) -> Result<()> {
    let reply = client.say(command)?;
    ensure!(
        reply.is_error() && reply.text().contains(text),
        "{command}: {reply}"
    );
    Ok(())
}

#[test]
fn each_shard_checks_the_rules_of_the_client_against_its_own_definition() -> Result<()> {
    let cluster = three_shards()?;
    let [first, second, _] = &cluster.nodes[..] else {
        unreachable!("there are three shards")
    };
    first.run("FT._SHARDADD FT.CREATE two PREFIX 1 own: SCHEMA colour TAG")?;
    second.run("FT._SHARDADD FT.CREATE two PREFIX 1 doc: SCHEMA colour TAG")?;
    second.run("FT._SHARDADD FT.CREATE foreign PREFIX 1 doc: SCHEMA colour TAG")?;
    // Only the rules on the node of the client count.
    second.run("ACL SETUSER guest on nopass ~* +@all")?;
    first.run("ACL SETUSER guest on nopass ~own:* +@search +acl")?;
    let guest = &mut first.client()?;
    let keys = second.client()?.say("DBSIZE")?;
    guest.expect("AUTH guest any", OK)?;
    for command in [
        "FT.SEARCH two *",
        "FT.AGGREGATE two * LOAD *",
        "FT.TAGVALS two colour",
        "FT.SPELLCHECK two word",
        "FT.INFO two",
        "FT.ALTER two SCHEMA ADD n NUMERIC",
        "FT.SYNUPDATE two group word",
        "FT.ALIASADD nick two",
        "FT.DROPINDEX two DD",
        "FT.DICTADD names oda",
        "FT.DICTDUMP names",
    ] {
        ensure_refuses(guest, command, "NOPERM")?;
    }
    guest.expect("FT._LIST", "*1\r\n+two\r\n")?;
    guest.expect("FT.DICTADD own:names oda", ":1\r\n")?;

    // A user who may only read gets copies of a definition made, but deletes no documents.
    guest.expect("ACL SETUSER guest %R~doc:*", OK)?;
    guest.expect("FT.SEARCH foreign * LIMIT 0 0", "*1\r\n:90\r\n")?;
    ensure_refuses(guest, "FT.DROPINDEX two DD", "NOPERM")?;
    ensure!(second.client()?.say("DBSIZE")? == keys);
    Ok(())
}

#[test]
fn shards_with_different_definitions_give_an_error_until_they_agree() -> Result<()> {
    let cluster = three_shards()?;
    let client = &mut cluster.nodes[0].client()?;
    let second = &cluster.nodes[1];
    let other = "another definition";
    ensure_refuses(client, "FT._SHARDADD FT.CREATE idx SCHEMA t TAG", other)?;
    second.run("FT._SHARDADD FT.SYNUPDATE idx group odd uneven")?;
    ensure_refuses(client, "FT.SEARCH idx uneven", other)?;
    client.expect("FT.SYNUPDATE idx group odd uneven", OK)?;
    await_all(&cluster)?;

    // A change by an alias concerns the same index on all shards.
    client.expect("FT.CREATE more PREFIX 1 more: SCHEMA t TAG", OK)?;
    client.expect("FT.ALIASADD nick more", OK)?;
    second.run("FT._SHARDADD FT.ALIASUPDATE nick idx")?;
    client.expect("FT.DROPINDEX nick DD", OK)?;
    client.expect("FT._LIST", "*1\r\n+idx\r\n")?;
    await_all(&cluster)
}

#[test]
fn a_transaction_cannot_wait_for_other_nodes() -> Result<()> {
    let cluster = three_shards()?;
    let mut client = cluster.nodes[0].client()?;
    for command in ["FT.SEARCH idx *", "FT.DROPINDEX idx", "FT._LIST"] {
        client.expect("MULTI", OK)?;
        client.expect(command, "+QUEUED\r\n")?;
        let reply = client.say("EXEC")?.to_string();
        ensure!(reply.contains("needs other nodes"), "{command}: {reply}");
    }
    await_all(&cluster)
}
