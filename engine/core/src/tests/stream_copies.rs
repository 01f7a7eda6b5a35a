//! Streams: a replica and a rewritten AOF have what the primary has, after random commands with blocked readers.

use super::Rig;
use super::element_expire_times::Pair;
use super::streams::Lines;
use dovetail_base::rng::Rng;
use dovetail_test_depth::by_depth;

/// The stream `s` as `XINFO STREAM FULL` shows it, without the values of the `hidden` fields. How a stream is divided
/// into nodes, and when a consumer was last seen, are no part of the data.
fn shown((rig, client): &mut (Rig, usize), hidden: &[&str]) -> Vec<String> {
    let reply = rig.run(*client, &["XINFO STREAM s FULL COUNT 0"]);
    let local = ["radix-tree-keys", "radix-tree-nodes", "seen-time"];
    let mut lines = reply.lines();
    let mut kept = Vec::new();
    while let Some(line) = lines.next() {
        if local.contains(&line) || hidden.contains(&line) {
            lines.next();
        }
        kept.push(line.to_owned());
    }
    kept
}

/// Replaces each `{a|b}` in `template` by one of its alternatives, and each `#` by a small number.
fn filled(template: &str, rng: &mut Rng) -> String {
    let mut line = String::new();
    for (index, part) in template.split(['{', '}']).enumerate() {
        line.push_str(match index % 2 {
            0 => part,
            _ => one_of(&part.split('|').collect::<Vec<_>>(), rng),
        });
    }
    while line.contains('#') {
        line = line.replacen('#', &rng.below(9).to_string(), 1);
    }
    line
}

fn one_of<'a>(all: &[&'a str], rng: &mut Rng) -> &'a str {
    all[usize::try_from(rng.below(all.len() as u64)).unwrap()]
}

const BLOCKING: &str = "XREADGROUP GROUP {g|h} {a|b|c} {|COUNT 1} BLOCK {0|2#} {|CLAIM #|CLAIM 1#} {||NOACK} STREAMS s >";
const COMMANDS: &[&str] = &[
    "XADD s {1-*|1-*|1-#} f v",
    "XADD s {|ACKED|DELREF} MAXLEN {|~} # 1-* f v",
    "XGROUP CREATE s {g|h} {0|$} MKSTREAM {|ENTRIESREAD #}",
    "XGROUP {DELCONSUMER s g a|DELCONSUMER s h b|DESTROY s h|SETID s g 1-#|SETID s h 0 ENTRIESREAD #}",
    "XREADGROUP GROUP {g|h} {a|b} {|CLAIM #} STREAMS s {>|0}",
    "{XDEL s|XACK s g|XACKDEL s g ACKED IDS 1|XDELEX s DELREF IDS 1} 1-#",
    "XTRIM s {MAXLEN 0|MAXLEN 0|MINID 1-#}",
    "XSETID s 1-# {||ENTRIESADDED #}",
    "XCLAIM s {g|h} {a|b} {0|#} 1-# 1-# {|IDLE #} {|FORCE} {|JUSTID} {|LASTID 1-#}",
    "XAUTOCLAIM s {g|h} c # 0 COUNT 1",
    "XNACK s g {SILENT|FAIL} IDS 1 1-# {|FORCE}",
];

#[test]
fn replica_and_rewritten_log_equal_the_primary_while_readers_block() {
    for seed in 0..by_depth(1, 10) {
        let mut rng = Rng::new(seed);
        let mut pair = Pair::new(&[(b"stream-node-max-entries", b"2")]);
        pair.run("XGROUP CREATE s g 0 MKSTREAM");
        let mut idle: Vec<_> = (0..3).map(|_| pair.primary.0.connect()).collect();
        let mut blocked = Vec::new();
        for step in 0..150 {
            let rig = &mut pair.primary.0;
            rig.advance_ms(rng.below(5));
            idle.extend(blocked.extract_if(.., |reader| !rig.received(*reader).is_empty()));
            if let Some(reader) = idle.pop_if(|_| rng.below(3) == 0) {
                let line = filled(BLOCKING, &mut rng) + "\r\n";
                rig.send(reader, line.as_bytes());
                blocked.push(reader);
            }
            let line = filled(one_of(COMMANDS, &mut rng), &mut rng);
            pair.run(&line);
            pair.replicate();
            let got = shown(&mut pair.replica, &[]);
            let wanted = shown(&mut pair.primary, &[]);
            assert_eq!(got, wanted, "seed {seed}, step {step}: {line}");
            if step % 10 == 0 {
                assert_rewritten_log_is_equal(&mut pair.primary);
            }
        }
    }
}

fn assert_rewritten_log_is_equal(primary: &mut (Rig, usize)) {
    let mut rig = Rig::new();
    let lines = Lines::of(&primary.0).0;
    rig.millis = primary.0.millis;
    let client = rig.connect();
    for line in &lines {
        let reply = rig.run(client, &[line]);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    // No command sets `active-time`. From a client, a group cannot have read more entries than were added.
    let hidden = ["active-time", "entries-read", "lag"];
    let got = shown(&mut (rig, client), &hidden);
    assert_eq!(got, shown(primary, &hidden), "{lines:#?}");
}
