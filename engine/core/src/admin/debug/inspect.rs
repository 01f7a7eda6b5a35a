//! DEBUG OBJECT, HTSTATS and HTSTATS-KEY: how values and hash tables are stored.

use crate::ctx::ServerCtx;
use dovetail_command::cold::make_hot;
use dovetail_command::options::{compression, existing_db, integer, is};
use dovetail_command::{CmdError, Outcome};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::rdb::dump::serialized_length;
use dovetail_dataset::value::expiring::is_hollow;
use dovetail_dataset::value::list::{List, ListRef, StoredNode};
use dovetail_dataset::value::{bucket_fill_of, encoding_of};
use dovetail_memory::listpack::FILE_EXTRA_BYTES;
use dovetail_resp::Args;
use std::fmt::Write;

/// `DEBUG OBJECT key [FAST]`: replies with one line on how the value is stored. FAST leaves out the
/// length of the serialized value. Also describes a key that has expired and is not removed yet.
pub(super) fn object(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let is_fast = match args.try_get(3) {
        None => false,
        Some(arg) if is(arg, "fast") => true,
        Some(_) => return Err(ctx.usage_error(args)),
    };
    // If tiering has moved the value to disk, read it back into memory.
    make_hot(ctx, args.get(2))?;
    let entry = stored_entry(ctx, args.get(2))?;

    let length = if is_fast {
        String::new()
    } else if is_hollow(entry) {
        // A collection whose elements have all expired has no serialized form.
        " serializedlength:0".to_owned()
    } else {
        format!(
            " serializedlength:{}",
            serialized_length(entry, compression(ctx))
        )
    };
    let line = format!(
        "Value at:{:p} refcount:1 encoding:{}{length} lru:{} lru_seconds_idle:{}",
        entry.key().as_ptr(),
        encoding_of(entry),
        entry.access_clock(),
        ctx.keyspace.peek_db(ctx.db).idle_secs(entry),
    );
    let nodes = match ListRef::of(entry) {
        Some(ListRef::Large(list)) if !is_fast => describe_nodes(ctx, list),
        _ => String::new(),
    };
    ctx.reply.simple(&(line + &nodes));
    Ok(())
}

/// The record of `key`, even if the key has expired. Its value may be cold.
pub(super) fn stored_entry<'c>(ctx: &'c ServerCtx<'_>, key: &[u8]) -> Result<Entry<'c>, CmdError> {
    let key = ctx.key(key);
    let store = ctx.keyspace.peek_db(ctx.db).store();
    let entry = store.find(key.hash, key.bytes);
    entry.ok_or(CmdError::NoSuchKey)
}

/// Formats the `ql_*` fields that DEBUG OBJECT shows for a quicklist.
fn describe_nodes(ctx: &ServerCtx<'_>, list: &List) -> String {
    let is_compressed = |node| matches!(node, StoredNode::Compressed { .. });
    let bytes = list.stored_nodes(0).map(|node| match node {
        StoredNode::Listpack(pack) => pack.len() + FILE_EXTRA_BYTES,
        StoredNode::Plain(element) => element.len(),
        StoredNode::Compressed { bytes, is_plain } if is_plain => bytes.plain_len(),
        StoredNode::Compressed { bytes, .. } => bytes.plain_len() + FILE_EXTRA_BYTES,
        StoredNode::Cold { .. } => unreachable!("the list was made hot"),
    });
    format!(
        " ql_nodes:{} ql_avg_node:{:.2} ql_listpack_max:{} ql_compressed:{} ql_uncompressed_size:{}",
        list.nodes(),
        list.len() as f64 / list.nodes() as f64,
        ctx.config.encodings.list_max_listpack_size,
        u8::from(list.stored_nodes(0).any(is_compressed)),
        bytes.sum::<usize>(),
    )
}

/// `DEBUG HTSTATS db [full]`: describes the hash table of a database.
pub(super) fn htstats(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let index = existing_db(ctx, integer(args.get(2))?).ok_or("ERR Out of range database")?;
    let db = ctx.keyspace.peek_db(index);
    let stats = db.store().stats();
    let text = format!(
        "[Dictionary HT]\n{} segments: {}\n slots: {}\n record bytes: {}\n table bytes: {}\n splits: {}\n \
         merges: {}\n[Expires HT]\n number of elements: {}\n",
        describe_table(&stats.bucket_fill),
        stats.segments,
        stats.slots,
        stats.record_bytes,
        db.store().table_memory(),
        stats.splits,
        stats.merges,
        db.with_ttl(),
    );
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// Errors: the value has no hash table.
pub(super) fn htstats_key(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    make_hot(ctx, args.get(2))?;
    let key = ctx.key(args.get(2));
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    let buckets = bucket_fill_of(entry.ok_or(CmdError::NoSuchKey)?);
    let buckets = buckets.ok_or(
        "ERR The value stored at the specified key is not represented using an hash table",
    )?;
    ctx.reply
        .verbatim("txt", describe_table(&buckets).as_bytes());
    Ok(())
}

/// Describes a hash table in the format of Redis. `fill[n]` is the number of buckets with `n` elements, which is
/// shown as chain length `n`.
fn describe_table(fill: &[usize]) -> String {
    let chains = || fill.iter().enumerate().filter(|(_, buckets)| **buckets > 0);
    let size: usize = fill.iter().sum();
    let elements: usize = chains().map(|(length, buckets)| length * buckets).sum();
    let longest = chains().next_back().map_or(0, |(length, _)| length);
    let used = size - fill.first().copied().unwrap_or(0);

    let mut text = format!(
        "Hash table 0 stats (main hash table):\n table size: {size}\n number of elements: {elements}\n \
         different slots: {used}\n max chain length: {longest}\n Chain length distribution:\n"
    );
    for (length, buckets) in chains() {
        let percent = *buckets as f64 * 100.0 / size as f64;
        // Writing to a string cannot fail.
        let _ = writeln!(text, "   {length}: {buckets} ({percent:.2}%)");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_described_by_its_buckets() {
        let text = describe_table(&[1, 0, 3]);
        let lines: Vec<&str> = text.lines().skip(1).collect();
        assert_eq!(
            lines,
            [
                " table size: 4",
                " number of elements: 6",
                " different slots: 3",
                " max chain length: 2",
                " Chain length distribution:",
                "   0: 1 (25.00%)",
                "   2: 3 (75.00%)",
            ]
        );
        assert!(describe_table(&[]).contains(" number of elements: 0\n"));
    }
}
