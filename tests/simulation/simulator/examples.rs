//! Four bugs that applications have under `async`, and what `quorum` changes about them.

use dovetail_simulator::{
    Error, ErrorKind, Failure, Group, GroupOptions, Mode, Node, Simulation, Value, explore,
};
use dovetail_tests::setup::by_depth;
use std::ops::Range;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

fn seeds() -> Range<u64> {
    0..by_depth(1, 20)
}

/// Three servers, with three sentinels under `async`; returns the group, its primary and two clients.
fn set_up(sim: &Simulation, mode: Mode) -> Result<(Group, Node, [Node; 2]), Error> {
    let sentinels = if mode == Mode::Async { 3 } else { 0 };
    let group = sim.add_group(&GroupOptions::new(mode).sentinels(sentinels))?;
    let primary = group.wait_for_primary(PATIENCE)?;
    Ok((
        group,
        primary,
        [sim.add_client("ann")?, sim.add_client("bob")?],
    ))
}

/// Ann is cut off together with the primary, and takes a lock. After the failover, Bob tries to take it, too.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_lock_has_two_holders_only_under_async() -> Result<(), Failure> {
    for (mode, expected_holders) in [(Mode::Async, 2), (Mode::Quorum, 1)] {
        explore(seeds(), |sim| {
            let (group, old, [ann, bob]) = set_up(sim, mode)?;
            let locks = |client, server| {
                let reply = sim.call(client, server, &["SET", "lock", "mine", "NX", "EX", "600"]);
                matches!(reply, Ok(Value::Status(_)))
            };

            sim.isolate(&[old, ann])?;
            let ann_holds = locks(ann, old);
            let bob_holds = locks(bob, group.wait_for_failover(old, PATIENCE)?);

            assert_eq!(u8::from(ann_holds) + u8::from(bob_holds), expected_holders);
            Ok(())
        })?;
    }
    Ok(())
}

/// One replica confirms a write, and then is cut off together with the primary. Sentinel promotes the other replica.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_write_is_lost_despite_wait_only_under_async() -> Result<(), Failure> {
    for (mode, expected) in [
        (Mode::Async, Value::Null),
        (Mode::Quorum, Value::Bulk(b"paid".to_vec())),
    ] {
        explore(seeds(), |sim| {
            let (group, old, [ann, bob]) = set_up(sim, mode)?;
            let mut replicas = group.servers().to_vec();
            replicas.retain(|server| *server != old);
            let (informed, behind) = (replicas[0], replicas[1]);

            sim.partition(&[old], &[behind])?;
            let mut connection = sim.connect(ann, old, Some(PATIENCE))?;
            connection.call(&["SET", "order", "paid"])?;
            assert_eq!(connection.call(&["WAIT", "1", "1000"])?, Value::Integer(1));

            // Under `quorum`, one server of three cannot take over, so the group waits for the informed replica.
            sim.cut_power(old)?;
            sim.isolate(&[informed])?;
            let failover = group.wait_for_failover(old, Duration::from_secs(10));
            assert_eq!(failover.is_ok(), mode == Mode::Async);

            sim.heal();
            let new = group.wait_for_failover(old, PATIENCE)?;
            assert_eq!(sim.call(bob, new, &["GET", "order"])?, expected);
            Ok(())
        })?;
    }
    Ok(())
}

/// The reply is lost, and the client tries again. No replication mode can tell that from a second request.
#[test]
fn a_retried_incr_counts_twice_in_both_modes_unless_it_has_an_id() -> Result<(), Failure> {
    const INCR_ONCE: &str = "if redis.call('SET', KEYS[2], 1, 'NX') then redis.call('INCR', KEYS[1]) end \
                             return tonumber(redis.call('GET', KEYS[1]))";

    for mode in [Mode::Async, Mode::Quorum] {
        explore(seeds(), |sim| {
            let (_, primary, [ann, _]) = set_up(sim, mode)?;
            let with_retry = |command: &[&str]| {
                sim.lose_next_reply(ann, None)?;
                let first_attempt = sim.call(ann, primary, command);
                assert_eq!(
                    first_attempt.map_err(|error| error.kind()),
                    Err(ErrorKind::Closed)
                );
                sim.call(ann, primary, command)
            };

            assert_eq!(with_retry(&["INCR", "plain"])?, Value::Integer(2));
            assert_eq!(
                with_retry(&["EVAL", INCR_ONCE, "2", "safe", "request:17"])?,
                Value::Integer(1)
            );
            Ok(())
        })?;
    }
    Ok(())
}

/// Ann takes a job from a primary that is cut off. The new primary still has that job, and gives it to Bob.
#[test]
fn a_job_runs_twice_only_under_async() -> Result<(), Failure> {
    for (mode, expected_runs) in [(Mode::Async, 2), (Mode::Quorum, 1)] {
        explore(seeds(), |sim| {
            let (group, old, [ann, bob]) = set_up(sim, mode)?;
            let gets_job = |worker, server| {
                matches!(
                    sim.call(worker, server, &["LPOP", "jobs"]),
                    Ok(Value::Bulk(_))
                )
            };
            sim.call(ann, old, &["RPUSH", "jobs", "send the invoice"])?;
            sim.advance(Duration::from_millis(100))?;

            sim.isolate(&[old, ann])?;
            let ann_runs = gets_job(ann, old);
            let bob_runs = gets_job(bob, group.wait_for_failover(old, PATIENCE)?);

            assert_eq!(u8::from(ann_runs) + u8::from(bob_runs), expected_runs);
            Ok(())
        })?;
    }
    Ok(())
}
