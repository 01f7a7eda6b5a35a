//! The commands `CF.*`.

use super::buckets::Item;
use super::filter::{Compaction, Cuckoo, Shape, TYPE, packed_count};
use crate::filters::adding::{Items, Origin};
use crate::filters::chunks::{self, HEADER, Loading};
use crate::filters::stored::{self, Filter, Open, store, whole};
use crate::filters::tables::{Bounds, Refused, TABLES_MAX, TOO_MANY_TABLES};
use crate::filters::{
    BAD_CAPACITY, EXISTS, NOT_FOUND, UNKNOWN_ARGUMENT, check_keyword, read_any, read_existing,
};
use crate::table::{Limit, TooLarge};
use crate::{has_only_options, reply_fields};
use dovetail_base::number::parse_i64;
use dovetail_command::module::rows::{CREATES, Family, INSERTS, READS, READS_FAST, UPDATES};
use dovetail_command::options::is;
use dovetail_command::rows::{DELETE, FAST_WRITE, UPDATE};
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::{Entry, Key};
use dovetail_dataset::value::module::{boxed, packed};
use dovetail_resp::{Args, Reply};
use std::ops::RangeInclusive;

const INVALID_POSITION: CmdError = CmdError::fixed("Invalid position");
/// The bytes that CF.INFO adds to the field Size: once for the filter, and once for each table. Redis adds the same.
const FILTER_OVERHEAD: u64 = 40;
const TABLE_OVERHEAD: u64 = 16;

const ONE_ITEM: &str = "O(N) where N is the number of tables of the filter";
const EACH_ITEM: &str = "O(N) for each item, where N is the number of tables of the filter";
const EACH_BYTE: &str = "O(N) where N is the number of bytes";
const INSERT_SYNTAX: &str = "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]";

const CF: Family = Family(Group::Cuckoo, "1.0.0");

pub(crate) const SPECS: &[Spec] = &[
    CF.row("cf.reserve", -3, reserve, CREATES, "O(1)").doc(
        "key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion]",
        "Creates an empty cuckoo filter.",
    ),
    CF.row(
        "cf.add",
        3,
        |ctx, args| add(ctx, args, Copies::Any),
        INSERTS,
        ONE_ITEM,
    )
    .doc(
        "key item",
        "Adds a copy of an item to a cuckoo filter, and creates the filter if necessary.",
    ),
    CF.row(
        "cf.addnx",
        3,
        |ctx, args| add(ctx, args, Copies::One),
        INSERTS,
        ONE_ITEM,
    )
    .doc(
        "key item",
        "Adds an item to a cuckoo filter, unless the filter may have it already.",
    ),
    CF.row(
        "cf.insert",
        -4,
        |ctx, args| insert(ctx, args, Copies::Any),
        INSERTS,
        EACH_ITEM,
    )
    .doc(
        INSERT_SYNTAX,
        "Adds a copy of each item to a cuckoo filter, and creates the filter if necessary.",
    ),
    CF.row(
        "cf.insertnx",
        -4,
        |ctx, args| insert(ctx, args, Copies::One),
        INSERTS,
        EACH_ITEM,
    )
    .doc(
        INSERT_SYNTAX,
        "Adds each item to a cuckoo filter, unless the filter may have it already.",
    ),
    CF.row("cf.exists", 3, exists, READS_FAST, ONE_ITEM).doc(
        "key item",
        "Tells whether an item may be in a cuckoo filter.",
    ),
    CF.row("cf.mexists", -3, mexists, READS_FAST, EACH_ITEM)
        .doc(
            "key item [item ...]",
            "Tells for each item whether it may be in a cuckoo filter.",
        ),
    CF.row("cf.count", 3, count, READS_FAST, ONE_ITEM).doc(
        "key item",
        "Estimates how many copies of an item a cuckoo filter has.",
    ),
    Spec::new("cf.del", 3, del)
        .of(
            Group::Cuckoo,
            "1.0.0",
            "O(N) for N tables; after many deletions it compacts the filter",
        )
        .flags(FAST_WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc(
            "key item",
            "Deletes one copy of an item from a cuckoo filter.",
        ),
    Spec::new("cf.compact", 2, compact)
        .of(Group::Cuckoo, "1.0.0", "O(N*M) for N slots in M tables")
        .flags(Flags::WRITE)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key",
            "Moves the items of a cuckoo filter into its older tables, and frees empty tables.",
        ),
    CF.row("cf.info", 2, info, READS_FAST, ONE_ITEM).doc(
        "key",
        "Returns the size, the counters and the parameters of a cuckoo filter.",
    ),
    CF.row("cf.debug", 2, debug, READS_FAST, "O(1)")
        .doc("key", "Describes a cuckoo filter in one line."),
    CF.row("cf.scandump", 3, scandump, READS, EACH_BYTE).doc(
        "key iterator",
        "Returns the next chunk of a cuckoo filter, for CF.LOADCHUNK.",
    ),
    CF.row("cf.loadchunk", 4, loadchunk, UPDATES, EACH_BYTE)
        .doc(
            "key iterator data",
            "Restores one chunk of a cuckoo filter from CF.SCANDUMP.",
        ),
];

/// Half of the default of `cf-max-expansions`: the tables in which CF.COMPACT tries an item on average.
const USUAL_TABLES: u64 = 16;

/// How many copies of an item a command allows in the filter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    /// CF.ADD and CF.INSERT always add another copy.
    Any,
    /// CF.ADDNX and CF.INSERTNX add the item only if the filter does not have it.
    One,
}

/// Returns the value of the option of CF.RESERVE with this name, if the request has it. It must be in the range.
type ReadOption<'f> = &'f dyn Fn(&str, RangeInclusive<u16>) -> Result<Option<u16>, CmdError>;

/// Computes the shape of a filter for `capacity` items. The configuration has the defaults of missing options.
fn shape_of(ctx: &Ctx<'_>, capacity: i64, option: ReadOption<'_>) -> Result<Shape, CmdError> {
    let defaults = &ctx.config.sketches;
    let moves_max = option("MAXITERATIONS", 1..=65_535)?.unwrap_or(defaults.cf_max_iterations);
    let bucket_size = option("BUCKETSIZE", 1..=255)?.unwrap_or(defaults.cf_bucket_size);
    let expansion = option("EXPANSION", 0..=32_768)?.unwrap_or(defaults.cf_expansion_factor);

    let buckets = capacity / i64::from(bucket_size);
    if buckets < 2 {
        return Err(CmdError::fixed(
            "Capacity must be at least (BucketSize * 2)",
        ));
    }
    Ok(Shape {
        buckets: buckets.unsigned_abs().next_power_of_two(),
        bucket_size,
        moves_max,
        expansion: match expansion {
            0 => 0,
            _ => expansion.next_power_of_two(),
        },
    })
}

/// Computes the shape of a filter for `capacity` items, with the defaults of the configuration.
fn default_shape(ctx: &Ctx<'_>, capacity: i64) -> Result<Shape, CmdError> {
    shape_of(ctx, capacity, &|_, _| Ok(None))
}

/// Creates an empty filter at `key`, which does not exist, and propagates its creation.
fn create(ctx: &mut Ctx<'_>, key: &Key<'_>, shape: Shape) -> Outcome {
    let filter = Cuckoo::new(shape, Limit::of_new_filter(ctx))?;
    stored::create(ctx, key, filter, "cuckoo.reserve");
    Ok(())
}

/// The most tables that a client can give a filter, even with many items in one command.
fn tables_limit(ctx: &Ctx<'_>) -> usize {
    TABLES_MAX.max(ctx.config.sketches.cf_max_expansions.into())
}

/// Fails if `key` exists.
fn check_missing(ctx: &mut Ctx<'_>, key: &Key<'_>) -> Outcome {
    match ctx.keyspace.db(ctx.db).edit(key) {
        Some(mut entry) => Open::<Cuckoo>::of(&mut entry).and(Err(EXISTS)),
        None => Ok(()),
    }
}

/// `CF.RESERVE key capacity [BUCKETSIZE size] [MAXITERATIONS count] [EXPANSION factor]`.
fn reserve(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len().is_multiple_of(2) {
        return Err(ctx.arity_error());
    }

    let capacity = parse_i64(args.get(2)).ok_or(BAD_CAPACITY)?;
    let shape = shape_of(ctx, capacity, &|name, range| {
        let mut rest = args.iter_from(3);
        if !rest.any(|arg| is(arg, name)) {
            return Ok(None);
        }
        let number = rest.next().and_then(parse_i64);
        let number = number.ok_or_else(|| CmdError::text(format!("Couldn't parse {name}")))?;
        let low = range.start();
        let high = range.end();
        match u16::try_from(number) {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(CmdError::text(format!(
                "{name}: value must be an integer between {low} and {high}, inclusive."
            ))),
        }
    })?;
    if !has_only_options(
        ctx,
        args,
        3,
        &[("bucketsize", 1), ("maxiterations", 1), ("expansion", 1)],
    ) {
        return Err(UNKNOWN_ARGUMENT);
    }

    let key = ctx.key(args.get(1));
    check_missing(ctx, &key)?;
    create(ctx, &key, shape)?;
    ctx.reply.ok();
    Ok(())
}

/// Replies: whether the item was added.
fn add(ctx: &mut Ctx<'_>, args: &Args<'_>, copies: Copies) -> Outcome {
    add_or_create(ctx, &Items::one(args), copies, None, IfMissing::Create)
}

/// `CF.INSERT` and `CF.INSERTNX`: `key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]`.
fn insert(ctx: &mut Ctx<'_>, args: &Args<'_>, copies: Copies) -> Outcome {
    let mut options = Options::from(args, 2);
    let mut shape = None;
    let mut if_missing = IfMissing::Create;
    while let Some(arg) = options.next() {
        check_keyword(ctx, arg, &["items", "nocreate", "capacity"])?;
        match arg.first().map(u8::to_ascii_lowercase) {
            Some(b'i') => break,
            Some(b'n') => if_missing = IfMissing::Fail,
            Some(b'c') => {
                let capacity = options.next().ok_or_else(|| ctx.arity_error())?;
                let capacity = parse_i64(capacity).ok_or(BAD_CAPACITY)?;
                shape = Some(default_shape(ctx, capacity)?);
            }
            _ => return Err(UNKNOWN_ARGUMENT),
        }
    }

    if options.left() == 0 {
        return Err(ctx.arity_error());
    }
    let items = Items::from(args, options.position());
    add_or_create(ctx, &items, copies, shape, if_missing)
}

/// What a command that adds items does if the key does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfMissing {
    Create,
    /// `NOCREATE`.
    Fail,
}

/// Adds `items` to their filter. If it does not exist, creates it first, with `shape` or else the default shape.
fn add_or_create(
    ctx: &mut Ctx<'_>,
    items: &Items<'_>,
    copies: Copies,
    shape: Option<Shape>,
    if_missing: IfMissing,
) -> Outcome {
    let key = ctx.key(items.key());
    if add_to_existing(ctx, &key, items, copies, Origin::Existing)? {
        return Ok(());
    }
    if if_missing == IfMissing::Fail {
        return Err(NOT_FOUND);
    }
    let shape = match shape {
        Some(shape) => shape,
        None => default_shape(ctx, ctx.config.sketches.cf_initial_size.cast_signed())?,
    };
    create(ctx, &key, shape)?;
    add_to_existing(ctx, &key, items, copies, Origin::Created).map(drop)
}

/// Adds `items` to the filter at `key`, and replies. Returns false, without a reply, if the key does not exist.
fn add_to_existing(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    items: &Items<'_>,
    copies: Copies,
    origin: Origin,
) -> Result<bool, CmdError> {
    // As in Redis, `cf-max-expansions` is checked once for each command, so many items can take a filter beyond it.
    let tables_max = usize::from(ctx.config.sketches.cf_max_expansions);
    let is_limited = origin == Origin::Existing && !ctx.replays_records();
    let bounds = Bounds::of(ctx, u64::MAX, tables_limit(ctx));
    let bounds = bounds.within_budget(ctx, key);
    let budget = items.budget(ctx);

    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(key) else {
        return Ok(false);
    };
    let mut filter = Open::<Cuckoo>::of(&mut entry)?;
    if is_limited && filter.table_count() >= tables_max {
        return Err(TOO_MANY_TABLES);
    }
    // Check in advance that the work budget covers the lookups of all items.
    items.check_budget(&budget, filter.add_steps().lookup)?;

    // An item that finds no slot has relocated others in vain. That shows only in its result, so the
    // next item is charged for it.
    let mut owed = 0;
    let added = items.add(&mut ctx.reply, &mut |item, reply| {
        let steps = filter.add_steps();
        budget.spend(steps.lookup + std::mem::take(&mut owed))?;
        let tables = filter.table_count();
        let item = Item::of(item);
        if copies == Copies::One && filter.contains(item) {
            reply_insertion(reply, Insertion::Duplicate, items, copies);
            return Ok(false);
        }

        let result = filter.add(item, bounds);
        if result.is_err() || filter.table_count() > tables {
            owed = steps.relocation;
        }
        let insertion = match result {
            Ok(()) => Insertion::Added,
            Err(Refused::Full) if items.is_array => Insertion::Full,
            Err(Refused::Full) => return Err(CmdError::Conflict("Filter is full")),
            Err(Refused::TooLarge) => return Err(TooLarge.into()),
            Err(Refused::TooManyTables) => return Err(TOO_MANY_TABLES),
        };
        reply_insertion(reply, insertion, items, copies);
        Ok(insertion == Insertion::Added)
    })?;

    if added.has_changed {
        // If a packed filter had to be unpacked for the change, the copy replaces the stored value.
        let replacement = filter.close();
        store(ctx, key, replacement, "cuckoo.add");
        let name: &[u8] = match copies {
            Copies::One => b"CF.INSERTNX",
            Copies::Any => b"CF.INSERT",
        };
        items.propagate(ctx, &[name, key.bytes, b"ITEMS"], added, origin);
    }
    Ok(true)
}

/// The result for one item, with the number that stands for it in a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Insertion {
    Added = 1,
    Duplicate = 0,
    Full = -1,
}

/// Replies for one of `items`.
#[inline]
fn reply_insertion(reply: &mut Reply<'_>, insertion: Insertion, items: &Items<'_>, copies: Copies) {
    // CF.INSERTNX has three answers, so it has no booleans in RESP3.
    let is_insertnx = items.is_array && copies == Copies::One;
    if reply.is_resp3() && !is_insertnx {
        reply.boolean(insertion == Insertion::Added);
    } else {
        reply.integer(insertion as i64);
    }
}

/// Counts the slots that may hold `item`, table by table until the count reaches `enough`.
fn count_in(entry: Option<Entry<'_>>, item: &[u8], enough: usize) -> usize {
    let Some(filter) = entry.and_then(boxed::<Cuckoo>) else {
        let bytes = entry.and_then(|entry| packed(entry, &TYPE));
        return bytes.map_or(0, |bytes| packed_count(bytes, Item::of(item)));
    };
    let mut total = 0;
    for count in filter.counts(Item::of(item)) {
        total += count;
        if total >= enough {
            break;
        }
    }
    total
}

/// The filter at argument 1, unless it is missing or packed. A packed filter has one small table.
fn peek_large<'c>(ctx: &'c Ctx<'_>, args: &Args<'_>) -> Option<&'c Cuckoo> {
    boxed(ctx.keyspace.peek_db(ctx.db).peek(&ctx.key(args.get(1)))?)
}

/// Calls `answer` to reply from the filter at argument 1, or from `None` if the key does not exist.
fn read_filter(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    answer: impl FnOnce(Option<Entry<'_>>, &mut Reply<'_>),
) -> Outcome {
    read_any(ctx, args, |entry, reply| {
        if entry
            .is_some_and(|entry| boxed::<Cuckoo>(entry).is_none() && packed(entry, &TYPE).is_none())
        {
            return Err(CmdError::WrongType);
        }
        answer(entry, reply);
        Ok(())
    })
}

/// Replies: whether the filter may have the item.
fn exists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_filter(ctx, args, |entry, reply| {
        reply.boolean(count_in(entry, args.get(2), 1) > 0);
    })
}

fn mexists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let steps = peek_large(ctx, args).map_or(0, Cuckoo::lookup_steps);
    let budget = ctx.budget(args);
    budget.add_items(args.len() - 2);
    budget.spend(steps * (args.len() - 2) as u64)?;
    read_filter(ctx, args, |entry, reply| {
        reply.array(args.len() - 2);
        for item in args.iter_from(2) {
            reply.boolean(count_in(entry, item, 1) > 0);
        }
    })
}

fn count(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_filter(ctx, args, |entry, reply| {
        reply.count(count_in(entry, args.get(2), usize::MAX));
    })
}

/// Calls `change` with the filter at argument 1. If it returns true, reports the change with the notification `event`.
/// Returns `None` if the key does not exist or has another type.
fn edit(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    event: &'static str,
    change: &dyn Fn(&mut Open<'_, Cuckoo>) -> bool,
) -> Option<bool> {
    let key = ctx.key(args.get(1));
    let mut entry = ctx.keyspace.db(ctx.db).edit(&key)?;
    let mut filter = Open::of(&mut entry).ok()?;
    let has_changed = change(&mut filter);
    if has_changed {
        let replacement = filter.close();
        store(ctx, &key, replacement, event);
    }
    Some(has_changed)
}

/// Replies: whether the filter had the item.
fn del(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let item = Item::of(args.get(2));
    let is_found = edit(ctx, args, "cuckoo.del", &|filter| filter.remove(item));
    let is_found = is_found.ok_or(CmdError::Conflict("Not found"))?;
    ctx.reply.boolean(is_found);
    Ok(())
}

fn compact(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if let Some(filter) = peek_large(ctx, args) {
        // Each slot is tried in the older tables. Filters with the usual few tables are always compacted.
        let slots = filter.tables().bytes();
        let budget = ctx.budget(args);
        budget.add_input(slots.saturating_mul(USUAL_TABLES));
        budget.spend(slots.saturating_mul(filter.lookup_steps()) / 2)?;
    }

    let done = edit(ctx, args, "cuckoo.compact", &|filter| {
        filter.whole().compact(Compaction::AllTables)
    });
    done.ok_or(CmdError::Conflict("Cuckoo filter was not found"))?;
    ctx.reply.ok();
    Ok(())
}

/// `CF.INFO key`.
fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_existing(ctx, args, &mut |entry, reply| {
        let filter = whole::<Cuckoo>(entry)?;
        let shape = filter.shape;
        let tables = filter.tables().len() as u64;
        let size = FILTER_OVERHEAD + TABLE_OVERHEAD * tables + filter.tables().bytes();
        let fields = [
            ("Size", size),
            ("Number of buckets", shape.buckets),
            ("Number of filters", tables),
            ("Number of items inserted", filter.items),
            ("Number of items deleted", filter.deletes),
            ("Bucket size", shape.bucket_size.into()),
            ("Expansion rate", shape.expansion.into()),
            ("Max iterations", shape.moves_max.into()),
        ];

        reply.map(fields.len());
        reply_fields(reply, &fields);
        Ok(())
    })
}

/// `CF.DEBUG key`. Replies: one line with the filter's parameters and counters.
fn debug(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_existing(ctx, args, &mut |entry, reply| {
        let filter = whole::<Cuckoo>(entry)?;
        let Shape {
            buckets,
            bucket_size,
            moves_max,
            expansion,
        } = filter.shape;
        let items = filter.items;
        let deletes = filter.deletes;
        let tables = filter.tables().len();

        let line = format!(
            "bktsize:{bucket_size} buckets:{buckets} items:{items} deletes:{deletes} filters:{tables} \
             max_iterations:{moves_max} expansion:{expansion}"
        );
        reply.bulk(line.as_bytes());
        Ok(())
    })
}

/// Replies: the next cursor and a chunk; at the end 0 and null. As in Redis, a filter without items has no chunks.
fn scandump(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let cursor = parse_i64(args.get(2)).filter(|cursor| *cursor >= 0);
    let cursor = cursor.ok_or(INVALID_POSITION)?;
    read_existing(ctx, args, &mut |entry, reply| {
        let filter = whole::<Cuckoo>(entry)?;
        if filter.items == 0 || !chunks::reply_next(&*filter, cursor, reply) {
            reply.array(2);
            reply.integer(0);
            reply.null();
        }
        Ok(())
    })
}

fn loadchunk(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    const BAD_CHUNK: CmdError = CmdError::Conflict("Couldn't load chunk!");
    static TEXTS: Loading = Loading {
        event: "cuckoo.loadchunk",
        bad_header: CmdError::fixed("Invalid header"),
        misplaced: |_| BAD_CHUNK,
    };
    let cursor = parse_i64(args.get(2)).filter(|cursor| *cursor != 0);
    let key = ctx.key(args.get(1));
    let cursor = cursor.ok_or(INVALID_POSITION)?;
    if cursor == HEADER {
        check_missing(ctx, &key)?;
    }
    let limit = tables_limit(ctx);
    chunks::load::<Cuckoo>(ctx, &key, cursor, args.get(3), limit, &TEXTS)
}
