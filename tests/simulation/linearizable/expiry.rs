//! What a read on the primary has seen as expired never comes back.

use super::script::{await_reply, nominate, say, shard};
use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{Cluster, CrashKind};

const MINUTE_US: i64 = 60_000_000;
const WRITES: &str = "SET k v PX 100, HSET h e 1 f 2, HPEXPIRE h 100 FIELDS 1 e";
const KEPT_FIELD: &str = "*2 $1 f $1 2";

/// Runs `obstacle` before a key and a field expire, and `read` after that. It must get `reply` from this primary, again after
/// its clock has jumped back, and from the next primary, whose clock is slow.
#[track_caller]
fn assert_stays(obstacle: &str, read: &str, reply: &str) {
    let cluster = &mut Cluster::new(0);
    let [primary, next, other] = shard(cluster, &[]);
    cluster.set_clock(next, -MINUTE_US, 0);
    assert_eq!(say(cluster, primary, WRITES), "+OK :2 *1 :1");
    assert_eq!(say(cluster, primary, obstacle), "+OK");
    cluster.run_for(Micros::from_secs(1));
    assert_eq!(say(cluster, primary, read), reply);
    cluster.set_clock(primary, -MINUTE_US, 0);
    assert_eq!(say(cluster, primary, read), reply);
    cluster.kill(primary, CrashKind::Power);
    nominate(cluster, next, &[other]);
    await_reply(cluster, next, "GET ready", "$1 1");
    assert_eq!(say(cluster, next, read), reply);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_read_removes_what_has_expired_in_its_keys() {
    for obstacle in ["CONFIG SET import-mode yes", "DEBUG SET-ACTIVE-EXPIRE 0"] {
        assert_stays(obstacle, "GET k", "$-1");
        assert_stays(obstacle, "HGETALL h", KEPT_FIELD);
    }
}

#[test]
fn nothing_expires_while_writes_are_paused() {
    let pause = "CLIENT PAUSE 60000 WRITE";
    assert_stays(pause, "GET k, HLEN h", "$1 v :2");
}

#[test]
fn a_key_is_listed_until_it_is_removed() {
    assert_stays("DEBUG SET-ACTIVE-EXPIRE 0", "KEYS k", "*1 $1 k");
    assert_stays("DEBUG SET-ACTIVE-EXPIRE 1", "KEYS k", "*0");
}

#[test]
fn a_watched_key_that_has_expired_aborts_the_transaction() {
    for (key, write) in [("k", "APPEND k w"), ("h", "HINCRBY h e 1")] {
        let cluster = &mut Cluster::new(0);
        let [primary, ..] = shard(cluster, &[]);
        say(cluster, primary, "DEBUG SET-ACTIVE-EXPIRE 0");
        say(cluster, primary, WRITES);
        let commands = format!("WATCH {key}, BLPOP none 1, MULTI, {write}, EXEC");
        assert_eq!(say(cluster, primary, &commands), "+OK *-1 +OK +QUEUED *-1");
    }
}
