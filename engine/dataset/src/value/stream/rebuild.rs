//! Writes the commands that recreate a stream, in parts.
//!
//! A group may have pending entries that were deleted from the stream. XCLAIM does not accept these, so the commands
//! add them, claim them and delete them again.

use super::{Group, Groups, Pending, Producers, Stream, StreamId};
use crate::value::Item;
use crate::value::parts::{GroupPart, StreamPart};
use crate::value::rebuild::{CommandSink, Word};
use dovetail_base::number::Digits;

/// The commands for this many nodes of a stream are written in one step.
const PART_NODES: usize = 4;
/// The commands for this many consumers and pending entries are written in one step.
const PART_COMMANDS: usize = 64;

/// The words of a command: its `name` (with the subcommand after a space), the key, and the `arguments`.
fn words<'a>(name: &'a str, arguments: &[&'a [u8]]) -> Vec<Word<'a>> {
    let mut words = Vec::with_capacity(3 + arguments.len());
    words.extend(name.split(' ').map(|word| text(word.as_bytes())));
    words.push(Word::Key);
    words.extend(arguments.iter().map(|word| text(word)));
    words
}

fn text(text: &[u8]) -> Word<'_> {
    Word::Item(Item::Bytes(text))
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
    match from {
        StreamPart::Entries(id) => {
            if let Some(next) = add_entries(stream, id, out) {
                return Some(StreamPart::Entries(next));
            }
            if !stream.groups().is_empty() {
                // Write XSETID before the groups: a group cannot have read more entries than were added. In an empty
                // stream, pending ids may be above the last id (after XSETID), so use the higher of the two for now.
                let last = last_pending(stream.groups()).filter(|_| stream.is_empty());
                let last = stream.last_id().max(last.unwrap_or_default());
                set_counters(stream, last, &[], out);
            }
            Some(StreamPart::Group(0, GroupPart::Consumers(0)))
        }
        StreamPart::Group(number, place) => Some(add_groups(stream.groups(), number, place, out)),
        StreamPart::Rest(id) => {
            if let Some(next) = delete_again(stream, id, out) {
                return Some(StreamPart::Rest(next));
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

/// Writes the commands that restore the stream's idempotent ids.
fn add_producers(producers: &Producers, now_ms: u64, out: &mut dyn CommandSink) {
    let retention = producers.retention();
    let [secs, ids] = [retention.secs, retention.ids].map(|it| digits(it.into()));
    let limits = [
        b"IDMP-DURATION",
        secs.as_bytes(),
        b"IDMP-MAXSIZE",
        ids.as_bytes(),
    ];
    out.optional(&words("XCFGSET", &limits));
    for (producer, ids) in producers.remembered(now_ms) {
        for (id, entry) in ids {
            out.optional(&words(
                "XIDMPRECORD",
                &[producer, id, entry.text().as_bytes()],
            ));
        }
    }
}

/// Writes the XSETID that sets the last id and the number of added entries. `more`: further arguments.
fn set_counters(stream: &Stream, last: StreamId, more: &[&[u8]], out: &mut dyn CommandSink) {
    let (last, added) = (last.text(), digits(stream.entries_added()));
    let counters = [last.as_bytes(), b"ENTRIESADDED", added.as_bytes()];
    out.command(&words("XSETID", &[&counters[..], more].concat()));
}

/// Writes commands that remove the placeholder entries which were added only so that XCLAIM accepts their ids, from
/// `from` on. Those at the front are removed with XTRIM, because XDEL would change the highest deleted id. Returns
/// the id at which to continue.
fn delete_again(stream: &Stream, from: StreamId, out: &mut dyn CommandSink) -> Option<StreamId> {
    let last = last_pending(stream.groups())?;
    if stream.is_empty() {
        out.command(&words("XTRIM", &[b"MAXLEN", b"0"]));
        return None;
    }
    let first = stream.first_id();
    let mut pending = stream.groups().iter().map(|(_, group)| group.pending());
    if from == StreamId::MIN && pending.any(|it| it.first().is_some_and(|id| id < first)) {
        out.command(&words("XTRIM", &[b"MINID", first.text().as_bytes()]));
    }
    let (from, until) = (from.max(first), stream.last_id().min(last));
    let (deleted, end) = deleted_but_pending(stream, from, end_of_part(stream, from, until));
    for id in deleted {
        out.command(&words("XDEL", &[id.text().as_bytes()]));
    }
    end.next().filter(|_| end < until)
}

/// The highest id that is pending in a group.
fn last_pending(groups: &Groups) -> Option<StreamId> {
    let last = groups.iter().map(|(_, group)| group.pending().last());
    last.max().flatten()
}

/// The last id to write in one step: the end of `PART_NODES` nodes from the id `from` on, but at most `until`.
fn end_of_part(stream: &Stream, from: StreamId, until: StreamId) -> StreamId {
    let last = stream.full.range(from..).nth(PART_NODES - 1);
    last.map_or(until, |(id, _)| until.min(*id))
}

/// The ids from `from` to `end` that are pending in a group but deleted from the stream, in order; only the first
/// ones if there are many. Also returns the id up to which this list is complete.
fn deleted_but_pending(
    stream: &Stream,
    from: StreamId,
    mut end: StreamId,
) -> (Vec<StreamId>, StreamId) {
    let mut deleted = Vec::new();
    for (_, group) in stream.groups().iter() {
        let mut pending = group.pending().range(from..=end).peekable();
        let Some(first) = pending.peek() else {
            continue;
        };
        let mut entries = stream.range(first.id, end).map(|entry| entry.id).peekable();
        let mut found = 0;
        for id in pending.map(|pending| pending.id) {
            while entries.next_if(|entry| *entry < id).is_some() {}
            if entries.peek() != Some(&id) {
                deleted.push(id);
                found += 1;
            }
            if found == PART_COMMANDS {
                end = id;
                break;
            }
        }
    }
    deleted.retain(|id| *id <= end);
    deleted.sort_unstable();
    deleted.dedup();
    (deleted, end)
}

/// Writes XADD for the next entries from `from` on, with a placeholder for each deleted but pending entry. Returns
/// the id at which to continue.
fn add_entries(stream: &Stream, from: StreamId, out: &mut dyn CommandSink) -> Option<StreamId> {
    // Only an empty stream can have pending entries after its last id.
    let until = match stream.is_empty() {
        true => StreamId::MAX,
        false => stream.last_id(),
    };
    let (deleted, end) = deleted_but_pending(stream, from, end_of_part(stream, from, until));
    if from == StreamId::MIN && stream.is_empty() && deleted.is_empty() {
        // Create the empty stream: add a dummy entry with the lowest id and trim it at once. XSETID sets the last id
        // later.
        out.command(&words("XADD", &[b"MAXLEN", b"0", b"0-1", b"x", b"y"]));
    }
    let mut deleted = deleted.into_iter().peekable();
    let add_deleted = |id: StreamId, out: &mut dyn CommandSink| {
        out.command(&words("XADD", &[id.text().as_bytes(), b"x", b"y"]))
    };
    for entry in stream.range(from, end) {
        while let Some(id) = deleted.next_if(|id| *id < entry.id) {
            add_deleted(id, out);
        }
        let id = entry.id.text();
        let mut command = words("XADD", &[id.as_bytes()]);
        for word in entry.words() {
            command.push(text(word));
        }
        out.command(&command);
    }
    deleted.for_each(|id| add_deleted(id, out));
    end.next().filter(|_| end < until)
}

/// Writes commands for the next consumers and pending entries, starting at the given position in group number
/// `first`. Returns where to continue.
fn add_groups(
    groups: &Groups,
    first: usize,
    mut place: GroupPart,
    out: &mut dyn CommandSink,
) -> StreamPart {
    let mut left = PART_COMMANDS;
    for (number, (name, group)) in groups.iter().enumerate().skip(first) {
        if left == 0 {
            return StreamPart::Group(number, place);
        }
        if let Some(next) = add_to_group(name, group, place, &mut left, out) {
            return StreamPart::Group(number, next);
        }
        (place, left) = (GroupPart::Consumers(0), left.saturating_sub(1));
    }
    StreamPart::Rest(StreamId::MIN)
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
                out.command(&words("XGROUP CREATECONSUMER", &[name, &consumer.name]));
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
    // An entry released by XNACK is written as an XCLAIM for the empty consumer name at time 0.
    for pending in group.pending().released() {
        claim(name, group, pending, out);
    }
    None
}

fn create_group(name: &[u8], group: &Group, out: &mut dyn CommandSink) {
    let last = group.last_delivered.text();
    let read = group.entries_read.map_or(Digits::of(-1), digits);
    let arguments = [name, last.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
    out.command(&words("XGROUP CREATE", &arguments));
}

/// Writes the XCLAIM that gives a pending entry to its consumer.
fn claim(name: &[u8], group: &Group, pending: Pending, out: &mut dyn CommandSink) {
    let (id, delivery) = (pending.id.text(), pending.delivery);
    let (time, count) = (digits(delivery.time_ms), digits(delivery.count));
    out.command(&[
        text(b"XCLAIM"),
        Word::Key,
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
