//! The cases for values that are not damaged.

use super::Sample;
use super::fixture::{Fixture, KEY, restore};
use super::items::Saved;
use crate::wait::Wait;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::rdb::dump::{PartialDump, dump, serialized_length};
use dovetail_dataset::rdb::{Compression, Target};
use dovetail_dataset::value::rebuild::{
    AddCommand, Arg, CommandSink, ExpireTimeCommand, commands_from,
};
use dovetail_dataset::value::write_position::PartStart;
use dovetail_dataset::value::{Item, Kind, Value as StoredValue, kind_of, module, with_text};
use dovetail_memory::{Body, Heap, HeapBlock, Mover};
use dovetail_tests::generate::{Command, words};
use dovetail_tests::value::shown;

/// No sample has this many parts of the size that the engine asks for.
const PARTS_MAX: u64 = 100_000;
/// No part of a value may have more bytes than this. The long values of several members have more.
const PART_BYTES_MAX: usize = 512 << 10;

/// Asserts that two engines have equal values, which also stay equal when both get the same changes. Otherwise a replica
/// that has loaded the value would drift away from its primary.
fn assert_equal_from_now_on(sample: &Sample, one: &mut Fixture, other: &mut Fixture) {
    other.check(KEY);
    assert_eq!(one.digest(KEY), other.digest(KEY));
    for command in sample
        .reads
        .iter()
        .chain(&sample.changes)
        .chain(&sample.reads)
    {
        assert_eq!(one.must(command), other.must(command), "{}", shown(command));
    }
    assert_eq!(one.digest(KEY), other.digest(KEY), "after the same changes");
    other.check(KEY);
}

pub fn a_restored_value_equals_the_dumped_one(sample: &Sample) {
    let mut fixture = Fixture::with(sample);
    let mut other = Fixture::empty(sample, 2);
    other.must(&restore(fixture.dump()));
    assert_equal_from_now_on(sample, &mut fixture, &mut other);
    fixture.must(&restore(other.dump()));
    assert_eq!(fixture.digest(KEY), other.digest(KEY), "the changed value");
}

pub fn saving_in_parts_equals_saving_at_once(sample: &Sample) {
    let fixture = Fixture::with(sample);
    let entry = fixture.entry(KEY).unwrap();
    let is_long = matches!(entry.body(), Body::Object(value) if value.is_long());
    assert_eq!(is_long, sample.is_long);
    let mut partial = PartialDump::new(Compression::Off, Target::DEFAULT);
    let mut steps = 1;
    let mut wait = Wait::until("the last part is saved").in_steps(PARTS_MAX);
    while !partial.advance(entry) {
        wait.step();
        steps += 1;
    }
    assert_eq!(steps > 1, sample.is_long, "{steps} steps");
    assert!(partial.finish().concat() == dump(entry, Compression::Off));
    if kind_of(entry) == Kind::Module {
        let at_once = module::with_value(entry, |value| Saved::of(value, None));
        for limit in [1, 100, 16 << 10] {
            let in_parts = module::with_value(entry, |value| Saved::of(value, Some(limit)));
            assert!(in_parts.items == at_once.items, "parts of {limit} bytes");
            assert!(
                in_parts.largest_part <= PART_BYTES_MAX,
                "{} bytes",
                in_parts.largest_part
            );
        }
    }
}

/// Collects the commands that rebuild a value.
#[derive(Default)]
struct Commands(Vec<Command>);

impl CommandSink for Commands {
    fn begin(&mut self, command: AddCommand) {
        self.0.push(vec![command.name.into(), KEY.into()]);
    }

    fn element(&mut self, words: &[Arg<'_>]) {
        let command = self.0.last_mut().unwrap();
        for word in words {
            word.with_text(KEY.as_bytes(), |text| command.push(text.to_vec()));
        }
    }

    fn command(&mut self, words: &[Arg<'_>]) {
        self.0.push(Vec::new());
        self.element(words);
    }

    fn expire_time(&mut self, command: ExpireTimeCommand, at: u64, element: Item<'_>) {
        let head = words(&format!(
            "{} {KEY} {at} {} 1",
            command.name, command.keyword
        ));
        self.0
            .push([head, vec![with_text(element, <[u8]>::to_vec)]].concat());
    }

    fn restore(&mut self, entry: Entry<'_>) {
        self.0.push(restore(dump(entry, Compression::On)));
    }
}

pub fn its_commands_rebuild_the_value(sample: &Sample) {
    let mut fixture = Fixture::with(sample);
    let mut other = Fixture::empty(sample, 2);
    let mut commands = Commands::default();
    let mut from = Some(PartStart::BEGINNING);
    let mut wait = Wait::until("the last command is written").in_steps(PARTS_MAX);
    while let Some(start) = from {
        wait.step();
        from = commands_from(fixture.entry(KEY).unwrap(), start, &mut commands);
    }
    for command in &commands.0 {
        other.must(command);
    }
    assert_equal_from_now_on(sample, &mut fixture, &mut other);
}

pub fn a_copy_is_independent(sample: &Sample) {
    let mut fixture = Fixture::with(sample);
    let before = fixture.digest(KEY);
    let change = |fixture: &mut Fixture| {
        sample
            .changes
            .iter()
            .for_each(|command| drop(fixture.must(command)));
        fixture.check(KEY);
        fixture.digest(KEY)
    };
    fixture.say("COPY k copy");
    let after = change(&mut fixture);
    assert_eq!(fixture.digest("copy"), before, "the original was changed");
    fixture.say("COPY copy k REPLACE");
    assert_eq!(
        change(&mut fixture),
        after,
        "a copy changes as the original does"
    );
    assert_eq!(fixture.digest("copy"), before, "a copy was changed");
    fixture.check("copy");
}

pub fn each_change_changes_the_digest_and_no_read_does(sample: &Sample) {
    let mut fixture = Fixture::with(sample);
    let mut digest = fixture.digest(KEY);
    sample
        .reads
        .iter()
        .for_each(|command| drop(fixture.must(command)));
    assert_eq!(fixture.digest(KEY), digest, "after the reads");
    for command in &sample.changes {
        fixture.must(command);
        fixture.check(KEY);
        let before = std::mem::replace(&mut digest, fixture.digest(KEY));
        assert_ne!(before, digest, "{}", shown(command));
    }
}

/// Compares the memory with the length of the saved value, which is a rough measure of its content.
pub fn the_reported_memory_is_plausible(sample: &Sample) {
    let mut fixture = Fixture::with(sample);
    for when in ["built", "restored"] {
        let saved = serialized_length(fixture.entry(KEY).unwrap(), Compression::Off);
        let memory = fixture.say("MEMORY USAGE k SAMPLES 0").integer().unwrap();
        let plausible = saved / 8..=saved * 8 + 2048;
        assert!(
            plausible.contains(&memory.try_into().unwrap()),
            "{when}: {memory} bytes for {saved} saved ones"
        );
        let payload = fixture.dump();
        fixture.must(&restore(payload));
    }
}

pub fn draining_ends(sample: &Sample) {
    let fixture = Fixture::with(sample);
    let Body::Object(value) = fixture.entry(KEY).unwrap().body() else {
        return assert!(!sample.is_long, "a long value is not stored in its record");
    };
    for step in [1, 7, u32::MAX] {
        let mut value = value.duplicate();
        // The effort is an estimate.
        let mut calls_left = 4 * value.free_effort() + 16;
        while value.free_effort() > 0 {
            let mut budget = step;
            value.drain(&mut budget);
            assert!(
                budget == 0 || value.free_effort() == 0,
                "{budget} of {step} are unused"
            );
            calls_left = calls_left.checked_sub(1).expect("draining ends");
        }
    }
}

/// A heap that wants every block to move.
#[derive(Debug)]
struct SparseHeap;

impl Heap for SparseHeap {
    fn idle_memory(&self) -> u64 {
        0
    }

    fn should_move(&self, _: HeapBlock<'_>) -> bool {
        true
    }
}

pub fn defragmenting_changes_nothing_and_pauses(sample: &Sample) {
    const BLOCKS_PER_SLICE_MAX: usize = 500;

    let fixture = Fixture::with(sample);
    let Body::Object(value) = fixture.entry(KEY).unwrap().body() else {
        return;
    };
    let mut value = value.duplicate();
    let content = |value: &StoredValue| (value.memory(), format!("{value:?}"));
    let before = content(&value);

    let mut mover = Mover::new(&SparseHeap);
    let mut is_finished = false;
    let mut wait = Wait::until("the value is defragmented");
    while !is_finished {
        wait.step();
        is_finished = mover.run(&mut 1, |mover| value.defragment(mover));
        let moved = mover.take_moved();
        assert!(
            moved <= BLOCKS_PER_SLICE_MAX,
            "{moved} blocks without a pause"
        );
    }

    assert!(content(&value) == before, "the value has changed");
}
