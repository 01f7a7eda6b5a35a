//! Scripts that take an ID from a queue and use an undeclared key named after it, as those of BullMQ do, rarely block for the disk.

use super::behaviour::Rig;
use dovetail_base::Micros;

const JOBS: usize = 100;

fn payload(job: usize) -> String {
    format!("{job:04}").repeat(100)
}

/// A server with `JOBS` cold jobs. `add` puts the ID `#` into the queue `q1:wait`.
fn with_backlog(add: &str) -> Rig {
    let mut rig = Rig::new("maxmemory 2mb");
    for job in 0..JOBS {
        rig.ask(&format!("HSET q1:{job}:job data {}", payload(job)));
    }
    rig.spill_all();
    for job in 0..JOBS {
        rig.ask(&add.replace('#', &job.to_string()));
    }
    rig
}

/// Runs a script that gets an ID from the expression `take`, and returns the data of that job.
fn next_job(rig: &mut Rig, take: &str) -> String {
    let script = format!("return(redis.call('HGET','q1:'..{take}..':job','data'))");
    let data = rig.ask(&format!("EVAL {script} 1 q1:wait")).text();
    rig.pass(Micros::from_millis(20));
    data
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_next_jobs_are_read_in_the_background() {
    for (add, take) in [
        (
            "LPUSH q1:wait #",
            "redis.call('RPOPLPUSH',KEYS[1],'active')",
        ),
        (
            "RPUSH q1:wait #",
            "redis.call('LMOVE',KEYS[1],'active','LEFT','LEFT')",
        ),
        ("ZADD q1:wait # #", "redis.call('ZPOPMIN',KEYS[1])[1]"),
        ("ZADD q1:wait -# #", "redis.call('ZPOPMAX',KEYS[1])[1]"),
    ] {
        let mut rig = with_backlog(add);
        for job in 0..JOBS {
            assert_eq!(next_job(&mut rig, take), payload(job), "{take}");
        }
        // The first read begins the tracking, and the second shows how keys are named.
        assert_eq!(rig.metric("tiered_blocking_reads"), 2, "{take}");
        assert_eq!(rig.metric("tiered_total_fetches"), JOBS as u64, "{take}");
    }
}

#[test]
fn a_job_that_changes_after_it_was_read_ahead_has_its_new_value() {
    let take = "redis.call('RPOP',KEYS[1])";
    let mut rig = with_backlog("LPUSH q1:wait #");
    for _ in 0..10 {
        next_job(&mut rig, take);
    }

    // The new values get the handles of the old ones.
    for job in 10..20 {
        rig.ask(&format!("DEL q1:{job}:job"));
        rig.pass(Micros::from_millis(20));
        rig.ask(&format!("HSET q1:{job}:job data {}", payload(job + 500)));
    }
    rig.spill_all();
    for job in 10..20 {
        assert_eq!(next_job(&mut rig, take), payload(job + 500));
    }
}
