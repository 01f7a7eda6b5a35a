//! DEBUG CLIENT-EVICTION, MALLCTL, MALLCTL-STR and STRUCTSIZE: the memory of clients, the allocator and types.

use crate::client::Conn;
use crate::ctx::ServerCtx;
use dovetail_command::ctx::{AllocatorRequest, AllocatorValue};
use dovetail_command::options::{integer, is};
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_config::MemoryOrPercent;
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::list::List;
use dovetail_dataset::value::table::Table;
use dovetail_dataset::value::zset::Zset;
use dovetail_resp::Args;
use std::fmt::Write;

/// Clients are grouped into size classes. The first class ends at this many bytes, and each further class doubles
/// the limit.
const FIRST_CLASS_BYTES: usize = 1 << 15;
/// The number of size classes. The last class has no upper limit.
const CLASSES: usize = 19;

/// Replies: the number and memory of the clients that `maxmemory-clients` may evict, grouped into the size buckets
/// of Redis. The buckets are only for display: this server always evicts the client that uses the most memory.
pub(super) fn client_eviction(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    // Treat `maxmemory-clients auto` as disabled, because that mode measures the memory of clients differently.
    let limit = ctx.config.limits.maxmemory_clients;
    if matches!(limit, MemoryOrPercent::Auto(_) | MemoryOrPercent::Bytes(0)) {
        return refuse("ERR maxmemory-clients is disabled.");
    }
    let text = describe_classes(ctx.server.clients.evictable().map(Conn::memory));
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// The clients of one size class.
#[derive(Clone, Copy, Default)]
struct SizeClass {
    bytes: usize,
    clients: usize,
}

/// The index of the size class of a client that uses `bytes` of memory.
fn class_index(bytes: usize) -> usize {
    match (bytes / FIRST_CLASS_BYTES).checked_ilog2() {
        None => 0,
        Some(doublings) => (doublings as usize + 1).min(CLASSES - 1),
    }
}

/// Formats one line for each size class. `clients` yields the memory use of each client.
fn describe_classes(clients: impl Iterator<Item = usize>) -> String {
    let mut classes = [SizeClass::default(); CLASSES];
    for bytes in clients {
        let class = &mut classes[class_index(bytes)];
        class.bytes += bytes;
        class.clients += 1;
    }

    let mut text = String::new();
    let mut from = 0;
    for (index, SizeClass { bytes, clients }) in classes.iter().enumerate() {
        let end = FIRST_CLASS_BYTES << index;
        let range = if index + 1 == CLASSES {
            format!("{from:>10}+            ")
        } else {
            format!("{from:>10} - {:>10}", end - 1)
        };
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "bucket {range}: tot-mem: {bytes:>10}, clients: {clients}"
        );
        from = end;
    }
    text
}

/// Replies: the number that the allocator has for this name. If a new value is given, sets it and replies with the
/// old one.
pub(super) fn mallctl(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let request = match args.try_get(3) {
        Some(arg) => AllocatorRequest::Set(integer(arg)?),
        None => AllocatorRequest::Number,
    };
    reply_to_mallctl(ctx, args, request)
}

/// Replies: the value of the allocator's key as text. With `VOID`: OK, after the allocator has run the action that
/// the key names.
pub(super) fn mallctl_str(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let request = match args.try_get(3) {
        Some(arg) if is(arg, "void") => AllocatorRequest::Run,
        Some(_) => return refuse("ERR Texts of the allocator cannot be set"),
        None => AllocatorRequest::Text,
    };
    reply_to_mallctl(ctx, args, request)
}

fn reply_to_mallctl(
    ctx: &mut ServerCtx<'_>,
    args: &Args<'_>,
    request: AllocatorRequest,
) -> Outcome {
    let name = String::from_utf8_lossy(args.get(2));
    let value = ctx.host.mallctl(&name, request);
    match value.map_err(|why| CmdError::text(format!("ERR {why}")))? {
        AllocatorValue::Number(number) => ctx.reply.integer(number),
        AllocatorValue::Text(text) => ctx.reply.bulk(text.as_bytes()),
        AllocatorValue::Done => ctx.reply.ok(),
    }
    Ok(())
}

/// Replies: the sizes of the main types of this server, in bytes, without the memory that they point to.
pub(super) fn structsize(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.simple(&format!(
        "bits:{} value:{} list:{} table:{} zset:{} database:{} client:{}",
        usize::BITS,
        size_of::<Value>(),
        size_of::<List>(),
        size_of::<Table>(),
        size_of::<Zset>(),
        size_of::<Db>(),
        size_of::<Conn>(),
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_counted_in_the_class_of_their_memory() {
        let text = describe_classes([0, 32_767, 32_768, 65_536, usize::MAX / 2].into_iter());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), CLASSES);
        assert_eq!(
            lines[..4],
            [
                "bucket          0 -      32767: tot-mem:      32767, clients: 2",
                "bucket      32768 -      65535: tot-mem:      32768, clients: 1",
                "bucket      65536 -     131071: tot-mem:      65536, clients: 1",
                "bucket     131072 -     262143: tot-mem:          0, clients: 0",
            ]
        );
        assert!(lines[CLASSES - 1].starts_with("bucket 4294967296+            : tot-mem: "));
        assert!(lines[CLASSES - 1].ends_with(", clients: 1"));
    }
}
