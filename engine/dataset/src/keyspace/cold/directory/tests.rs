//! Saves paged values in random states, and loads them as another process would.

use super::super::pages::{PageSpill, page_out};
use super::super::{HandleSet, Loss, bytes};
use super::*;
use crate::keyspace::Keyspace;
use crate::rdb::Compression;
use crate::rdb::dump::dump;
use crate::value::restore::Limits;
use crate::value::stream::{self, Group, Stream, StreamId};
use crate::value::{self, hash, list, set};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_config::Config;
use dovetail_memory::{HeapPages, Store};
use dovetail_seam::cold::{
    ColdError, ColdResult, ColdSizes, ColdStore, ReadVisitor, Refusal, Scanned, Scanner, StartFrom,
};
use dovetail_seam::value_type::{Draft, PageReader};
use dovetail_test_depth::by_depth;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::iter::once;
use std::rc::Rc;

const DB: DbIndex = DbIndex(0);
const KEY: &[u8] = b"k";
const TAGS: [u8; 5] = [TAG_LIST, TAG_HASH, TAG_SET, TAG_ZSET, TAG_STREAM];
const NODES: stream::Limits = stream::Limits {
    bytes: 0,
    entries: 4,
    codec: None,
};

type Values = BTreeMap<Handle, Vec<u8>>;

/// A store that is full under any limit.
#[derive(Debug)]
struct MapStore {
    values: Rc<RefCell<Values>>,
    is_full: bool,
}

impl ColdStore for MapStore {
    fn start(&mut self, _: u64, _: StartFrom<'_>) -> ColdResult<()> {
        Ok(())
    }

    fn set_limit(&mut self, bytes: u64) {
        self.is_full = bytes > 0;
    }

    fn put(&mut self, parts: &[&[u8]]) -> Result<Handle, Refusal> {
        let values = &mut *self.values.borrow_mut();
        let handle = Handle(values.last_key_value().map_or(0, |(last, _)| last.0 + 1));
        values.insert(handle, parts.concat());
        Ok(handle)
    }

    fn remove(&mut self, handle: Handle) {
        self.values
            .borrow_mut()
            .remove(&handle)
            .expect("it is removed once");
    }

    fn value_bytes(&self, _: Handle) -> u64 {
        0
    }

    fn start_read(&mut self, _: Handle) {}

    fn take_reads(&mut self, _: &mut ReadVisitor<'_>) {}

    fn read_now(&mut self, handle: Handle, into: &mut Vec<u8>) -> ColdResult<()> {
        let value = self.values.borrow().get(&handle).cloned();
        *into = value.ok_or(ColdError::invalid("no such value"))?;
        Ok(())
    }

    fn tick(&mut self, _: Micros) -> Micros {
        Micros::NEVER
    }

    fn refusal(&self) -> Option<Refusal> {
        self.is_full.then_some(Refusal::Full)
    }

    fn wait_until_ready(&mut self) {}

    fn begin_scan(&mut self) {}

    fn scan(&mut self, _: Scanner, _: &mut dyn FnMut(Handle, &[u8])) -> ColdResult<Scanned> {
        Ok(Scanned::End)
    }

    fn end_scan(&mut self) {}

    fn allows_child(&self) -> bool {
        false
    }

    fn sizes(&self) -> ColdSizes {
        ColdSizes {
            values: self.values.borrow().len() as u64,
            ..ColdSizes::default()
        }
    }

    fn buffer_memory(&self) -> usize {
        0
    }
}

/// Reads about every second page.
struct Sometimes<'a>(&'a Tier, &'a mut Rng);

impl PageReader for Sometimes<'_> {
    fn read(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.0.read_page(page).ok().filter(|_| self.1.below(2) == 0)
    }

    fn is_full(&self) -> bool {
        false
    }
}

struct Process {
    keyspace: Keyspace,
    tier: Rc<Tier>,
    values: Rc<RefCell<Values>>,
    claims: Claims,
    limits: Limits,
}

fn element(number: u64) -> Vec<u8> {
    format!("<{number:05}>").into_bytes()
}

/// The elements that occur in `bytes`, sorted.
fn elements_in(bytes: &[u8]) -> Vec<Vec<u8>> {
    let is_element = |text: &&[u8]| matches!(text, [b'<', digits @ .., b'>'] if digits.iter().all(u8::is_ascii_digit));
    let mut found: Vec<_> = bytes.windows(7).filter(is_element).map(Vec::from).collect();
    found.sort();
    found
}

impl Process {
    fn new(seed: u64, values: Values) -> Self {
        let mut keyspace = Keyspace::new(1, seed, Rc::new(HeapPages));
        let mut config = Config::default();
        config.tiered.page_size = 64;
        let mut limits = bytes::keeping_large(keyspace.limits(&config.encodings));
        limits.list.max_listpack_size = 4;
        let mut unclaimed = HandleSet::default();
        values.keys().for_each(|handle| unclaimed.insert(handle.0));
        let values = Rc::new(RefCell::new(values));
        let store = MapStore {
            values: Rc::clone(&values),
            is_full: false,
        };
        Tier::attach(&mut keyspace, Box::new(store), 0, limits.clone());
        let tier = Rc::clone(keyspace.tier().expect("it was attached"));
        tier.configure(limits.clone(), &config);
        let claims = Claims::new(unclaimed);
        Self {
            keyspace,
            tier,
            values,
            claims,
            limits,
        }
    }

    /// A process with a value of `len` elements, all of which are in memory.
    fn with_value(tag: u8, len: u64) -> Self {
        let mut process = Self::new(1, Values::new());
        (1..=len).for_each(|number| process.add(tag, number));
        process
    }

    /// A process with a value that has cold pages, pages in memory, and elements without a page.
    fn with_random_value(tag: u8, rng: &mut Rng) -> Self {
        let len = 200 + rng.below(200);
        let mut process = Self::with_value(tag, len);
        process.page_out(1 + rng.below(100));
        process.page_in();
        for number in len + 1..len + rng.below(50) {
            process.add(tag, number);
            process.remove(tag, 1 + rng.below(len));
        }
        process.page_out(1 + rng.below(100));
        let tier = Rc::clone(&process.tier);
        process.value().page_in(&mut Sometimes(&tier, rng));
        process.page_out(1);
        process
    }

    /// The next process, which has another seed and the same store.
    fn restarted(&self) -> Self {
        Self::new(2, self.values.borrow().clone())
    }

    fn entry(&self) -> Entry<'_> {
        self.keyspace.peek_db(DB).stored(KEY).expect("it exists")
    }

    fn value(&mut self) -> &mut Value {
        let hash = self.keyspace.key(KEY).hash;
        let store = self.keyspace.db(DB).store_mut();
        let value = store.object_to_page(Store::<Value>::locator(hash), Some((hash, KEY)));
        value.expect("it is large")
    }

    fn add(&mut self, tag: u8, number: u64) {
        let (hash, limits, text) = (self.keyspace.key(KEY).hash, &self.limits, element(number));
        let (one, pair) = (once(&text[..]), [&text[..], b"v"].into_iter());
        match (tag, self.keyspace.db(DB).store_mut().entry(hash, KEY)) {
            (TAG_LIST, Lookup::Vacant(it)) => list::create(it, list::End::Tail, one, limits.list),
            (TAG_LIST, Lookup::Occupied(mut it)) => {
                list::push(&mut it, list::End::Tail, one, limits.list)
            }
            (TAG_HASH, Lookup::Vacant(it)) => _ = hash::create(it, pair, &limits.hash),
            (TAG_HASH, Lookup::Occupied(mut it)) => _ = hash::set(&mut it, pair, &limits.hash),
            (TAG_SET, Lookup::Vacant(it)) => _ = set::create(it, one, &limits.set),
            (TAG_SET, Lookup::Occupied(mut it)) => _ = set::add(&mut it, one, &limits.set),
            (TAG_ZSET, Lookup::Vacant(it)) => {
                let zset = Box::new(Zset::new(limits.hash.hasher.clone()));
                it.insert(tag, Value::Zset(zset).into_body(), None);
            }
            (_, Lookup::Vacant(it)) => {
                let mut stream = Box::<Stream>::default();
                stream
                    .groups_mut()
                    .insert(b"g", Group::new(StreamId::MIN, None));
                it.insert(tag, Value::Stream(stream).into_body(), None);
            }
            (_, Lookup::Occupied(_)) => {}
        }
        if tag == TAG_ZSET || tag == TAG_STREAM {
            match self.value() {
                Value::Zset(zset) => _ = zset.insert(&text, (number * 7 % 5) as f64),
                Value::Stream(stream) => stream.append(
                    StreamId { ms: number, seq: 0 },
                    [b"f", &text[..]].into_iter(),
                    NODES,
                ),
                _ => {}
            }
        }
    }

    fn remove(&mut self, tag: u8, number: u64) {
        let (hash, text) = (self.keyspace.key(KEY).hash, element(number));
        if let Lookup::Occupied(mut it) = self.keyspace.db(DB).store_mut().entry(hash, KEY) {
            match tag {
                TAG_LIST => {
                    _ = list::remove_equal(&mut it, &text, list::End::Head, 1, self.limits.list)
                }
                TAG_HASH => _ = hash::remove(&mut it, &text),
                TAG_SET => _ = set::remove(&mut it, &text),
                _ => {}
            }
        }
        match self.value() {
            Value::Zset(zset) => _ = zset.remove(&text),
            Value::Stream(stream) => _ = stream.delete(StreamId { ms: number, seq: 0 }),
            _ => {}
        }
    }

    fn page_out(&mut self, pages: u64) {
        let locator = Store::<Value>::locator(self.keyspace.key(KEY).hash);
        for _ in 0..pages {
            page_out(self.keyspace.db(DB), locator, PageSpill::new(&self.tier, 1));
        }
    }

    fn page_in(&mut self) {
        let tier = Rc::clone(&self.tier);
        tier.page_in_now(self.value()).expect("it can be read");
    }

    fn packed(&self) -> Vec<u8> {
        let mut packed = Vec::new();
        let outcome = pack_paged_key(self.entry(), &mut packed);
        assert!(matches!(outcome, Packed::Whole));
        packed
    }

    fn load(&mut self, packed: &[u8]) -> Result<u64, ColdKeyError> {
        let mut tiering = TieredKeyspace::of(&mut self.keyspace).expect("it has a tier");
        let counts = tiering.load_paged_key(DB, packed, &mut self.claims, None);
        counts.map(|counts| counts.loaded)
    }

    /// Checks the value, and returns all that it has. The order of a hash or a set does not count.
    fn contents(&self) -> Vec<u8> {
        value::check(self.entry());
        let contents = self.tier.with_value(self.entry(), |whole| {
            value::check(whole);
            match value::object_in_memory(whole) {
                Some(Value::Hash(table) | Value::Set(table)) => {
                    assert!(
                        table
                            .iter()
                            .all(|(field, value)| table.get(field) == Some(value))
                    );
                    let pairs = table.iter().collect::<BTreeMap<_, _>>().into_iter();
                    pairs
                        .flat_map(|(field, value)| [field, value].concat())
                        .collect()
                }
                Some(Value::Zset(zset)) => {
                    assert!(
                        zset.iter_from(0)
                            .all(|(member, score)| zset.score(member) == Some(score))
                    );
                    dump(whole, Compression::Off)
                }
                _ => dump(whole, Compression::Off),
            }
        });
        contents.expect("it can be read")
    }

    /// Ends the load, and checks that the store has no other values than the pages.
    fn end_load(&mut self) {
        let claims = std::mem::replace(&mut self.claims, Claims::new(HandleSet::default()));
        self.tier.release(&claims.unclaimed);
        drop(claims);
        self.tier.tick(Micros(0));
        self.keyspace.check_tier();
    }
}

#[test]
fn a_value_in_any_state_is_loaded_without_a_read_and_can_change() {
    for (tag, seed) in TAGS
        .into_iter()
        .flat_map(|tag| (0..by_depth(2, 12)).map(move |seed| (tag, seed)))
    {
        let mut old = Process::with_random_value(tag, &mut Rng::new(seed));
        let expire_time = (seed % 2 == 0).then_some(u64::MAX >> 20);
        let key = old.keyspace.key(KEY);
        old.keyspace.db(DB).set_expire_time(&key, expire_time);
        let (reads, packed) = (old.tier.stats().blocking_reads, old.packed());
        let mut new = old.restarted();
        assert_eq!(new.load(&packed), Ok(1), "{tag} {seed}");
        new.end_load();
        assert_eq!(old.tier.stats().blocking_reads, reads);
        assert_eq!(new.tier.stats().blocking_reads, 0);
        assert_eq!(new.entry().expire_time(), expire_time);
        assert_eq!(new.contents(), old.contents(), "{tag} {seed}");
        for process in [&mut old, &mut new] {
            process.page_in();
            process.remove(tag, 7);
            (1_000..1_100).for_each(|number| process.add(tag, number));
            process.page_out(1_000);
        }
        assert_eq!(new.contents(), old.contents(), "{tag} {seed}");
    }
}

#[test]
fn a_full_store_takes_the_elements_that_had_no_page() {
    let mut old = Process::with_value(TAG_HASH, 100);
    old.page_out(1);
    let mut new = old.restarted();
    new.tier.max_disk.set(1);
    new.tier.apply_limit();
    assert_eq!(new.load(&old.packed()), Ok(1));
    assert_eq!(new.tier.refusal(), Some(Refusal::Full));
    assert_eq!(new.contents(), old.contents());
}

#[test]
fn a_lost_page_costs_only_its_elements() {
    for tag in TAGS {
        let mut old = Process::with_value(tag, 150);
        old.page_out(1_000);
        let packed = old.packed();
        let (key, handles) = pages_of_paged_key(&packed).expect("it is sound");
        assert!(key == KEY && handles.len() == old.tier.pages().0);
        for handle in [handles[0], handles[1], handles[handles.len() - 1]] {
            let lost = elements_in(&old.values.borrow()[&handle]);
            let mut expected = elements_in(&old.contents());
            expected.retain(|element| !lost.contains(element));
            let mut new = old.restarted();
            assert_eq!(new.claims.declare_lost(&handle.0.to_le_bytes()), Ok(()));
            assert_eq!(new.load(&packed), Ok(1));
            assert_eq!(
                new.claims.losses,
                [Loss {
                    db: DB,
                    key: KEY.into(),
                    pages: Some(1)
                }]
            );
            new.end_load();
            assert_eq!(elements_in(&new.contents()), expected, "{tag}");
        }
        let mut new = Process::new(2, Values::new());
        let all: Vec<u8> = handles
            .iter()
            .flat_map(|handle| handle.0.to_le_bytes())
            .collect();
        assert_eq!(new.claims.declare_lost(&all), Ok(()));
        assert_eq!(new.load(&packed), Ok((tag == TAG_STREAM).into()));
        assert_eq!(new.claims.losses[0].pages.is_some(), tag == TAG_STREAM);
    }
}

/// A process with a hash of one page, which has a delta that removes element 2 and adds element 9.
fn with_delta() -> Process {
    let mut process = Process::with_value(TAG_HASH, 8);
    process.page_out(1);
    process.page_in();
    process.remove(TAG_HASH, 2);
    process.add(TAG_HASH, 9);
    process.page_out(1);
    assert_eq!(process.tier.stats().deltas, 1);
    process
}

#[test]
fn keys_that_share_a_delta_share_its_base() {
    let mut old = with_delta();
    let copy = old.value().duplicate();
    let packed = old.packed();
    drop(copy);
    assert_eq!(packed[0], VERSION);

    let mut new = old.restarted();
    assert_eq!(new.load(&packed), Ok(1));
    let renamed = [&packed[..3], b"j", &packed[4..]].concat();
    assert_eq!(new.load(&renamed), Ok(1));
    new.end_load();
    assert_eq!(new.tier.pages().0, 2);
    let expected = [1, 3, 4, 5, 6, 7, 8, 9].map(element);
    assert_eq!(elements_in(&new.contents()), expected);
}

#[test]
fn a_page_is_lost_with_its_base_or_its_delta() {
    let old = with_delta();
    let packed = old.packed();
    let (_, handles) = pages_of_paged_key(&packed).expect("it is sound");
    assert_eq!(handles.len(), 2);
    for handle in handles {
        let mut new = old.restarted();
        assert_eq!(new.claims.declare_lost(&handle.0.to_le_bytes()), Ok(()));
        assert_eq!(new.load(&packed), Ok(0));
        new.end_load();
        assert_eq!(new.tier.pages().0, 0);
    }
}

#[test]
fn a_delta_has_a_fixed_format_and_must_fit_its_base() {
    let process = Process::new(1, Values::new());
    let mut out = PageSpill::waiting(&process.tier);
    let text = "0123456789".repeat(6);
    let base = out.write(text.as_bytes(), 0).expect("there is room");
    let mut draft = Draft::of(&base);
    assert!(draft.splice(2..5, 1) && draft.splice(58..58, 2));
    let changed = format!("01x{}yz", &text[5..]).into_bytes();
    let page = out
        .write_changed(&draft, &changed, 0)
        .expect("there is room");

    let delta = process.values.borrow()[&page.handle()].clone();
    assert_eq!(delta, b"\x3c\0\0\0\x02\x01x\x03\x37\x02yz\0\0");
    assert_eq!(process.tier.read_page(&page).ok(), Some(changed));
    assert!(Draft::apply(&page, &text.as_bytes()[1..], &delta).is_none());
    for len in 0..delta.len() {
        assert!(Draft::apply(&page, text.as_bytes(), &delta[..len]).is_none());
    }
}

#[test]
fn a_page_whose_positions_do_not_ascend_is_rewritten_in_full() {
    let mut process = Process::with_value(TAG_HASH, 8);
    process.page_out(1);
    // This stands for two elements with the same hash, which a test cannot find.
    for page in process.values.borrow_mut().values_mut() {
        let element_bytes = page.len() / 8;
        page.rotate_left(element_bytes);
    }
    process.page_in();
    process.remove(TAG_HASH, 2);
    process.page_out(1);
    assert_eq!(process.tier.stats().deltas, 0);
    let expected = [1, 3, 4, 5, 6, 7, 8].map(element);
    assert_eq!(elements_in(&process.contents()), expected);
}

#[test]
fn only_shared_pages_get_a_second_owner() {
    let mut old = Process::with_value(TAG_LIST, 20);
    old.page_out(1_000);
    let renamed = |packed: &[u8]| [&packed[..3], b"j", &packed[4..]].concat();
    let alone = old.packed();
    let copy = old.value().duplicate();
    let shared = old.packed();
    drop(copy);
    let mut new = old.restarted();
    assert_eq!(new.load(&alone), Ok(1));
    assert_eq!(new.load(&renamed(&alone)), Err(ColdKeyError::NoValue));
    let mut new = old.restarted();
    assert_eq!(new.load(&shared), Ok(1));
    assert_eq!(new.load(&shared), Err(ColdKeyError::Duplicate));
    assert_eq!(new.load(&renamed(&alone)), Ok(1));
    new.end_load();
    assert_eq!(new.tier.pages(), old.tier.pages());
    assert_eq!(new.contents(), old.contents());
}

#[test]
fn a_program_with_other_hashes_reads_the_pages() {
    for tag in [TAG_HASH, TAG_SET, TAG_ZSET] {
        let old = Process::with_random_value(tag, &mut Rng::new(0));
        let mut packed = old.packed();
        let own = packed.len() - PagedKey::unpack(&packed).expect("it is sound").own.len();
        packed[own] ^= 1;
        let mut new = old.restarted();
        // So small a limit makes a table sort its elements in several runs.
        new.tier.maxmemory.set(4);
        assert_eq!(new.load(&packed), Ok(1));
        new.end_load();
        assert!(new.tier.stats().blocking_reads > 0);
        assert_eq!(new.contents(), old.contents(), "{tag}");
    }
}

#[test]
fn damaged_bytes_cause_no_panic() {
    let paged = TAGS.map(|tag| {
        let mut old = Process::with_value(tag, if tag == TAG_ZSET { 70 } else { 20 });
        old.page_out(1);
        (tag, old)
    });
    for (tag, old) in paged.into_iter().chain([(TAG_HASH, with_delta())]) {
        let packed = old.packed();
        for at in (0..packed.len()).step_by(by_depth(7, 1)) {
            assert!(old.restarted().load(&packed[..at]).is_err(), "{tag} {at}");
            let mut damaged = packed.clone();
            damaged[at] ^= [1, 0x80, 0xff][at % 3];
            drop(old.restarted().load(&damaged));
        }
    }
}

/// Checkpoints outlive upgrades, so these bytes may change only together with [`VERSION`] or the form of a value.
#[test]
fn the_formats_are_fixed() {
    let mut lines = Vec::new();
    for (tag, len) in TAGS.into_iter().zip([5, 1, 1, 1, 5]) {
        let mut process = Process::with_value(tag, len);
        lines.extend(bytes::encode(process.entry(), |parts, _| parts.concat()));
        process.page_out(1);
        let mut packed = process.packed();
        // The probe and the hash of a member depend on the CPU.
        let hasher = process.keyspace.hasher().to_bytes();
        if let Some(at) = packed
            .windows(hasher.len())
            .position(|window| window == hasher)
        {
            packed[at + 8..at + 16].fill(b'?');
        }
        if let (TAG_ZSET, Some(slot)) = (tag, packed.last_chunk_mut::<8>()) {
            slot[..4].fill(b'?');
        }
        lines.push(packed);
        lines.extend(process.values.borrow().values().cloned());
    }
    let lines: Vec<_> = lines
        .iter()
        .map(|text| text.escape_ascii().to_string())
        .collect();
    assert_eq!(lines, include_str!("fixed.txt").lines().collect::<Vec<_>>());
}
