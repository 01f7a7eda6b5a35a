//! Shows the server the limits of a small container: what fits into it is served, and stalled clients stay small.
//!
//! The limit is only a file in a mount namespace, so these tests need no control group of their own.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::write_script;
use dovetail_tests::{Client, Server, Setup, each_poller, one_poller, until};

use super::{MB, memory_field, peak_memory};

const LIMIT: i64 = 256 * MB;
const OK: &str = "+OK\r\n";

/// Runs in the namespace before the server. It sets the limit `$1` for both versions of cgroups, and leaves the server one core.
const PREPARE: &str = r#"
    mount -t tmpfs tmpfs /sys/fs/cgroup
    mkdir /sys/fs/cgroup/memory
    echo "$1" >/sys/fs/cgroup/memory.max
    echo "$1" >/sys/fs/cgroup/memory/memory.limit_in_bytes
    taskset -pc "$(taskset -pc $$ | grep -o "[0-9]*$")" $$ >/dev/null
    shift
    exec "$@"
"#;

fn start_in_container(setup: &Setup) -> Result<Server> {
    let scripts = TempDir::new()?;
    let program = scripts.path().join("dovetail-server");
    let server = setup.program.display();
    let unshare = r#"unshare --mount $([ "$(id -u)" = 0 ] || echo --map-root-user)"#;
    let script = format!("exec {unshare} sh -ec '{PREPARE}' sh {LIMIT} '{server}' \"$@\"");
    write_script(&program, &script)?;

    let poller = setup.poller;
    let launch = Setup { program, poller }.launch();
    let launch = launch.option("rdbcompression", "no");
    launch.option("save", "").start()
}

/// Stores a list `jobs` of 98 MB. Returns its length.
fn fill(client: &mut Client) -> Result<usize> {
    const LEN: usize = 10_000;
    let job = "x".repeat(10_200);
    client.pipeline(&vec![vec!["RPUSH", "jobs", &job]; LEN])?;
    Ok(LEN)
}

fn ensure_within_limit(server: &Server) -> Result<()> {
    let peak = peak_memory(server)?;
    ensure!(peak < LIMIT, "the server has taken {} MB", peak / MB);
    Ok(())
}

fn with_root_the_log_shows_the_limits(setup: &Setup) -> Result<()> {
    let mut server = start_in_container(setup)?;
    server.wait_log("256mb of memory (the limit of its control group) and 1.00 cores")
}

fn with_root_a_large_list_is_moved_and_read(setup: &Setup) -> Result<()> {
    let source = setup.launch().option("rdbcompression", "no").start()?;
    let len = fill(&mut source.client()?)?;
    let server = start_in_container(setup)?;
    let mut client = server.client()?;

    let migrate = format!("MIGRATE 127.0.0.1 {} jobs 0 600000", server.port());
    source.client()?.expect(&migrate, OK)?;
    ensure!(client.say("LRANGE jobs 0 -1")?.elements().len() == len);

    client.send(&["DUMP", "jobs"])?;
    let mut other = server.client()?;
    until("the payload to wait for its reader", || {
        Ok((memory_field(&mut other, "mem_for_clients")? > 90 * MB).then_some(()))
    })?;
    ensure!(other.say("DUMP jobs")?.is_error(), "a second payload fits");
    ensure!(client.read()?.bytes().map(<[u8]>::len) > Some(len * 10_000));
    ensure_within_limit(&server)
}

fn with_root_a_filter_may_take_most_of_the_memory(setup: &Setup) -> Result<()> {
    let server = start_in_container(setup)?;
    let mut client = server.client()?;
    client.expect("BF.RESERVE seen 0.01 110000000", OK)?;
    client.expect("BF.ADD seen a", ":1\r\n")?;
    ensure!(client.say("BF.RESERVE more 0.01 110000000")?.is_error());
    Ok(())
}

fn with_root_a_runaway_script_gets_an_error(setup: &Setup) -> Result<()> {
    let runaway =
        "local pages = {} for page = 1, 1e4 do pages[page] = string.rep('x', 1e5) .. page end";
    for maxmemory in ["0", "auto"] {
        let server = start_in_container(setup)?;
        let mut client = server.client()?;
        client.expect(&format!("CONFIG SET maxmemory {maxmemory}"), OK)?;

        let reply = client.call(&["EVAL", runaway, "0"])?;
        ensure!(reply.text().contains("not enough memory"), "{reply}");
        ensure_within_limit(&server)?;
    }
    Ok(())
}

fn with_root_a_full_container_refuses_writes_until_its_queue_is_drained(
    setup: &Setup,
) -> Result<()> {
    const WORKER: &str = "return #redis.call('LPOP', 'jobs')";
    let server = start_in_container(setup)?;
    if !server.log().contains("will refuse writes") {
        // With swap space, the kernel kills nothing at the limit.
        return server
            .log()
            .contains("slow down")
            .then_some(())
            .context("no warning");
    }

    let mut client = server.client()?;
    let job = "x".repeat(50_000);
    let mut jobs = 0;
    while !client.call(&["RPUSH", "jobs", &job])?.is_error() {
        jobs += 1;
        ensure!(jobs * 50_000 < LIMIT, "no write is refused");
    }
    ensure!(jobs * 50_000 > LIMIT / 2, "only {jobs} jobs fit");
    ensure_within_limit(&server)?;

    for _ in 0..200 {
        let reply = client.call(&["EVAL", WORKER, "0"])?;
        ensure!(reply.to_string().contains("50000"), "{reply}");
    }
    client.expect("SET later value", OK)
}

/// The bytes that the kernel holds for the peers of all sockets with this local port.
fn bytes_in_sockets(port: u16) -> Result<i64> {
    let (table, port) = (fs::read_to_string("/proc/net/tcp")?, format!(":{port:04X}"));
    let mut bytes = 0;
    for line in table.lines().skip(1) {
        let fields = Vec::from_iter(line.split_whitespace());
        if fields[1].ends_with(&port) {
            let (to_send, _) = fields[4].split_once(':').context("two queues")?;
            bytes += i64::from_str_radix(to_send, 16)?;
        }
    }
    Ok(bytes)
}

fn with_root_a_stalled_reader_leaves_little_in_its_socket(setup: &Setup) -> Result<()> {
    let server = start_in_container(setup)?;
    let [mut observer, mut stalled] = [server.client()?, server.client()?];
    observer.expect("SETRANGE page 7999999 x", ":8000000\r\n")?;

    stalled.send(&["GET", "page"])?;
    let held = until("the socket to take a part of the reply", || {
        observer.expect("PING", "+PONG\r\n")?;
        Ok(Some(bytes_in_sockets(server.port())?).filter(|bytes| *bytes > 1000))
    })?;
    ensure!(held < MB, "the socket holds {held} bytes");
    ensure!(stalled.read()?.bytes().map(<[u8]>::len) == Some(8_000_000));
    Ok(())
}

one_poller!(
    #[ignore = "needs root or user namespaces"]
    with_root_the_log_shows_the_limits,
    #[ignore = "needs root or user namespaces"]
    with_root_a_large_list_is_moved_and_read,
    #[ignore = "needs root or user namespaces"]
    with_root_a_filter_may_take_most_of_the_memory,
    #[ignore = "needs root or user namespaces"]
    with_root_a_runaway_script_gets_an_error,
    #[ignore = "needs root or user namespaces"]
    with_root_a_full_container_refuses_writes_until_its_queue_is_drained,
);

each_poller!(
    #[ignore = "needs root or user namespaces"]
    with_root_a_stalled_reader_leaves_little_in_its_socket,
);
