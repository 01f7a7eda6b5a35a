//! Tests of documents: random edits give the same result in both forms as in a plain tree of values.

use super::edit::{self, Action, Edit};
use super::{Document, Storage, ValueRef, packed};
use crate::path::{Node, Number, Value};
use dovetail_seam::value_type::ValueType;

/// A source of random values and edits.
pub(crate) struct Random {
    state: usize,
    /// The number of names so far. Each name is new.
    names: usize,
}

impl Random {
    pub(crate) fn new(seed: usize) -> Self {
        Self {
            state: seed,
            names: 0,
        }
    }

    fn below(&mut self, end: usize) -> usize {
        self.state = self
            .state
            .wrapping_mul(0x5851_f42d)
            .wrapping_add(0x3c6e_f35f);
        (self.state >> 16) % end
    }

    fn name(&mut self) -> Vec<u8> {
        self.names += 1;
        let odd = if self.below(300) == 0 { "\"" } else { "" };
        format!("n{}{odd}", self.names).into_bytes()
    }

    /// Returns a value of very roughly `size` bytes.
    pub(crate) fn value(&mut self, size: usize) -> Value {
        let most = [2, 5, 60, 700][self.below(4)].min(size / 2);
        let count = self.below(most + 1);
        let share = size / (count + 1);
        match self.below(if size < 8 { 3 } else { 9 }) {
            0 => Value::String("\u{e9}\n".repeat(size / 3).into_bytes()),
            1 if size < 500 => Value::Null,
            2 if size < 500 => Value::Number(Number::Signed(1 << self.below(40))),
            kind if kind < 6 => Value::Array((0..count).map(|_| self.value(share)).collect()),
            _ => Value::Object(
                (0..count)
                    .map(|_| (self.name(), self.value(share)))
                    .collect(),
            ),
        }
    }

    fn new_value(&mut self) -> Value {
        let size = [1, 1, 50, 5_000][self.below(4)];
        self.value(size)
    }

    /// Changes `value` and some of its descendants, and adds the edits that do the same.
    fn change(&mut self, value: &mut Value, location: &mut Vec<usize>, edits: &mut Vec<Edit<'_>>) {
        let len = value.child_count();
        for position in 0..len {
            if self.below(len) < 2 {
                location.push(position);
                match value {
                    Value::Array(elements) => self.change(&mut elements[position], location, edits),
                    Value::Object(members) => {
                        self.change(&mut members[position].1, location, edits)
                    }
                    _ => {}
                }
                location.pop();
            }
        }
        let position = self.below(len + 1);
        let mut bytes = Vec::new();
        let count = self.below(len - position + 1).min([1, 200][self.below(2)]);
        let (position, action) = match (self.below(12), value) {
            (0, value) if !location.is_empty() => {
                *value = self.new_value();
                (None, Action::Set(pack(value).into()))
            }
            (_, Value::String(text)) => {
                text.extend_from_slice(&[b'x'; 700]);
                (None, Action::Extend(&[b'x'; 700]))
            }
            (..4, Value::Array(elements)) => {
                elements.drain(position..position + count);
                (Some(position), Action::Remove(count))
            }
            (..4, Value::Object(members)) => {
                members.drain(position..position + count);
                (Some(position), Action::Remove(count))
            }
            (..8, Value::Array(elements)) => {
                elements.insert(position, self.new_value());
                (
                    Some(position),
                    Action::Insert(pack(&elements[position]).into()),
                )
            }
            (..8, Value::Object(members)) => {
                for _ in 0..[1, 40][self.below(2)] {
                    let member = (self.name(), self.value(10));
                    packed::push_string(&mut bytes, &member.0);
                    packed::push_node(&mut bytes, &member.1);
                    members.push(member);
                }
                (Some(Edit::END), Action::Insert(bytes.into()))
            }
            _ => return,
        };
        let location = location.iter().copied().chain(position).collect();
        edits.push(Edit { location, action });
    }
}

pub(crate) fn pack(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    packed::push_node(&mut bytes, value);
    bytes
}

/// Asserts that each way to reach a child of `actual` finds what `expected` has there.
fn assert_reads_as(actual: ValueRef<'_>, expected: &Value) {
    let len = expected.child_count();
    assert_eq!(
        (actual.view(), actual.child_count()),
        (expected.view(), len)
    );
    for (position, (name, child)) in expected.children().enumerate() {
        let found = actual
            .member(name)
            .or_else(|| Some((position, actual.element(position)?)));
        assert_eq!(found.unwrap().0, position);
        assert_eq!(actual.children_from(position).next().unwrap().0, name);
        assert_reads_as(found.unwrap().1, child);
    }
    assert!(actual.member(b"missing").is_none() && actual.element(len).is_none());
}

#[test]
fn random_edits_change_a_document_as_they_change_a_plain_tree() {
    let mut grown = 0;
    let mut shrunk = 0;
    for seed in 0..30 {
        let mut random = Random::new(seed);
        let mut model = random.value([300, 3_000, 30_000][seed % 3]);
        let mut document = Document::new(&pack(&model));
        for _ in 0..25 {
            let is_large = |document: &Document| matches!(document.root().0, Storage::Large(_));
            let mut edits = Vec::new();
            let was_large = is_large(&document);
            random.change(&mut model, &mut Vec::new(), &mut edits);
            edit::sort(&mut edits);
            document.apply(&edits);
            document.check();
            assert!(document.root().to_packed() == pack(&model), "seed {seed}");
            grown += usize::from(!was_large && is_large(&document));
            shrunk += usize::from(was_large && !is_large(&document));
        }
        assert_reads_as(document.root(), &model);
    }
    assert!(grown > 0 && shrunk > 0, "{grown} grew and {shrunk} shrank");
}

#[test]
fn repeated_insertions_at_the_front_do_not_leave_tiny_runs() {
    let mut document = Document::new(&pack(&Value::Array(vec![Value::Null; 5_000])));
    let before = document.memory();
    for _ in 0..5_000 {
        document.apply(&[Edit::below(
            &[],
            0,
            Action::Insert(pack(&Value::Null).into()),
        )]);
    }
    assert!(document.memory() < 4 * before);
}

#[test]
fn the_members_after_a_very_long_name_are_in_runs_of_their_own() {
    let names = (0..2_000).map(|number: usize| number.to_string().into_bytes());
    let members = [vec![b'x'; 100_000]]
        .into_iter()
        .chain(names)
        .map(|name| (name, Value::Null));
    // The check asserts that no run has many entries.
    Document::new(&pack(&Value::Object(members.collect()))).check();
}

#[test]
fn the_index_follows_members_whose_run_is_split_by_a_grown_value() {
    let member = |number: usize| (number.to_string().into_bytes(), Value::Null);
    let mut document = Document::new(&pack(&Value::Object((0..1_000).map(member).collect())));
    let large = pack(&Value::Array(vec![Value::Null; 5_000]));
    document.apply(&[Edit::below(&[], 40, Action::Set(large.into()))]);
    document.check();
    assert_eq!(document.root().member(b"41").unwrap().0, 41);
}

#[test]
fn a_removed_subtree_is_handed_over_to_be_freed_in_slices() {
    let member = |number: usize| (number.to_string().into_bytes(), Value::Null);
    let large = Value::Object((0..20_000).map(member).collect());
    let mut document = Document::new(&pack(&Value::Array(vec![Value::Null, large])));
    let mut garbage = document
        .apply(&[Edit::below(&[], 1, Action::Remove(1))])
        .unwrap();
    assert!(document.memory() < 100);
    let mut slices = 0;
    while garbage.free_effort() > 0 {
        let mut budget = 100;
        garbage.drain(&mut budget);
        assert!(budget == 0 || garbage.free_effort() == 0);
        slices += 1;
    }
    assert!(slices > 10);
}
