//! Converts a value to the commands that recreate it. The AOF rewrite and the digests of values use these
//! commands.

use super::expiring::{self, Expired};
use super::hash::HashRef;
use super::list::ListRef;
use super::pieces::{Content, Piece};
use super::set::SetRef;
use super::string::{PagedString, StringRef};
use super::table::{Table, elements_of_page};
use super::write_position::PartStart;
use super::zset::{Direction, ZsetRef};
use super::{Item, Kind, TAG_MODULE, Value, kind_of, module, object_in_memory, stream, with_text};
use dovetail_base::double::DoubleText;
use dovetail_base::number::Digits;
use dovetail_memory::{Body, EntryRef};
use dovetail_seam::value_type::{Page, Position, Rebuilt};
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

/// A command that adds elements to a key. Its arguments are the key and the arguments of all elements.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddCommand {
    /// The name of the command, such as `RPUSH`.
    pub name: &'static str,
    /// The number of elements.
    pub elements: usize,
    /// Says whether the order of the elements is part of the value, as in a list, or arbitrary, as in a set.
    pub order: Order,
}

/// A command that gives elements of a key their expire time. Its arguments are the key, the expire time in unix
/// milliseconds, the keyword, the number of elements, and the elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpireTimeCommand {
    /// The name of the command, such as `HPEXPIREAT`.
    pub name: &'static str,
    /// The keyword before the number of elements: `FIELDS` or `MEMBERS`.
    pub keyword: &'static str,
    /// Whether servers that lack the command should skip it; see [`CommandSink::optional`].
    pub is_optional: bool,
}

impl ExpireTimeCommand {
    /// HPEXPIREAT, which sets the expire time of hash fields.
    pub const FIELDS: Self = Self {
        name: "HPEXPIREAT",
        keyword: "FIELDS",
        is_optional: false,
    };
    /// SPEXPIREAT, which sets the expire time of set members.
    pub const MEMBERS: Self = Self {
        name: "SPEXPIREAT",
        keyword: "MEMBERS",
        is_optional: true,
    };

    const fn of(kind: Kind) -> Self {
        match kind {
            Kind::Hash => Self::FIELDS,
            _ => Self::MEMBERS,
        }
    }
}

/// One argument of a command that recreates a value.
#[derive(Clone, Copy, Debug)]
pub enum Arg<'a> {
    /// Text, or an integer.
    Item(Item<'a>),
    /// A score.
    Score(f64),
    /// A placeholder for the key. Only [`CommandSink::command`] accepts it.
    Key,
}

impl Arg<'_> {
    /// Calls `with` with the text of this argument. `key` is the text for `Arg::Key`.
    pub fn with_text(self, key: &[u8], with: impl FnOnce(&[u8])) {
        match self {
            Self::Key => with(key),
            Self::Item(item) => with_text(item, with),
            Self::Score(score) => with(DoubleText::of(score).as_bytes()),
        }
    }
}

/// Receives the commands that recreate a value.
///
/// ```
/// use dovetail_dataset::keyspace::{Entry, ExpireTime, Keyspace};
/// use dovetail_dataset::value::rebuild::{AddCommand, Arg, CommandSink, ExpireTimeCommand};
/// use dovetail_dataset::value::string::TAG_STRING;
/// use dovetail_dataset::value::{Item, commands_of};
/// use dovetail_memory::{HeapPages, NewBody};
///
/// /// Lists the names of the commands that add elements.
/// struct Names(Vec<&'static str>);
///
/// impl CommandSink for Names {
///     fn begin(&mut self, command: AddCommand) {
///         self.0.push(command.name);
///     }
///     fn element(&mut self, _: &[Arg<'_>]) {}
///     fn command(&mut self, _: &[Arg<'_>]) {}
///     fn expire_time(&mut self, _: ExpireTimeCommand, _at: u64, _element: Item<'_>) {}
///     fn restore(&mut self, _: Entry<'_>) {}
/// }
///
/// let mut keyspace = Keyspace::new(1, 0, std::rc::Rc::new(HeapPages));
/// let key = keyspace.key(b"k");
/// let db = keyspace.db(dovetail_base::DbIndex(0));
/// db.put(&key, TAG_STRING, NewBody::Bytes(b"v"), ExpireTime::Clear);
/// let mut names = Names(Vec::new());
/// commands_of(db.peek(&key).unwrap(), &mut names);
/// assert_eq!(names.0, ["SET"]);
/// ```
pub trait CommandSink {
    /// Begins a command that adds elements, such as RPUSH. The caller then passes each element to `element`.
    fn begin(&mut self, command: AddCommand);

    /// Adds the next element. All elements of a command have the same number of arguments.
    fn element(&mut self, argv: &[Arg<'_>]);

    /// Adds a complete command, independent of [`Self::begin`].
    fn command(&mut self, argv: &[Arg<'_>]);

    /// Like [`Self::command`], for a command that only newer servers know and that older servers can safely skip.
    fn optional(&mut self, argv: &[Arg<'_>]) {
        self.command(argv);
    }

    /// Sets the expire time `at`, in unix milliseconds, for an element that was added earlier.
    fn expire_time(&mut self, command: ExpireTimeCommand, at: u64, element: Item<'_>);

    /// Adds a RESTORE of the whole value of `entry`, for a type that has no commands which build a value.
    fn restore(&mut self, entry: EntryRef<'_, Value>);

    /// The bytes of a cold page. `None` if they cannot be read: the commands end then, and are useless.
    fn read_page(&mut self, _page: &Page) -> Option<Vec<u8>> {
        unreachable!("this sink gets no value with cold pages")
    }
}

/// Begins the command that adds this number of `elements` to the value of `entry`.
fn begin(entry: EntryRef<'_, Value>, elements: usize, out: &mut dyn CommandSink) {
    let (name, order) = match kind_of(entry) {
        Kind::String => ("SET", Order::Kept),
        Kind::List => ("RPUSH", Order::Kept),
        Kind::Hash => ("HMSET", Order::Any),
        Kind::Set => ("SADD", Order::Any),
        Kind::SortedSet => ("ZADD", Order::Any),
        Kind::Stream | Kind::Array | Kind::Module => {
            unreachable!("these types name their commands")
        }
    };
    out.begin(AddCommand {
        name,
        elements,
        order,
    });
}

/// Writes the commands that recreate the value of `entry`.
pub fn commands_of(entry: EntryRef<'_, Value>, out: &mut dyn CommandSink) {
    let is_paged = object_in_memory(entry).is_some_and(Value::has_cold_pages);
    if is_paged || matches!(kind_of(entry), Kind::Stream | Kind::Array | Kind::Module) {
        let mut from = PartStart::BEGINNING;
        while let Some(next) = commands_from(entry, from, out) {
            from = next;
        }
        return;
    }

    if let Some(text) = StringRef::of(entry) {
        begin(entry, 1, out);
        out.element(&[Arg::Item(Item::Bytes(text.as_bytes()))]);
    } else if let Some(list) = ListRef::of(entry) {
        begin(entry, list.len(), out);
        list.range(0..list.len(), |item| out.element(&[Arg::Item(item)]));
    } else if let Some(zset) = ZsetRef::of(entry) {
        add_ranks(entry, zset, 0..zset.len(), out);
    } else if let Some(hash) = HashRef::of(entry).filter(|hash| !hash.is_empty()) {
        begin(entry, hash.len(), out);
        hash.for_each(|field, value| out.element(&[Arg::Item(field), Arg::Item(value)]));
    } else if let Some(set) = SetRef::of(entry).filter(|set| !set.is_empty()) {
        begin(entry, set.len(), out);
        set.visit(|member| {
            out.element(&[Arg::Item(member)]);
            true
        });
    }
    // Then set the TTLs of fields and members; 0 means no TTL.
    expiring::each(entry, Expired::Skipped, |element, _, at| {
        if at > 0 {
            out.expire_time(ExpireTimeCommand::of(kind_of(entry)), at, element);
        }
    });
}

/// Writes the commands that recreate one part of the value of `entry`: about `PART_ELEMENTS` elements of a large
/// collection, or all of any other value. Returns where the next part begins; `None` at the end. The value must not
/// change between the parts. From `PartStart::Page(0)` on, the elements of a hash or set come in the order of their positions.
pub fn commands_from(
    entry: EntryRef<'_, Value>,
    start: PartStart,
    out: &mut dyn CommandSink,
) -> Option<PartStart> {
    if entry.tag() == TAG_MODULE {
        return module_part(entry, start.in_module(), out).map(PartStart::Module);
    }

    let from = match start {
        PartStart::Element(number) => number,
        _ => 0,
    };
    let (next, end) = match entry.body() {
        Body::Object(Value::Stream(stream)) => {
            let next = stream::commands_from(stream, entry.now_ms(), start.in_stream(), out);
            return next.map(PartStart::Stream);
        }
        Body::Object(Value::Array(array)) => {
            return array
                .commands_from(start.in_array(), out)
                .map(PartStart::Index);
        }
        Body::Object(Value::PagedString(text)) => {
            return add_string_part(text, from, out).map(PartStart::Element);
        }
        Body::Object(value) if value.has_cold_pages() || matches!(start, PartStart::Page(_)) => {
            let from = match start {
                PartStart::Page(position) => position,
                _ => 0,
            };
            return add_piece(entry, value, from, out).map(PartStart::Page);
        }
        Body::Object(Value::List(list)) => {
            let (nodes, elements) = list.part(from, PART_ELEMENTS);
            begin(entry, elements, out);
            list.visit_nodes(nodes.clone(), &mut |item| {
                out.element(&[Arg::Item(item)]);
                true
            });
            (nodes.end, list.nodes())
        }
        Body::Object(Value::Zset(zset)) => {
            let part = from..zset.len().min(from + PART_ELEMENTS);
            add_ranks(entry, ZsetRef::Large(zset), part.clone(), out);
            (part.end, zset.len())
        }
        Body::Object(Value::Hash(table) | Value::Set(table)) => {
            let buckets = from..table.buckets().min(from + PART_BUCKETS);
            add_elements(entry, table, table.part(buckets.clone()), out);
            (buckets.end, table.buckets())
        }
        _ => {
            commands_of(entry, out);
            return None;
        }
    };

    (next < end).then_some(PartStart::Element(next))
}

/// Writes the commands for one piece of a value that has cold pages: one page, or some elements in
/// memory. `from` is a hash position in a table, a node of a list, or the number of members of a
/// sorted set that are written already. Returns where the next piece begins; `None` at the end.
fn add_piece(
    entry: EntryRef<'_, Value>,
    value: &Value,
    from: u64,
    out: &mut dyn CommandSink,
) -> Option<u64> {
    let index = usize::try_from(from).ok()?;
    let next_start = |step: usize, end: usize| (index + step < end).then_some(from + step as u64);
    let (piece, next): (Piece, _) = match value {
        Value::Hash(table) | Value::Set(table) => table.pieces(from).next()?,
        Value::List(list) => (list.piece(index), next_start(1, list.nodes())),
        Value::Zset(zset) => {
            let piece = zset
                .pieces(0..zset.len() - index, Direction::Descending)
                .next()?;
            let next = next_start(piece.len(), zset.len());
            (piece, next)
        }
        _ => unreachable!("the other types write their parts themselves"),
    };

    let page;
    let bytes = match &piece.content {
        Content::Hot(bytes) => &**bytes,
        Content::Cold(cold) => {
            page = out.read_page(cold)?;
            &page
        }
    };

    if let Value::Hash(table) | Value::Set(table) = value {
        add_elements(entry, table, elements_of_page(bytes), out);
        return next;
    }

    begin(entry, piece.len(), out);
    piece.visit(bytes, &mut |element| match value {
        Value::Zset(_) => out.element(&[Arg::Score(element.score), Arg::Item(element.name)]),
        _ => out.element(&[Arg::Item(element.name)]),
    });
    next
}

/// Writes a SETRANGE for the part of a paged string that begins at byte `from`. Returns where the next part begins; `None` at
/// the end. The parts are in ascending order, so the receiver can split the string into pages before it is long.
fn add_string_part(text: &PagedString, from: usize, out: &mut dyn CommandSink) -> Option<usize> {
    let part = text.read_part(from, &mut |page| out.read_page(page))?;
    let end = from + part.len();
    let is_last = end == text.len();

    // SETRANGE pads the string with zeros, so only the last part is needed in any case.
    if is_last || part.iter().any(|byte| *byte != 0) {
        let offset = Digits::of_u64(from as u64);
        let [name, offset, part] =
            [b"SETRANGE", offset.as_bytes(), &part].map(|arg| Arg::Item(Item::Bytes(arg)));
        out.command(&[name, Arg::Key, offset, part]);
    }
    (!is_last).then_some(end)
}

/// Adds the members of a sorted set that have these ranks.
fn add_ranks(
    entry: EntryRef<'_, Value>,
    zset: ZsetRef<'_>,
    ranks: Range<usize>,
    out: &mut dyn CommandSink,
) {
    begin(entry, ranks.len(), out);
    zset.range(ranks, Direction::Ascending, |member, score| {
        out.element(&[Arg::Score(score), Arg::Item(member)]);
    });
}

/// Adds some elements of a hash or a set with their TTLs, except for those that have expired.
fn add_elements<'a>(
    entry: EntryRef<'_, Value>,
    table: &Table,
    elements: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    out: &mut dyn CommandSink,
) {
    let elements = elements.map(|(element, value)| (element, value, table.expire_time(element)));
    let is_live = |expire_time: Option<u64>| expire_time.is_none_or(|at| at > entry.now_ms());
    let elements: Vec<_> = elements.filter(|(.., at)| is_live(*at)).collect();
    if elements.is_empty() {
        return;
    }

    let kind = kind_of(entry);
    begin(entry, elements.len(), out);
    for (element, value, _) in &elements {
        let element = Arg::Item(Item::Bytes(element));
        if kind == Kind::Hash {
            out.element(&[element, Arg::Item(Item::Bytes(value))]);
        } else {
            out.element(&[element]);
        }
    }

    for (element, _, expire_time) in elements {
        if let Some(at) = expire_time {
            out.expire_time(ExpireTimeCommand::of(kind), at, Item::Bytes(element));
        }
    }
}

/// Writes the commands for the part of a module value that begins at `from`. Returns where the next part begins.
fn module_part(
    entry: EntryRef<'_, Value>,
    from: Position,
    out: &mut dyn CommandSink,
) -> Option<Position> {
    let mut add = |argv: &[&[u8]]| {
        let argv = argv.iter().map(|arg| Arg::Item(Item::Bytes(arg)));
        out.command(&argv.collect::<Vec<_>>());
    };
    match module::with_value(entry, |value| value.commands(entry.key(), from, &mut add)) {
        Rebuilt::Until(next) => return Some(next),
        Rebuilt::ByRestore => out.restore(entry),
        Rebuilt::Whole => {}
    }
    None
}
