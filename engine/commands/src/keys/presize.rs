//! PRESIZE, with which the source of a slot migration announces a large hash or set.

use super::row;
use dovetail_command::options::parse_as;
use dovetail_command::rows::{GROW, INSERT};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::value::table::{Presize, put_presized};
use dovetail_resp::Args;

/// A table gets buckets in advance for at most one element per this many bytes of `maxmemory`. More would not fit.
const MAXMEMORY_PER_ELEMENT: u64 = 4;

pub(crate) const SPECS: &[Spec] =
    &[
        row("presize", -5, "8.12.0", GROW.union(Flags::ADMIN), presize)
            .internal()
            .pages(NO_PAGES)
            .cost("O(N) where N is the announced number of elements")
            .keys(&[Keys::first(INSERT)])
            .doc(
                "key hasher count element [value]",
                "Creates a hash or set that a slot migration is about to fill.",
            ),
    ];

/// `PRESIZE key hasher count element [value]`. Effects: creates a hash with this field, or a set with this member, unless the
/// key exists. The next command of the migration adds the same element again, so a server that skips PRESIZE gets equal data.
fn presize(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    // A client that chooses the hasher could put all elements into one bucket.
    if !ctx.replays_records() {
        return refuse("ERR PRESIZE is only for slot migrations. Use HSET or SADD");
    }
    let (Ok(hasher), Some(count), ..=6) = (
        args.get(2).try_into(),
        parse_as::<u64>(args.get(3)),
        args.len(),
    ) else {
        return Err(CmdError::Syntax);
    };

    let key = ctx.key(args.get(1));
    if ctx.keyspace.peek_db(ctx.db).peek(&key).is_none() {
        // The order of the elements matters only to a server that moves pages to disk.
        let count = count.min(ctx.config.memory.maxmemory.bytes / MAXMEMORY_PER_ELEMENT);
        let is_useful = ctx.keyspace.tier().is_some() && count > 0;
        let elements = usize::try_from(count).ok().filter(|_| is_useful);
        let presize = elements.map(|elements| Presize { hasher, elements });

        let own_hasher = ctx.keyspace.hasher().clone();
        let db = ctx.keyspace.db(ctx.db);
        put_presized(db, &key, presize, &own_hasher, args.get(4), args.try_get(5));
        ctx.propagate_optional(&args.iter_from(0).collect::<Vec<_>>());
    }
    ctx.reply.ok();
    Ok(())
}
