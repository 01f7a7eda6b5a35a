//! Sets: small ones are an intset or a listpack in the record of the key, large ones a hash table.
//!
//! Not here: the deadlines of members (`expiring`).

mod restore;

pub use restore::{SetLoader, set_from_intset};

use super::expiring::{self, KeptDeadline, LiveView, Shown, is_expiring_tag};
use super::rebuild::{AddCommand, CommandSink, DeadlineCommand, Order, Word};
use super::sampling::{self, Random, SelectionSampler};
use super::table::Table;
use super::{
    Kind, PACK_BYTES_MAX, TAG_SET, TAG_SET_INTSET, Value, hash, item_of, kind_of_tag, with_text,
};
use ahash::RandomState;
use dovetail_base::number::Digits;
use dovetail_memory::intset::{self, Intset};
use dovetail_memory::listpack::{self, EMPTY, Encoded, Item, Listpack};
use dovetail_memory::{Body, EntryMut, EntryRef, NewBody, Shape, Splice, VacantEntry};

/// The limits up to which a set stays an intset or a listpack, and the hasher for larger ones.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of members of an intset.
    pub ints: usize,
    /// The maximum number of members of a listpack.
    pub entries: usize,
    /// The maximum number of bytes of a member of a listpack.
    pub value_bytes: usize,
    /// The hasher of the hash table.
    pub hasher: RandomState,
}

impl Limits {
    /// The limits up to which a set with deadlines stays a listpack.
    #[must_use]
    pub fn of_listpack(&self) -> hash::Limits {
        hash::Limits {
            entries: self.entries,
            value_bytes: self.value_bytes,
            hasher: self.hasher.clone(),
        }
    }
}

/// A read-only view of a set, in any encoding.
#[derive(Clone, Copy, Debug)]
pub enum SetRef<'a> {
    /// An intset in the record: only integers, in ascending order.
    Ints(Intset<'a>),
    /// A listpack in the record.
    Small(Listpack<'a>),
    /// A hash table.
    Large(&'a Table),
    /// A listpack or a hash table, without the members that have expired.
    Live(LiveView<'a>),
}

impl<'a> SetRef<'a> {
    /// The set in `entry`; `None` when it holds another type.
    #[must_use]
    #[inline]
    pub fn of(entry: EntryRef<'a, Value>) -> Option<Self> {
        if is_expiring_tag(entry.tag()) {
            return Self::with_deadlines(entry);
        }
        match entry.body() {
            Body::Bytes(bytes) if entry.tag() == TAG_SET_INTSET => {
                Some(Self::Ints(Intset::new(bytes)))
            }
            Body::Bytes(bytes) if entry.tag() == TAG_SET => Some(Self::Small(Listpack::new(bytes))),
            Body::Object(Value::Set(table)) => Some(Self::Large(table)),
            _ => None,
        }
    }

    #[cold]
    fn with_deadlines(entry: EntryRef<'a, Value>) -> Option<Self> {
        if kind_of_tag(entry.tag()) != Kind::Set {
            return None;
        }
        expiring::shown(entry).map(|shown| match shown {
            Shown::Pack(pack) => Self::Small(pack),
            Shown::Table(table) => Self::Large(table),
            Shown::Live(view) => Self::Live(view),
        })
    }

    /// The number of members.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Ints(ints) => ints.len(),
            Self::Small(pack) => pack.len(),
            Self::Large(table) => table.len(),
            Self::Live(view) => view.len(),
        }
    }

    /// Whether the set has no members. No key holds an empty set.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Whether the set has `member`.
    #[must_use]
    #[inline]
    pub fn contains(self, member: &[u8]) -> bool {
        match self {
            Self::Large(table) => table.contains(member),
            Self::Live(view) => view.get(member).is_some(),
            _ => self.contains_canonical(item_of(member)),
        }
    }

    /// Whether the set has `member`, which comes from another set. An integer may be given as `Item::Int` or as
    /// text.
    #[must_use]
    #[inline]
    pub fn contains_item(self, member: Item<'_>) -> bool {
        match (self, member) {
            (Self::Large(table), _) => with_text(member, |text| table.contains(text)),
            (Self::Live(view), _) => view.contains_item(member),
            (_, Item::Bytes(text)) => self.contains_canonical(item_of(text)),
            (_, Item::Int(_)) => self.contains_canonical(member),
        }
    }

    /// Whether the set has `member`. The caller must pass an integer as `Item::Int`, never as text.
    #[inline]
    fn contains_canonical(self, member: Item<'_>) -> bool {
        match (self, member) {
            (Self::Ints(ints), Item::Int(value)) => ints.contains(value),
            (Self::Ints(_), Item::Bytes(_)) => false,
            (Self::Small(pack), _) => {
                let found = pack.find(pack.begin(), &Encoded::new(member), 1);
                found.is_some()
            }
            (Self::Large(table), _) => with_text(member, |text| table.contains(text)),
            (Self::Live(view), _) => view.contains_item(member),
        }
    }

    /// Visits all members until `visit` returns false. The members of a hash table are always `Item::Bytes`,
    /// even if they are the text of an integer.
    #[inline]
    pub fn visit(self, mut visit: impl FnMut(Item<'a>) -> bool) {
        let _stopped = match self {
            Self::Ints(ints) => ints.iter().all(|value| visit(Item::Int(value))),
            Self::Small(pack) => pack.iter().all(visit),
            Self::Large(table) => table.iter().all(|(member, _)| visit(Item::Bytes(member))),
            Self::Live(view) => {
                view.visit(|member, _| visit(member));
                true
            }
        };
    }

    /// A random member. All members have the same chance.
    pub fn sample(self, random: Random<'_>) -> Option<Item<'a>> {
        match self {
            Self::Ints(ints) => {
                let index = sampling::random_index(ints.len(), random)?;
                Some(Item::Int(ints.get(index)))
            }
            Self::Small(pack) => {
                let index = sampling::random_index(pack.len(), random)?;
                Some(pack.item(pack.seek(index)))
            }
            Self::Large(table) => table.sample(random).map(|(member, _)| Item::Bytes(member)),
            Self::Live(view) => view
                .sample(&mut Vec::new(), random)
                .map(|(member, _)| member),
        }
    }

    /// Visits `wanted` different random members. All members have the same chance.
    pub fn sample_distinct(
        self,
        wanted: usize,
        random: Random<'_>,
        mut visit: impl FnMut(Item<'_>),
    ) {
        match self {
            Self::Large(table) => {
                table.sample_distinct(wanted, random, &mut |member, _| visit(Item::Bytes(member)));
                return;
            }
            Self::Live(view) => {
                view.sample_distinct(wanted, random, |member, _| visit(member));
                return;
            }
            Self::Ints(_) | Self::Small(_) => {}
        }
        let mut passing = SelectionSampler::new(wanted, self.len());
        self.visit(|member| {
            if passing.selects(random) {
                visit(member);
            }
            true
        });
    }
}

/// The encoding of a set that is being built.
#[derive(Debug)]
enum Form {
    Ints(Vec<u8>),
    Small(Vec<u8>),
    Large(Table),
}

/// Builds a set before a key stores it.
#[derive(Debug)]
pub struct SetBuilder<'l> {
    form: Form,
    limits: &'l Limits,
}

impl<'l> SetBuilder<'l> {
    /// An empty set, in the encoding that fits `expected` members.
    #[must_use]
    pub fn new(expected: usize, limits: &'l Limits) -> Self {
        let form = if expected <= limits.ints {
            Form::Ints(intset::EMPTY.to_vec())
        } else if expected <= limits.entries {
            Form::Small(EMPTY.to_vec())
        } else {
            Form::Large(Table::new(Shape::Members, &limits.hasher))
        };
        Self { form, limits }
    }

    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.form {
            Form::Ints(ints) => Intset::new(ints).len(),
            Form::Small(pack) => Listpack::new(pack).len(),
            Form::Large(table) => table.len(),
        }
    }

    /// Whether the set has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a member of another set; an integer may be given as `Item::Int` or as text. Returns whether it is new.
    pub fn add_item(&mut self, member: Item<'_>) -> bool {
        match member {
            Item::Bytes(text) => self.add(item_of(text)),
            Item::Int(_) => self.add(member),
        }
    }

    /// Removes `member` if it exists. It comes from another set, so an integer may be given as `Item::Int` or as
    /// text.
    pub fn remove_item(&mut self, member: Item<'_>) {
        match member {
            Item::Bytes(text) => self.remove(item_of(text)),
            Item::Int(_) => self.remove(member),
        }
    }

    /// Adds a member. Returns whether it is new.
    fn add(&mut self, member: Item<'_>) -> bool {
        debug_assert!(
            is_canonical(member),
            "a set could have the same integer in two forms"
        );
        let limits = self.limits;
        let next = match (&mut self.form, member) {
            (Form::Large(table), _) => {
                return with_text(member, |text| table.insert(text, &[]));
            }
            (Form::Ints(ints), Item::Int(value)) => {
                let is_new = intset::add(ints, value);
                if Intset::new(ints).len() > limits.ints {
                    self.form =
                        Form::Large(table_from_set(SetRef::Ints(Intset::new(ints)), limits));
                }
                return is_new;
            }
            (Form::Small(pack), _) => {
                if SetRef::Small(Listpack::new(pack)).contains_canonical(member) {
                    return false;
                }
                if fits(Listpack::new(pack), member, limits) {
                    listpack::push(pack, &Encoded::new(member));
                    return true;
                }
                Form::Large(table_from_set(SetRef::Small(Listpack::new(pack)), limits))
            }
            (Form::Ints(ints), Item::Bytes(text)) => {
                form_with_text(Intset::new(ints), text, limits)
            }
        };
        self.form = next;
        self.add(member)
    }

    fn remove(&mut self, member: Item<'_>) {
        debug_assert!(is_canonical(member), "an integer would not be found");
        match (&mut self.form, member) {
            (Form::Ints(ints), Item::Int(value)) => {
                intset::remove(ints, value);
            }
            (Form::Ints(_), Item::Bytes(_)) => {}
            (Form::Small(pack), _) => {
                remove_from_pack(pack, member);
            }
            (Form::Large(table), _) => {
                with_text(member, |text| table.remove(text));
            }
        }
    }

    /// A read-only view of the set built so far.
    #[must_use]
    pub fn as_ref(&self) -> SetRef<'_> {
        match &self.form {
            Form::Ints(ints) => SetRef::Ints(Intset::new(ints)),
            Form::Small(pack) => SetRef::Small(Listpack::new(pack)),
            Form::Large(table) => SetRef::Large(table),
        }
    }

    /// Calls `store` with the tag and the body of the record that stores the set.
    pub fn store<R>(self, store: impl FnOnce(u8, NewBody<'_, Value>) -> R) -> R {
        debug_assert!(!self.is_empty(), "no key holds an empty set");
        match self.form {
            Form::Ints(ints) => store(TAG_SET_INTSET, NewBody::Bytes(&ints)),
            Form::Small(pack) => store(TAG_SET, NewBody::Bytes(&pack)),
            Form::Large(table) => {
                let value = Value::Set(Box::new(table));
                store(TAG_SET, NewBody::Object(Box::new(value)))
            }
        }
    }
}

/// Whether `member` is encoded as [`item_of`] would encode it: an integer must be `Item::Int`, not text.
fn is_canonical(member: Item<'_>) -> bool {
    match member {
        Item::Int(_) => true,
        Item::Bytes(text) => matches!(item_of(text), Item::Bytes(_)),
    }
}

/// Whether the set can stay a listpack if `member` is added to `pack`.
fn fits(pack: Listpack<'_>, member: Item<'_>, limits: &Limits) -> bool {
    let len = text_len(member);
    pack.len() < limits.entries && len <= limits.value_bytes && pack.end() + len <= PACK_BYTES_MAX
}

fn text_len(member: Item<'_>) -> usize {
    with_text(member, <[u8]>::len)
}

/// Converts an intset to an encoding that can also store `text`. It does not add `text`.
fn form_with_text(ints: Intset<'_>, text: &[u8], limits: &Limits) -> Form {
    let longest = match ints.len() {
        0 => 0,
        len => {
            let ends = [ints.get(0), ints.get(len - 1)];
            let lens = ends.map(|value| Digits::of(value).as_bytes().len());
            lens[0].max(lens[1])
        }
    };
    if ints.len() < limits.entries && text.len().max(longest) <= limits.value_bytes {
        let mut pack = EMPTY.to_vec();
        for value in ints.iter() {
            listpack::push(&mut pack, &Encoded::new(Item::Int(value)));
        }
        Form::Small(pack)
    } else {
        Form::Large(table_from_set(SetRef::Ints(ints), limits))
    }
}

/// Copies the members of `set` to a hash table.
fn table_from_set(set: SetRef<'_>, limits: &Limits) -> Table {
    let mut table = Table::new(Shape::Members, &limits.hasher);
    set.visit(|member| {
        with_text(member, |text| table.insert(text, &[]));
        true
    });
    debug_assert_eq!(table.len(), set.len(), "the set has a member twice");
    table
}

fn remove_from_pack(buffer: &mut impl Splice, member: Item<'_>) -> bool {
    let pack = Listpack::new(buffer.bytes());
    let Some(at) = pack.find(pack.begin(), &Encoded::new(member), 1) else {
        return false;
    };
    let end = pack.next(at);
    listpack::remove(buffer, at, end, 1);
    true
}

/// Creates a set from `members`. Returns the number of different members.
pub fn create<'w>(
    place: VacantEntry<'_, Value>,
    members: impl ExactSizeIterator<Item = &'w [u8]>,
    limits: &Limits,
) -> usize {
    let mut set = SetBuilder::new(members.len(), limits);
    for member in members {
        set.add(item_of(member));
    }
    let len = set.len();
    debug_assert!(len > 0, "no key holds an empty set");
    set.store(|tag, body| place.insert(tag, body, None));
    len
}

/// Adds members to the set in `entry`. Returns the number of new members.
///
/// # Panics
/// When `entry` holds no set. This also applies to the other functions that change a set.
pub fn add<'w>(
    entry: &mut EntryMut<'_, Value>,
    members: impl ExactSizeIterator<Item = &'w [u8]>,
    limits: &Limits,
) -> usize {
    if is_expiring_tag(entry.tag()) {
        return add_keeping_deadlines(entry, members, limits);
    }
    let too_many = match SetRef::of(entry.as_ref()) {
        Some(SetRef::Ints(_)) => members.len() > limits.ints,
        Some(SetRef::Small(_)) => members.len() > limits.entries,
        _ => false,
    };
    if too_many {
        convert_to_large(entry, limits);
    }
    members
        .map(|member| usize::from(add_one(entry, member, limits)))
        .sum()
}

/// Adds members to a set whose members have deadlines. Existing members keep their deadlines.
#[cold]
fn add_keeping_deadlines<'w>(
    entry: &mut EntryMut<'_, Value>,
    members: impl Iterator<Item = &'w [u8]>,
    limits: &Limits,
) -> usize {
    let limits = limits.of_listpack();
    expiring::edit(entry, |set| {
        let is_new = |member| set.set(member, &[], KeptDeadline::Yes, &limits);
        members.map(is_new).filter(|is_new| *is_new).count()
    })
}

/// Converts an intset to an encoding whose members can have deadlines.
pub fn prepare_for_deadlines(entry: &mut EntryMut<'_, Value>, limits: &Limits) {
    if let Some(SetRef::Ints(ints)) = SetRef::of(entry.as_ref()) {
        let form = form_with_text(ints, &[], limits);
        SetBuilder { form, limits }.store(|tag, body| entry.set(tag, body));
    }
}

/// Adds a member. Returns whether it is new.
#[inline]
pub fn add_one(entry: &mut EntryMut<'_, Value>, member: &[u8], limits: &Limits) -> bool {
    if is_expiring_tag(entry.tag()) {
        return add_keeping_deadlines(entry, std::iter::once(member), limits) > 0;
    }
    match SetRef::of(entry.as_ref()) {
        Some(SetRef::Small(pack)) => {
            let item = item_of(member);
            if SetRef::Small(pack).contains_canonical(item) {
                return false;
            }
            if fits(pack, item, limits) {
                listpack::push(entry, &Encoded::new(item));
                return true;
            }
            convert_to_large(entry, limits);
        }
        Some(SetRef::Ints(ints)) => match item_of(member) {
            Item::Int(value) => {
                let is_new = intset::add(entry, value);
                if is_new && SetRef::of(entry.as_ref()).map_or(0, SetRef::len) > limits.ints {
                    convert_to_large(entry, limits);
                }
                return is_new;
            }
            Item::Bytes(text) => {
                let form = form_with_text(ints, text, limits);
                debug_assert!(
                    !matches!(form, Form::Ints(_)),
                    "an intset has no place for text: this would never end"
                );
                SetBuilder { form, limits }.store(|tag, body| entry.set(tag, body));
                return add_one(entry, member, limits);
            }
        },
        _ => {}
    }
    large(entry).insert(member, &[])
}

/// Removes a member. Returns whether it existed. The set may be empty afterwards; the caller then removes the
/// key.
#[inline]
pub fn remove(entry: &mut EntryMut<'_, Value>, member: &[u8]) -> bool {
    if is_expiring_tag(entry.tag()) {
        return expiring::edit(entry, |set| set.remove(member));
    }
    match SetRef::of(entry.as_ref()) {
        Some(SetRef::Ints(_)) => match item_of(member) {
            Item::Int(value) => intset::remove(entry, value),
            Item::Bytes(_) => false,
        },
        Some(SetRef::Small(_)) => remove_from_pack(entry, item_of(member)),
        _ => large(entry).remove(member),
    }
}

fn large<'a>(entry: &'a mut EntryMut<'_, Value>) -> &'a mut Table {
    match entry.object_mut() {
        Some(Value::Set(table)) => table,
        _ => unreachable!("the caller has checked the type"),
    }
}

/// Converts an intset or listpack in the record to a hash table.
fn convert_to_large(entry: &mut EntryMut<'_, Value>, limits: &Limits) {
    if let Some(set @ (SetRef::Ints(_) | SetRef::Small(_))) = SetRef::of(entry.as_ref()) {
        let value = Value::Set(Box::new(table_from_set(set, limits)));
        entry.set(TAG_SET, NewBody::Object(Box::new(value)));
    }
}

/// The reply of OBJECT ENCODING for the set in `entry`.
#[must_use]
pub fn encoding(entry: EntryRef<'_, Value>) -> &'static str {
    match entry.body() {
        Body::Object(_) => "hashtable",
        _ if is_expiring_tag(entry.tag()) => "listpackex",
        _ if entry.tag() == TAG_SET_INTSET => "intset",
        _ => "listpack",
    }
}

/// Writes the commands that recreate the set in `entry`.
pub fn commands(entry: EntryRef<'_, Value>, out: &mut impl CommandSink) {
    let Some(set) = SetRef::of(entry).filter(|set| !set.is_empty()) else {
        return;
    };
    out.begin(AddCommand {
        name: "SADD",
        elements: set.len(),
        order: Order::Any,
    });
    set.visit(|member| {
        out.element(&[Word::Item(member)]);
        true
    });
    expiring::commands(entry, DeadlineCommand::MEMBERS, out);
}

#[cfg(test)]
mod tests;
