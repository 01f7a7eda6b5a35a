//! KEYS, SCAN and RANDOMKEY.

use super::row;
use dovetail_base::DbIndex;
use dovetail_base::glob::{CaseFold, is_pattern};
use dovetail_command::acl::KeyScope;
use dovetail_command::cursor::Cursor;
use dovetail_command::options::is;
use dovetail_command::rows::SPECIAL;
use dovetail_command::scan::{NameFilter, ScanCommand, ScanOptions, reply_scan};
use dovetail_command::spec::Traits;
use dovetail_command::{Categories, Ctx, Flags, Outcome, Spec};
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::{Kind, kind_of, type_name_of};
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[
    row("keys", 2, "1.0.0", Flags::READONLY, keys)
        .cost("O(N) where N is the number of keys in the database")
        .categories(Categories::DANGEROUS)
        .traits(Traits::LISTS_UNORDERED.union(Traits::BOUNDS_OWN_REPLY))
        .tips(&["request_policy:all_shards", "nondeterministic_output_order"])
        .doc("pattern", "Returns all keys that match a pattern."),
    row("randomkey", 1, "1.0.0", Flags::READONLY, randomkey)
        .tips(&[
            "request_policy:all_shards",
            "response_policy:special",
            "nondeterministic_output",
        ])
        .doc("", "Returns a random key."),
    row("scan", -2, "2.8.0", Flags::READONLY, scan)
        .cost("O(1) for a call, O(N) for a walk over all N keys of the database")
        .tips(SPECIAL)
        .doc(
            "cursor [MATCH pattern] [COUNT count] [TYPE type]",
            "Iterates over the keys, a few at a time.",
        )
        .history(&[("6.0.0", "`TYPE`.")]),
];

/// The minimum number of hash table positions that one SCAN visits, so that a small database is returned in one
/// call.
const STEPS_MIN: u64 = 128;
/// How many random picks of RANDOMKEY may hit expired or foreign keys before it scans the database instead.
const DRAWS: usize = 100;

/// Tells whether a key of `db` may appear in a list: it is in no hidden hash slot, and the user's patterns match it.
fn listed_keys(keyspace: &Keyspace, db: DbIndex, scope: KeyScope) -> impl Fn(&[u8]) -> bool {
    move |key| scope.shows_name(db, key) && !keyspace.is_hidden(key)
}

/// `KEYS pattern`. Replies: all keys that match.
fn keys(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let pattern = args.get(1);
    let db = ctx.keyspace.peek_db(ctx.db);
    let is_listed = listed_keys(ctx.keyspace, ctx.db, ctx.key_scope());

    // A pattern without wildcards names one key, so a lookup is enough.
    if !is_pattern(pattern) && !pattern.contains(&b'\\') {
        let found = db.peek(&ctx.key(pattern)).is_some() && is_listed(pattern);
        ctx.reply.array(usize::from(found));
        if found {
            ctx.reply.bulk(pattern);
        }
        return Ok(());
    }

    let budget = ctx.budget(args);
    let filter = NameFilter::new(
        Some(pattern).filter(|pattern| *pattern != b"*"),
        CaseFold::Sensitive,
        &budget,
    );

    let mark = ctx.reply.buf.mark();
    let start = ctx.reply.position();
    let mut count = 0;
    db.each_key(|entry| {
        let key = entry.key();
        if filter.accepts(key) && is_listed(key) {
            ctx.reply.bulk(key);
            count += 1;
        }
    });

    // If matching has exceeded the command's work budget, take back the partial reply and fail.
    filter
        .finish()
        .inspect_err(|_| ctx.reply.buf.truncate(mark))?;
    debug_assert!(count <= db.len(), "KEYS returns a key twice");
    ctx.reply.array_since(start, count);
    Ok(())
}

/// Replies: a key; null if the client can see none.
fn randomkey(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let db = ctx.keyspace.peek_db(ctx.db);
    let scope = ctx.key_scope();
    let has_patterns = !scope.shows_all();
    let is_listed = listed_keys(ctx.keyspace, ctx.db, scope);

    for _ in 0..DRAWS {
        let Some(drawn) = db.sample(ctx.rng.bits()) else {
            ctx.reply.null();
            return Ok(());
        };
        // `peek` does not return an expired key, and marks it for removal.
        if is_listed(drawn.key()) && db.peek(&ctx.keyspace.key(drawn.key())).is_some() {
            ctx.reply.bulk(drawn.key());
            return Ok(());
        }
    }

    // The draws have found no visible key, so take the first one after a random place, or else the very first.
    let budget = ctx.budget(args);
    let mut found = false;
    for mut cursor in [ctx.rng.bits(), 0] {
        loop {
            let mut seen = 0;
            cursor = db.scan(cursor, &mut |entry| {
                seen += 1;
                if !found && is_listed(entry.key()) {
                    ctx.reply.bulk(entry.key());
                    found = true;
                }
            });
            if found {
                return Ok(());
            }
            // Otherwise, a user without keys could stop all other clients with each call.
            if has_patterns {
                budget.spend(seen)?;
            }
            if cursor == 0 {
                break;
            }
        }
    }
    ctx.reply.null();
    Ok(())
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
/// Replies: the next cursor, "0" at the end, and an array of keys. A key that exists during the whole
/// scan is returned at least once.
fn scan(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let cursor = Cursor::read(args.get(1))?;
    let options = ScanOptions::read(args, 2, ScanCommand::Keys)?;
    let budget = ctx.budget(args);
    let filter = options.filter(&budget);
    let is_listed = listed_keys(ctx.keyspace, ctx.db, ctx.key_scope());

    let db = ctx.keyspace.peek_db(ctx.db);
    let start = ctx.reply.position();
    let mut written = 0;
    let cursor = options.walk(
        cursor,
        ctx.keyspace.hasher(),
        STEPS_MIN,
        |position, seen| {
            db.scan(position, &mut |entry| {
                *seen += 1;
                let is_wanted = filter.accepts(entry.key()) && is_of_kind(entry, options.kind);
                if is_wanted && is_listed(entry.key()) {
                    ctx.reply.bulk(entry.key());
                    written += 1;
                }
            })
        },
    )?;

    filter.finish()?;
    reply_scan(&mut ctx.reply, start, cursor, written);
    Ok(())
}

/// Whether `entry` passes the TYPE filter of SCAN.
#[inline]
fn is_of_kind(entry: Entry<'_>, kind: Option<&[u8]>) -> bool {
    let Some(kind) = kind else { return true };
    match kind_of(entry) {
        Kind::Module => is(kind, type_name_of(entry).as_str()),
        built_in => is(kind, built_in.name()),
    }
}
