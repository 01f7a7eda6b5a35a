//! The public API of `dovetail-simulator`, as the tests of an application use it.

mod clients;
mod examples;
mod misuse;
mod protocol;

use dovetail_simulator::{
    ClusterOptions, Error, ErrorKind, Failure, Group, GroupOptions, Interest, Mode, Node,
    Simulation, Value, explore,
};
use dovetail_tests::Info;
use std::io::{Read, Write};
use std::time::{Duration, SystemTime};

type Outcome = Result<(), Box<dyn std::error::Error>>;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn bulk(text: &str) -> Value {
    Value::Bulk(text.into())
}

fn kind<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

/// A simulation with one server and one client.
fn single(directives: &[&str]) -> Result<(Simulation, Node, Node), Error> {
    let sim = Simulation::new(1);
    let (server, app) = (sim.add_server(directives)?, sim.add_client("app")?);
    Ok((sim, server, app))
}

/// Writes to a group, kills its primary, and reads from the new one.
fn fail_over(sim: &Simulation, options: &GroupOptions) -> Outcome {
    let group = sim.add_group(options)?;
    let app = sim.add_client("app")?;
    let old = group.primary().ok_or("a ready group has a primary")?;
    let log_in = |server| {
        let mut connection = sim.connect(app, server, Some(SECOND))?;
        connection.call(&["AUTH", "default", "se cret"])?;
        Ok::<_, Error>(connection)
    };

    log_in(old)?.call(&["SET", "k", "v"])?;
    sim.advance(SECOND / 100)?;
    sim.kill(old)?;
    let new = group.wait_for_failover(old, MINUTE)?;
    assert_eq!(log_in(new)?.call(&["GETSET", "k", "w"])?, bulk("v"));

    sim.restart(old)?;
    assert_eq!(group.primary(), Some(new));
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn each_kind_of_group_replaces_its_primary() -> Result<(), Failure> {
    for (mode, sentinels) in [(Mode::Async, 3), (Mode::Quorum, 0)] {
        let open = GroupOptions::new(mode).sentinels(sentinels);
        explore([1], |sim| fail_over(sim, &open))?;
        explore([2], |sim| {
            fail_over(sim, &open.clone().directive("requirepass \"se cret\""))
        })?;
    }
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_cluster_replaces_the_primary_of_a_shard() -> Result<(), Failure> {
    for mode in [Mode::Async, Mode::Quorum] {
        explore([1], |sim| {
            let cluster = sim.add_cluster(&ClusterOptions::new(mode))?;
            let app = sim.add_client("app")?;
            let shard = cluster.shard_of("k").ok_or("all slots are served")?;
            let old = shard.primary().ok_or("a ready shard has a primary")?;
            sim.call(app, old, &["SET", "k", "v"])?;
            sim.advance(SECOND / 100)?;

            sim.cut_power(old)?;
            let new = shard.wait_for_failover(old, MINUTE)?;
            assert_eq!(
                sim.run_until(MINUTE, || sim.call(app, new, &["GET", "k"]).ok())?,
                bulk("v")
            );
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_deposed_primary_is_not_the_answer_when_its_successor_dies() -> Outcome {
    type AddGroup = fn(&Simulation) -> Result<Group, Error>;
    let topologies: [AddGroup; 4] = [
        |sim| sim.add_group(&GroupOptions::new(Mode::Async).sentinels(3)),
        |sim| sim.add_group(&GroupOptions::new(Mode::Quorum)),
        |sim| Ok(sim.add_cluster(&ClusterOptions::new(Mode::Async))?.shards()[0].clone()),
        |sim| {
            Ok(sim
                .add_cluster(&ClusterOptions::new(Mode::Quorum))?
                .shards()[0]
                .clone())
        },
    ];

    for add_topology in topologies {
        let sim = Simulation::new(1);
        let (group, app) = (add_topology(&sim)?, sim.add_client("app")?);
        let old = group.wait_for_primary(MINUTE)?;
        let others = || group.servers().iter().filter(|server| **server != old);
        sim.isolate(&[old])?;
        sim.pause(old)?;

        // Only a client sees the failover: nothing asks the group for its primary meanwhile.
        let leads = |server: &Node| {
            let role = sim.call(app, *server, &["ROLE"]);
            matches!(role, Ok(Value::Array(parts)) if parts[0] == bulk("master"))
        };
        sim.run_until(MINUTE, || others().any(leads).then_some(()))?;
        sim.advance(2 * SECOND)?;
        for node in others().chain(group.sentinels()) {
            sim.cut_power(*node)?;
        }

        sim.resume(old)?;
        assert_eq!(group.primary(), None, "{}", sim.timeline());
    }
    Ok(())
}

#[test]
fn the_timeline_follows_the_log_level() -> Outcome {
    let (sim, server, app) = single(&["loglevel warning"])?;
    sim.call(app, server, &["SAVE"])?;
    assert!(!sim.verbose_timeline().contains("DB saved"));

    sim.call(app, server, &["CONFIG", "SET", "loglevel", "notice"])?;
    sim.call(app, server, &["SAVE"])?;
    assert!(sim.verbose_timeline().contains("DB saved"));
    Ok(())
}

#[test]
fn a_reply_is_lost_whatever_precedes_its_command() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let cases: [&[&str]; 9] = [
        &["PING\r\nINCR n\r\n"],
        &["\r\nIN", "CR n\r\n"],
        &["PING\r\n*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n"],
        &["HELLO 3\r\n", "SUBSCRIBE news\r\n", "INCR n\r\n"],
        &["CLIENT REPLY SKIP\r\nPING\r\nINCR n\r\n"],
        &["CLIENT REPLY OFF\r\nPING\r\nCLIENT REPLY ON\r\nINCR n\r\n"],
        &["CLIENT REPLY SKIP\r\nRESET\r\nINCR n\r\n"],
        &["CLIENT REPLY OFF now\r\nINCR n\r\n"],
        &["MULTI\r\nCLIENT REPLY OFF\r\nDISCARD\r\nINCR n\r\n"],
    ];

    for writes in cases {
        let mut connection = sim.connect(app, server, Some(SECOND))?;
        sim.lose_next_reply(app, Some("INCR"))?;
        for bytes in writes {
            connection.write_all(bytes.as_bytes())?;
        }
        assert_eq!(
            kind(connection.receive()),
            Some(ErrorKind::Closed),
            "{writes:?}"
        );
    }
    assert_eq!(sim.call(app, server, &["GET", "n"])?, bulk("9"));
    Ok(())
}

#[test]
fn a_command_runs_before_its_reply_is_lost_despite_unread_confirmations() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let mut connection = sim.connect(app, server, Some(SECOND))?;
    connection.write_all(b"HELLO 3\r\nSUBSCRIBE a b c\r\n")?;
    sim.advance(SECOND)?;

    sim.lose_next_reply(app, None)?;
    assert_eq!(
        kind(connection.call(&["INCR", "n"])),
        Some(ErrorKind::Closed)
    );
    assert_eq!(sim.call(app, server, &["GET", "n"])?, bulk("1"));
    Ok(())
}

#[test]
fn a_subscriber_loses_a_reply_only_after_its_command_has_run() -> Outcome {
    for protocol in [2, 3] {
        let (sim, server, app) = single(&[])?;
        let mut connection = sim.connect(app, server, Some(SECOND))?;
        write!(connection, "HELLO {protocol}\r\nSUBSCRIBE a b c\r\n")?;
        sim.advance(SECOND)?;
        sim.call(app, server, &["PUBLISH", "a", "unread"])?;
        sim.advance(SECOND)?;

        sim.lose_next_reply(app, Some("SUBSCRIBE"))?;
        assert_eq!(
            kind(connection.call(&["SUBSCRIBE", "d"])),
            Some(ErrorKind::Closed)
        );

        let Value::Bulk(stats) = sim.call(app, server, &["INFO", "commandstats"])? else {
            panic!("INFO replies with a string");
        };
        let stats = Info::new(String::from_utf8_lossy(&stats));
        assert_eq!(stats.calls("subscribe").unwrap(), 2);
    }
    Ok(())
}

#[test]
fn a_push_message_is_not_the_reply_to_a_call() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let mut connection = sim.connect(app, server, Some(SECOND))?;
    connection.call(&["HELLO", "3"])?;
    assert_eq!(
        connection.call(&["SUBSCRIBE", "news"])?,
        Value::Push(vec![bulk("subscribe"), bulk("news"), Value::Integer(1)])
    );

    sim.call(app, server, &["PUBLISH", "news", "hello"])?;
    assert_eq!(connection.call(&["INCR", "n"])?, Value::Integer(1));
    assert_eq!(
        connection.receive()?,
        Value::Push(vec![bulk("message"), bulk("news"), bulk("hello")])
    );

    connection.call(&["SUBSCRIBE", "a", "b"])?;
    assert_eq!(
        connection.call(&["SUBSCRIBE", "c"])?,
        Value::Push(vec![bulk("subscribe"), bulk("c"), Value::Integer(4)])
    );
    Ok(())
}

#[test]
fn only_the_verbose_timeline_has_a_handshake_that_succeeds() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let mut connection = sim.connect(app, server, Some(SECOND))?;
    connection.write_all(b"HELLO 3\r\nCLIENT SETINFO LIB-NAME x\r\nHELLO 9\r\nPING\r\n")?;
    sim.run_until(MINUTE, || {
        connection
            .receive()
            .ok()
            .filter(|reply| *reply == Value::Status("PONG".into()))
    })?;

    let timeline = sim.timeline();
    assert_eq!(timeline.matches(" app ").count(), 3, "{timeline}");
    assert!(timeline.contains("NOPROTO"), "{timeline}");
    assert!(sim.verbose_timeline().contains("CLIENT SETINFO"));
    Ok(())
}

#[test]
fn a_seed_repeats_its_run_and_another_seed_does_not() {
    let timeline = |seed| {
        let sim = Simulation::new(seed);
        fail_over(&sim, &GroupOptions::new(Mode::Async).sentinels(3)).unwrap();
        sim.verbose_timeline()
    };
    let first = timeline(7);
    assert_eq!(timeline(7), first);
    assert_ne!(timeline(8), first);
}

#[test]
fn a_failure_shows_the_seed_and_what_has_happened() {
    let failure = explore([5], |sim| {
        fail_over(sim, &GroupOptions::new(Mode::Async).sentinels(3))?;
        panic!("the application is wrong");
    });

    let failure = failure.unwrap_err();
    let report = failure.to_string();
    let seed = format!("DOVETAIL_SEED={}", failure.seed().unwrap());
    for expected in [
        &seed,
        "-> server1  SET k v",
        "is killed",
        "leads the failover of server1",
        "becomes a primary",
        "the application is wrong",
    ] {
        assert!(report.contains(expected), "{expected} is not in {report}");
    }

    let is_verbose = std::env::var_os("DOVETAIL_VERBOSE").is_some();
    assert_eq!(
        report.contains("Connecting to MASTER"),
        is_verbose,
        "{report}"
    );
}

#[test]
fn connecting_fails_as_it_does_on_a_real_network() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let connect = || kind(sim.connect(app, server, Some(SECOND)));

    sim.isolate(&[server])?;
    let (before, latecomer) = (sim.elapsed(), sim.add_client("late")?);
    assert_eq!(connect(), Some(ErrorKind::TimedOut));
    assert_eq!(sim.elapsed(), before + SECOND);
    assert_eq!(
        kind(sim.connect(latecomer, server, Some(SECOND))),
        Some(ErrorKind::TimedOut)
    );
    sim.heal();

    sim.kill(server)?;
    assert_eq!(connect(), Some(ErrorKind::Refused));
    sim.restart(server)?;
    sim.cut_power(server)?;
    assert_eq!(connect(), Some(ErrorKind::TimedOut));
    sim.restart(server)?;

    sim.pause(server)?;
    assert_eq!(connect(), None);
    assert_eq!(
        kind(sim.call(app, server, &["INCR", "n"])),
        Some(ErrorKind::TimedOut)
    );
    sim.resume(server)?;
    sim.advance(SECOND)?;
    assert_eq!(sim.call(app, server, &["GET", "n"])?, bulk("1"));
    Ok(())
}

#[test]
fn latencies_resets_and_lost_replies_reach_the_client() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let mut connection = sim.connect(app, server, Some(MINUTE))?;

    sim.set_latency(app, server, SECOND..=SECOND)?;
    let before = sim.elapsed();
    connection.call(&["PING"])?;
    assert_eq!(sim.elapsed(), before + 2 * SECOND);

    sim.lose_next_reply(app, Some("incr"))?;
    connection.call(&["PING"])?;
    assert_eq!(
        kind(connection.call(&["INCR", "n"])),
        Some(ErrorKind::Closed)
    );

    let mut connection = sim.connect(app, server, Some(MINUTE))?;
    assert_eq!(connection.call(&["GET", "n"])?, bulk("1"));
    sim.reset_connections(app, server)?;
    assert_eq!(kind(connection.call(&["PING"])), Some(ErrorKind::Closed));
    Ok(())
}

#[test]
fn waiting_returns_the_connection_that_is_ready() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let idle = sim.connect(app, server, None)?;
    let mut blocked = sim.start_connect(app, server)?;
    assert_eq!(sim.wait(&[(&blocked, Interest::Writable)], None)?, [0]);

    blocked.write_all(b"BLPOP jobs 2\r\n")?;
    let both = [(&idle, Interest::Readable), (&blocked, Interest::Readable)];
    assert!(sim.wait(&both, Some(SECOND))?.is_empty());
    assert_eq!(sim.wait(&both, Some(MINUTE))?, [1]);
    assert_eq!(blocked.receive()?, Value::Null);
    Ok(())
}

#[test]
fn servers_see_the_start_date_and_their_skew() -> Outcome {
    let sim = Simulation::new(1);
    sim.set_start_date(SystemTime::UNIX_EPOCH + 2_000_000_000 * SECOND)?;
    let (server, app) = (sim.add_server(&[])?, sim.add_client("app")?);

    sim.call(app, server, &["SET", "k", "v", "EXAT", "2000000100"])?;
    sim.skew_clock(server, 99_000)?;
    assert_eq!(sim.call(app, server, &["GET", "k"])?, bulk("v"));
    sim.advance(SECOND)?;
    assert_eq!(sim.call(app, server, &["GET", "k"])?, Value::Null);
    Ok(())
}

#[test]
fn a_server_evicts_and_has_its_modules() -> Outcome {
    let (sim, server, app) = single(&["maxmemory 4mb", "maxmemory-policy allkeys-lru"])?;
    let mut connection = sim.connect(app, server, Some(SECOND))?;

    let value = "x".repeat(20_000);
    for key in 0..500 {
        connection.call(&["SET", &key.to_string(), &value])?;
    }
    let keys = connection.call(&["DBSIZE"])?;
    assert!(matches!(keys, Value::Integer(100..210)), "{keys:?}");

    connection.call(&["JSON.SET", "doc", "$", "[1]"])?;
    Ok(())
}

#[test]
fn a_synced_write_survives_a_power_cut() -> Outcome {
    let (sim, server, app) = single(&["appendonly yes", "appendfsync always"])?;
    sim.call(app, server, &["SET", "k", "v"])?;
    sim.cut_power(server)?;
    sim.restart(server)?;
    assert_eq!(sim.call(app, server, &["GET", "k"])?, bulk("v"));
    Ok(())
}

#[test]
fn a_pipeline_may_be_larger_than_both_pipes() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let mut connection = sim.connect(app, server, None)?;
    let reply = format!("$10000\r\n{}\r\n", "x".repeat(10_000));

    connection.write_all(
        format!("*2\r\n$4\r\nECHO\r\n{reply}")
            .repeat(300)
            .as_bytes(),
    )?;
    let mut replies = vec![0; 300 * reply.len()];
    connection.read_exact(&mut replies)?;
    assert!(replies == reply.repeat(300).as_bytes());
    Ok(())
}
