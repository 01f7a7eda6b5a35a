//! The data of modules that Dovetail does not have: values, and blocks beside the keys, on all their ways.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{
    aof_folder, await_no_child, manifest, records, refused, start_in_dir, stop, write_aof,
};
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::process::{Launch, TempDir};
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::setup::{Setup, checker};
use dovetail_tests::{Server, one_poller};
use std::fs;
use std::path::Path;
use std::process::Command;

one_poller! {
    snapshots_keep_values_and_blocks_in_their_order,
    rewritten_logs_keep_values_and_blocks,
    replicas_get_values_and_blocks_and_lose_their_old_blocks,
    #[ignore = "needs Redis 7.0"]
    blocks_can_be_left_out_and_flushall_drops_them,
    errors_name_the_module_that_a_value_needs,
    a_change_of_a_carried_value_is_not_skipped,
    #[ignore = "needs Redis 7.0"]
    the_operator_is_told_that_a_replica_of_redis_needs_a_module,
    #[ignore = "needs Redis 7.0"]
    the_operator_is_told_that_a_replica_of_redis_needs_arrays,
    #[ignore = "needs Redis 7.0"]
    the_checker_shows_converts_and_drops_the_data_of_modules,
}

/// A block before the keys: `GearsType`, version 23, with the items 1 and "idx".
const FIRST: &[u8] = b"\xf7\x81\x19\xe6\xab\xb1\x3c\xa9\x78\x17\x02\x01\x02\x01\x05\x03idx\x00";
/// An empty block of `graphmeta` before the keys.
const EMPTY: &[u8] = b"\xf7\x81\x82\xb6\xa9\x86\x67\xad\x68\x01\x02\x01\x00";
/// A block of `graphmeta` after the keys, with the items 1 and "d".
const LAST: &[u8] = b"\xf7\x81\x82\xb6\xa9\x86\x67\xad\x68\x01\x02\x02\x02\x01\x05\x01d\x00";
/// The key `v` with a value of the type `graphdata`, which has one item of each kind.
const GRAPH: &[u8] =
    b"\x07\x01v\x81\x82\xb6\xa9\x85\xd6\xad\x68\x00\x01\x07\x02\x08\x03\x00\x00\xc0\x3f\
    \x04\x00\x00\x00\x00\x00\x00\xf8\x3f\x05\x02ab\x00";
/// The key `j` with a value of the type `ReJSON-RL` in version 99.
const FUTURE: &[u8] = b"\x07\x01j\x81\x45\xe2\x52\x38\xdf\x91\x2c\x63\x05\x02{}\x00";
/// The lines of INFO for the two blocks that are not empty.
const BLOCKS: &str = "carried_block0:type=GearsType,version=23,place=before_keys,bytes=20\r\n\
    carried_block1:type=graphmeta,version=1,place=after_keys,bytes=18\r\n";

/// A snapshot without a checksum that consists of `parts`.
fn snapshot_of(parts: &[&[u8]]) -> Vec<u8> {
    [b"REDIS0012".as_slice(), &parts.concat(), b"\xff", &[0; 8]].concat()
}

/// A folder with a snapshot that has all blocks, the key `v`, and the string `s`.
fn folder() -> Result<TempDir> {
    let parts = [EMPTY, FIRST, b"\xfe\x00", GRAPH, b"\x00\x01s\x01x", LAST];
    folder_with(&snapshot_of(&parts))
}

fn folder_with(snapshot: &[u8]) -> Result<TempDir> {
    let dir = TempDir::new()?;
    fs::write(dir.path().join("dump.rdb"), snapshot)?;
    Ok(dir)
}

fn position(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|it| it == part)
}

/// Checks that the snapshot at `path` has the value between its two blocks, and not the empty block.
fn ensure_complete(path: &Path) -> Result<()> {
    let bytes = fs::read(path)?;
    let found = [EMPTY, FIRST, GRAPH, LAST].map(|part| position(&bytes, part));
    let is_right = matches!(found, [None, Some(a), Some(b), Some(c)] if a < b && b < c);
    ensure!(is_right, "{found:?} in {}", bytes.escape_ascii());
    Ok(())
}

fn ensure_saves_all(server: &Server) -> Result<()> {
    server.client()?.expect("SAVE", "+OK\r\n")?;
    ensure_complete(&server.dir().join("dump.rdb"))
}

fn has_blocks(server: &Server) -> Result<bool> {
    let info = server.client()?.say("INFO modules")?.text();
    ensure!(info.contains(BLOCKS) == info.contains("carried"), "{info}");
    Ok(info.contains(BLOCKS))
}

fn snapshots_keep_values_and_blocks_in_their_order(setup: &Setup) -> Result<()> {
    for way in ["fork", "slices"] {
        let mut server = start_in_dir(&setup.launch().option("snapshot-method", way), folder()?)?;
        server.wait_log("values of the type graphdata of the module 'graph'")?;
        server
            .wait_log("data beside the keys, of the type GearsType of the module 'redisgears_2'")?;
        ensure!(has_blocks(&server)?);
        let mut client = server.client()?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        await_no_child(&mut client)?;
        ensure_complete(&server.dir().join("dump.rdb"))?;
    }
    Ok(())
}

fn rewritten_logs_keep_values_and_blocks(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = setup.launch().option("aof-use-rdb-preamble", preamble);
        let server = start_in_dir(&launch, folder()?)?;
        let mut client = server.client()?;
        client.expect("CONFIG SET appendonly yes", "+OK\r\n")?;
        await_no_child(&mut client)?;
        let dir = stop(server)?;
        fs::remove_file(dir.path().join("dump.rdb"))?;
        let base = aof_folder(dir.path()).join(&manifest(dir.path())?[0].0);
        let has_commands = position(&fs::read(base)?, b"RESTORE").is_some();
        ensure!(has_commands == (preamble == "no"));
        ensure_saves_all(&start_in_dir(&launch.option("appendonly", "yes"), dir)?)?;
    }
    Ok(())
}

fn replicas_get_values_and_blocks_and_lose_their_old_blocks(setup: &Setup) -> Result<()> {
    let launch = || quick_replication(setup.launch());
    for (way, load) in [("fork", "disabled"), ("slices", "swapdb")] {
        let primary = start_in_dir(&launch().option("snapshot-method", way), folder()?)?;
        let replica = launch().option("repl-diskless-load", load).start()?;
        replicate_from(&replica, primary.port())?;
        await_replication(&replica)?;
        ensure_saves_all(&replica)?;
        ensure!(!primary.log().contains("modules for"), "{}", primary.log());
        let other = launch().start()?;
        other.client()?.expect("SET other 1", "+OK\r\n")?;
        replicate_from(&replica, other.port())?;
        await_replication(&replica)?;
        ensure!(!has_blocks(&replica)?);
    }
    Ok(())
}

fn blocks_can_be_left_out_and_flushall_drops_them(setup: &Setup) -> Result<()> {
    let server = start_in_dir(&setup.launch(), folder()?)?;
    let mut client = server.client()?;
    client.expect("DEL v", ":1\r\n")?;
    client.expect("CONFIG SET rdb-save-module-data no", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    ensure_redis_loads(&server.dir().join("dump.rdb"))?;
    client.expect("FLUSHDB", "+OK\r\n")?;
    ensure!(has_blocks(&server)?);
    client.expect("FLUSHALL", "+OK\r\n")?;
    ensure!(!has_blocks(&server)?);
    Ok(())
}

/// Checks that a Redis without modules loads the snapshot at `path`, and finds the string `s` in it.
fn ensure_redis_loads(path: &Path) -> Result<()> {
    let redis = start_in_dir(&launch_redis7()?, folder_with(&fs::read(path)?)?)?;
    redis.client()?.expect("KEYS *", "*1\r\n$1\r\ns\r\n")
}

fn errors_name_the_module_that_a_value_needs(setup: &Setup) -> Result<()> {
    let dir = folder_with(&snapshot_of(&[GRAPH, FUTURE]))?;
    let server = start_in_dir(&setup.launch(), dir)?;
    let mut client = server.client()?;
    let wrong = "-WRONGTYPE Operation against a key holding the wrong kind of value";
    let module = "the module 'graph', which this server does not have";
    let holds = format!("(the key holds a value of the type graphdata of {module})");
    let unknown =
        |name: &str| format!("-ERR unknown command '{name}', with args beginning with: 'v' ");
    client.expect("TYPE v", "+graphdata\r\n")?;
    client.expect("GET v", &format!("{wrong} {holds}\r\n"))?;
    client.expect("SUNION missing v", &format!("{wrong} {holds}\r\n"))?;
    client.expect(
        "graph.explain v",
        &format!("{}(it needs {module})\r\n", unknown("graph.explain")),
    )?;
    client.expect(
        "OTHER.NEW v",
        &format!("{}{holds}\r\n", unknown("OTHER.NEW")),
    )?;
    let reply = client.say("JSON.GET j")?.text();
    let version = "the type ReJSON-RL in format version 99, which this server cannot read)";
    ensure!(reply.ends_with(version), "{reply}");
    // A client that may not read the key learns nothing about it.
    client.expect("ACL SETUSER default resetkeys", "+OK\r\n")?;
    client.expect("OTHER.NEW v", &format!("{}\r\n", unknown("OTHER.NEW")))
}

fn a_change_of_a_carried_value_is_not_skipped(setup: &Setup) -> Result<()> {
    let why = "'JSON.SET' at byte 0, but the key holds a value of the type ReJSON-RL in format version 99";
    let graph = "it needs the module 'graph', which this server does not have; run BGREWRITEAOF";
    for (command, reason) in [
        ("JSON.SET j $.a 1", why),
        (
            "TS.MADD s 1 1 j 1 1",
            "'TS.MADD' at byte 0, but the key holds",
        ),
        ("GRAPH.DELETE v", graph),
    ] {
        let dir = TempDir::new()?;
        let base = snapshot_of(&[FUTURE]);
        let changes = records(&[command]);
        let listed = "file b.rdb seq 1 type b\nfile i.aof seq 1 type i\n";
        write_aof(dir.path(), listed, &[("b.rdb", &base), ("i.aof", &changes)])?;
        let refusal = refused(&setup.launch().option("appendonly", "yes"), dir)?;
        ensure!(refusal.log.contains(reason), "{}", refusal.log);
    }
    Ok(())
}

fn the_operator_is_told_that_a_replica_of_redis_needs_a_module(setup: &Setup) -> Result<()> {
    let mut primary = start_in_dir(&quick_replication(setup.launch()), folder()?)?;
    let follows =
        |launch: Launch| launch.config(&format!("replicaof 127.0.0.1 {}\n", primary.port()));
    let _replica = follows(launch_redis7()?).spawn(dovetail_tests::process::free_port()?)?;
    primary.wait_log(
        "needs the modules for these types: graphdata (module 'graph'), GearsType (module 'redisgears_2')",
    )
}

fn the_operator_is_told_that_a_replica_of_redis_needs_arrays(setup: &Setup) -> Result<()> {
    let mut primary = quick_replication(setup.launch()).start()?;
    primary.client()?.say("ARSET k 0 x")?;
    let follows = launch_redis7()?.config(&format!("replicaof 127.0.0.1 {}\n", primary.port()));
    let _replica = follows.spawn(dovetail_tests::process::free_port()?)?;
    primary.wait_log("needs Redis 8.8, because keys hold arrays")
}

fn the_checker_shows_converts_and_drops_the_data_of_modules(_: &Setup) -> Result<()> {
    let dir = folder()?;
    let check = |arguments: &str, expected: &[&str]| {
        let mut command = Command::new(checker()?);
        let output = command
            .current_dir(dir.path())
            .args(arguments.split(' '))
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(output.status.success(), "{output:?}");
        ensure!(expected.iter().all(|it| words.contains(it)), "{text}");
        Ok(())
    };
    let block = "GearsType redisgears_2 before keys no: version 23 is kept as it is 1 20";
    check(
        "dump.rdb",
        &[block, "graphdata graph in keys", "v 0 graphdata"],
    )?;
    check("--json dump.rdb", &["\"place\": \"after_keys\""])?;
    let needed = "needs a module: 1 key of the type graphdata (module 'graph')";
    check("--convert redis7 dump.rdb all.rdb", &[needed])?;
    ensure_complete(&dir.path().join("all.rdb"))?;
    let dropped = "left out: 1 block of the type GearsType";
    check(
        "--convert redis7 --drop-type GearsType dump.rdb some.rdb",
        &[needed, dropped],
    )?;
    check(
        "--convert redis7 --drop-type GraphData dump.rdb same.rdb",
        &[needed, "--drop-type GraphData had no effect"],
    )?;
    check(
        "--convert redis7 --drop-type all dump.rdb plain.rdb",
        &[dropped],
    )?;
    ensure_redis_loads(&dir.path().join("plain.rdb"))
}
