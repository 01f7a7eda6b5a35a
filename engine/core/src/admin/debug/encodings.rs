//! DEBUG LISTPACK, QUICKLIST and SDSLEN: the bytes of one value. Redis prints the first two to its standard
//! output; here they are the reply.

use super::inspect::stored_entry;
use super::is_on;
use crate::ctx::ServerCtx;
use crate::memory::string_capacity;
use dovetail_command::cold::make_hot;
use dovetail_command::{Outcome, refuse};
use dovetail_dataset::value::list::{ListRef, StoredNode};
use dovetail_dataset::value::string::len_of;
use dovetail_dataset::value::{Item, encoding_of, hash};
use dovetail_memory::Body;
use dovetail_memory::listpack::Listpack;
use dovetail_resp::Args;
use std::borrow::Cow;
use std::fmt::Write;

pub(super) fn listpack(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    make_hot(ctx, args.get(2))?;
    let entry = stored_entry(ctx, args.get(2))?;
    let pairs = hash::to_listpack(entry);
    let pack = match entry.body() {
        Body::Bytes(bytes) if encoding_of(entry) == "listpack" => {
            Listpack::new(pairs.as_deref().unwrap_or(bytes))
        }
        _ => return refuse("ERR Not a listpack encoded object."),
    };
    let mut text = format!("bytes:{} elements:{}\n", pack.file_bytes(), pack.len());
    describe_elements(pack, &mut text);
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// `DEBUG QUICKLIST key [level]`: replies with a line for each quicklist node. If `level` is not 0,
/// it also adds a line for each element.
pub(super) fn quicklist(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let is_detailed = args.try_get(3).is_some_and(is_on);
    // If tiering has moved the value to disk (it is cold), read it back into memory.
    make_hot(ctx, args.get(2))?;
    let Some(ListRef::Large(list)) = ListRef::of(stored_entry(ctx, args.get(2))?) else {
        return refuse("ERR Not a quicklist encoded object.");
    };

    let mut text = format!("nodes:{} elements:{}\n", list.nodes(), list.len());
    let mut seen = 0;
    for (index, node) in list.stored_nodes(0).enumerate() {
        let (kind, bytes, pack) = match node {
            StoredNode::Listpack(pack) => {
                let bytes = Listpack::new(pack).file_bytes();
                ("listpack", bytes, Some(Cow::Borrowed(pack)))
            }
            StoredNode::Plain(element) => ("plain", element.len(), None),
            StoredNode::Compressed { bytes, is_plain } => {
                let pack = (!is_plain).then(|| Cow::Owned(bytes.decompress()));
                ("compressed", bytes.stored_len(), pack)
            }
            StoredNode::Cold { .. } => unreachable!("the list was made hot"),
        };

        let pack = pack.as_deref().map(Listpack::new);
        let elements = pack.map_or(1, Listpack::len);
        seen += elements;
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "node {index}: {kind} bytes:{bytes} elements:{elements}"
        );
        if is_detailed && let Some(pack) = pack {
            describe_elements(pack, &mut text);
        }
    }
    debug_assert_eq!(seen, list.len(), "the elements of all nodes");

    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// Appends a line for each element of a listpack: its index, how many bytes it takes, and its value.
fn describe_elements(pack: Listpack<'_>, text: &mut String) {
    let mut offset = pack.begin();
    let mut index = 0;
    while offset < pack.end() {
        let (item, next) = pack.step(offset);
        let bytes = next - offset;
        let _ = match item {
            Item::Int(value) => writeln!(text, "{index}: bytes:{bytes} int:{value}"),
            Item::Bytes(value) => {
                let value = value.escape_ascii();
                writeln!(text, "{index}: bytes:{bytes} text:\"{value}\"")
            }
        };
        offset = next;
        index += 1;
    }
    debug_assert_eq!(index, pack.len(), "the number of elements in the header");
}

/// Replies: the lengths of the key and of the string, under the field names of Redis, and the size of the record
/// that holds both. A long string has an allocation of its own, with `val_sds_avail` free bytes.
pub(super) fn sdslen(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    make_hot(ctx, args.get(2))?;
    let entry = stored_entry(ctx, args.get(2))?;
    let len = match entry.body() {
        Body::Int(_) => None,
        Body::Bytes(_) | Body::Object(_) => len_of(entry),
    };
    let len = len.ok_or("ERR Not an sds encoded string.")?;

    let key_len = entry.key().len();
    let record = entry.record_bytes();
    let capacity = string_capacity(ctx, args.get(2));
    debug_assert!(
        capacity.is_none_or(|capacity| capacity >= len),
        "{len} bytes do not fit into the allocation of the string"
    );
    let free = capacity.map_or(0, |capacity| capacity.saturating_sub(len));

    ctx.reply.simple(&format!(
        "key_sds_len:{key_len}, key_sds_avail:0, val_sds_len:{len}, val_sds_avail:{free}, record_bytes:{record}"
    ));
    Ok(())
}
