//! Compares streams with a plain list of entries, and groups with plain maps.

use super::{Accuracy, Counters, Delivery, Group, Limits, Stream, StreamId, Threshold};
use crate::value::NodeCodec;
use dovetail_seam::value_type::ValueType;
use dovetail_test_depth::by_depth;
use proptest::prelude::*;
use std::collections::BTreeMap;

type Fields = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Clone, Debug)]
enum Step {
    /// Distances of time and sequence number, and the fields.
    Add(u64, u64, Fields),
    /// The position of an entry, and whether it is deleted by its id.
    Remove(usize, bool),
    MaxLen(u64),
    /// The position of an id among all that were ever added.
    MinId(usize),
    /// About this many entries are left.
    Nodes(u64, u64),
    SkipIds(u64),
    /// The last id is the one of the last entry again, even if higher ones were deleted.
    LowerLastId,
    Reload,
}

fn fields() -> impl Strategy<Value = Fields> {
    let name = prop_oneof![8 => Just(b"f".to_vec()), 1 => Just(b"7".to_vec())];
    let value = prop_oneof![
        4 => (0u32..300).prop_map(|n| n.to_string().into_bytes()),
        2 => proptest::collection::vec(any::<u8>(), 0..9),
        1 => (0usize..300).prop_map(|len| vec![b'x'; len]),
    ];
    proptest::collection::vec((name, value), 1..4)
}

fn step() -> impl Strategy<Value = Step> {
    let distance =
        || prop_oneof![6 => Just(0u64), 3 => 1u64..20, 1 => any::<u64>().prop_map(|n| n >> 20)];
    prop_oneof![
        20 => (distance(), distance(), fields()).prop_map(|(ms, seq, fields)| Step::Add(ms, seq, fields)),
        6 => (any::<usize>(), any::<bool>()).prop_map(|(at, by_id)| Step::Remove(at, by_id)),
        1 => (0u64..30).prop_map(Step::MaxLen),
        1 => any::<usize>().prop_map(Step::MinId),
        1 => (0u64..30, 0u64..30).prop_map(|(len, most)| Step::Nodes(len, most)),
        1 => (1u64..9).prop_map(Step::SkipIds),
        1 => Just(Step::LowerLastId),
        1 => Just(Step::Reload),
    ]
}

/// Writes the stream to nodes as in a snapshot, and reads them.
fn reloaded(stream: &Stream, codec: Option<NodeCodec>) -> Stream {
    let mut copy = Stream::default();
    let mut from = Some(StreamId::MIN);
    while let Some(id) = from {
        // Two nodes at a time.
        let mut nodes = 0;
        from = stream.visit_nodes(
            id,
            &mut (),
            |(), _| None,
            |(), first, pack| {
                nodes += 1;
                let loaded = copy.load_node(first, pack, codec);
                loaded.expect("a stream reads its own nodes");
                nodes < 2
            },
        );
    }
    let counters = counters(stream);
    copy.load_counters(counters).expect("the counters fit");
    copy
}

/// Copies the stream as the store for cold values does.
fn repacked(stream: &Stream) -> Stream {
    let mut copy = Stream::default();
    let mut packed = Vec::new();
    let counters = Counters {
        len: 0,
        ..counters(stream)
    };
    copy.load_counters(counters).expect("the counters fit");
    stream.pack(&mut packed);
    copy.unpack(&packed, None);
    copy
}

fn counters(stream: &Stream) -> Counters {
    Counters {
        len: stream.len(),
        last_id: stream.last_id(),
        entries_added: Some(stream.entries_added()),
        max_deleted_id: stream.max_deleted_id(),
    }
}

fn next_id(last: StreamId, ms: u64, seq: u64) -> Option<StreamId> {
    match ms {
        0 => Some(StreamId {
            ms: last.ms,
            seq: last.seq.checked_add(1)?.checked_add(seq)?,
        }),
        _ => Some(StreamId {
            ms: last.ms.checked_add(ms)?,
            seq,
        }),
    }
}

fn run(stream: &mut Stream, model: &mut BTreeMap<StreamId, Fields>, step: Step, limits: Limits) {
    match step {
        Step::Add(ms, seq, fields) => {
            let Some(id) = next_id(stream.last_id(), ms, seq) else {
                return;
            };
            let argv: Vec<&[u8]> = fields.iter().flat_map(|(f, v)| [&**f, &**v]).collect();
            stream.append(id, argv.into_iter(), limits);
            model.insert(id, fields);
        }
        Step::Remove(at, by_id) => {
            let ids: Vec<StreamId> = model.keys().copied().collect();
            let Some(id) = ids.get(at % (ids.len() + 1)).copied() else {
                assert!(!stream.delete(stream.last_id().next().unwrap()));
                return;
            };
            let removed = if by_id {
                stream.delete(id)
            } else {
                stream.remove(id)
            };
            assert!(removed && !stream.remove(id));
            model.remove(&id);
        }
        Step::MaxLen(most) => {
            let surplus = (model.len() as u64).saturating_sub(most);
            let removed = stream.trim(Threshold::MaxLen(most), Accuracy::Exact);
            assert_eq!(removed, surplus);
            (0..surplus).for_each(|_| drop(model.pop_first()));
        }
        Step::MinId(at) => {
            let lowest = model
                .keys()
                .nth(at % (model.len() + 1))
                .copied()
                .unwrap_or(stream.last_id());
            // The id after an entry may be one that was deleted.
            let lowest = match at % 2 {
                0 => lowest,
                _ => lowest.next().unwrap_or(lowest),
            };
            let kept = model.split_off(&lowest);
            let removed = stream.trim(Threshold::MinId(lowest), Accuracy::Exact);
            assert_eq!(removed, model.len() as u64);
            *model = kept;
        }
        Step::Nodes(len, most) => {
            let removed = stream.trim(Threshold::MaxLen(len), Accuracy::Nodes { most });
            assert!(most == 0 || removed <= most);
            assert!(removed == 0 || stream.len() >= len);
            (0..removed).for_each(|_| drop(model.pop_first()));
        }
        Step::SkipIds(count) => {
            if let Some(id) = next_id(stream.last_id(), 0, count) {
                stream.set_counters(id, None, None);
            }
        }
        Step::LowerLastId => {
            let last = model.keys().next_back().copied().unwrap_or_default();
            stream.set_counters(last, None, None);
        }
        Step::Reload => *stream = reloaded(stream, limits.codec),
    }
}

fn owned(entry: super::Entry<'_>) -> (StreamId, Fields) {
    let fields = entry
        .fields()
        .map(|(name, value)| (name.to_vec(), value.to_vec()));
    (entry.id, fields.collect())
}

#[test]
fn a_packed_stream_has_no_texts_of_removed_entries() {
    let id = |ms: u64| StreamId { ms, seq: 0 };
    let text = |ms: u64| format!("<text-{ms}>");
    let limits = Limits {
        bytes: 0,
        entries: 10,
        codec: None,
    };
    let mut stream = Stream::default();
    for ms in 1..=20 {
        let value = text(ms);
        // One entry has a name of its own.
        let name = if ms == 7 { value.as_str() } else { "f" };
        let texts = [name.as_bytes(), value.as_bytes()];
        stream.append(id(ms), texts.into_iter(), limits);
    }

    assert_eq!(stream.trim(Threshold::MaxLen(18), Accuracy::Exact), 2);
    let deleted = [5, 7, 10, 11, 15, 20];
    for ms in deleted {
        assert!(stream.delete(id(ms)));
    }

    let mut packed = Vec::new();
    stream.pack(&mut packed);
    let packed = String::from_utf8_lossy(&packed);
    for ms in 1..=20 {
        let is_live = ms > 2 && !deleted.contains(&ms);
        assert_eq!(packed.contains(&text(ms)), is_live, "entry {ms}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(32, 256)))]

    #[test]
    fn stream_does_what_a_list_does(
        steps in proptest::collection::vec(step(), 0..120),
        bytes in prop_oneof![Just(0u64), 30u64..600],
        entries in 0u64..12,
        (from, to) in (any::<usize>(), any::<usize>()),
        has_codec in any::<bool>(),
    ) {
        let limits = Limits { bytes, entries, codec: has_codec.then(NodeCodec::lzf) };
        let mut stream = Stream::default();
        let mut model = BTreeMap::new();
        for step in steps {
            run(&mut stream, &mut model, step, limits);
            stream.check();
            prop_assert_eq!(stream.len(), model.len() as u64);
            prop_assert_eq!(stream.first_id(), model.keys().next().copied().unwrap_or_default());
        }
        let mut all = Vec::new();
        stream.visit(StreamId::MIN, StreamId::MAX, |entry| {
            all.push(owned(entry));
            true
        });
        prop_assert_eq!(&all, &model.clone().into_iter().collect::<Vec<_>>());
        let id = |at: usize| model.keys().nth(at % (model.len() + 1)).copied().unwrap_or(StreamId::MAX);
        let from = id(from);
        let to = id(to);
        let inside = |id: &StreamId| from <= *id && *id <= to;
        let expected: Vec<_> = model.iter().filter(|(id, _)| inside(id)).map(|(id, _)| *id).collect();
        let mut found = Vec::new();
        stream.visit(from, to, |entry| {
            found.push(entry.id);
            true
        });
        prop_assert_eq!(&found, &expected);
        let mut backwards = Vec::new();
        stream.visit_back(from, to, |entry| {
            backwards.push(entry.id);
            true
        });
        backwards.reverse();
        prop_assert_eq!(backwards, expected);
    }

    #[test]
    fn packed_nodes_come_back_as_they_were(
        steps in proptest::collection::vec(step(), 0..120),
        bytes in prop_oneof![Just(0u64), 30u64..600],
        entries in 0u64..12,
    ) {
        let mut stream = Stream::default();
        let mut model = BTreeMap::new();
        let nodes = |stream: &Stream| format!("{:?}", (&stream.full, &stream.tail, stream.last_added()));
        for step in steps {
            run(&mut stream, &mut model, step, Limits { bytes, entries, codec: None });
            let copy = repacked(&stream);
            prop_assert_eq!(nodes(&copy), nodes(&stream));
            // `LowerLastId` may go below the highest deleted id. XSETID refuses that, and the loader corrects it.
            let max_deleted_id = stream.max_deleted_id().min(stream.last_id());
            prop_assert_eq!(counters(&copy), Counters { max_deleted_id, ..counters(&stream) });
            prop_assert!(copy.memory() <= stream.memory());
        }
    }

    #[test]
    fn pending_entries_are_found_by_id_consumer_and_time(
        steps in proptest::collection::vec((0u64..400, 0u32..5, 0u64..50, 0u8..16), 0..700),
        (from, until) in (0u64..400, 0u64..50),
    ) {
        let mut group = Group::new(StreamId::MIN, None);
        let mut model = PendingModel::default();
        for (seq, consumer, time_us, action) in steps {
            let id = StreamId { ms: 1, seq };
            let delivery = match action {
                0 | 1 => {
                    let known = model.0.remove(&id).map(|(delivery, _)| delivery);
                    prop_assert_eq!(group.acknowledge(id), known);
                    continue;
                }
                2 => {
                    let most = usize::try_from(seq / 4).unwrap();
                    let idle = group.first_idle(time_us, most).into_iter().map(|entry| entry.id);
                    prop_assert_eq!(idle.collect::<Vec<_>>(), model.first_idle(time_us, most));
                    continue;
                }
                3..=5 => Delivery { consumer: None, time_us: 0, count: 1 },
                _ => {
                    let (consumer, _) = group.add_consumer(&[b'a' + consumer.to_le_bytes()[0]], 0);
                    Delivery { consumer: Some(consumer), time_us, count: 1 }
                }
            };
            group.deliver(id, delivery);
            model.deliver(id, delivery);
        }
        let from = StreamId { ms: 1, seq: from };
        let all = StreamId::MIN..=StreamId::MAX;
        let found = group.pending().range(from..=StreamId::MAX).map(|entry| (entry.id, entry.delivery));
        prop_assert!(found.eq(model.0.range(from..).map(|(id, (delivery, _))| (*id, *delivery))));
        for (number, consumer) in group.consumers() {
            let found = group.pending_of(number, all.clone()).map(|entry| entry.id);
            let expected = model.ids(|delivery| delivery.consumer == Some(number));
            prop_assert!(found.eq(expected.iter().copied()));
            prop_assert_eq!(consumer.pending, expected.len());
        }
        let old = group.pending().delivered_until(until, all).map(|entry| entry.id);
        prop_assert!(old.eq(model.ids(|delivery| delivery.time_us <= until)));
        let released = group.pending().released();
        let in_order = model.first_idle(u64::MAX >> 1, usize::MAX).into_iter();
        let in_order = in_order.filter(|id| model.0[id].0.consumer.is_none());
        prop_assert!(released.iter().map(|entry| entry.id).eq(in_order));
        prop_assert_eq!(group.released(), released.len());
        let mut stream = Stream::default();
        let number = group.find_consumer(b"a");
        let expected = number.map(|_| model.ids(|delivery| delivery.consumer == number).len());
        prop_assert_eq!(group.remove_consumer(b"a"), expected);
        stream.groups_mut().insert(b"group", group);
        stream.check();
        stream.clone().check();
    }
}

/// Pending entries with their last delivery. Released ones also have the number of their release.
#[derive(Default)]
struct PendingModel(BTreeMap<StreamId, (Delivery, usize)>, usize);

impl PendingModel {
    fn deliver(&mut self, id: StreamId, delivery: Delivery) {
        self.1 += 1;
        let number = if delivery.consumer.is_none() {
            self.1
        } else {
            0
        };
        self.0.insert(id, (delivery, number));
    }

    fn ids(&self, is_wanted: impl Fn(&Delivery) -> bool) -> Vec<StreamId> {
        let wanted = self
            .0
            .iter()
            .filter(|(_, (delivery, _))| is_wanted(delivery));
        wanted.map(|(id, _)| *id).collect()
    }

    /// The ids of released entries and of those delivered until `time_us`, as consumers take them over.
    fn first_idle(&self, time_us: u64, most: usize) -> Vec<StreamId> {
        let mut ids = self.ids(|delivery| delivery.time_us <= time_us);
        ids.sort_by_key(|id| {
            let (delivery, number) = self.0[id];
            (delivery.consumer.is_some(), number, delivery.time_us, *id)
        });
        ids.truncate(most);
        ids
    }
}

#[test]
fn the_progress_of_all_groups_follows_each_change() {
    let id = |ms| StreamId { ms, seq: 0 };
    let mut stream = Stream::default();
    let groups = stream.groups_mut();
    groups.insert(b"fast", Group::new(id(9), None));
    assert_eq!(groups.progress().read_by_all, id(9));
    groups.insert(b"slow", Group::new(id(5), None));
    assert_eq!(groups.progress().read_by_all, id(5));
    groups.remove(b"slow");
    assert_eq!(groups.progress().read_by_all, id(9));

    let released = Delivery {
        consumer: None,
        time_us: 0,
        count: 1,
    };
    groups.get_mut(b"fast").unwrap().deliver(id(3), released);
    assert_eq!(groups.progress().first_pending, id(3));
    groups.forget(id(3));
    assert_eq!(groups.progress().first_pending, StreamId::MAX);
}

#[test]
fn streams_are_small() {
    let mut stream = Stream::default();
    let argv = [b"temperature", &b"21.5"[..]];
    let limits = Limits {
        bytes: 4096,
        entries: 100,
        codec: None,
    };
    stream.append(StreamId { ms: 1, seq: 0 }, argv.into_iter(), limits);
    assert!(size_of::<Stream>() <= 96, "{} bytes", size_of::<Stream>());
    assert!(stream.memory() <= 144, "{} bytes", stream.memory());
    let value = [b"abcdefghij"; 3];
    for seq in 1..10_000 {
        let argv = [b"a", &value[0][..], b"b", value[1], b"c", value[2]];
        stream.append(StreamId { ms: 1, seq }, argv.into_iter(), limits);
    }
    let bytes = stream.memory() / 10_000;
    assert!(bytes <= 38, "{bytes} bytes for an entry of three fields");
}

#[test]
fn deleted_entries_free_their_memory() {
    let id = |ms| StreamId { ms, seq: 0 };
    let limits = Limits {
        bytes: 4096,
        entries: 100,
        codec: None,
    };
    let mut stream = Stream::default();
    for ms in 1..=1000 {
        stream.append(id(ms), [&b"job"[..], &[b'x'; 200]].into_iter(), limits);
    }
    let full = stream.memory();

    for ms in (1..=1000).filter(|ms| ms % 5 != 0) {
        assert!(stream.delete(id(ms)));
    }
    stream.check();
    assert!(stream.memory() < full / 3, "{} of {full}", stream.memory());
}
