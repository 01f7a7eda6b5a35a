//! The commands `CF.*`.

use super::buckets::Item;
use super::filter::{Cuckoo, Shape, TYPE, packed_count};
use crate::filters::adding::Items;
use crate::filters::chunks::{self, HEADER, Loading};
use crate::filters::stored::{self, Filter, Open, store, whole};
use crate::filters::tables::{Bounds, Refused, TABLES_MAX, TOO_MANY_TABLES};
use crate::filters::{BAD_CAPACITY, EXISTS, NOT_FOUND, UNKNOWN_ARGUMENT, read_any, read_existing};
use crate::table::{Limit, TooLarge};
use crate::wrong_arity;
use dovetail_base::number::parse_i64;
use dovetail_context::options::is;
use dovetail_context::rows::{CREATE, DELETE, FAST_READ, FAST_WRITE, GROW, INSERT, READ, UPDATE};
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::{Entry, Key};
use dovetail_dataset::value::module::{boxed, packed};
use dovetail_resp::Args;
use std::ops::RangeInclusive;

const INVALID_POSITION: CmdError = CmdError::fixed("Invalid position");
/// The bytes that CF.INFO counts for a filter and for each table, besides the slots. They are those of Redis.
const OVERHEAD: (u64, u64) = (40, 16);

const ONE_ITEM: &str = "O(N) where N is the number of tables of the filter";
const EACH_ITEM: &str = "O(N) for each item, where N is the number of tables of the filter";
const EACH_BYTE: &str = "O(N) where N is the number of bytes";
const INSERT_SYNTAX: &str = "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]";

/// The rows of the commands.
pub(crate) const SPECS: &[Spec] = &[
    Spec::new("cf.reserve", -3, reserve)
        .of(Group::Cuckoo, "1.0.0", "O(1)")
        .flags(GROW)
        .keys(&[Keys::first(CREATE)])
        .doc(
            "key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion]",
            "Creates an empty cuckoo filter.",
        ),
    Spec::new("cf.add", 3, |ctx, args| add(ctx, args, Copies::Any))
        .of(Group::Cuckoo, "1.0.0", ONE_ITEM)
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc("key item", "Adds a copy of an item to a cuckoo filter, and creates the filter if necessary."),
    Spec::new("cf.addnx", 3, |ctx, args| add(ctx, args, Copies::One))
        .of(Group::Cuckoo, "1.0.0", ONE_ITEM)
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc("key item", "Adds an item to a cuckoo filter, unless the filter may have it already."),
    Spec::new("cf.insert", -4, |ctx, args| insert(ctx, args, Copies::Any))
        .of(Group::Cuckoo, "1.0.0", EACH_ITEM)
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc(INSERT_SYNTAX, "Adds a copy of each item to a cuckoo filter, and creates the filter if necessary."),
    Spec::new("cf.insertnx", -4, |ctx, args| insert(ctx, args, Copies::One))
        .of(Group::Cuckoo, "1.0.0", EACH_ITEM)
        .flags(GROW)
        .keys(&[Keys::first(INSERT)])
        .doc(INSERT_SYNTAX, "Adds each item to a cuckoo filter, unless the filter may have it already."),
    Spec::new("cf.exists", 3, exists)
        .of(Group::Cuckoo, "1.0.0", ONE_ITEM)
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key item", "Tells whether an item may be in a cuckoo filter."),
    Spec::new("cf.mexists", -3, mexists)
        .of(Group::Cuckoo, "1.0.0", EACH_ITEM)
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key item [item ...]", "Tells for each item whether it may be in a cuckoo filter."),
    Spec::new("cf.count", 3, count)
        .of(Group::Cuckoo, "1.0.0", ONE_ITEM)
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key item", "Estimates how many copies of an item a cuckoo filter has."),
    Spec::new("cf.del", 3, del)
        .of(Group::Cuckoo, "1.0.0", "O(N) for N tables; after many deletions it compacts the filter")
        .flags(FAST_WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc("key item", "Deletes one copy of an item from a cuckoo filter."),
    Spec::new("cf.compact", 2, compact)
        .of(Group::Cuckoo, "1.0.0", "O(N*M) for N slots in M tables")
        .flags(Flags::WRITE)
        .keys(&[Keys::first(UPDATE)])
        .doc("key", "Moves the items of a cuckoo filter into its older tables, and frees empty tables."),
    Spec::new("cf.info", 2, info)
        .of(Group::Cuckoo, "1.0.0", ONE_ITEM)
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key", "Returns the size, the counters and the parameters of a cuckoo filter."),
    Spec::new("cf.debug", 2, debug)
        .of(Group::Cuckoo, "1.0.0", "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .doc("key", "Describes a cuckoo filter in one line."),
    Spec::new("cf.scandump", 3, scandump)
        .of(Group::Cuckoo, "1.0.0", EACH_BYTE)
        .flags(Flags::READONLY)
        .keys(&[Keys::first(READ)])
        .doc("key iterator", "Returns the next chunk of a cuckoo filter, for CF.LOADCHUNK."),
    Spec::new("cf.loadchunk", 4, loadchunk)
        .of(Group::Cuckoo, "1.0.0", EACH_BYTE)
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc("key iterator data", "Restores one chunk of a cuckoo filter from CF.SCANDUMP."),
];

/// How many copies of an item a command allows in the filter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    /// It always adds another copy.
    Any,
    /// It adds the item only if the filter does not have it.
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
        expansion: if expansion == 0 {
            0
        } else {
            expansion.next_power_of_two()
        },
    })
}

/// Computes the shape of a filter for `capacity` items, with the defaults of the configuration.
fn default_shape(ctx: &Ctx<'_>, capacity: i64) -> Result<Shape, CmdError> {
    shape_of(ctx, capacity, &|_, _| Ok(None))
}

/// Creates an empty filter at `key`, which does not exist, and propagates its creation.
fn create(ctx: &mut Ctx<'_>, key: &Key<'_>, shape: Shape) -> Outcome {
    let filter = Cuckoo::new(shape, Limit::of(ctx))?;
    stored::create(ctx, key, filter, "cuckoo.reserve");
    Ok(())
}

/// The number of tables that no command of a client can exceed.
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

/// Like Redis, it ignores unknown options, and uses the first of two equal ones.
fn reserve(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len().is_multiple_of(2) {
        return Err(wrong_arity(ctx));
    }
    let capacity = parse_i64(args.get(2)).ok_or(BAD_CAPACITY)?;
    let shape = shape_of(ctx, capacity, &|name, range| {
        let mut words = args.iter_from(3);
        if !words.any(|word| is(word, name)) {
            return Ok(None);
        }
        let number = words.next().and_then(parse_i64);
        let number = number.ok_or_else(|| CmdError::text(format!("Couldn't parse {name}")))?;
        let (low, high) = (range.start(), range.end());
        match u16::try_from(number) {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(CmdError::text(format!(
                "{name}: value must be an integer between {low} and {high}, inclusive."
            ))),
        }
    })?;
    let key = ctx.key(args.get(1));
    check_missing(ctx, &key)?;
    create(ctx, &key, shape)?;
    ctx.reply.ok();
    Ok(())
}

/// Replies: whether the item was added.
fn add(ctx: &mut Ctx<'_>, args: &Args<'_>, copies: Copies) -> Outcome {
    add_or_create(ctx, &Items::one(args), copies, None, true)
}

/// Redis tells the options apart by their first letters, and its replicas get them as the client has sent them. So
/// this accepts the same abbreviations.
fn insert(ctx: &mut Ctx<'_>, args: &Args<'_>, copies: Copies) -> Outcome {
    let (mut options, mut shape, mut may_create) = (Options::from(args, 2), None, true);
    while let Some(word) = options.next() {
        match word.first().map(u8::to_ascii_lowercase) {
            Some(b'i') => break,
            Some(b'n') => may_create = false,
            Some(b'c') => {
                let capacity = options.next().ok_or_else(|| wrong_arity(ctx))?;
                shape = Some(default_shape(
                    ctx,
                    parse_i64(capacity).ok_or(BAD_CAPACITY)?,
                )?);
            }
            _ => return Err(UNKNOWN_ARGUMENT),
        }
    }
    if options.left() == 0 {
        return Err(wrong_arity(ctx));
    }
    add_or_create(
        ctx,
        &Items::from(args, options.position()),
        copies,
        shape,
        may_create,
    )
}

/// Adds `items` to their filter. If it does not exist, creates it first, with `shape` or else the default shape.
fn add_or_create(
    ctx: &mut Ctx<'_>,
    items: &Items<'_>,
    copies: Copies,
    shape: Option<Shape>,
    may_create: bool,
) -> Outcome {
    let key = ctx.key(items.key());
    if add_to_existing(ctx, &key, items, copies, false)? {
        return Ok(());
    }
    let shape = match shape {
        _ if !may_create => return Err(NOT_FOUND),
        Some(shape) => shape,
        None => default_shape(ctx, ctx.config.sketches.cf_initial_size.cast_signed())?,
    };
    create(ctx, &key, shape)?;
    add_to_existing(ctx, &key, items, copies, true).map(drop)
}

/// Adds `items` to the filter at `key`, and replies. Returns false, without a reply, if the key does not exist.
/// `is_new` says that this command has created the filter.
fn add_to_existing(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    items: &Items<'_>,
    copies: Copies,
    is_new: bool,
) -> Result<bool, CmdError> {
    // As in Redis, `cf-max-expansions` is checked once for each command, so many items can take a filter beyond it.
    let tables_max = usize::from(ctx.config.sketches.cf_max_expansions);
    let is_limited = !is_new && !ctx.replays_records();
    let bounds = Bounds::of(ctx, ctx.config.limits.proto_max_bulk_len, tables_limit(ctx));
    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(key) else {
        return Ok(false);
    };
    let mut filter = Open::<Cuckoo>::of(&mut entry)?;
    if is_limited && filter.table_count() >= tables_max {
        return Err(TOO_MANY_TABLES);
    }
    let added = items.add(&mut ctx.reply, &mut |item, reply| {
        let item = Item::of(item);
        let is_known = copies == Copies::One && filter.contains(item);
        let code = match if is_known {
            Ok(())
        } else {
            filter.add(item, bounds)
        } {
            Ok(()) => i64::from(!is_known),
            Err(Refused::Full) if items.is_array => -1,
            Err(Refused::Full) => return Err(CmdError::fixed("Filter is full")),
            Err(Refused::TooLarge) => return Err(TooLarge.into()),
            Err(Refused::TooManyTables) => return Err(TOO_MANY_TABLES),
        };
        // CF.INSERTNX has three answers, so it has no booleans in RESP3.
        match reply.is_resp3() && !(items.is_array && copies == Copies::One) {
            true => reply.boolean(code == 1),
            false => reply.integer(code),
        }
        Ok(code == 1)
    })?;
    if added.has_changed {
        let replacement = filter.close();
        store(ctx, key, replacement, "cuckoo.add");
        let name: &[u8] = if copies == Copies::One {
            b"CF.INSERTNX"
        } else {
            b"CF.INSERT"
        };
        items.propagate(ctx, &[name, key.bytes, b"ITEMS"], added, is_new);
    }
    Ok(true)
}

/// Counts the slots that may hold `item`, table by table until the count reaches `enough`. As in Redis, a key of
/// another type has no items.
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

/// Replies for each item whether the filter may have it.
fn exists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_any(ctx, args, |entry, reply| {
        for item in args.iter_from(2) {
            reply.boolean(count_in(entry, item, 1) > 0);
        }
    });
    Ok(())
}

fn mexists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    ctx.reply.array(args.len() - 2);
    exists(ctx, args)
}

fn count(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_any(ctx, args, |entry, reply| {
        reply.count(count_in(entry, args.get(2), usize::MAX));
    });
    Ok(())
}

/// Calls `change` with the filter at word 1. If it returns true, reports the change with the notification `event`.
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
    let is_found = edit(ctx, args, "cuckoo.del", &|filter| {
        filter.remove(Item::of(args.get(2)))
    });
    ctx.reply
        .boolean(is_found.ok_or(CmdError::fixed("Not found"))?);
    Ok(())
}

fn compact(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    edit(ctx, args, "cuckoo.compact", &|filter| {
        filter.whole().compact(true)
    })
    .ok_or(CmdError::fixed("Cuckoo filter was not found"))?;
    ctx.reply.ok();
    Ok(())
}

fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_existing(ctx, args, &mut |entry, reply| {
        let filter = whole::<Cuckoo>(entry)?;
        let (shape, tables) = (filter.shape, filter.tables().len() as u64);
        let fields = [
            (
                "Size",
                OVERHEAD.0 + OVERHEAD.1 * tables + filter.tables().bytes(),
            ),
            ("Number of buckets", shape.buckets),
            ("Number of filters", tables),
            ("Number of items inserted", filter.items),
            ("Number of items deleted", filter.deletes),
            ("Bucket size", shape.bucket_size.into()),
            ("Expansion rate", shape.expansion.into()),
            ("Max iterations", shape.moves_max.into()),
        ];
        reply.map(fields.len());
        for (name, number) in fields {
            reply.simple(name);
            reply.integer(number.cast_signed());
        }
        Ok(())
    })
}

fn debug(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_existing(ctx, args, &mut |entry, reply| {
        let filter = whole::<Cuckoo>(entry)?;
        let Shape {
            buckets,
            bucket_size,
            moves_max,
            expansion,
        } = filter.shape;
        let (items, deletes, tables) = (filter.items, filter.deletes, filter.tables().len());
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
    const BAD_CHUNK: CmdError = CmdError::fixed("Couldn't load chunk!");
    static TEXTS: Loading = Loading {
        event: "cuckoo.loadchunk",
        bad_header: CmdError::fixed("Invalid header"),
        misplaced: |_| BAD_CHUNK,
    };
    let cursor = parse_i64(args.get(2)).filter(|cursor| *cursor != 0);
    let (key, cursor) = (ctx.key(args.get(1)), cursor.ok_or(INVALID_POSITION)?);
    if cursor == HEADER {
        check_missing(ctx, &key)?;
    }
    chunks::load::<Cuckoo>(ctx, &key, (cursor, args.get(3)), tables_limit(ctx), &TEXTS)
}
