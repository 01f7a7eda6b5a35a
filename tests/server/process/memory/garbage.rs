//! Replays writes that each overwrite a large collection. The old values must not pile up until the iteration ends.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::{Setup, one_poller};

use super::{MB, peak_memory};

/// Together, the copies have more than 100 MB.
const COPIES: usize = 400;
const MEMBERS: usize = 100;
const MEMBER_BYTES: usize = 3000;
/// How much more memory a replay may take than the server that ran the writes one by one.
const TOLERANCE: i64 = 32 * MB;

fn a_restart_and_a_late_replica_need_as_much_memory_as_the_first_run(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let (primary, replica) = (launch.start()?, launch.start()?);
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;

    let mut client = primary.client()?;
    for number in 0..MEMBERS {
        let member = format!("{number:0MEMBER_BYTES$}");
        client.call(&["ZADD", "ranking", "0", &member])?;
    }
    replica.signal("STOP")?;
    for _ in 0..COPIES {
        client.expect("COPY ranking copy REPLACE", ":1\r\n")?;
    }
    let normal = peak_memory(&primary)?;

    replica.signal("CONT")?;
    await_same_offset(&[&primary, &replica])?;
    let restarted = start_in_dir(&launch, stop(primary)?)?;

    for (name, server) in [("replica", &replica), ("restart", &restarted)] {
        let excess = peak_memory(server)? - normal;
        ensure!(
            excess < TOLERANCE,
            "the {name} takes {} MB more",
            excess / MB
        );
    }
    Ok(())
}

one_poller!(
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    a_restart_and_a_late_replica_need_as_much_memory_as_the_first_run
);
