//! Lets clients stop reading from a full cache: their buffers must evict no keys, and INFO must not take them for data.

use std::io::Write as _;
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use dovetail_tests::certificates::Certificates;
use dovetail_tests::process::free_port;
use dovetail_tests::{Address, Client, Info, Launch, Setup, each_poller, one_poller, until};

use super::{KB, MB};

const MAXMEMORY: i64 = 8 * MB;
/// The clients stall until both they and the server have grown by this many bytes.
const GROWTH: i64 = MAXMEMORY;

/// A way to let output pile up.
#[derive(Debug)]
struct Stall {
    /// The request whose reply is the last thing that each reader reads.
    first: &'static str,
    /// The request that another client repeats, with a value of `bytes` at its end.
    write: &'static [&'static str],
    bytes: usize,
    /// The request with which that client then changes the value.
    edit: Option<&'static str>,
    /// The request that each reader sends after every write.
    read: Option<&'static [&'static str]>,
}

const SUBSCRIBER: Stall = Stall {
    first: "SUBSCRIBE news",
    write: &["PUBLISH", "news"],
    bytes: 900,
    edit: None,
    read: None,
};
const READER: Stall = Stall {
    first: "PING",
    write: &["SET", "k"],
    bytes: 70_000,
    edit: None,
    read: Some(&["GET", "k"]),
};
const STALLS: &[Stall] = &[
    SUBSCRIBER,
    Stall {
        bytes: 17_000,
        ..SUBSCRIBER
    },
    READER,
    Stall {
        edit: Some("APPEND k x"),
        ..READER
    },
    Stall {
        read: Some(&["GETRANGE", "k", "0", "20000"]),
        ..READER
    },
    Stall {
        read: Some(&["GETRANGE", "k", "0", "40000"]),
        ..READER
    },
    Stall {
        write: &["HSET", "k", "field"],
        read: Some(&["HGETALL", "k"]),
        ..READER
    },
    Stall {
        first: "MONITOR",
        read: None,
        ..READER
    },
];

fn memory(client: &mut Client) -> Result<Info> {
    client.info_of("memory stats")
}

fn growth(before: &Info, after: &Info, name: &str) -> Result<i64> {
    Ok(after.parse::<i64>(name)? - before.parse::<i64>(name)?)
}

/// Fills the cache, and returns the number of its keys.
fn fill(client: &mut Client) -> Result<i64> {
    let page = "p".repeat(10_000);
    let keys = Vec::from_iter((0..MAXMEMORY / 10_000).map(|key| key.to_string()));
    client.pipeline(&Vec::from_iter(
        keys.iter().map(|key| vec!["SET", key, &page]),
    ))?;

    ensure!(
        memory(client)?.parse::<i64>("evicted_keys")? > 0,
        "the cache is not full"
    );
    client.say("DBSIZE")?.integer().context("DBSIZE")
}

fn cache(setup: &Setup) -> Launch {
    setup
        .launch()
        .without("value-compression")
        .option("maxmemory", &MAXMEMORY.to_string())
        .option("maxmemory-policy", "allkeys-lru")
}

fn check(setup: &Setup, stall: &Stall) -> Result<()> {
    let server = cache(setup).start()?;
    let mut writer = server.client()?;
    let keys = fill(&mut writer)?;
    let mut readers = [server.client()?, server.client()?];
    for reader in &mut readers {
        reader.say(stall.first)?;
    }

    let value = "v".repeat(stall.bytes);
    let writes = vec![[stall.write, &[&value]].concat(); READER.bytes / stall.bytes];
    let before = memory(&mut writer)?;
    let after = loop {
        writer.pipeline(&writes)?;
        if let Some(edit) = stall.edit {
            writer.say(edit)?;
        }
        if let Some(read) = stall.read {
            readers
                .iter_mut()
                .try_for_each(|reader| reader.send(read))?;
        }

        let info = memory(&mut writer)?;
        let growth = |name| growth(&before, &info, name);
        let evicted = growth("evicted_keys")?;
        ensure!(evicted < keys / 10, "{evicted} of {keys} keys were evicted");
        if growth("used_memory")?.min(growth("mem_clients_normal")?) > GROWTH {
            break info;
        }
    };

    let used: i64 = after.parse("used_memory")?;
    let mut accounted = 0;
    for (_, bytes) in after.with_prefix("mem_for_") {
        accounted += bytes.parse::<i64>()?;
    }
    for error in [growth(&before, &after, "mem_for_data")?, accounted - used] {
        ensure!(error.abs() < used / 20, "INFO is off by {error}: {after}");
    }
    Ok(())
}

fn stalled_readers_evict_no_keys(setup: &Setup) -> Result<()> {
    for stall in STALLS {
        check(setup, stall).with_context(|| format!("{stall:?}"))?;
    }
    Ok(())
}

fn old_copies_and_queued_reads_evict_no_keys(setup: &Setup) -> Result<()> {
    let server = cache(setup).start()?;
    let mut client = server.client()?;
    let edit_and_read = [
        vec!["SETBIT", "seats", "20000000", "1"],
        vec!["GET", "seats"],
    ];
    client.pipeline(&Vec::from_iter(edit_and_read.into_iter().cycle().take(12)))?;

    let mut reader = server.client()?;
    let key = "k".repeat(100_000);
    reader.say("MULTI")?;
    reader.pipeline(&vec![vec!["GET", &key]; 100])?;
    client.expect("SET page x", "+OK\r\n")?;

    let evicted = memory(&mut client)?.parse::<i64>("evicted_keys")?;
    ensure!(evicted == 0, "{evicted} keys were evicted");
    Ok(())
}

/// TLS keeps an encrypted copy of up to 1 MB for each reader.
fn encrypted_output_does_not_count_as_data(setup: &Setup) -> Result<()> {
    const READERS: i64 = 8;

    let certificates = Certificates::new()?;
    let port = free_port()?;
    let launch = setup.launch().without("value-compression");
    let server = certificates.serve(launch, port).start()?;
    let address = Address::Tls(
        ([127, 0, 0, 1], port).into(),
        certificates.client(Some("client"))?,
    );
    let mut observer = server.client()?;
    observer.call(&["SET", "k", &"v".repeat(1 << 20)])?;
    let before = memory(&mut observer)?;

    let mut readers = Vec::new();
    for _ in 0..READERS {
        let mut reader = Client::connect(&address)?;
        reader.send(&[&["MGET"][..], &["k"; 16]].concat())?;
        readers.push(reader);
    }
    until("all readers have their replies", || {
        let clients = observer.say("CLIENT LIST")?.text();
        Ok((clients.matches("cmd=mget").count() == readers.len()).then_some(()))
    })?;

    let growth = growth(&before, &memory(&mut observer)?, "mem_for_data")?;
    ensure!(
        growth < READERS * MB / 2,
        "the data have grown by {growth} bytes"
    );
    Ok(())
}

/// A reply that only shares a value takes little more than its place in a queue.
fn queued_replies_do_not_count_as_data(setup: &Setup) -> Result<()> {
    const REQUESTS: usize = 5000;

    let server = setup.launch().without("value-compression").start()?;
    let mut observer = server.client()?;
    observer.call(&["SET", "k", &"v".repeat(300_000)])?;
    let mut reader = server.client()?;
    reader.say("GET k")?;
    let before = memory(&mut observer)?;

    reader.send_raw(&b"GET k\r\n".repeat(REQUESTS))?;
    until("all requests have run", || {
        let hits = memory(&mut observer)?.parse::<i64>("keyspace_hits")?;
        Ok((hits > i64::try_from(REQUESTS)?).then_some(()))
    })?;

    let growth = growth(&before, &memory(&mut observer)?, "mem_for_data")?;
    ensure!(growth < 200 * KB, "the data have grown by {growth} bytes");
    Ok(())
}

/// Clients that are idle, and strangers that stop in the middle of their first record.
fn tls_sessions_do_not_count_as_data(setup: &Setup) -> Result<()> {
    const CLIENTS: i64 = 50;
    /// The header of a handshake record of 16,000 bytes.
    const HEADER: [u8; 5] = [0x16, 3, 1, 0x3e, 0x80];
    const SENT_BYTES: u16 = 15_000;

    let certificates = Certificates::new()?;
    let port = free_port()?;
    let _server = certificates.serve(setup.launch(), port).start()?;
    let socket = ([127, 0, 0, 1], port).into();
    let address = Address::Tls(socket, certificates.client(Some("client"))?);
    let mut observer = Client::connect(&address)?;
    // The first INFO allocates its statistics.
    memory(&mut observer)?;
    let before = memory(&mut observer)?;
    let mut growth = |name| growth(&before, &memory(&mut observer)?, name);

    let mut idle = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = Client::connect(&address)?;
        client.say("PING")?;
        idle.push(client);
    }
    let each = growth("mem_for_data")? / CLIENTS;
    ensure!(
        each.abs() < 2 * KB,
        "an idle client counts as {each} bytes of data"
    );

    let mut strangers = Vec::new();
    for _ in 0..CLIENTS {
        let mut stranger = TcpStream::connect(socket)?;
        stranger.write_all(&[&HEADER[..], &[0; SENT_BYTES as usize]].concat())?;
        strangers.push(stranger);
    }
    until("the records are charged", || {
        Ok((growth("mem_for_clients")? > CLIENTS * i64::from(SENT_BYTES)).then_some(()))
    })?;

    drop((idle, strangers));
    until("the charges end", || {
        Ok((growth("mem_for_clients")? < CLIENTS * KB).then_some(()))
    })
}

one_poller!(
    queued_replies_do_not_count_as_data,
    tls_sessions_do_not_count_as_data,
    old_copies_and_queued_reads_evict_no_keys,
    encrypted_output_does_not_count_as_data
);

each_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    stalled_readers_evict_no_keys
);
