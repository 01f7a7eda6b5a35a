//! MIGRATE inside transactions and scripts. The test plays the target server.

use super::migrate::{begin, rig_with};
use super::propagation::recorded;
use super::*;

/// The replies of the target to SELECT and to one RESTORE.
const ACCEPTS: &str = "+OK\r\n+OK\r\n";
const MIGRATE_A: &str = "redis.call('MIGRATE','h','1','a','0','100')";

/// Sends the target's `answers`, and lets the suspended unit go on. Returns what `client` receives.
fn answer(rig: &mut Rig, target: usize, answers: &str, client: usize) -> String {
    let early = rig.answer(target, answers, client);
    rig.end_iteration();
    early + &rig.received(client)
}

#[test]
fn no_client_sees_a_transaction_that_waits_for_migrate() {
    let (mut rig, one, two) = rig_with(&[]);
    rig.engine.set_recording(true);
    let queue = ["MULTI", "SET a new", "MIGRATE h 1 a 0 100", "EXISTS a"];
    rig.run(one, &queue);
    rig.run(one, &["SET b new"]);

    let target = begin(&mut rig, one, "EXEC");
    assert!(rig.received(target).contains("new"));
    assert_eq!(rig.run(two, &["MGET a b", "SCRIPT KILL"]), "");
    assert!(!rig.engine.is_busy(), "the event loop may sleep");

    let replies = answer(&mut rig, target, ACCEPTS, one);
    assert_eq!(replies, "*4\r\n+OK\r\n+OK\r\n:0\r\n+OK\r\n");
    assert_eq!(
        rig.received(two),
        "*2\r\n$-1\r\n$3\r\nnew\r\n-NOTBUSY No scripts in execution right now.\r\n"
    );
    assert_eq!(
        recorded(&mut rig),
        [
            "MULTI",
            "SELECT 0",
            "SET a new",
            "DEL a",
            "SET b new",
            "EXEC"
        ]
    );
    let stats = rig.run(two, &["INFO commandstats"]);
    assert!(stats.contains("cmdstat_migrate:calls=1,"), "{stats}");
    assert!(stats.contains("cmdstat_exec:calls=1,"), "{stats}");
}

#[test]
fn a_transaction_goes_on_after_each_failure_of_migrate() {
    let (mut rig, one, _) = rig_with(&[]);
    rig.engine.set_recording(true);
    let script = format!("EVAL \"return {MIGRATE_A}\" 0");
    let both = "MIGRATE h 1 '' 0 100 KEYS b c";
    rig.run(one, &["MULTI", both, &script, "MIGRATE h 1 c 0 100"]);
    rig.run(one, &["KEYS *"]);

    let target = begin(&mut rig, one, "EXEC");
    assert_eq!(answer(&mut rig, target, "+OK\r\n+OK\r\n-NO c\r\n", one), "");
    assert_eq!(answer(&mut rig, target, ACCEPTS, one), "");
    rig.end_iteration();
    rig.advance_ms(101);
    rig.end_iteration();

    assert_eq!(
        rig.received(one),
        "*4\r\n-ERR Target instance replied with error: NO c\r\n+OK\r\n\
         -IOERR error or timeout reading to target instance\r\n*1\r\n$1\r\nc\r\n"
    );
    assert_eq!(
        recorded(&mut rig),
        ["MULTI", "SELECT 0", "DEL b", "DEL a", "EXEC"]
    );
}

#[test]
fn a_script_migrates_keys_one_by_one_and_its_time_stands_still() {
    let (mut rig, one, two) = rig_with(&[]);
    rig.run(one, &["PEXPIRE c 10"]);
    let script = "EVAL \"local replies = {} \
         for at, key in ipairs(KEYS) do replies[at] = redis.pcall('MIGRATE','h','1',key,'0','100') end \
         return {replies, redis.call('GET','c')}\" 3 a nosuch b";

    let target = begin(&mut rig, one, script);
    assert_eq!(rig.run(two, &["EXISTS a b c"]), "");
    rig.advance_ms(50);
    assert_eq!(answer(&mut rig, target, ACCEPTS, one), "");
    assert_eq!(rig.received(two), "");

    assert_eq!(
        answer(&mut rig, target, "+OK\r\n-NO b\r\n", one),
        "*2\r\n*3\r\n+OK\r\n+NOKEY\r\n-ERR Target instance replied with error: NO b\r\n$1\r\n3\r\n"
    );
    assert_eq!(rig.received(two), ":1\r\n");
}

#[test]
fn a_script_that_becomes_slow_after_migrate_is_busy_and_cannot_be_killed() {
    let (mut rig, one, two) = rig_with(&[(b"busy-reply-threshold", b"1")]);
    let script = format!("EVAL \"{MIGRATE_A} while true do end\" 0");
    let target = begin(&mut rig, one, &script);
    assert_eq!(answer(&mut rig, target, ACCEPTS, one), "");

    assert!(rig.run(two, &["GET a"]).starts_with("-BUSY "));
    assert!(rig.run(two, &["SCRIPT KILL"]).starts_with("-UNKILLABLE "));
}

#[test]
fn a_transaction_ends_although_its_client_disconnects_during_migrate() {
    let (mut rig, one, two) = rig_with(&[]);
    rig.run(one, &["MULTI", "MIGRATE h 1 a 0 100", "DEL b"]);
    let target = begin(&mut rig, one, "EXEC");
    rig.closed(one);

    answer(&mut rig, target, ACCEPTS, two);
    assert_eq!(rig.run(two, &["KEYS *"]), "*1\r\n$1\r\nc\r\n");
}

#[test]
fn a_script_can_keep_the_removal_out_of_the_stream() {
    let (mut rig, one, _) = rig_with(&[]);
    rig.engine.set_recording(true);
    let script = format!("EVAL \"redis.set_repl(redis.REPL_NONE) return {MIGRATE_A}\" 0");
    let target = begin(&mut rig, one, &script);

    assert_eq!(answer(&mut rig, target, ACCEPTS, one), "+OK\r\n");
    assert!(recorded(&mut rig).is_empty());
}
