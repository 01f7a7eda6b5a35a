//! A replica computes the same time series as its primary, whatever its own directives say.

use anyhow::{Result, ensure};
use dovetail_tests::replicas::{await_same_offset, quick_replication, start_chain};
use dovetail_tests::{Setup, one_poller, until};

one_poller! {
    the_directives_of_a_replica_do_not_change_its_series,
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
