//! Any node searches the documents of all shards, while slots move and primaries fail.

use crate::life::dovetail;
use crate::rig::Cluster;
use anyhow::{Result, ensure};
use dovetail_base::hash_slot::slot_of;
use dovetail_tests::Client;
use dovetail_tests::Node;
use dovetail_tests::certificates::Certificates;
use dovetail_tests::deadline::until;
use dovetail_tests::process::free_port;
use dovetail_tests::value::Value;

pub(crate) const CREATE: &str = "FT.CREATE idx PREFIX 1 doc: SCHEMA colour TAG n NUMERIC SORTABLE words TEXT \
                      v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
const DOCUMENTS: usize = 90;
/// Every third document is in the slot of the tag `a`, which the last of three primaries owns.
const SLOT: u16 = 15_495;
const SOURCE: usize = 2;
const ALL: &str = "FT.SEARCH idx * NOCONTENT SORTBY n LIMIT 0 1000";

/// Queries whose replies have only one correct order.
const QUERIES: &[&str] = &[
    ALL,
    "FT.SEARCH idx * LIMIT 0 0",
    "FT.SEARCH idx @colour:{red} SORTBY n DESC LIMIT 3 7 RETURN 2 n colour",
    "FT.SEARCH idx @n:[10,40] SORTBY n WITHSORTKEYS RETURN 1 words DIALECT 2",
    "FT.SEARCH idx odd SORTBY n LIMIT 40 10 NOCONTENT",
    "FT.SEARCH idx @colour:{black}",
    "FT.SEARCH idx *=>[KNN\t5\t@v\t$to\tAS\td] PARAMS 2 to !! SORTBY d RETURN 2 d n DIALECT 2",
    "FT.SEARCH idx @colour:{blue}=>[KNN\t4\t@v\t$to\tAS\td] PARAMS 2 to ~~ SORTBY n NOCONTENT DIALECT 2",
    "FT.AGGREGATE idx * GROUPBY 1 @colour REDUCE COUNT 0 AS count REDUCE AVG 1 @n AS mean SORTBY 2 @colour ASC",
    "FT.AGGREGATE idx even APPLY @n*2 AS twice FILTER @twice>20 SORTBY 2 @twice DESC LIMIT 2 5",
    "FT.SEARCH idx @missing:{red} DIALECT 2",
];

fn name_of(number: usize) -> String {
    match number % 3 {
        0 => format!("doc:{{a}}{number}"),
        _ => format!("doc:{number}"),
    }
}

/// Gives `write` the command for each document.
pub(crate) fn fill(mut write: impl FnMut(&[&str]) -> Result<Value>) -> Result<()> {
    for (number, letter) in (0..DOCUMENTS).zip('!'..) {
        let name = name_of(number);
        let n = number.to_string();
        let v = format!("{letter}!");
        let colour = ["red", "green", "blue", "white"][number % 4];
        let words = ["even number", "odd number"][number % 2];
        let fields = ["colour", colour, "n", &n, "words", words, "v", &v];
        write(&[&["HSET", &name], &fields[..]].concat())?;
    }
    Ok(())
}

/// Defines the index through the first node, and writes the documents.
fn prepare(cluster: &Cluster) -> Result<()> {
    cluster.nodes[0].run(CREATE)?;
    let mut client = cluster.client();
    fill(|words| client.call(words))?;
    await_all(cluster)
}

pub(crate) fn three_shards() -> Result<Cluster> {
    let cluster = Cluster::create(&vec![dovetail()?; 3], 0)?;
    prepare(&cluster)?;
    Ok(cluster)
}

/// Sends a query. Spaces separate its words, and a tab is a space inside a word.
pub(crate) fn query(client: &mut Client, text: &str) -> Result<Value> {
    let words = text.split(' ').map(|word| word.replace('\t', " "));
    client.call(&words.collect::<Vec<_>>())
}

/// Whether a reply to [`ALL`] has each document once; false for an error. Any other result fails.
fn is_whole(reply: &Value) -> Result<bool> {
    let names = (0..DOCUMENTS).map(|number| Value::bulk(&name_of(number)));
    let count = Value::Integer(DOCUMENTS.try_into()?);
    let expected = Some([count].into_iter().chain(names).collect());
    ensure!(reply.is_error() || reply.items() == expected, "{reply}");
    Ok(!reply.is_error())
}

fn finds_all(member: &Node) -> Result<bool> {
    is_whole(&member.client()?.say(ALL)?)
}

/// Waits until each running node finds all documents. Until then, it must answer with errors.
pub(crate) fn await_all(cluster: &Cluster) -> Result<()> {
    for member in cluster.running() {
        let what = format!("the node at port {} finds all documents", member.port());
        until(&what, || Ok(finds_all(member)?.then_some(())))?;
    }
    Ok(())
}

#[test]
fn the_shards_accept_the_search_timeout_of_their_coordinator() -> Result<()> {
    let cluster = three_shards()?;
    let mut client = cluster.nodes[0].client()?;
    let hybrid = "FT.HYBRID idx SEARCH odd VSIM @v !!";

    client.expect("CONFIG SET search-timeout 600000", "+OK\r\n")?;
    for request in [ALL, "FT.AGGREGATE idx * LOAD 1 n", hybrid] {
        for option in ["", " TIMEOUT 0"] {
            let reply = client.say(&format!("{request}{option}"))?;
            ensure!(!reply.is_error(), "{request}{option}: {reply}");
        }
    }
    Ok(())
}

#[test]
fn each_node_answers_as_a_single_server_does() -> Result<()> {
    let mut cluster = three_shards()?;
    cluster.add(&dovetail()?, Some(1))?;
    await_all(&cluster)?;
    let single = dovetail()?.start()?;
    let mut client = single.client()?;
    client.expect(CREATE, "+OK\r\n")?;
    fill(|words| client.call(words))?;
    for member in &cluster.nodes {
        let resp3 = (single.client_resp3()?, member.server()?.client_resp3()?);
        for (mut one, mut node) in [(single.client()?, member.client()?), resp3] {
            for (place, text) in QUERIES.iter().enumerate() {
                let expected = query(&mut one, text)?;
                let found = query(&mut node, text)?;
                let is_last = place + 1 == QUERIES.len();
                ensure!(expected.is_error() == is_last, "{text}: {expected}");
                ensure!(found == expected, "{text}:\n{found}\nand not\n{expected}");
            }
        }
    }
    Ok(())
}

#[test]
fn all_shards_search_the_index_that_a_name_means_on_the_coordinator() -> Result<()> {
    let cluster = three_shards()?;
    let first = &cluster.nodes[0];
    let second = &cluster.nodes[1];
    let count = "FT.SEARCH nick * LIMIT 0 0";
    first.run("FT.CREATE other PREFIX 1 other: SCHEMA t TEXT")?;
    first.run("FT.ALIASADD nick idx")?;
    first.run("FT._SHARDADD FT.ALIASUPDATE nick other")?;
    first.client()?.expect(count, "*1\r\n:0\r\n")?;
    second.client()?.expect(count, "*1\r\n:90\r\n")?;
    Ok(())
}

#[test]
fn nodes_that_all_coordinate_at_once_answer_in_order_and_reuse_their_connections() -> Result<()> {
    let cluster = three_shards()?;
    let members = cluster.nodes.iter().cycle().take(12);
    let mut clients = members.map(Node::client).collect::<Result<Vec<_>>>()?;
    for client in &mut clients {
        client.send_raw(format!("{ALL}\r\nPING\r\n").repeat(20).as_bytes())?;
    }
    // These two leave while their requests are under way.
    clients.truncate(10);
    for client in &mut clients {
        for pair in client.read_many(40)?.chunks(2) {
            ensure!(is_whole(&pair[0])? && pair[1].text() == "PONG", "{pair:?}");
        }
    }
    let list = cluster.nodes[0].run("CLIENT LIST")?.text();
    ensure!(list.lines().count() < 30, "{list}");
    cluster.nodes[0].run("CLIENT KILL TYPE normal")?;
    ensure!(finds_all(&cluster.nodes[1])?);
    Ok(())
}

#[test]
fn an_index_outlives_a_restart_and_a_failover_and_a_dead_shard_is_an_error() -> Result<()> {
    let mut cluster = three_shards()?;
    cluster.nodes[1].kill()?;
    ensure!(!finds_all(&cluster.nodes[0])?);
    cluster.nodes[1].restart()?;
    await_all(&cluster)?;

    let replica = cluster.add(&dovetail()?, Some(SOURCE))?;
    let id = cluster.nodes[replica].id()?;
    until("the voters know the replica", || {
        let primary = cluster.nodes[SOURCE].id()?;
        let mut are_known = true;
        for member in &cluster.nodes {
            let replicas = member.client()?.call(&["CLUSTER", "REPLICAS", &primary])?;
            are_known &= replicas.to_string().contains(&id);
        }
        Ok(are_known.then_some(()))
    })?;
    cluster.nodes[SOURCE].kill()?;
    await_all(&cluster)?;
    cluster.await_owner(SLOT, replica)
}

#[test]
fn a_shard_that_has_loaded_its_data_answers_only_when_all_are_indexed() -> Result<()> {
    const MANY: i64 = 20_000;
    let cluster = three_shards()?;
    let fill = "for n = 1, ARGV[1] do redis.call('HSET', KEYS[1] .. n, 'colour', 'grey') end";
    let mut client = cluster.nodes[SOURCE].client()?;
    client.call(&["EVAL", fill, "1", "doc:{a}:", &MANY.to_string()])?;
    // A load begins the scan anew, and the next request follows at once.
    let count = "FT.SEARCH idx @colour:{grey} LIMIT 0 0";
    client.send_raw(format!("DEBUG RELOAD\r\n{count}\r\n").as_bytes())?;
    let all = Some(vec![Value::Integer(MANY)]);
    let replies = client.read_many(2)?;
    ensure!(replies[0].text() == "OK", "{replies:?}");
    ensure!(
        replies[1].is_error() || replies[1].items() == all,
        "{replies:?}"
    );
    Ok(())
}

#[test]
fn a_search_fails_when_the_bus_gives_up_on_a_silent_shard() -> Result<()> {
    let mut cluster = three_shards()?;
    cluster.nodes[1].pause()?;
    let mut waiting = cluster.nodes[0].client()?;
    let mut killed = cluster.nodes[0].client()?;
    let id = killed.say("CLIENT ID")?.integer().unwrap_or_default();
    for client in [&mut killed, &mut waiting] {
        client.send_raw(format!("{ALL}\r\n").as_bytes())?;
    }
    cluster.nodes[0].run(&format!("CLIENT KILL ID {id}"))?;
    ensure!(!is_whole(&waiting.read()?)?);
    cluster.nodes[1].resume()?;
    await_all(&cluster)
}

#[test]
fn each_document_is_found_once_while_whole_slots_move_to_a_new_node() -> Result<()> {
    let mut cluster = three_shards()?;
    let new = cluster.add(&dovetail()?, None)?;
    let target = cluster.nodes[new].id()?;
    // The second move goes to a node that is a shard already.
    for (range, slot) in [("11000 14999", 11_000), ("15000 15999", SLOT)] {
        let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {range} NODE {target}");
        until("the source knows the new node", || {
            Ok(cluster.nodes[SOURCE].run(&request).ok())
        })?;
        until("the slots have moved", || {
            for member in &cluster.nodes {
                finds_all(member)?;
            }
            Ok((cluster.owner_of(slot)? == new).then_some(()))
        })?;
        await_all(&cluster)?;
    }
    Ok(())
}

#[test]
fn each_document_is_found_once_while_slots_move_key_by_key_to_a_new_node() -> Result<()> {
    let mut cluster = three_shards()?;
    let new = cluster.add(&dovetail()?, None)?;
    let source = &cluster.nodes[SOURCE];
    let target = &cluster.nodes[new];
    let from = source.id()?;
    let to = target.id()?;
    let mut others = (0..DOCUMENTS).map(|number| slot_of(name_of(number).as_bytes()));
    let first = others.find(|slot| *slot > 11_000 && *slot != SLOT);
    for slot in [first.unwrap_or_default(), SLOT] {
        target.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {from}"))?;
        until("the source knows the new node", || {
            let request = format!("CLUSTER SETSLOT {slot} MIGRATING {to}");
            Ok(source.run(&request).ok())
        })?;
        let mut client = source.client()?;
        let list = format!("CLUSTER GETKEYSINSLOT {slot} 1000");
        for key in client.say(&list)?.items().unwrap_or_default() {
            let port = target.port();
            let key = key.text();
            source.run(&format!("MIGRATE 127.0.0.1 {port} {key} 0 20000"))?;
        }
        // The source refuses while the slot is open, also if the target is a shard already.
        ensure!(!finds_all(&cluster.nodes[0])?);
        for member in [target, source] {
            member.run(&format!("CLUSTER SETSLOT {slot} NODE {to}"))?;
        }
        await_all(&cluster)?;
    }
    Ok(())
}

#[test]
fn nodes_log_in_to_each_other_with_tls_and_the_present_password() -> Result<()> {
    let certificates = Certificates::new()?;
    let protected = || {
        let launch = certificates.serve(dovetail()?, free_port()?);
        let launch = launch.option("tls-cluster", "yes");
        anyhow::Ok(launch.option("tls-replication", "yes"))
    };
    let cluster = Cluster::create(&[protected()?, protected()?, protected()?], 0)?;
    prepare(&cluster)?;
    for member in &cluster.nodes {
        member.run("ACL SETUSER node on >secret +@all ~* &*")?;
        member.run("ACL SETUSER default -ft._shard")?;
    }
    let first = &cluster.nodes[0];
    ensure!(!finds_all(first)?);
    first.run("CONFIG SET masteruser node masterauth secret")?;
    ensure!(finds_all(first)?);
    first.run("CONFIG SET masterauth wrong")?;
    let reply = first.client()?.say(ALL)?;
    ensure!(reply.text().contains("WRONGPASS"), "{reply}");
    cluster.nodes[1].run("CLIENT KILL TYPE normal")?;
    cluster.nodes[1].run("CONFIG SET requirepass secret")?;
    let reply = cluster.nodes[2].client()?.say("FT._LIST")?;
    ensure!(reply.text().contains("set masterauth"), "{reply}");
    Ok(())
}
