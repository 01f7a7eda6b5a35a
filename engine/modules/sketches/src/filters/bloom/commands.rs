//! The commands `BF.*`.

use super::info::{card, debug, info};
use super::redis::{self, RedisBloom, packed_contains};
use super::request::{
    FULL, OVER_VALKEY_LIMIT, RESERVE_EVENT, Request, acts_as_valkey, bounds, refusal,
};
use super::valkey::ValkeyBloom;
use crate::filters::adding::{Items, Origin};
use crate::filters::chunks::{self, Loading, Misplaced};
use crate::filters::stored::{Open, put, store, whole};
use crate::filters::tables::TABLES_MAX;
use crate::filters::{EXISTS, read_any, read_existing};
use dovetail_base::number::parse_i64;
use dovetail_command::module::rows::{CREATES, Family, INSERTS, READS, READS_FAST, UPDATES};
use dovetail_command::{CmdError, Ctx, Group, Outcome, Spec};
use dovetail_config::BloomFormat;
use dovetail_dataset::keyspace::{Entry, Key};
use dovetail_dataset::value::module::{boxed, boxed_mut, packed};
use dovetail_resp::{Args, Reply};

const ONE_ITEM: &str = "O(K) where K is the number of hashes in all tables of the filter";
const EACH_ITEM: &str =
    "O(K) for each item, where K is the number of hashes in all tables of the filter";
const EACH_TABLE: &str = "O(N) where N is the number of tables of the filter";
const EACH_BYTE: &str = "O(N) where N is the number of bytes";

const BF: Family = Family(Group::Bloom, "1.0.0");

pub(crate) const SPECS: &[Spec] = &[
    BF.row("bf.reserve", -4, reserve, CREATES, "O(1)")
        .doc("key error_rate capacity [EXPANSION expansion] [NONSCALING]", "Creates an empty Bloom filter."),
    BF.row("bf.add", 3, add, INSERTS, ONE_ITEM)
        .doc("key item", "Adds an item to a Bloom filter, and creates the filter if necessary."),
    BF.row("bf.madd", -3, madd, INSERTS, EACH_ITEM)
        .doc("key item [item ...]", "Adds items to a Bloom filter, and creates the filter if necessary."),
    BF.row("bf.insert", -2, insert, INSERTS, EACH_ITEM)
        .doc(
            "key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] [SEED seed] \
             [TIGHTENING ratio] [VALIDATESCALETO capacity] ITEMS item [item ...]",
            "Adds items to a Bloom filter, and creates the filter with the given options if necessary.",
        ),
    BF.row("bf.exists", 3, exists, READS_FAST, ONE_ITEM)
        .doc("key item", "Tells whether an item may have been added to a Bloom filter."),
    BF.row("bf.mexists", -3, mexists, READS_FAST, EACH_ITEM)
        .doc("key item [item ...]", "Tells for each item whether it may have been added to a Bloom filter."),
    BF.since("2.4.4").row("bf.card", 2, card, READS_FAST, EACH_TABLE)
        .doc("key", "Returns the number of items that a Bloom filter has accepted as new."),
    BF.row("bf.info", -2, info, READS_FAST, EACH_TABLE)
        .doc(
            "key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION | ERROR | TIGHTENING | MAXSCALEDCAPACITY]",
            "Returns the capacity, size and other figures of a Bloom filter.",
        ),
    BF.row("bf.debug", 2, debug, READS_FAST, EACH_TABLE)
        .doc("key", "Describes each table of a Bloom filter."),
    BF.row("bf.scandump", 3, scandump, READS, EACH_BYTE)
        .doc("key iterator", "Returns the next chunk of a Bloom filter, for BF.LOADCHUNK."),
    BF.row("bf.loadchunk", 4, loadchunk, UPDATES, EACH_BYTE)
        .doc("key iterator data", "Restores one chunk of a Bloom filter from BF.SCANDUMP."),
    BF.row("bf.load", 3, load, CREATES, EACH_BYTE)
        .doc("key data", "Restores a Bloom filter in Valkey's format, as its append-only file holds it."),
];

/// Replies yes or no. In RESP3 this is a boolean for clients of Redis, and an integer for those of Valkey.
#[inline]
fn reply_flag(reply: &mut Reply<'_>, flag: bool, as_valkey: bool) {
    if as_valkey {
        reply.integer(flag.into())
    } else {
        reply.boolean(flag)
    }
}

/// Fails if `key` exists: with the error `exists` if it holds a Bloom filter, and with WRONGTYPE otherwise.
fn check_missing(ctx: &mut Ctx<'_>, key: &Key<'_>, exists: CmdError) -> Outcome {
    match ctx.keyspace.db(ctx.db).edit(key) {
        Some(entry) => Err(Lookup::of(entry.as_ref()).map_or(CmdError::WrongType, |_| exists)),
        None => Ok(()),
    }
}

fn reserve(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 7 {
        return Err(ctx.arity_error());
    }
    let request = Request::of_reserve(ctx, args)?;
    let key = ctx.key(args.get(1));
    check_missing(ctx, &key, EXISTS)?;
    request.create(ctx, &key)?;
    ctx.reply.ok();
    Ok(())
}

/// Replies: whether the item is new.
fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    match add_or_create(ctx, &Items::one(args), None) {
        // Redis also propagates the command if its filter is full. The data are still the same here.
        Err(error) if error == FULL && ctx.replays_records() => {
            ctx.reply.boolean(false);
            Ok(())
        }
        outcome => outcome,
    }
}

fn madd(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    add_or_create(ctx, &Items::from(args, 2), None)
}

fn insert(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (request, first) = Request::of_insert(ctx, args)?;
    add_or_create(ctx, &Items::from(args, first), Some(&request))
}

/// Adds `items` to their filter. If it does not exist, creates it first, with the options in `request`.
fn add_or_create(ctx: &mut Ctx<'_>, items: &Items<'_>, request: Option<&Request>) -> Outcome {
    let key = ctx.key(items.key());
    if !add_to_existing(ctx, &key, items, Origin::Existing)? {
        request.copied().unwrap_or_default().create(ctx, &key)?;
        add_to_existing(ctx, &key, items, Origin::Created)?;
    }
    Ok(())
}

/// Adds `items` to the filter at `key`, and replies. Returns false, without a reply, if the key does not exist.
fn add_to_existing(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    items: &Items<'_>,
    origin: Origin,
) -> Result<bool, CmdError> {
    let as_valkey = acts_as_valkey(ctx);
    let redis_bounds = bounds(ctx, BloomFormat::Redis).within_budget(ctx, key);
    let valkey_bounds = bounds(ctx, BloomFormat::Valkey).within_budget(ctx, key);
    let budget = items.budget(ctx);

    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(key) else {
        return Ok(false);
    };

    // The work budget must cover all items in advance. A new filter is exempt: it is stored
    // already, and is propagated only with its first item.
    let check_budget = |item_steps| match origin {
        Origin::Existing => items.check_budget(&budget, item_steps),
        Origin::Created => Ok(()),
    };
    let answer = |result: Result<bool, _>, format, reply: &mut Reply<'_>| {
        let is_added = result.map_err(|reason| refusal(reason, format))?;
        reply_flag(reply, is_added, as_valkey);
        Ok(is_added)
    };

    // A filter has the format of Redis or of Valkey. `close` returns a replacement for the stored
    // value if a packed filter had to be unpacked for the change.
    let (added, replacement) = if let Ok(mut filter) = Open::<RedisBloom>::of(&mut entry) {
        check_budget(filter.item_steps())?;
        let added = items.add(&mut ctx.reply, &mut |item, reply| {
            budget.spend(filter.item_steps())?;
            answer(filter.add(item, redis_bounds), BloomFormat::Redis, reply)
        });
        (added?, filter.close())
    } else {
        let filter = boxed_mut::<ValkeyBloom>(&mut entry).ok_or(CmdError::WrongType)?;
        check_budget(filter.item_steps())?;
        let added = items.add(&mut ctx.reply, &mut |item, reply| {
            budget.spend(filter.item_steps())?;
            answer(filter.add(item, valkey_bounds), BloomFormat::Valkey, reply)
        });
        (added?, None)
    };

    if added.has_changed {
        store(ctx, key, replacement, "bloom.add");
        items.propagate(ctx, &[b"BF.MADD", key.bytes], added, origin);
    }
    Ok(true)
}

/// A stored filter of either format, for lookups.
#[derive(Clone, Copy)]
enum Lookup<'e> {
    Packed(&'e [u8]),
    Redis(&'e RedisBloom),
    Valkey(&'e ValkeyBloom),
}

impl<'e> Lookup<'e> {
    /// The filter in `entry`; `None` for a value of another type.
    #[inline]
    fn of(entry: Entry<'e>) -> Option<Self> {
        boxed(entry)
            .map(Self::Redis)
            .or_else(|| packed(entry, &redis::TYPE).map(Self::Packed))
            .or_else(|| boxed(entry).map(Self::Valkey))
    }

    fn item_steps(self) -> u64 {
        match self {
            Self::Packed(bytes) => redis::packed_item_steps(bytes),
            Self::Redis(filter) => filter.item_steps(),
            Self::Valkey(filter) => filter.item_steps(),
        }
    }

    fn contains(self, item: &[u8]) -> bool {
        match self {
            Self::Packed(bytes) => packed_contains(bytes, item),
            Self::Redis(filter) => filter.contains(item),
            Self::Valkey(filter) => filter.contains(item),
        }
    }
}

/// Replies for each item whether the filter may have it. With `is_array`, the replies are the elements of an array.
fn reply_found(ctx: &mut Ctx<'_>, args: &Args<'_>, is_array: bool) -> Outcome {
    let as_valkey = acts_as_valkey(ctx);
    read_any(ctx, args, |entry, reply| {
        let filter = entry.map(|entry| Lookup::of(entry).ok_or(CmdError::WrongType));
        let filter = filter.transpose()?;
        if is_array {
            reply.array(args.len() - 2);
        }
        for item in args.iter_from(2) {
            let is_found = filter.is_some_and(|filter| filter.contains(item));
            reply_flag(reply, is_found, as_valkey);
        }
        Ok(())
    })
}

fn exists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    reply_found(ctx, args, false)
}

fn mexists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&ctx.key(args.get(1)));
    let steps = entry.and_then(Lookup::of).map_or(0, Lookup::item_steps);
    let budget = ctx.budget(args);
    budget.add_items(args.len() - 2);
    budget.spend(steps * (args.len() - 2) as u64)?;
    reply_found(ctx, args, true)
}

/// Replies: the next cursor and a chunk; at the end 0 and an empty string.
fn scandump(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_existing(ctx, args, &mut |entry, reply| {
        if boxed::<ValkeyBloom>(entry).is_some() {
            return Err(CmdError::fixed(
                "ERR a filter in Valkey's format has no chunks, use DUMP",
            ));
        }
        let filter = whole::<RedisBloom>(entry)?;
        let cursor =
            parse_i64(args.get(2)).ok_or(CmdError::fixed("Second argument must be numeric"))?;
        if !chunks::reply_next(&*filter, cursor, reply) {
            reply.array(2);
            reply.integer(0);
            reply.bulk(b"");
        }
        Ok(())
    })
}

fn loadchunk(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    const BAD_DATA: CmdError = CmdError::fixed("ERR received bad data");
    static TEXTS: Loading = Loading {
        event: "bloom.loadchunk",
        bad_header: BAD_DATA,
        misplaced: |reason| match reason {
            Misplaced::LowCursor => BAD_DATA.into_conflict(),
            Misplaced::Outside => CmdError::Conflict("ERR invalid offset - no link found"),
            Misplaced::TooLong => {
                CmdError::Conflict("ERR invalid chunk - Too big for current filter")
            }
        },
    };
    let cursor =
        parse_i64(args.get(2)).ok_or(CmdError::fixed("ERR Second argument must be numeric"))?;
    let key = ctx.key(args.get(1));
    chunks::load::<RedisBloom>(ctx, &key, cursor, args.get(3), TABLES_MAX, &TEXTS)
}

fn load(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let busy = CmdError::Conflict("BUSYKEY Target key name already exists.");
    check_missing(ctx, &key, busy)?;
    let filter = ValkeyBloom::decode(args.get(2));
    let filter = filter.map_err(|_| CmdError::fixed("ERR bloom object decoding failed"))?;
    if filter.tables.bytes() > bounds(ctx, BloomFormat::Valkey).bytes.0 {
        return Err(OVER_VALKEY_LIMIT);
    }
    put(ctx, &key, Box::new(filter), RESERVE_EVENT);
    ctx.reply.ok();
    Ok(())
}
