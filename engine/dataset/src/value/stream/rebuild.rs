//! Writes the commands that recreate a stream, in parts.
//!
//! A group may have pending entries that are no longer in the stream, even with ids above its last one. XCLAIM accepts only
//! entries that exist. So the groups come first: the commands add a placeholder for each pending id, claim the
//! placeholders, and trim them. Then they add the real entries. Unlike XDEL, trimming leaves no trace in the counters.

use super::{Entry, Group, Groups, Pending, Producers, Stream, StreamId};
use crate::value::Item;
use crate::value::rebuild::{Arg, CommandSink};
use crate::value::write_position::{GroupPart, StreamPart};
use dovetail_base::number::Digits;
use dovetail_seam::value_type::Pageable as _;

/// The commands for this many nodes of a stream are written in one step.
const PART_NODES: usize = 4;
/// The commands for this many placeholders, consumers and pending entries are written in one step.
const PART_COMMANDS: usize = 64;

/// The arguments of a command: its `name` (with the subcommand after a space), the key, and the `arguments`.
fn argv<'a>(name: &'a str, arguments: &[&'a [u8]]) -> Vec<Arg<'a>> {
    let mut argv = Vec::with_capacity(3 + arguments.len());
    argv.extend(name.split(' ').map(|arg| text(arg.as_bytes())));
    argv.push(Arg::Key);
    argv.extend(arguments.iter().map(|arg| text(arg)));
    argv
}

fn text(text: &[u8]) -> Arg<'_> {
    Arg::Item(Item::Bytes(text))
}

/// The text of `value`, capped at the largest number that commands accept.
fn digits(value: u64) -> Digits {
    Digits::of(i64::try_from(value).unwrap_or(i64::MAX))
}

/// Writes the commands for the part of the stream that begins at `from`. Returns where the next part begins; `None`
/// at the end.
pub(in crate::value) fn commands_from(
    stream: &Stream,
    now_ms: u64,
    from: StreamPart,
    out: &mut dyn CommandSink,
) -> Option<StreamPart> {
    let groups = stream.groups();
    // XCLAIM accepts only entries that exist. So a stream with groups first gets a placeholder for
    // each pending id, then its groups, and after trimming the placeholders its real entries.
    match from {
        StreamPart::Entries(StreamId::MIN) if !groups.is_empty() => {
            create_empty(out);
            // A group cannot have read more entries than were added.
            set_counters(stream, StreamId::MIN, &[], out);
            Some(StreamPart::Placeholders(StreamId::MIN))
        }
        StreamPart::Placeholders(id) => Some(add_placeholders(groups, id, out)),
        StreamPart::Group(number, position) => Some(add_groups(groups, number, position, out)),
        StreamPart::Entries(id) => {
            if stream.is_empty() && groups.is_empty() {
                create_empty(out);
            }
            if let Some(next) = add_entries(stream, id, out) {
                return Some(StreamPart::Entries(next));
            }
            let max_deleted = stream.max_deleted_id().text();
            let max_deleted = [b"MAXDELETEDID", max_deleted.as_bytes()];
            set_counters(stream, stream.last_id(), &max_deleted, out);
            if let Some(producers) = stream.producers()
                && producers.matter(now_ms)
            {
                add_producers(producers, now_ms, out);
            }
            None
        }
    }
}

impl Stream {
    /// Whether the stream has state that no payload for Redis 7.0 can hold: released entries, or idempotent ids.
    pub(crate) fn needs_newer_format(&self, now_ms: u64) -> bool {
        let has_producers = self
            .producers()
            .is_some_and(|producers| producers.matter(now_ms));
        has_producers || self.groups().iter().any(|(_, group)| group.released() > 0)
    }

    /// About how many bytes the commands that recreate the stream spend on names that the stream stores only once: those
    /// of its key, fields, groups, consumers and producers. No node may be cold.
    pub(crate) fn repeated_name_bytes(&self, key_len: usize, now_ms: u64) -> u64 {
        let mut bytes = 0_u64;
        let mut add = |commands: usize, name_bytes: usize| {
            bytes = bytes.saturating_add((commands as u64).saturating_mul(name_bytes as u64));
        };

        for node in self
            .full
            .values()
            .chain([&self.tail])
            .filter(|node| !node.is_empty())
        {
            let node = node.readable();
            let names = node.shared_names().iter().map(|name| name.len()).sum();
            add(
                node.entries().filter(Entry::has_shared_names).count(),
                names,
            );
            add(node.entries().count(), key_len);
        }

        for (name, group) in self.groups().iter() {
            // A pending entry takes two commands: one adds its placeholder, and one claims it.
            add(
                1 + group.consumers().len() + 2 * group.pending().len(),
                key_len + name.len(),
            );
            let pending = group.pending().range(StreamId::MIN..=StreamId::MAX);
            for pending in pending.filter(|pending| pending.delivery.consumer.is_some()) {
                add(1, group.owner(pending.delivery).len());
            }
        }

        if let Some(producers) = self.producers() {
            for (producer, ids) in producers.remembered(now_ms) {
                add(ids.len(), key_len + producer.len());
            }
        }
        bytes
    }
}

/// Creates an empty stream: adds a dummy entry and trims it at once.
fn create_empty(out: &mut dyn CommandSink) {
    out.command(&argv("XADD", &[b"MAXLEN", b"0", b"0-1", b"x", b"y"]));
}

/// Writes the commands that restore the stream's idempotent ids.
fn add_producers(producers: &Producers, now_ms: u64, out: &mut dyn CommandSink) {
    let retention = producers.retention();
    let [secs, ids] = [retention.secs, retention.ids].map(|limit| digits(limit.into()));
    let limits = [
        b"IDMP-DURATION",
        secs.as_bytes(),
        b"IDMP-MAXSIZE",
        ids.as_bytes(),
    ];
    out.optional(&argv("XCFGSET", &limits));

    for (producer, ids) in producers.remembered(now_ms) {
        for (id, entry) in ids {
            out.optional(&argv(
                "XIDMPRECORD",
                &[producer, id, entry.text().as_bytes()],
            ));
        }
    }
}

/// Writes the XSETID that sets the last id and the number of added entries. `more`: further arguments.
fn set_counters(stream: &Stream, last: StreamId, more: &[&[u8]], out: &mut dyn CommandSink) {
    let last = last.text();
    let added = digits(stream.entries_added());
    let counters = [last.as_bytes(), b"ENTRIESADDED", added.as_bytes()];
    out.command(&argv("XSETID", &[&counters[..], more].concat()));
}

/// Writes XADD for the next ids from `from` on that are pending in a group. Returns where to continue.
fn add_placeholders(groups: &Groups, from: StreamId, out: &mut dyn CommandSink) -> StreamPart {
    let mut ids = Vec::new();
    for (_, group) in groups.iter() {
        let pending = group.pending().range(from..=StreamId::MAX);
        ids.extend(pending.take(PART_COMMANDS + 1).map(|pending| pending.id));
    }
    ids.sort();
    ids.dedup();
    for id in ids.iter().take(PART_COMMANDS) {
        out.command(&argv("XADD", &[id.text().as_bytes(), b"x", b"y"]));
    }
    match ids.get(PART_COMMANDS) {
        Some(next) => StreamPart::Placeholders(*next),
        None => StreamPart::Group(0, GroupPart::Consumers(0)),
    }
}

/// Writes XADD for the entries of the next [`PART_NODES`] nodes from `from` on. Returns the id at which to continue.
fn add_entries(stream: &Stream, from: StreamId, out: &mut dyn CommandSink) -> Option<StreamId> {
    let nodes = if stream.has_cold_pages() {
        1
    } else {
        PART_NODES
    };
    let last = stream.full.range(from..).nth(nodes - 1);
    let end = last.map_or(StreamId::MAX, |(id, _)| *id);

    if let Some((_, node)) = last.filter(|(_, node)| node.is_cold()) {
        let mut node = node.clone();
        node.replace_data(out.read_page(stream.page_of(end))?.into());
        let entries = node.stored().filter(|stored| !stored.is_deleted);
        entries.for_each(|stored| add_entry(&stored.entry, out));
    } else {
        stream.visit(from, end, |entry| {
            add_entry(&entry, out);
            true
        });
    }
    end.next()
}

fn add_entry(entry: &Entry<'_>, out: &mut dyn CommandSink) {
    let id = entry.id.text();
    let mut command = argv("XADD", &[id.as_bytes()]);
    command.extend(entry.texts().map(text));
    out.command(&command);
}

/// Writes commands for the next consumers and pending entries, starting at the given position in group number
/// `first`. After the last group, removes the placeholders. Returns where to continue.
fn add_groups(
    groups: &Groups,
    first: usize,
    mut position: GroupPart,
    out: &mut dyn CommandSink,
) -> StreamPart {
    let mut left = PART_COMMANDS;
    for (number, (name, group)) in groups.iter().enumerate().skip(first) {
        if left == 0 {
            return StreamPart::Group(number, position);
        }
        if let Some(next) = add_to_group(name, group, position, &mut left, out) {
            return StreamPart::Group(number, next);
        }
        position = GroupPart::Consumers(0);
        left = left.saturating_sub(1);
    }

    out.command(&argv("XTRIM", &[b"MAXLEN", b"0"]));
    out.command(&argv("XSETID", &[b"0-0"]));
    // Not 0-0, which means the beginning of the stream's commands. No entry has that id.
    StreamPart::Entries(StreamId { ms: 0, seq: 1 })
}

/// Writes commands for up to `left` consumers and pending entries of a group; its first part also creates the group.
/// Returns where to continue.
fn add_to_group(
    name: &[u8],
    group: &Group,
    from: GroupPart,
    left: &mut usize,
    out: &mut dyn CommandSink,
) -> Option<GroupPart> {
    let mut first = StreamId::MIN;
    match from {
        GroupPart::Pending(id) => first = id,
        GroupPart::Consumers(added) => {
            if added == 0 {
                create_group(name, group, out);
            }
            for (position, (_, consumer)) in group.consumers().enumerate().skip(added) {
                if *left == 0 {
                    return Some(GroupPart::Consumers(position));
                }
                *left -= 1;
                out.command(&argv("XGROUP CREATECONSUMER", &[name, &consumer.name]));
            }
        }
    }

    let pending = group.pending().range(first..=StreamId::MAX);
    for pending in pending.filter(|pending| pending.delivery.consumer.is_some()) {
        if *left == 0 {
            return Some(GroupPart::Pending(pending.id));
        }
        *left -= 1;
        claim(name, group, pending, out);
    }

    // Entries that XNACK has released have no consumer.
    for pending in group.pending().released() {
        release(name, pending, out);
    }
    None
}

fn create_group(name: &[u8], group: &Group, out: &mut dyn CommandSink) {
    let last = group.last_delivered.text();
    let read = group.entries_read.map_or(Digits::of(-1), digits);
    let arguments = [name, last.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
    out.command(&argv("XGROUP CREATE", &arguments));
}

/// Writes the XNACK that releases a pending entry, in the form that `aof::write::optional` expects.
fn release(name: &[u8], pending: Pending, out: &mut dyn CommandSink) {
    let id = pending.id.text();
    let count = digits(pending.delivery.count);
    let entry = [name, b"FAIL", b"IDS", b"1", id.as_bytes()];
    let options = [b"RETRYCOUNT", count.as_bytes(), b"FORCE"];
    out.optional(&argv("XNACK", &[&entry[..], &options].concat()));
}

/// Writes the XCLAIM that gives a pending entry to its consumer.
fn claim(name: &[u8], group: &Group, pending: Pending, out: &mut dyn CommandSink) {
    let id = pending.id.text();
    let delivery = pending.delivery;
    let time = digits(delivery.time_ms());
    let count = digits(delivery.count);
    out.command(&[
        text(b"XCLAIM"),
        Arg::Key,
        text(name),
        text(group.owner(delivery)),
        text(b"0"),
        text(id.as_bytes()),
        text(b"TIME"),
        text(time.as_bytes()),
        text(b"RETRYCOUNT"),
        text(count.as_bytes()),
        text(b"JUSTID"),
        text(b"FORCE"),
    ]);
}
