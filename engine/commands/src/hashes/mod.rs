//! Hashes: code that their commands share.
//!
//! Not here: reading and writing fields (`fields`); numbers in fields (`counters`); HSCAN and random
//! fields (`scan`); fields with expire times (`expiry`).

pub(crate) mod counters;
pub(crate) mod expiry;
pub(crate) mod fields;
pub(crate) mod scan;

use dovetail_command::elements::{FIELDS, notify};
use dovetail_command::module::check_fields;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Group, Spec};
use dovetail_dataset::keyspace::{Entry, EventClasses, Key, Stored};
use dovetail_dataset::value::hash::{self, HashRef, Limits};
use dovetail_memory::Lookup;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Hash, since, "O(1)")
}

/// Returns the hash in `entry`, or WRONGTYPE for another type.
#[inline]
fn hash_of(entry: Entry<'_>) -> Result<HashRef<'_>, CmdError> {
    let hash = CmdError::unless_wrong_type(HashRef::of(entry))?;
    debug_assert!(!hash.is_empty(), "a key holds an empty hash");
    Ok(hash)
}

/// The configured size limits of the listpack encoding, and the hasher for hashes that exceed them.
#[inline]
fn limits(ctx: &Ctx<'_>) -> Limits {
    let encodings = &ctx.config.encodings;
    let size = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
    Limits {
        entries: size(encodings.hash_max_listpack_entries),
        value_bytes: size(encodings.hash_max_listpack_value),
        hasher: ctx.keyspace.hasher().clone(),
    }
}

/// Sets fields from arguments: field, value, field, value... Returns how many are new.
#[inline]
fn set_fields<'w>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    argv: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    event: &'static str,
) -> Result<usize, CmdError> {
    debug_assert!(
        argv.len() > 0 && argv.len().is_multiple_of(2),
        "a field has no value, or a new hash would be empty"
    );

    check_fields(ctx, key.bytes, argv.clone())?;

    let limits = limits(ctx);
    let pairs = argv.len() / 2;
    let db = ctx.keyspace.db(ctx.db);
    let (added, stored) = match db.entry(key) {
        Lookup::Occupied(mut entry) => {
            let len = hash_of(entry.as_ref())?.len();
            let added = hash::set(&mut entry, argv.clone(), &limits);
            debug_assert!(
                hash_of(entry.as_ref()).is_ok_and(|hash| hash.len() == len + added),
                "a hash of {len} fields has got another number than {added}"
            );
            (added, Stored::Replaced)
        }
        Lookup::Vacant(vacant) => (hash::create(vacant, argv.clone(), &limits), Stored::Created),
    };
    debug_assert!(added <= pairs, "{added} of {pairs} fields are new");

    db.changed_elements(key.bytes, pairs);
    db.describe_change(key, |edits, entry| {
        edits.wrote(entry, argv.clone().step_by(2))
    });
    if !ctx.keyspace.notifies().is_empty() {
        if stored == Stored::Created {
            ctx.notify(EventClasses::NEW, "new", key.bytes);
        }
        notify(ctx, key, FIELDS, event, argv.step_by(2));
    }
    Ok(added)
}
