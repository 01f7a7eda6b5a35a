//! Converts a value to the commands that recreate it. The rewrite of the log and the digests of values use these
//! commands.

use super::parts::PartStart;
use super::table::Table;
use super::zset::{Direction, ZsetRef};
use super::{Item, Kind, TAG_MODULE, Value, commands_of, kind_of, module, stream, with_text};
use dovetail_base::double::DoubleText;
use dovetail_memory::{Body, EntryRef};
use dovetail_seam::value_type::{Position, Rebuilt};
use std::ops::Range;

/// [`commands_from`] writes at least this many elements in a part, unless fewer are left.
const PART_ELEMENTS: usize = 64;
/// The number of buckets of a hash or a set in one part. A bucket has at most nine elements on average.
const PART_BUCKETS: usize = PART_ELEMENTS / 9;

/// Says whether the order of the elements is part of a value. DEBUG DIGEST needs this to compare values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// The order matters, as in a list.
    #[default]
    Kept,
    /// The order does not matter: equal values may have their elements in different orders.
    Any,
}

/// A command that adds elements to a key. Its arguments are the key and the words of all elements.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddCommand {
    /// The name of the command, such as `RPUSH`.
    pub name: &'static str,
    /// The number of elements.
    pub elements: usize,
    /// Says whether the order of the elements is part of the value, as in a list, or arbitrary, as in a set.
    pub order: Order,
}

/// A command that gives elements of a key their deadline. Its arguments are the key, the deadline in unix
/// milliseconds, the keyword, the number of elements, and the elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadlineCommand {
    /// The name of the command, such as `HPEXPIREAT`.
    pub name: &'static str,
    /// The keyword before the number of elements: `FIELDS` or `MEMBERS`.
    pub keyword: &'static str,
}

impl DeadlineCommand {
    /// HPEXPIREAT, which sets the deadline of hash fields.
    pub const FIELDS: Self = Self {
        name: "HPEXPIREAT",
        keyword: "FIELDS",
    };
    /// SPEXPIREAT, which sets the deadline of set members.
    pub const MEMBERS: Self = Self {
        name: "SPEXPIREAT",
        keyword: "MEMBERS",
    };
}

/// One argument of a command that recreates a value.
#[derive(Clone, Copy, Debug)]
pub enum Word<'a> {
    /// Text, or an integer.
    Item(Item<'a>),
    /// A score.
    Score(f64),
    /// A placeholder for the key. Only [`CommandSink::command`] accepts it.
    Key,
}

impl Word<'_> {
    /// Calls `with` with the text of this argument. `key` is the text for `Word::Key`.
    pub fn with_text(self, key: &[u8], with: impl FnOnce(&[u8])) {
        match self {
            Self::Key => with(key),
            Self::Item(item) => with_text(item, with),
            Self::Score(score) => with(DoubleText::of(score).as_bytes()),
        }
    }
}

/// Receives the commands that recreate a value.
pub trait CommandSink {
    /// Begins a command that adds elements, such as RPUSH. The caller then passes each element to `element`.
    fn begin(&mut self, command: AddCommand);

    /// Adds the next element. All elements of a command have the same number of words.
    fn element(&mut self, words: &[Word<'_>]);

    /// Adds a complete command, independent of [`Self::begin`].
    fn command(&mut self, words: &[Word<'_>]);

    /// Like [`Self::command`], for a command that only newer servers know and that older servers can safely skip.
    fn optional(&mut self, words: &[Word<'_>]) {
        self.command(words);
    }

    /// Sets the deadline `at`, in unix milliseconds, for an element that was added earlier.
    fn deadline(&mut self, command: DeadlineCommand, at: u64, element: Item<'_>);

    /// Adds a RESTORE of the whole value of `entry`, for a type that has no commands which build a value.
    fn restore(&mut self, entry: EntryRef<'_, Value>);
}

/// Writes the commands that recreate one part of the value of `entry`: about [`PART_ELEMENTS`] elements of a large
/// collection, or all of any other value. Returns where the next part begins; `None` at the end. The value must not
/// change between the parts.
pub fn commands_from(
    entry: EntryRef<'_, Value>,
    start: PartStart,
    out: &mut impl CommandSink,
) -> Option<PartStart> {
    if entry.tag() == TAG_MODULE {
        return module_part(entry, start.in_module(), out).map(PartStart::Module);
    }
    let from = match start {
        PartStart::Element(number) => number,
        PartStart::Stream(_) | PartStart::Module(_) => 0,
    };
    let (next, end) = match entry.body() {
        Body::Object(Value::Stream(stream)) => {
            let next = stream::commands_from(stream, entry.now_ms(), start.in_stream(), out);
            return next.map(PartStart::Stream);
        }
        Body::Object(Value::List(list)) => {
            let (nodes, elements) = list.part(from, PART_ELEMENTS);
            out.begin(AddCommand {
                name: "RPUSH",
                elements,
                order: Order::Kept,
            });
            list.visit_nodes(nodes.clone(), |item| out.element(&[Word::Item(item)]));
            (nodes.end, list.nodes())
        }
        Body::Object(Value::Zset(zset)) => {
            let part = from..zset.len().min(from + PART_ELEMENTS);
            out.begin(AddCommand {
                name: "ZADD",
                elements: part.len(),
                order: Order::Any,
            });
            ZsetRef::Large(zset).range(part.clone(), Direction::Ascending, |member, score| {
                out.element(&[Word::Score(score), Word::Item(member)]);
            });
            (part.end, zset.len())
        }
        Body::Object(Value::Hash(table) | Value::Set(table)) => {
            let buckets = from..table.buckets().min(from + PART_BUCKETS);
            add_buckets(entry, table, buckets.clone(), out);
            (buckets.end, table.buckets())
        }
        _ => {
            commands_of(entry, out);
            return None;
        }
    };
    (next < end).then_some(PartStart::Element(next))
}

/// Adds the elements in some buckets of a hash or a set, except for those that have expired.
fn add_buckets(
    entry: EntryRef<'_, Value>,
    table: &Table,
    buckets: Range<usize>,
    out: &mut impl CommandSink,
) {
    let elements = table.part(buckets);
    let elements = elements.map(|(element, value)| (element, value, table.deadline(element)));
    let is_live = |deadline: Option<u64>| deadline.is_none_or(|at| at > entry.now_ms());
    let elements: Vec<_> = elements.filter(|(.., at)| is_live(*at)).collect();
    if elements.is_empty() {
        return;
    }
    let (name, words, command) = match kind_of(entry) {
        Kind::Hash => ("HMSET", 2, DeadlineCommand::FIELDS),
        _ => ("SADD", 1, DeadlineCommand::MEMBERS),
    };
    out.begin(AddCommand {
        name,
        elements: elements.len(),
        order: Order::Any,
    });
    for (element, value, _) in &elements {
        let both = [element, value].map(|word| Word::Item(Item::Bytes(word)));
        out.element(&both[..words]);
    }
    for (element, _, deadline) in elements {
        if let Some(at) = deadline {
            out.deadline(command, at, Item::Bytes(element));
        }
    }
}

/// Writes all commands that recreate the module value of `entry`.
pub(super) fn module_commands(entry: EntryRef<'_, Value>, out: &mut impl CommandSink) {
    let mut from = Position::START;
    while let Some(next) = module_part(entry, from, out) {
        from = next;
    }
}

/// Writes the commands for the part of a module value that begins at `from`. Returns where the next part begins.
fn module_part(
    entry: EntryRef<'_, Value>,
    from: Position,
    out: &mut impl CommandSink,
) -> Option<Position> {
    let mut add = |words: &[&[u8]]| {
        let words = words.iter().map(|word| Word::Item(Item::Bytes(word)));
        out.command(&words.collect::<Vec<_>>());
    };
    match module::with_value(entry, |value| value.commands(entry.key(), from, &mut add)) {
        Rebuilt::Until(next) => return Some(next),
        Rebuilt::ByRestore => out.restore(entry),
        Rebuilt::Whole => {}
    }
    None
}
