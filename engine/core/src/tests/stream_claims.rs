//! Streams: pending entries that consumers take over (CLAIM) or release (XNACK).

use super::Rig;
use super::element_expire_times::Pair;
use super::propagation::recorded;
use super::streams::Lines;
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_test_depth::by_depth;

/// The reply to XREADGROUP with CLAIM with one entry `{a: value}` of the stream `s`.
fn claimed(id: &str, value: &str, idle_ms: u64, count: u64) -> String {
    let text = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let entry = format!("{}*2\r\n{}{}", text(id), text("a"), text(value));
    format!(
        "*1\r\n*2\r\n{}*1\r\n*4\r\n{entry}:{idle_ms}\r\n:{count}\r\n",
        text("s")
    )
}

/// The ids, consumers, idle times and delivery counts of all pending entries.
fn pending(rig: &mut Rig, peer: usize) -> Vec<String> {
    let reply = rig.run(peer, &["XPENDING s g - + 1000"]);
    let words = reply.split("\r\n").skip(1);
    let words: Vec<&str> = words.filter(|word| !word.starts_with('$')).collect();
    let entries = words.split(|word| *word == "*4").skip(1);
    let entries = entries.map(|entry| entry.join(" ").trim_end().to_owned());
    entries.collect()
}

/// A stream with the entries 1-1 to 1-`count`, which are pending for the consumer `dead`, and a second client.
fn with_pending(count: u32) -> (Rig, usize, usize) {
    let mut rig = Rig::new();
    let one = rig.connect();
    let two = rig.connect();
    rig.run(one, &["XGROUP CREATE s g 0 MKSTREAM"]);
    let entries = (1..=count).map(|seq| format!("XADD s 1-{seq} a {seq}\r\n"));
    rig.send(one, entries.collect::<String>().as_bytes());
    rig.run(one, &["XREADGROUP GROUP g dead STREAMS s >"]);
    (rig, one, two)
}

#[test]
fn a_blocked_consumer_takes_over_an_entry_as_soon_as_it_is_idle_for_long_enough() {
    let (mut rig, one, two) = with_pending(1);
    rig.advance_ms(200);
    rig.run(two, &["XREADGROUP GROUP g c BLOCK 0 CLAIM 500 STREAMS s >"]);
    let due = Micros::from_millis(rig.millis + 300);
    assert_eq!(rig.engine.server.blocked.next_retry(), due);
    assert!(rig.engine.next_step_due() <= due);
    rig.advance_ms(299);
    assert_eq!(rig.received(two), "");
    rig.advance_ms(1);
    assert_eq!(rig.received(two), claimed("1-1", "1", 500, 1));
    assert_eq!(pending(&mut rig, one), ["1-1 c :0 :2"]);
    assert_eq!(rig.engine.server.blocked.next_retry(), Micros::NEVER);
}

#[test]
fn a_blocked_consumer_takes_over_an_entry_that_was_delivered_meanwhile() {
    let (mut rig, one, two) = with_pending(0);
    rig.run(two, &["XREADGROUP GROUP g c BLOCK 0 CLAIM 500 STREAMS s >"]);
    rig.advance_ms(300);
    let read = "XREADGROUP GROUP g other STREAMS s >";
    rig.run(one, &["MULTI", "XADD s 1-1 a 1", read, "EXEC"]);
    for _ in 0..499 {
        rig.advance_ms(1);
    }
    assert_eq!(rig.received(two), "");
    rig.advance_ms(1);
    assert_eq!(rig.received(two), claimed("1-1", "1", 500, 1));
}

#[test]
fn blocked_consumers_take_over_entries_in_the_order_of_their_arrival() {
    let (mut rig, one, two) = with_pending(2);
    let three = rig.connect();
    let four = rig.connect();
    for (consumer, peer) in [("c2", two), ("c3", three), ("c4", four)] {
        let line = format!("XREADGROUP GROUP g {consumer} COUNT 1 BLOCK 0 CLAIM 500 STREAMS s >");
        rig.run(peer, &[&line]);
    }
    rig.advance_ms(500);
    assert_eq!(rig.received(two), claimed("1-1", "1", 500, 1));
    assert_eq!(rig.received(three), claimed("1-2", "2", 500, 1));
    assert_eq!(rig.received(four), "");
    rig.run(one, &["XACK s g 1-2"]);
    rig.advance_ms(500);
    assert_eq!(rig.received(four), claimed("1-1", "1", 500, 2));
}

#[test]
fn a_blocked_consumer_times_out_although_entries_will_be_idle_later() {
    let (mut rig, _, two) = with_pending(1);
    rig.run(
        two,
        &["XREADGROUP GROUP g c BLOCK 100 CLAIM 500 STREAMS s >"],
    );
    rig.advance_ms(100);
    assert_eq!(rig.received(two), "*-1\r\n");
    rig.advance_ms(1000);
    assert_eq!(rig.received(two), "");
    assert_eq!(rig.engine.server.clients.blocked(), 0);
}

#[test]
fn a_pause_delays_that_a_blocked_consumer_takes_over_entries() {
    let (mut rig, one, two) = with_pending(1);
    rig.run(two, &["XREADGROUP GROUP g c BLOCK 0 CLAIM 500 STREAMS s >"]);
    rig.run(one, &["CLIENT PAUSE 2000 WRITE"]);
    rig.advance_ms(1999);
    assert_eq!(rig.received(two), "");
    rig.advance_ms(1);
    rig.end_iteration();
    assert_eq!(rig.received(two), claimed("1-1", "1", 2000, 1));
}

#[test]
fn a_released_entry_goes_to_a_blocked_consumer_with_claim_at_once() {
    let (mut rig, one, two) = with_pending(3);
    let three = rig.connect();
    let four = rig.connect();
    rig.run(two, &["XREADGROUP GROUP g c2 BLOCK 0 STREAMS s >"]);
    for (consumer, peer) in [("c3", three), ("c4", four)] {
        let line =
            format!("XREADGROUP GROUP g {consumer} COUNT 1 BLOCK 0 CLAIM 9000000 STREAMS s >");
        rig.run(peer, &[&line]);
    }
    assert_eq!(rig.run(one, &["XNACK s g FAIL IDS 2 1-3 1-1"]), ":2\r\n");
    assert_eq!(rig.received(two), "");
    assert_eq!(rig.received(three), claimed("1-3", "3", 1_000_000, 1));
    assert_eq!(rig.received(four), claimed("1-1", "1", 1_000_000, 1));
    let all = ["1-1 c4 :0 :2", "1-2 dead :0 :1", "1-3 c3 :0 :2"];
    assert_eq!(pending(&mut rig, one), all);
}

#[test]
fn released_entries_are_counted_by_xinfo() {
    let (mut rig, one, _) = with_pending(3);
    rig.run(one, &["XNACK s g FAIL IDS 2 1-3 1-1"]);
    rig.run(one, &["CONFIG SET redis-version 8.8.0"]);
    let info = rig.run(one, &["XINFO STREAM s FULL"]);
    let counts = "pel-count\r\n:3\r\n$12\r\nnacked-count\r\n:2\r\n";
    assert!(info.contains(counts), "{info}");
}

#[test]
fn an_entry_that_xclaim_makes_older_goes_to_a_blocked_consumer() {
    let (mut rig, one, two) = with_pending(1);
    rig.run(two, &["XREADGROUP GROUP g c BLOCK 0 CLAIM 500 STREAMS s >"]);
    rig.run(one, &["XCLAIM s g dead 0 1-1 IDLE 499 JUSTID"]);
    assert_eq!(rig.received(two), "");
    rig.run(one, &["XCLAIM s g dead 0 1-1 IDLE 700 JUSTID"]);
    assert_eq!(rig.received(two), claimed("1-1", "1", 700, 1));
}

#[test]
fn claim_removes_pending_entries_that_were_deleted() {
    let (mut rig, one, _) = with_pending(3000);
    rig.run(one, &["XADD s 2-1 a new", "XTRIM s MAXLEN 2"]);
    let read = "XREADGROUP GROUP g c COUNT 1 CLAIM 0 STREAMS s >";
    assert_eq!(rig.run(one, &[read]), claimed("1-3000", "3000", 0, 1));
    assert_eq!(pending(&mut rig, one), ["1-3000 c :0 :2"]);
}

#[test]
fn claims_and_releases_are_recorded_as_commands_of_redis_7() {
    let (mut rig, one, _) = with_pending(3);
    rig.engine.set_recording(true);
    rig.run(one, &["SET first 1"]);
    recorded(&mut rig);
    let claim = |consumer: &str, id: &str, time: u32, count: u64| {
        format!(
            "XCLAIM s g {consumer} 0 {id} TIME {time} RETRYCOUNT {count} FORCE JUSTID LASTID 1-3"
        )
    };
    let release = |count: u64| {
        let script = "if type(redis.pcall(ARGV[1],KEYS[1],unpack(ARGV,2)))=='table'then \
            redis.pcall('XCLAIM',KEYS[1],ARGV[2],'',0,ARGV[6],'TIME',0,'RETRYCOUNT',ARGV[8],'FORCE','JUSTID')end";
        format!("EVAL {script} 1 s XNACK g FAIL IDS 1 1-2 RETRYCOUNT {count} FORCE")
    };
    let cases: &[(&str, Vec<String>)] = &[
        ("XNACK s g SILENT IDS 1 1-2", vec![release(0)]),
        ("XNACK s g SILENT IDS 1 9-9", vec![]),
        (
            "XNACK s g FATAL IDS 1 1-2",
            vec![release(i64::MAX.unsigned_abs())],
        ),
        (
            "XREADGROUP GROUP g dead COUNT 2 CLAIM 0 STREAMS s >",
            vec![
                "MULTI".into(),
                claim("dead", "1-2", 1_000_000, i64::MAX.unsigned_abs()),
                claim("dead", "1-1", 1_000_000, 2),
                "EXEC".into(),
            ],
        ),
        ("XREADGROUP GROUP g dead CLAIM 1 STREAMS s >", vec![]),
        ("XDEL s 1-3", vec!["XDEL s 1-3".into()]),
        ("XNACK s g FAIL IDS 1 1-3", vec!["XACK s g 1-3".into()]),
    ];
    for (request, expected) in cases {
        rig.run(one, &[request]);
        assert_eq!(&recorded(&mut rig), expected, "{request}");
    }
}

/// A command for the stream `s` with the group `g`, which changes entries or who has them.
fn random_command(rng: &mut Rng) -> String {
    let id = format!("1-{}", rng.below(40) + 1);
    let consumer = ["a", "b", "c"][usize::try_from(rng.below(3)).unwrap()];
    let count = rng.below(4) + 1;
    match rng.below(16) {
        0..=3 => "XADD s 1-* a b".to_owned(),
        4 | 5 => format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS s >"),
        6..=8 => {
            let idle = rng.below(60);
            let noack = ["", "NOACK"][usize::from(count == 1)];
            format!("XREADGROUP GROUP g {consumer} COUNT {count} CLAIM {idle} {noack} STREAMS s >")
        }
        9..=11 => {
            let mode = ["SILENT", "FAIL", "FATAL"][usize::try_from(rng.below(3)).unwrap()];
            let option = ["", "", "FORCE", "RETRYCOUNT 7"][usize::try_from(count - 1).unwrap()];
            let other = rng.below(40) + 1;
            format!("XNACK s g {mode} IDS 2 {id} 1-{other} {option}")
        }
        12 => format!("XCLAIM s g {consumer} {} {id} IDLE {count}", rng.below(60)),
        13 => format!("XACK s g {id}"),
        14 => format!("XDEL s {id}"),
        _ => ["XGROUP DELCONSUMER s g a", "XGROUP SETID s g 1-5"]
            [usize::from(count == 1 && rng.below(4) == 0)]
        .to_owned(),
    }
}

#[test]
fn pending_entries_are_the_same_on_replicas_after_a_restart_and_in_a_rewritten_log() {
    for seed in 0..by_depth(2, 30) {
        let mut rng = Rng::new(seed);
        let mut pair = Pair::new(&[]);
        pair.run("XGROUP CREATE s g 0 MKSTREAM");
        for step in 0..200 {
            let line = random_command(&mut rng);
            let reply = pair.run(&line);
            assert!(!reply.starts_with('-'), "seed {seed}, {line}: {reply}");
            pair.primary.0.millis += rng.below(20);
            if step % 20 == 0 {
                pair.replicate();
                let wanted = Lines::of(&pair.primary.0).0;
                assert_eq!(Lines::of(&pair.replica.0).0, wanted, "seed {seed}, {line}");
            }
        }
        let wanted = Lines::of(&pair.primary.0).0;
        let mut rewritten = Rig::new();
        rewritten.millis = pair.primary.0.millis;
        let client = rewritten.connect();
        for line in &wanted {
            let reply = rewritten.run(client, &[line]);
            assert!(!reply.starts_with('-'), "seed {seed}, {line}: {reply}");
        }
        assert_eq!(Lines::of(&rewritten).0, wanted, "seed {seed}, rewritten");
        pair.restart(&[]);
        assert_eq!(
            Lines::of(&pair.primary.0).0,
            wanted,
            "seed {seed}, restarted"
        );
    }
}
