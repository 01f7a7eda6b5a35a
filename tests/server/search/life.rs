//! An index agrees with the keys after everything that can happen to them, and to their server.

use crate::{await_index, named};
use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{aof_folder, await_no_child, manifest, start_in_dir};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::{Client, Node, Replicated, Server, Setup, Value, one_poller, until};
use std::fs;
use std::ops::Range;

one_poller! {
    commands_that_only_describe_an_index_are_neither_reads_nor_writes,
    each_way_to_change_a_key_reaches_the_index,
    changes_are_visible_inside_transactions_and_scripts,
    expired_keys_and_fields_leave_the_index,
    evicted_keys_leave_the_index,
    a_flush_of_database_0_drops_the_indexes,
    an_index_follows_a_swap_of_databases,
    definitions_outlast_a_snapshot,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    definitions_outlast_a_kill_with_any_log,
    a_replica_has_the_indexes_and_keeps_them_when_it_is_promoted,
    a_full_resync_replaces_the_indexes,
    a_temporary_index_ends_on_replicas_and_in_the_log_too,
    cold_values_are_indexed_and_returned,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    dropping_an_unfinished_index_deletes_all_its_documents,
    users_need_the_category_and_the_keys,
    a_user_cannot_hide_the_alias_of_a_foreign_index,
    one_document_cannot_use_up_the_memory_of_a_query,
    all_cursors_share_one_limit_of_memory,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    long_searches_keep_their_place_and_may_lose_their_client,
}

pub(crate) const OK: &str = "+OK\r\n";
pub(crate) const CREATE: &str = "FT.CREATE i PREFIX 1 doc: SCHEMA color TAG n NUMERIC title TEXT";
/// Returns the number of documents, and the keys of the red ones.
const READ_KEYS: &str = "local all, red = 0, {}
    for _, key in ipairs(redis.call('KEYS', 'doc:*')) do
        if redis.call('TYPE', key).ok == 'hash' then
            all = all + 1
            if redis.call('HGET', key, 'color') == 'red' then table.insert(red, key) end
        end
    end
    return {all, unpack(red)}";

/// Runs commands that must not fail.
pub(crate) fn must(client: &mut Client, commands: &[&str]) -> Result<()> {
    for command in commands {
        let reply = client.say(command)?;
        ensure!(!reply.is_error(), "{command}: {reply}");
    }
    Ok(())
}

/// Writes documents; those with even numbers are red.
pub(crate) fn fill(client: &mut Client, numbers: Range<usize>) -> Result<()> {
    let write = |n: usize| {
        let color = ["red", "blue"][n % 2];
        let line = format!("HSET doc:{n} color {color} n {n} title car");
        line.split(' ').map(str::to_owned).collect()
    };
    let commands: Vec<Vec<String>> = numbers.map(write).collect();
    for batch in commands.chunks(500) {
        ensure!(!client.pipeline(batch)?.iter().any(Value::is_error));
    }
    Ok(())
}

/// A client of `server`, which gets the index `i` and 20 documents.
fn indexed(server: &Server) -> Result<Client> {
    let mut client = server.client()?;
    client.expect(CREATE, OK)?;
    fill(&mut client, 0..20)?;
    await_index(&mut client, "i")?;
    Ok(client)
}

/// The number at the beginning of a reply, and the sorted keys after it.
fn count_and_keys(reply: &Value) -> Result<(i64, Vec<String>)> {
    let items = reply.items().with_context(|| reply.to_string())?;
    let mut keys: Vec<String> = items[1..].iter().map(Value::text).collect();
    keys.sort_unstable();
    Ok((items[0].integer().context("a count")?, keys))
}

/// The number of documents in the index, counted by the index alone.
pub(crate) fn documents(client: &mut Client) -> Result<i64> {
    let count = named(&client.say("FT.INFO i")?, "num_docs")?;
    count
        .integer()
        .map_or_else(|| Ok(count.text().parse()?), Ok)
}

/// Checks that the index `i` says what the keys say. Returns the number of red documents.
fn ensure_exact(client: &mut Client) -> Result<usize> {
    await_index(client, "i")?;
    let in_index = documents(client)?;
    let (total, found) =
        count_and_keys(&client.say("FT.SEARCH i @color:{red} NOCONTENT LIMIT 0 5000")?)?;
    let (all, red) = count_and_keys(&client.call(&["EVAL_RO", READ_KEYS, "0"])?)?;
    ensure!(found == red, "found {found:?} instead of {red:?}");
    ensure!((in_index, total) == (all, i64::try_from(red.len())?));
    Ok(red.len())
}

/// Adds all that is defined beside the keys to the index `i`.
fn define_more(client: &mut Client) -> Result<()> {
    must(
        client,
        &[
            "FT.ALTER i SCHEMA ADD size NUMERIC",
            "FT.ALIASADD other i",
            "FT.SYNUPDATE i group car auto",
            "FT.DICTADD words hello",
            "HSET doc:big color green size 9 title car",
        ],
    )
}

/// Checks that `server` has what [`define_more`] has added, and this many red documents.
fn ensure_defined(server: &Server, red: usize) -> Result<()> {
    let mut client = server.client()?;
    ensure!(ensure_exact(&mut client)? == red);
    let big = "*2\r\n:1\r\n$7\r\ndoc:big\r\n";
    let found = client.call(&["FT.SEARCH", "other", "auto @size:[9 9]", "NOCONTENT"])?;
    ensure!(found.encode() == big.as_bytes(), "{found}");
    client.expect("FT.DICTDUMP words", "*1\r\n$5\r\nhello\r\n")?;
    let told = client.say("INFO modules")?.text() + &server.log();
    let is_carried = told.contains("carried_block") || told.contains("Kept unchanged");
    ensure!(!is_carried && !told.contains("modules for"), "{told}");
    Ok(())
}

fn each_way_to_change_a_key_reaches_the_index(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let other = setup.start()?;
    let mut client = indexed(&server)?;
    let migrate = format!("MIGRATE 127.0.0.1 {} doc:18 0 20000", other.port());
    for (command, red) in [
        ("HSET doc:1 color red", 11),
        ("HDEL doc:1 color", 10),
        ("HDEL doc:0 color n title", 9),
        ("DEL doc:2", 8),
        ("UNLINK doc:4", 7),
        ("SET doc:6 text", 6),
        ("RENAME doc:8 elsewhere", 5),
        ("RENAME elsewhere doc:3", 6),
        ("RENAME doc:5 doc:10", 5),
        ("COPY doc:3 doc:copy", 6),
        ("MOVE doc:12 1", 5),
        ("EXPIRE doc:14 -1", 4),
        ("HPEXPIREAT doc:16 1 FIELDS 1 color", 3),
        (&migrate, 2),
    ] {
        must(&mut client, &[command])?;
        ensure!(
            ensure_exact(&mut client).context(command.to_owned())? == red,
            "{command}"
        );
    }
    let dump = client.say("DUMP doc:copy")?;
    client.call(&[
        b"RESTORE".as_slice(),
        b"doc:new",
        b"0",
        dump.bytes().context("a dump")?,
    ])?;
    must(
        &mut client,
        &[
            "SELECT 1",
            "HSET doc:far color red",
            "MOVE doc:12 0",
            "SELECT 0",
        ],
    )?;
    ensure!(ensure_exact(&mut client)? == 4);
    Ok(())
}

fn changes_are_visible_inside_transactions_and_scripts(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = indexed(&server)?;
    let count = "FT.SEARCH i @color:{red} LIMIT 0 0";
    must(
        &mut client,
        &["MULTI", "DEL doc:0", count, "HSET doc:1 color red", count],
    )?;
    client.expect("EXEC", "*4\r\n:1\r\n*1\r\n:9\r\n:0\r\n*1\r\n:10\r\n")?;
    let script = "redis.call('HSET', 'doc:3', 'color', 'red')
        return redis.call('FT.SEARCH', 'i', '@color:{red}', 'LIMIT', 0, 0)[1]";
    ensure!(client.call(&["EVAL", script, "0"])? == Value::Integer(11));
    Ok(())
}

fn expired_keys_and_fields_leave_the_index(setup: &Setup) -> Result<()> {
    for cycle in ["ordered", "sampled"] {
        let server = setup.launch().option("expiry-cycle", cycle).start()?;
        let mut client = indexed(&server)?;
        let fields = [
            "HPEXPIRE doc:2 5 FIELDS 1 color",
            "HPEXPIRE doc:4 5 FIELDS 3 color n title",
        ];
        must(&mut client, &["PEXPIRE doc:0 5", fields[0], fields[1]])?;
        client.await_field("expired_keys", "1")?;
        client.await_field("expired_subkeys", "4")?;
        ensure!(ensure_exact(&mut client)? == 7);
        must(
            &mut client,
            &["DEBUG SET-ACTIVE-EXPIRE 0", "PEXPIRE doc:6 1"],
        )?;
        until("a lookup finds the key expired", || {
            Ok((client.say("EXISTS doc:6")? == Value::Integer(0)).then_some(()))
        })?;
        ensure!(ensure_exact(&mut client)? == 6);
    }
    Ok(())
}

fn evicted_keys_leave_the_index(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = indexed(&server)?;
    for n in 0..8 {
        client.expect(&format!("EXPIRE doc:{n} 100000"), ":1\r\n")?;
    }
    client.expect("CONFIG SET maxmemory-policy volatile-lru maxmemory 1", OK)?;
    until("eight keys are evicted", || {
        client.say("SET refused value")?;
        Ok((client.info()?.number("evicted_keys")? == 8).then_some(()))
    })?;
    client.expect("FT.SEARCH i @color:{red} LIMIT 0 0", "*1\r\n:6\r\n")?;
    ensure!(
        client
            .say("FT.CREATE j SCHEMA t TEXT")?
            .text()
            .starts_with("OOM")
    );
    client.expect("CONFIG SET maxmemory 0", OK)?;
    ensure!(ensure_exact(&mut client)? == 6);
    Ok(())
}

fn a_flush_of_database_0_drops_the_indexes(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    for flush in ["FLUSHDB", "FLUSHALL ASYNC"] {
        let mut client = indexed(&server)?;
        must(&mut client, &["SELECT 1", "FLUSHDB", "SELECT 0"])?;
        ensure!(ensure_exact(&mut client)? == 10);
        client.expect(flush, OK)?;
        client.expect("FT._LIST", "*0\r\n")?;
        client.expect("DEBUG RELOAD", OK)?;
        client.expect("FT._LIST", "*0\r\n")?;
    }
    Ok(())
}

fn an_index_follows_a_swap_of_databases(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = indexed(&server)?;
    must(
        &mut client,
        &["SELECT 1", "HSET doc:far color red", "SELECT 0"],
    )?;
    for (swap, red) in [("SWAPDB 0 1", 1), ("SWAPDB 1 2", 1), ("SWAPDB 2 0", 10)] {
        client.expect(swap, OK)?;
        ensure!(ensure_exact(&mut client)? == red, "{swap}");
    }
    Ok(())
}

fn definitions_outlast_a_snapshot(setup: &Setup) -> Result<()> {
    for way in ["fork", "slices"] {
        let launch = setup.launch().option("snapshot-method", way);
        let server = launch.start()?;
        let mut client = indexed(&server)?;
        define_more(&mut client)?;
        client.expect("DEBUG RELOAD", OK)?;
        ensure_defined(&server, 10)?;
        must(&mut client, &["DEL doc:0", "BGSAVE"])?;
        await_no_child(&mut client)?;
        ensure_defined(&start_in_dir(&launch, server.into_dir())?, 9)?;
    }
    Ok(())
}

fn definitions_outlast_a_kill_with_any_log(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = setup.launch().option("appendonly", "yes");
        let launch = launch.option("aof-use-rdb-preamble", preamble);
        let server = launch.start()?;
        define_more(&mut indexed(&server)?)?;
        // `into_dir` kills the process with SIGKILL.
        let server = start_in_dir(&launch, server.into_dir())?;
        ensure_defined(&server, 10)?;
        let mut client = server.client()?;
        must(&mut client, &["BGREWRITEAOF", "DEL doc:0"])?;
        await_no_child(&mut client)?;
        let base = aof_folder(server.dir()).join(&manifest(server.dir())?[0].0);
        let is_snapshot = fs::read(base)?.starts_with(b"REDIS");
        // Some stores for cold values allow no base file of commands.
        ensure!(is_snapshot == (preamble == "yes") || server.log().contains("despite"));
        let server = start_in_dir(&launch, server.into_dir())?;
        ensure_defined(&server, 9)?;
        server.client()?.expect("FT.DROPINDEX i DD", OK)?;
        let server = start_in_dir(&launch, server.into_dir())?;
        server.client()?.expect("FT._LIST", "*0\r\n")?;
        server.client()?.expect("DBSIZE", ":0\r\n")?;
    }
    Ok(())
}

fn a_replica_has_the_indexes_and_keeps_them_when_it_is_promoted(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let primary = launch.start()?;
    let replica = launch.start()?;
    let mut client = indexed(&primary)?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    await_same_offset(&[&primary, &replica])?;
    must(
        &mut client,
        &["CLIENT KILL TYPE replica", "PEXPIRE doc:0 1"],
    )?;
    define_more(&mut client)?;
    client.await_field("expired_keys", "1")?;
    client.await_field("sync_partial_ok", "1")?;
    await_same_offset(&[&primary, &replica])?;
    ensure_defined(&replica, 9)?;
    ensure_defined(&primary, 9)?;
    ensure!(client.info()?.number("sync_full")? == 1);
    client.expect("FT.DEL i doc:2", ":1\r\n")?;
    await_same_offset(&[&primary, &replica])?;
    let mut client = replica.client()?;
    client.expect("EXISTS doc:2", ":0\r\n")?;
    ensure!(client.say("FT.DROPINDEX i")?.text().starts_with("READONLY"));
    must(&mut client, &["REPLICAOF NO ONE", "DEL doc:4"])?;
    ensure_defined(&replica, 7)
}

fn a_full_resync_replaces_the_indexes(setup: &Setup) -> Result<()> {
    let launch = || quick_replication(setup.launch());
    let primary = launch().start()?;
    define_more(&mut indexed(&primary)?)?;
    for load in ["disabled", "swapdb"] {
        let replica = launch().option("repl-diskless-load", load).start()?;
        let mut client = indexed(&replica)?;
        must(
            &mut client,
            &["FT.CREATE old SCHEMA t TEXT", "HSET doc:old color red"],
        )?;
        replicate_from(&replica, primary.port())?;
        await_replication(&replica)?;
        ensure_defined(&replica, 10)?;
        ensure!(client.say("FT.INFO old")?.is_error());
    }
    Ok(())
}

fn a_temporary_index_ends_on_replicas_and_in_the_log_too(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let mut group = Replicated::start(&launch, 1)?;
    let mut client = group.primary.client()?;
    let create = "FT.CREATE i PREFIX 1 doc: TEMPORARY 1 SCHEMA color TAG";
    must(
        &mut client,
        &["HSET doc:0 color red", "SET other 1", create],
    )?;
    let is_gone = |server: &Node| {
        let mut client = server.client()?;
        let is_empty = client.say("FT._LIST")? == Value::Array(Vec::new());
        anyhow::Ok(is_empty && client.say("DBSIZE")? == Value::Integer(1))
    };
    until("the index ends", || {
        Ok(is_gone(&group.primary)?.then_some(()))
    })?;
    group.await_ready()?;
    ensure!(is_gone(&group.replicas[0])?);
    group.primary.restart()?;
    ensure!(is_gone(&group.primary)?);
    Ok(())
}

fn cold_values_are_indexed_and_returned(setup: &Setup) -> Result<()> {
    let launch = setup
        .launch()
        .option("tiered-store", "log")
        .option("tiered-spill-all", "yes")
        .option("tiered-min-value-size", "0")
        .option("appendonly", "yes");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    fill(&mut client, 0..200)?;
    client.expect(CREATE, OK)?;
    define_more(&mut client)?;
    must(
        &mut client,
        &["RENAME doc:0 doc:moved", "EXPIRE doc:2 100000", "DEL doc:4"],
    )?;
    let check = |server: &Server| {
        ensure_defined(server, 99)?;
        let first = "FT.SEARCH i @color:{red} SORTBY n RETURN 1 title LIMIT 0 1";
        let moved = "*3\r\n:99\r\n$9\r\ndoc:moved\r\n*2\r\n$5\r\ntitle\r\n$3\r\ncar\r\n";
        server.client()?.expect(first, moved)
    };
    check(&server)?;
    client.send(&["SHUTDOWN"])?;
    ensure!(server.wait_exit()? == 0);
    check(&start_in_dir(&launch, server.into_dir())?)
}

fn users_need_the_category_and_the_keys(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut admin = indexed(&server)?;
    for (rules, may_search, may_define) in [
        ("+@search ~*", true, true),
        ("+@read %R~doc:*", true, false),
        ("+@all -@search ~*", false, false),
        ("+@read ~other:*", false, false),
        ("+@search ~other:* (+exists ~doc:*)", false, false),
    ] {
        admin.expect(&format!("ACL SETUSER u reset on nopass {rules}"), OK)?;
        let mut client = server.client()?;
        client.expect("AUTH u any", OK)?;
        for (command, may) in [
            ("FT.SEARCH i *", may_search),
            ("FT.ALIASUPDATE a i", may_define),
        ] {
            let reply = client.say(command)?;
            let is_refused = reply.text().starts_with("NOPERM");
            ensure!(
                is_refused != may && reply.is_error() != may,
                "{rules}: {command}: {reply}"
            );
        }
    }
    Ok(())
}

fn commands_that_only_describe_an_index_are_neither_reads_nor_writes(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let mut names_in = |category: &str| -> Result<Vec<String>> {
        let reply = client.say(&format!("ACL CAT {category}"))?;
        Ok(reply.elements().iter().map(Value::text).collect())
    };
    let (reads, writes) = (names_in("read")?, names_in("write")?);

    let mut others = names_in("search")?;
    others.retain(|name| !reads.contains(name) && !writes.contains(name));
    others.sort();
    let expected = "ft._aliaslist ft._list ft._shard ft.aliaslist ft.config ft.dictdump ft.explain ft.explaincli \
                    ft.info ft.spellcheck ft.syndump";
    ensure!(others.join(" ") == expected, "{others:?}");
    Ok(())
}

fn dropping_an_unfinished_index_deletes_all_its_documents(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    fill(&mut client, 0..3000)?;
    let commands = [CREATE, "FT.DROPINDEX i DD"];
    let commands = commands.map(|it| it.split(' ').map(str::to_owned).collect::<Vec<_>>());
    ensure!(!client.pipeline(&commands)?.iter().any(Value::is_error));
    client.expect("DBSIZE", ":0\r\n")
}

fn a_user_cannot_hide_the_alias_of_a_foreign_index(setup: &Setup) -> Result<()> {
    const HIDE: &str = "FT.CREATE a PREFIX 1 mine: SCHEMA title TEXT";
    let server = setup.start()?;
    let mut admin = indexed(&server)?;
    let mut client = server.client()?;
    admin.expect("FT.ALIASADD a i", OK)?;
    admin.expect("ACL SETUSER u on nopass +@search ~mine:*", OK)?;
    client.expect("AUTH u any", OK)?;
    ensure!(client.say(HIDE)?.text().starts_with("NOPERM"));
    admin.expect(HIDE, OK)
}

fn one_document_cannot_use_up_the_memory_of_a_query(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("command-max-steps", "2500000")
        .start()?;
    let mut client = indexed(&server)?;
    client.call(&["HSET", "doc:0", "title", &"go ".repeat(100_000)])?;
    let phrase = |words| format!("\"{}\"", "go ".repeat(words));
    let reply = client.call(&["FT.SEARCH", "i", &phrase(3), "NOCONTENT"])?;
    ensure!(count_and_keys(&reply)?.0 == 1);
    let reply = client.call(&["FT.SEARCH", "i", &phrase(100), "NOCONTENT"])?;
    ensure!(reply.text().contains("command-max-steps"), "{reply}");
    let copies = (0..200).map(|n| format!(" APPLY substr(@title,0,-1) AS copy{n}"));
    let copies: String = copies.collect();
    let reply = client.say(&format!("FT.AGGREGATE i go LOAD 1 title{copies}"))?;
    ensure!(reply.is_error() && reply.text().contains("command-max-steps"));
    Ok(())
}

fn all_cursors_share_one_limit_of_memory(setup: &Setup) -> Result<()> {
    const OPEN: &str = "FT.AGGREGATE i * LOAD 1 pad SORTBY 2 @pad ASC WITHCURSOR COUNT 1";
    let server = setup.start()?;
    let mut client = indexed(&server)?;
    client.call(&["HSET", "doc:0", "pad", "a"])?;
    client.call(&["HSET", "doc:1", "pad", &"b".repeat(4 << 20)])?;
    client.expect("CONFIG SET maxmemory-clients 10mb", OK)?;
    let first = client.say(OPEN)?;
    let id = first.items().context("no cursor")?[1].encode();
    let id = String::from_utf8(id)?.replace([':', '\r', '\n'], "");
    must(&mut client, &[OPEN])?;
    ensure!(client.say(OPEN)?.text().contains("maxmemory-clients"));
    must(&mut client, &[&format!("FT.CURSOR DEL i {id}"), OPEN])
}

fn long_searches_keep_their_place_and_may_lose_their_client(setup: &Setup) -> Result<()> {
    /// With two text fields, it has to check in each document which of them has the word.
    const LONG: &str = "FT.SEARCH i @title:car SORTBY n DESC NOCONTENT LIMIT 0 1\r\n";
    /// The clients still wait for so many searches when the test looks at them.
    const MANY: usize = 10_000;
    let server = setup.start()?;
    let mut client = indexed(&server)?;
    client.expect("FT.ALTER i SCHEMA ADD other TEXT", OK)?;
    fill(&mut client, 0..20_000)?;
    client.send_raw(format!("{LONG}DEL doc:19999\r\n{LONG}").as_bytes())?;
    let replies: Vec<u8> = client
        .read_many(3)?
        .iter()
        .flat_map(Value::encode)
        .collect();
    let expected = "*2\r\n:20000\r\n$9\r\ndoc:19999\r\n:1\r\n*2\r\n:19999\r\n$9\r\ndoc:19998\r\n";
    ensure!(replies == expected.as_bytes(), "{}", replies.escape_ascii());
    ensure!(client.info()?.calls("ft.search")? == 2);
    let mut others = [server.client()?, server.client()?, server.client()?];
    for other in &mut others {
        other.send_raw(LONG.repeat(MANY).as_bytes())?;
    }
    client.await_field("blocked_clients", "3")?;
    client.expect("CLIENT KILL TYPE normal", ":3\r\n")?;
    client.await_field("blocked_clients", "0")?;
    let mut other = server.client()?;
    other.send_raw(LONG.repeat(MANY).as_bytes())?;
    client.await_field("blocked_clients", "1")?;
    client.expect("FLUSHALL", OK)?;
    ensure!(other.read_many(MANY)?.last().is_some_and(Value::is_error));
    Ok(())
}
