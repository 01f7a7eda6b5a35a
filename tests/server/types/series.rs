//! Time series on replicas, and clients that wait for samples.

use anyhow::{Context, Result, ensure};
use dovetail_tests::generate::words;
use dovetail_tests::replicas::{await_same_offset, quick_replication, start_chain};
use dovetail_tests::{Client, Setup, one_poller, until};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

one_poller! {
    the_directives_of_a_replica_do_not_change_its_series,
    a_reader_waits_until_it_has_enough_samples,
    a_reader_that_is_unblocked_gets_the_samples_so_far,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_short_retention_does_not_change_a_rollup,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_backfill_under_a_daily_rollup_needs_no_budget,
}

/// Sends `line` for `reader`, and waits until it is blocked. `other` is a client of the same server.
fn block(reader: &mut Client, line: &str, other: &mut Client) -> Result<()> {
    reader.send(&words(line))?;
    other.await_field("blocked_clients", "1")
}

fn ensure_reply(reader: &mut Client, expected: &str) -> Result<()> {
    let reply = reader.read()?;
    ensure!(reply.encode() == expected.as_bytes(), "{reply}");
    Ok(())
}

fn a_reader_waits_until_it_has_enough_samples(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let servers = start_chain(&[launch.clone(), launch])?;
    let mut writer = servers[0].client()?;
    for server in &servers {
        let (mut reader, mut other) = (server.client()?, server.client()?);
        writer.say("FLUSHALL")?;
        await_same_offset(&[&servers[0], &servers[1]])?;
        block(&mut reader, "TS.READ k + BLOCK 0 1", &mut other)?;
        writer.say("TS.CREATE k")?;
        writer.say("TS.ADD k 1 1")?;
        ensure_reply(&mut reader, "*1\r\n*2\r\n:1\r\n+1\r\n")?;
        // `$` stays where it was when the request arrived.
        block(&mut reader, "TS.READ k $ BLOCK 0 3 MAX_COUNT 2", &mut other)?;
        for line in [
            "TS.ADD k 2 2",
            "TS.ADD k 0 0",
            "TS.ADD k 4 4",
            "TS.ADD k 3 3",
        ] {
            writer.say(line)?;
        }
        ensure_reply(&mut reader, "*2\r\n*2\r\n:2\r\n+2\r\n*2\r\n:3\r\n+3\r\n")?;
        // A bucket that closes wakes the readers of the destination.
        block(&mut reader, "TS.READ sums - BLOCK 0 1", &mut other)?;
        for line in [
            "TS.CREATE sums",
            "TS.CREATERULE k sums AGGREGATION sum 10",
            "TS.MADD k 11 5 k 12 6 k 20 1",
        ] {
            writer.say(line)?;
        }
        ensure_reply(&mut reader, "*1\r\n*2\r\n:10\r\n+11\r\n")?;
    }
    Ok(())
}

fn a_reader_that_is_unblocked_gets_the_samples_so_far(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let (mut reader, mut writer) = (server.client()?, server.client()?);
    let id = reader.say("CLIENT ID")?.integer().unwrap_or_default();
    writer.say("TS.ADD k 1 1")?;
    block(&mut reader, "TS.READ k $ BLOCK 0 5", &mut writer)?;
    writer.say("TS.ADD k 2 2")?;
    writer.expect(&format!("CLIENT UNBLOCK {id}"), ":1\r\n")?;
    ensure_reply(&mut reader, "*1\r\n*2\r\n:2\r\n+2\r\n")?;
    reader.expect("PING", "+PONG\r\n")?;
    ensure!(writer.info()?.calls("ts.read")? == 1);
    Ok(())
}

fn the_directives_of_a_replica_do_not_change_its_series(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let servers = start_chain(&[launch.clone(), launch])?;
    let mut primary = servers[0].client()?;
    let mut replica = servers[1].client()?;
    replica.expect(
        "CONFIG SET ts-duplicate-policy last ts-retention-policy 5 ts-compaction-policy min:7m:0m \
         ts-ignore-max-time-diff 99 ts-ignore-max-val-diff 99",
        "+OK\r\n",
    )?;
    for line in [
        "CONFIG SET ts-duplicate-policy sum ts-compaction-policy max:10m:0m ts-chunk-size-bytes 48",
        "DEBUG SET-ACTIVE-EXPIRE 0",
        "TS.ADD a 1 1 IGNORE 50 50 LABELS room hall",
        "TS.ADD a 1 2",
        "TS.MADD a 2 1 a 2 1 missing 1 1 a 15 1",
        "TS.INCRBY b 1",
        "TS.DECRBY b 3 TIMESTAMP *",
        "TS.CREATE c",
        "TS.MADD c * 1",
        "TS.ADD d 1 1",
        "PEXPIRE d_MAX_10 1",
    ] {
        let reply = primary.say(line)?;
        ensure!(!reply.is_error(), "{line}: {reply}");
    }
    // Asking the replica leaves the expired destination stored on the primary, until the next sample finds it.
    await_same_offset(&[&servers[0], &servers[1]])?;
    until("the destination has expired", || {
        Ok((replica.say("EXISTS d d_MAX_10")?.integer() == Some(1)).then_some(()))
    })?;
    primary.expect("TS.ADD d 11 1", ":11\r\n")?;
    await_same_offset(&[&servers[0], &servers[1]])?;
    ensure!(
        primary.say("DEBUG DIGEST")? == replica.say("DEBUG DIGEST")?,
        "the series differ"
    );
    replica.expect("TS.GET a_MAX_10", "*2\r\n:0\r\n+3\r\n")?;
    replica.expect("DBSIZE", ":6\r\n")
}

/// The values of the rollup `key`, with that of its open bucket.
fn rollup(client: &mut Client, key: &str) -> Result<Vec<f64>> {
    let reply = client.call(&["TS.RANGE", key, "-", "+", "LATEST"])?;
    let rows = reply.items().context("no rows")?.into_iter();
    rows.map(|row| Ok(row.items().context("no row")?[1].text().parse()?))
        .collect()
}

/// The series `short` keeps less than a bucket. Each sample that it accepts also goes to `long`, which keeps everything.
fn a_short_retention_does_not_change_a_rollup(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let servers = start_chain(&[launch.clone(), launch])?;
    let mut client = servers[0].client()?;
    let mut rng = SmallRng::seed_from_u64(1);
    let all = "min max sum avg count first last range std.p var.s twa countNaN countAll";
    for aggregator in all.split(' ') {
        let [short, long] = ["short", "long"].map(|name| format!("{name}:{aggregator}"));
        for (key, retention) in [(&short, 40), (&long, 0)] {
            client.pipeline(&[
                words(&format!(
                    "TS.CREATE {key} RETENTION {retention} CHUNK_SIZE 48 DUPLICATE_POLICY LAST"
                )),
                words(&format!("TS.CREATE {key}:rollup")),
                words(&format!(
                    "TS.CREATERULE {key} {key}:rollup AGGREGATION {aggregator} 200"
                )),
            ])?;
        }

        for now in (10..700).step_by(10) {
            let late = now - rng.random_range(1..10);
            let replaced = now - 10 * rng.random_range(0..2);
            for time in [now, late, replaced] {
                let value = match rng.random_range(0..100) {
                    0..10 if aggregator.starts_with("count") || aggregator == "avg" => f64::NAN,
                    number => f64::from(number) / 4.0,
                };
                let reply = client.say(&format!("TS.MADD {short} {time} {value}"))?;
                if reply.items().context("no array")?[0].is_error() {
                    let is_closed = time / 200 < now / 200;
                    let may_refuse = match aggregator {
                        "min" | "max" => time == replaced,
                        "range" => is_closed || time == replaced,
                        "avg" | "std.p" | "var.s" | "twa" => is_closed,
                        _ => false,
                    };
                    ensure!(may_refuse, "{aggregator} at {now} refuses {time}: {reply}");
                } else {
                    client.say(&format!("TS.ADD {long} {time} {value}"))?;
                }
            }
        }

        let found = rollup(&mut client, &format!("{short}:rollup"))?;
        let expected = rollup(&mut client, &format!("{long}:rollup"))?;
        let are_close = |(one, other): (&f64, &f64)| (one - other).abs() < 1e-9;
        ensure!(
            found.len() == expected.len() && found.iter().zip(&expected).all(are_close),
            "{aggregator}: {found:?} and not {expected:?}"
        );
    }

    await_same_offset(&[&servers[0], &servers[1]])?;
    ensure!(client.say("DEBUG DIGEST")? == servers[1].client()?.say("DEBUG DIGEST")?);
    Ok(())
}

fn a_backfill_under_a_daily_rollup_needs_no_budget(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let madd = |first: u64, count: u64| {
        let samples: String = (0..count)
            .map(|n| format!(" raw {} 1", first + 1000 * n))
            .collect();
        words(&format!("TS.MADD{samples}"))
    };
    client.pipeline(&[
        words("TS.CREATE raw"),
        words("TS.CREATE daily"),
        words("TS.CREATERULE raw daily AGGREGATION count 86400000"),
        madd(0, 40_000),
        words("CONFIG SET command-max-steps 1"),
    ])?;

    let reply = client.call(&madd(1, 20))?;
    ensure!(!reply.is_error(), "{reply}");
    ensure!(rollup(&mut client, "daily")? == [40_020.0]);
    Ok(())
}
