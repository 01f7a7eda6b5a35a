//! Loading, growing and refilling need little more resident memory than the data themselves.

use anyhow::{Result, ensure};
use dovetail_base::rng::Rng;
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::process::Launch;
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Server, Setup, one_poller};

use super::{MB, peak_memory, used_memory};

const DATA_MB: usize = 64;
/// A second copy of the data would take twice as much.
const TOLERANCE: i64 = 32 * MB;

/// A way to store [`DATA_MB`] of data.
#[derive(Clone, Copy, Debug)]
enum Shape {
    HugeString,
    LargeStrings,
    /// Keys whose values are in their records, and so do not come from the allocator.
    SmallStrings,
    List,
    Stream,
    VectorSet,
}

fn fill(client: &mut Client, shape: Shape) -> Result<()> {
    let (megabyte, element) = ("x".repeat(1 << 20), "x".repeat(1 << 12));
    for number in 0..DATA_MB {
        let key = format!("key:{number}");
        let replies = match shape {
            Shape::HugeString => vec![client.call(&["APPEND", "key", &megabyte])?],
            Shape::LargeStrings => vec![client.call(&["SET", &key, &megabyte])?],
            Shape::SmallStrings => vec![client.say(&format!("DEBUG POPULATE 1000 {key} 1000"))?],
            Shape::List => client.pipeline(&vec![vec!["RPUSH", "key", &element]; 256])?,
            Shape::Stream => {
                client.pipeline(&vec![vec!["XADD", "key", "*", "f", &element]; 256])?
            }
            Shape::VectorSet => add_vectors(client, number)?,
        };
        let is_error = |reply: &Value| matches!(reply, Value::Error(_));
        ensure!(!replies.iter().any(is_error), "{replies:?}");
    }
    Ok(())
}

/// Adds 1 MB of vectors of 4,096 dimensions, which differ for each `batch`.
fn add_vectors(client: &mut Client, batch: usize) -> Result<Vec<Value>> {
    let mut random = Rng::new(batch as u64);
    let add = |number| {
        let name = format!("{batch}:{number}");
        // Any four of these characters are a float below 1.
        let mut bytes = [0; 1 << 14];
        random.fill(&mut bytes);
        let vector = String::from_iter(bytes.map(|byte| char::from(b'0' + byte % 16)));
        let options = ["NOQUANT", "M", "4", "EF", "1"];
        client.call(&[&["VADD", "key", "FP32", &vector, &name][..], &options].concat())
    };
    (0..64).map(add).collect()
}

fn launch(setup: &Setup) -> Launch {
    quick_replication(setup.launch())
        .option("save", "")
        .option("rdbcompression", "no")
}

/// Starts a server with data. Also returns the peak memory that it may reach with them.
fn start_with(launch: &Launch, shape: Shape) -> Result<(Server, i64)> {
    let server = launch.start()?;
    let limit = peak_memory(&server)? + i64::try_from(DATA_MB)? * MB + TOLERANCE;
    fill(&mut server.client()?, shape)?;
    Ok((server, limit))
}

fn ensure_within(server: &Server, limit: i64, what: &str) -> Result<()> {
    let excess = peak_memory(server)? - limit;
    ensure!(excess < 0, "{what} takes {} MB too much", excess / MB);
    Ok(())
}

fn a_huge_string_grows_and_loads_without_a_second_copy(setup: &Setup) -> Result<()> {
    let launch = launch(setup);
    let (server, limit) = start_with(&launch, Shape::HugeString)?;
    ensure_within(&server, limit, "growing")?;

    server.client()?.expect("SAVE", "+OK\r\n")?;
    let restarted = start_in_dir(&launch, stop(server)?)?;
    ensure_within(&restarted, limit, "loading")
}

fn a_vector_set_loads_without_a_second_copy(setup: &Setup) -> Result<()> {
    let launch = launch(setup);
    let (server, limit) = start_with(&launch, Shape::VectorSet)?;
    server.client()?.expect("SAVE", "+OK\r\n")?;

    let restarted = start_in_dir(&launch, stop(server)?)?;
    restarted.client()?.expect("VCARD key", ":4096\r\n")?;
    ensure_within(&restarted, limit, "loading")
}

fn a_document_loads_with_only_its_text_beside_it(setup: &Setup) -> Result<()> {
    const DOCUMENT_MB: i64 = 30;
    let launch = launch(setup);
    let server = launch.start()?;
    let limit = peak_memory(&server)? + 2 * DOCUMENT_MB * MB + TOLERANCE / 2;
    let strings = vec![format!("\"{}\"", "x".repeat(1 << 20)); usize::try_from(DOCUMENT_MB)?];
    let document = format!("[{}]", strings.join(","));
    let mut client = server.client()?;
    client.call(&["JSON.SET", "key", "$", &document])?;
    client.expect("SAVE", "+OK\r\n")?;

    let restarted = start_in_dir(&launch, stop(server)?)?;
    restarted.client()?.expect("JSON.ARRLEN key", ":30\r\n")?;
    ensure_within(&restarted, limit, "loading")
}

fn a_stored_sort_copies_its_elements_only_once(setup: &Setup) -> Result<()> {
    let (server, _) = start_with(&launch(setup), Shape::List)?;
    let mut client = server.client()?;
    let copy_and_result = i64::try_from(DATA_MB)? * MB + used_memory(&mut client)?;
    let limit = peak_memory(&server)? + copy_and_result + TOLERANCE;

    client.expect("SORT key ALPHA STORE sorted", ":16384\r\n")?;
    ensure_within(&server, limit, "sorting")
}

fn a_huge_string_is_replayed_without_a_second_copy(setup: &Setup) -> Result<()> {
    let launch = launch(setup).option("appendonly", "yes");
    let launch = launch.option("auto-aof-rewrite-percentage", "0");
    let server = launch.start()?;
    let limit = peak_memory(&server)? + i64::try_from(DATA_MB)? * MB + TOLERANCE;
    let value = "x".repeat(DATA_MB << 20);
    server.client()?.call(&["SET", "key", &value])?;

    let restarted = start_in_dir(&launch, stop(server)?)?;
    let length = format!(":{}\r\n", value.len());
    restarted.client()?.expect("STRLEN key", &length)?;
    ensure_within(&restarted, limit, "the replay")
}

fn a_replica_frees_its_data_before_it_loads_the_snapshot(setup: &Setup) -> Result<()> {
    for shape in [Shape::HugeString, Shape::LargeStrings, Shape::Stream] {
        let (primary, _) = start_with(&launch(setup), shape)?;
        for load in ["disabled", "flushdb"] {
            let launch = launch(setup).option("repl-diskless-load", load);
            let (replica, limit) = start_with(&launch, shape)?;
            replicate_from(&replica, primary.port())?;
            await_replication(&replica)?;
            ensure_within(&replica, limit, &format!("{shape:?} with {load}"))?;
        }
    }
    Ok(())
}

fn a_refill_does_not_add_to_the_memory_of_deleted_data(setup: &Setup) -> Result<()> {
    for (shape, requests) in [
        (Shape::LargeStrings, &["FLUSHALL SYNC"][..]),
        (Shape::LargeStrings, &["MULTI", "FLUSHDB SYNC", "EXEC"]),
        (Shape::Stream, &["FLUSHALL ASYNC"]),
        (Shape::List, &["DEL key"]),
        (Shape::HugeString, &["DEL key"]),
    ] {
        let (server, limit) = start_with(&launch(setup), shape)?;
        let mut client = server.client()?;
        for request in requests {
            client.say(request)?;
        }
        client.await_field("lazyfree_pending_objects", "0")?;

        fill(&mut client, Shape::SmallStrings)?;
        ensure_within(&server, limit, &format!("{shape:?} with {requests:?}"))?;
    }
    Ok(())
}

one_poller!(
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    a_huge_string_grows_and_loads_without_a_second_copy,
    #[cfg_attr(not(all(target_os = "linux", feature = "slow-tests")), ignore = "slow")]
    a_huge_string_is_replayed_without_a_second_copy,
    #[cfg_attr(not(all(target_os = "linux", feature = "slow-tests")), ignore = "slow")]
    a_vector_set_loads_without_a_second_copy,
    #[cfg_attr(not(all(target_os = "linux", feature = "slow-tests")), ignore = "slow")]
    a_document_loads_with_only_its_text_beside_it,
    #[cfg_attr(not(all(target_os = "linux", feature = "slow-tests")), ignore = "slow")]
    a_stored_sort_copies_its_elements_only_once,
    #[cfg_attr(not(all(target_os = "linux", feature = "slow-tests")), ignore = "slow")]
    a_replica_frees_its_data_before_it_loads_the_snapshot,
    #[cfg_attr(not(all(target_os = "linux", feature = "slow-tests")), ignore = "slow")]
    a_refill_does_not_add_to_the_memory_of_deleted_data,
);
