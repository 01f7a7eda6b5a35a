//! FT.GET, FT.MGET and FT.DEL: the older way to read and delete documents by their keys.

use super::building::await_index;
use super::common::{self, SINCE, UNKNOWN_INDEX_CAPITAL};
use crate::catalog::{DIALECT_OF_FIRST_MATCH, Source};
use dovetail_command::module::resumable::{Continuation, SliceResult};
use dovetail_command::rows::{DELETE, READ};
use dovetail_command::spec::Categories;
use dovetail_command::{Ctx, Flags, Group, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::EventClasses;
use dovetail_resp::Args;

pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.get", 3, get)
        .of(Group::Search, SINCE, "O(N) for N fields")
        .flags(Flags::READONLY)
        .categories(Categories::READ)
        .keys(&[Keys::at(2, READ)])
        .doc(
            "index key",
            "Returns the fields of a document that is in an index.",
        ),
    Spec::new("ft.mget", -3, get)
        .of(Group::Search, SINCE, "O(N) for N fields")
        .flags(Flags::READONLY)
        .categories(Categories::READ)
        .keys(&[Keys::range(2, -1, 1, READ)])
        .doc(
            "index key [key ...]",
            "Returns the fields of those documents that are in an index.",
        ),
    Spec::new("ft.del", -3, delete)
        .of(Group::Search, SINCE, "That of DEL")
        .flags(Flags::WRITE)
        .keys(&[Keys::at(2, DELETE)])
        .doc("index key [DD]", "Deletes a key, and so its document."),
];

fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    super::cluster::run_alone(ctx, args, reply_documents)
}

/// `FT.GET index key` and `FT.MGET index key ...`: the fields of each document, or null.
fn reply_documents(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    await_index(ctx, args.get(1), continuation, |_| None)?;
    let index = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX_CAPITAL)?;
    if ctx.command_name() == "ft.mget" {
        ctx.reply.array(args.len() - 2);
    }

    let index = index.borrow();
    let schema = index.schema();
    for name in args.iter_from(2) {
        let key = ctx.keyspace.key(name);
        let entry = index
            .doc_of(name)
            .and_then(|_| ctx.keyspace.peek_db(ctx.db).read(&key));
        let reply = &mut ctx.reply;
        let source = entry.and_then(|entry| Source::of(entry, schema.key_type));
        // A reply that is too long is cut, and becomes an error.
        if reply.buf.is_cut() {
            reply.null();
            continue;
        }
        let Some(source) = source else {
            reply.null();
            continue;
        };

        let start = reply.position();
        let mut len = 0;
        // A JSON document is written as it is, and not inside an array.
        source.each(DIALECT_OF_FIRST_MATCH, &mut |field, value| {
            if !schema.hides(field) {
                reply.bulk(field);
                reply.bulk(value);
                len += 2;
            }
        });
        reply.array_since(start, len);
    }
    Ok(())
}

fn delete(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    super::cluster::run_alone(ctx, args, delete_document)
}

/// `FT.DEL index key [DD]`. As in Redis, it deletes the key also without DD. Unlike Redis, it
/// spares a key that is no document of the index.
fn delete_document(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    let mut options = Options::from(args, 3);
    options.take("DD");
    options.end()?;

    await_index(ctx, args.get(1), continuation, |_| None)?;
    let index = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX_CAPITAL)?;

    let is_document = index.borrow().doc_of(args.get(2)).is_some();
    let key = ctx.keyspace.key(args.get(2));
    let is_removed = is_document && ctx.keyspace.db(ctx.db).remove(&key);
    if is_removed {
        ctx.keyspace
            .notify(EventClasses::GENERIC, "del", ctx.db, args.get(2));
        ctx.propagate_as(&[b"DEL", args.get(2)]);
    }
    ctx.reply.integer(is_removed.into());
    Ok(())
}
