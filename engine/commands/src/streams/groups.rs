//! XGROUP: creating and removing consumer groups and their consumers.

use super::{edit, edit_group, find, id, note_change, row};
use dovetail_base::number::Digits;
use dovetail_command::collections::notify_write;
use dovetail_command::options::is;
use dovetail_command::rows::{DELETE, GROW, INSERT, UPDATE, container, help};
use dovetail_command::spec::Handler;
use dovetail_command::spec::NO_PAGES;
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Key};
use dovetail_dataset::value::stream::{self, Stream, StreamId};
use dovetail_dataset::value::{TAG_STREAM, Value};
use dovetail_memory::NewBody;
use dovetail_resp::Args;

const fn sub(name: &'static str, arity: i16, since: &'static str, run: Handler) -> Spec {
    row(name, arity, since, Flags::WRITE, run).pages(NO_PAGES)
}

const INSERTS: &[Keys] = &[Keys::at(2, INSERT)];
const UPDATES: &[Keys] = &[Keys::at(2, UPDATE)];
const DELETES: &[Keys] = &[Keys::at(2, DELETE)];

pub(crate) const SPECS: &[Spec] = &[container("xgroup", Group::Stream, "5.0.0")
    .doc("", "Manages consumer groups.")
    .subcommands(&[
        sub("create", -5, "5.0.0", create)
            .flags(GROW)
            .keys(INSERTS)
            .doc(
                "key group <id|$> [MKSTREAM] [ENTRIESREAD entries-read]",
                "Creates a consumer group.",
            )
            .history(&[("7.0.0", "`ENTRIESREAD`.")]),
        sub("createconsumer", 5, "6.2.0", create_consumer)
            .flags(GROW)
            .keys(INSERTS)
            .doc("key group consumer", "Creates a consumer in a group."),
        sub("delconsumer", 5, "5.0.0", delete_consumer)
            .keys(DELETES)
            .doc(
                "key group consumer",
                "Deletes a consumer of a group, with its pending entries.",
            ),
        sub("destroy", 4, "5.0.0", destroy)
            .cost("O(N) where N is the number of pending entries of the group")
            .keys(DELETES)
            .doc("key group", "Deletes a consumer group."),
        help(Group::Stream, "5.0.0"),
        sub("setid", -5, "5.0.0", set_id)
            .keys(UPDATES)
            .doc(
                "key group <id|$> [ENTRIESREAD entries-read]",
                "Sets how far a consumer group has read.",
            )
            .history(&[("7.0.0", "`ENTRIESREAD`.")]),
    ])];

const NEEDS_KEY: CmdError = CmdError::Conflict(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
     MKSTREAM option to create an empty stream automatically.",
);

/// Returns the stream at `key`, or the error of XGROUP for a missing key.
fn existing<'c>(ctx: &'c Ctx<'_>, key: &Key<'_>) -> Result<&'c Stream, CmdError> {
    find(ctx, key)?.ok_or(NEEDS_KEY)
}

pub(super) fn no_such_group(group: &[u8], key: &[u8]) -> CmdError {
    let names = [group, b"' for key name '", key].concat();
    CmdError::quoting("NOGROUP No such consumer group '", &names, "'").into_conflict()
}

/// The options of CREATE and SETID.
#[derive(Clone, Copy, Debug, Default)]
struct GroupOptions {
    makes_stream: bool,
    entries_read: Option<u64>,
}

/// The subcommands of XGROUP that take [`GroupOptions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subcommand {
    Create,
    SetId,
}

impl GroupOptions {
    fn parse(ctx: &Ctx<'_>, args: &Args<'_>, subcommand: Subcommand) -> Result<Self, CmdError> {
        let mut parsed = Self::default();
        let mut options = Options::from(args, 5);
        while let Some(arg) = options.next() {
            if subcommand == Subcommand::Create && is(arg, "mkstream") {
                parsed.makes_stream = true;
            } else if is(arg, "entriesread") && options.left() > 0 {
                parsed.entries_read = match options.integer()? {
                    -1 => None,
                    ..-1 => return refuse("ERR value for ENTRIESREAD must be positive or -1"),
                    read => Some(read.cast_unsigned()),
                };
            } else {
                return Err(ctx.usage_error(args));
            }
        }
        Ok(parsed)
    }

    /// The value of ENTRIESREAD, limited to `added`, the number of entries ever added. The AOF and the replicas get the
    /// limited value, and store it unchanged: a primary of Redis 7.0 has no such limit.
    fn read_of(&self, ctx: &mut Ctx<'_>, args: &Args<'_>, added: u64) -> Option<u64> {
        let read = self.entries_read?;
        if read <= added || ctx.replays_records() {
            return Some(read);
        }
        let limited = Digits::of_u64(added);
        let mut argv: Vec<&[u8]> = vec![b"XGROUP"];
        argv.extend(args.iter_from(1).take(4));
        argv.extend(self.makes_stream.then_some(b"MKSTREAM".as_slice()));
        argv.extend([b"ENTRIESREAD", limited.as_bytes()]);
        ctx.propagate_as(&argv);
        Some(added)
    }
}

/// Refuses a request that has too many arguments. This is a separate check because Redis accepts a repeated option, and
/// reports a missing key or group before a wrong number of arguments.
fn check_args(ctx: &Ctx<'_>, args: &Args<'_>) -> Outcome {
    match args.len() {
        ..=8 => Ok(()),
        _ => Err(ctx.usage_error(args)),
    }
}

/// Parses the last delivered id for a group. `$` means the last id of the stream.
fn group_id(arg: &[u8], stream: Option<&Stream>) -> Result<StreamId, CmdError> {
    match arg {
        b"$" => Ok(stream.map_or(StreamId::MIN, Stream::last_id)),
        _ => id(arg),
    }
}

/// `XGROUP CREATE key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]`.
fn create(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let options = GroupOptions::parse(ctx, args, Subcommand::Create)?;
    let key = ctx.key(args.get(2));
    let name = args.get(3);
    let stream = find(ctx, &key)?;
    if stream.is_none() && !options.makes_stream {
        return Err(NEEDS_KEY);
    }
    check_args(ctx, args)?;

    let is_taken = stream.is_some_and(|stream| stream.groups().get(name).is_some());
    let last = group_id(args.get(4), stream)?;
    if is_taken {
        return Err(CmdError::Conflict(
            "BUSYGROUP Consumer Group name already exists",
        ));
    }

    let needs_stream = stream.is_none();
    let entries_added = stream.map_or(0, Stream::entries_added);
    let group = stream::Group::new(last, options.read_of(ctx, args, entries_added));
    if needs_stream {
        let stream = Box::new(Value::Stream(Box::default()));
        let db = ctx.keyspace.db(ctx.db);
        let stored = db.put(&key, TAG_STREAM, NewBody::Object(stream), ExpireTime::Clear);
        notify_write(ctx, &key, stored, EventClasses::STREAM, "xgroup-create");
    } else {
        note_change(ctx, &key, "xgroup-create");
    }
    edit(ctx, &key, |stream| stream.groups_mut().insert(name, group));
    ctx.reply.ok();
    Ok(())
}

/// `XGROUP SETID key group <id | $> [ENTRIESREAD entries-read]`.
fn set_id(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let options = GroupOptions::parse(ctx, args, Subcommand::SetId)?;
    let key = ctx.key(args.get(2));
    let name = args.get(3);
    let stream = check_group(ctx, &key, name)?;
    check_args(ctx, args)?;

    let last = match args.get(4) {
        b"-" => StreamId::MIN,
        b"+" => StreamId::MAX,
        arg => group_id(arg, Some(stream))?,
    };
    let added = stream.entries_added();
    let read = options.read_of(ctx, args, added);

    edit_group(ctx, &key, name, |group| {
        group.last_delivered = last;
        group.entries_read = read;
    });
    note_change(ctx, &key, "xgroup-setid");
    ctx.reply.ok();
    Ok(())
}

/// Replies: 1 if there was such a group, else 0. Effects: clients that are blocked on the group get an error.
fn destroy(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(2));
    let name = args.get(3);
    existing(ctx, &key)?;
    let is_removed = edit(ctx, &key, |stream| stream.groups_mut().remove(name)) == Some(true);
    if is_removed {
        let db = ctx.keyspace.db(ctx.db);
        db.count_change(key.bytes);
        db.wake_waiters(key.bytes);
        ctx.notify(EventClasses::STREAM, "xgroup-destroy", key.bytes);
    }
    ctx.reply.integer(i64::from(is_removed));
    Ok(())
}

/// Returns the stream at `key`; an error if it does not exist or has no group `name`.
fn check_group<'c>(ctx: &'c Ctx<'_>, key: &Key<'_>, name: &[u8]) -> Result<&'c Stream, CmdError> {
    let stream = existing(ctx, key)?;
    match stream.groups().get(name) {
        Some(_) => Ok(stream),
        None => Err(no_such_group(name, key.bytes)),
    }
}

/// Replies: 1 if the consumer is new, else 0.
fn create_consumer(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(2));
    let name = args.get(3);
    check_group(ctx, &key, name)?;
    let now_ms = ctx.now.unix_ms();
    let consumer = edit_group(ctx, &key, name, |group| {
        group.add_consumer(args.get(4), now_ms)
    });
    let is_new = consumer.is_some_and(|(_, is_new)| is_new);
    if is_new {
        note_change(ctx, &key, "xgroup-createconsumer");
    }
    ctx.reply.integer(i64::from(is_new));
    Ok(())
}

/// Replies: how many entries were pending for the consumer.
fn delete_consumer(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(2));
    let name = args.get(3);
    check_group(ctx, &key, name)?;
    let removed = edit_group(ctx, &key, name, |group| group.remove_consumer(args.get(4)));
    let removed = removed.flatten();
    if removed.is_some() {
        note_change(ctx, &key, "xgroup-delconsumer");
    }
    ctx.reply.count(removed.unwrap_or(0));
    Ok(())
}
