//! Collections with long elements: paging and its budgets go by bytes.

use super::behaviour::Rig;
use super::checkpoints::{CHECKPOINTS, rewrite};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::machine::Machine as _;
use std::collections::BTreeMap;

const BLOB_BYTES: usize = 70_000;

fn run(rig: &mut Rig, command: &str) {
    let reply = rig.ask(command);
    assert!(!reply.is_error(), "{command:.30}: {reply}");
}

/// Makes all pages of `key` cold.
fn page_out(rig: &mut Rig, key: &str) {
    run(rig, "CONFIG SET tiered-spill-all yes");
    let has_left = (0..5_000).any(|_| {
        rig.pass(Micros::from_millis(20));
        is_cold(rig, key)
    });
    assert!(has_left, "{key} stays in memory");
    run(rig, "CONFIG SET tiered-spill-all no");
}

fn is_cold(rig: &mut Rig, key: &str) -> bool {
    let usage = rig.ask(&format!("MEMORY USAGE {key} SAMPLES 0"));
    usage.integer().expect("the key exists") < 20_000
}

#[test]
fn a_small_write_neither_reads_nor_rewrites_the_blob_beside_it() {
    let blob = "b".repeat(BLOB_BYTES);
    for (create, change) in [
        ("HSET job progress 0 data", "HINCRBY job progress 1"),
        ("HSET job data", "HSET job new field"),
        ("SADD job", "SADD job member"),
        ("RPUSH job", "RPUSH job element"),
        ("XADD job * data", "XADD job * small entry"),
    ] {
        let mut rig = Rig::new("");
        run(&mut rig, &format!("{create} {blob}"));
        page_out(&mut rig, "job");
        let before = rig.metric("tiered_total_stashed_bytes");

        run(&mut rig, change);
        assert!(is_cold(&mut rig, "job"), "{change}");
        page_out(&mut rig, "job");
        let written = rig.metric("tiered_total_stashed_bytes") - before;
        assert!(written < 100, "{change}: {written} bytes");
        rig.node.engine.check();
    }
}

#[test]
fn a_blob_at_the_end_of_a_stream_leaves_memory() {
    let mut rig = Rig::new(CHECKPOINTS);
    let blob = "b".repeat(BLOB_BYTES);
    for id in 1..=3 {
        run(&mut rig, &format!("XADD s {id} data {blob}"));
    }
    let reads = [
        "XRANGE s - +",
        "XREVRANGE s + - COUNT 1",
        "XREAD STREAMS s +",
        "XINFO STREAM s",
    ];
    let replies = reads.map(|read| rig.ask(read));
    page_out(&mut rig, "s");
    rewrite(&mut rig);

    let mut rig = rig.after_power_failure(CHECKPOINTS);
    for (read, reply) in reads.into_iter().zip(replies) {
        page_out(&mut rig, "s");
        assert!(rig.ask(read) == reply, "{read}");
    }
    for write in [
        "XSETID s 4",
        "XADD s MAXLEN 2 5 a b",
        "XDEL s 5",
        "XSETID s 6",
        "XDEL s 3",
    ] {
        page_out(&mut rig, "s");
        run(&mut rig, write);
        rig.node.engine.check();
    }
}

#[test]
fn a_page_counts_once_however_many_of_its_fields_a_command_names() {
    // If a page counted for each field, these would exceed the 128 MB that a command may need.
    const FIELDS: usize = 8_000;
    let mut rig = Rig::new("maxmemory 4mb");
    for field in 0..100 {
        run(&mut rig, &format!("HSET h {field} {}", "v".repeat(60_000)));
    }
    page_out(&mut rig, "h");

    let fields: Vec<_> = (0..FIELDS).map(|field| field.to_string()).collect();
    let reply = rig.ask(&format!("HDEL h {}", fields.join(" ")));
    assert_eq!(reply.integer(), Some(100), "{reply}");
}

#[test]
fn a_range_of_few_but_long_elements_is_not_paged_in() {
    let mut rig = Rig::new("maxmemory 64mb");
    let blob = "b".repeat(1 << 20);
    for _ in 0..9 {
        run(&mut rig, &format!("RPUSH l {blob}"));
    }
    let elements = rig.ask("LRANGE l 0 -1");
    page_out(&mut rig, "l");

    assert!(rig.ask("LRANGE l 0 -1") == elements);
    assert!(is_cold(&mut rig, "l"));
}

/// The fields and values of the hash `h`, from a scan.
fn scan(rig: &mut Rig) -> BTreeMap<String, String> {
    let (mut found, mut cursor) = (BTreeMap::new(), 0_u64);
    loop {
        let reply = rig.ask(&format!("HSCAN h {cursor} COUNT 2"));
        let reply = reply.items().expect("an array");
        let elements = reply[1].items().expect("an array");
        let pairs = elements.chunks(2);
        found.extend(pairs.map(|pair| (pair[0].text(), pair[1].text())));
        cursor = reply[0].text().parse().expect("cursors are short");
        if cursor == 0 {
            return found;
        }
    }
}

#[test]
fn fields_keep_their_values_while_they_change_between_short_and_long() {
    let mut rig = Rig::new(CHECKPOINTS);
    let mut rng = Rng::new(1);
    let mut model = BTreeMap::new();
    for step in 1..=240 {
        let field = rng.below(24).to_string();
        let len = match rng.below(5) {
            0 => BLOB_BYTES,
            1 => BLOB_BYTES / 2,
            _ => 100,
        };
        if rng.below(5) == 0 {
            run(&mut rig, &format!("HDEL h {field}"));
            model.remove(&field);
        } else {
            let value = format!("{step:04}").repeat(len / 4);
            run(&mut rig, &format!("HSET h {field} {value}"));
            model.insert(field, value);
        }
        rig.node.engine.check();

        if step % 80 == 0 {
            rewrite(&mut rig);
            rig = rig.after_power_failure(CHECKPOINTS);
        }
        if step % 20 == 0 {
            let picked = rig.ask("HRANDFIELD h 3 WITHVALUES");
            let picked = picked.items().expect("an array");
            let mut pairs = picked.chunks(2);
            assert!(pairs.all(|pair| model[&pair[0].text()] == pair[1].text()));
            assert!(scan(&mut rig) == model, "step {step}");
        }
    }
}
