//! Streams: the arguments of XREAD and XREADGROUP, and the limits of their replies.

use dovetail_base::Micros;
use dovetail_base::number::parse_i64;
use dovetail_command::ctx::{NullReply, WakeOn};
use dovetail_command::options::{is, timeout_deadline};
use dovetail_command::rows::READ;
use dovetail_command::{CmdError, Ctx, Keys, Options, Outcome, refuse};
use dovetail_resp::{Args, Reply};
use std::collections::BTreeSet;
use std::ops::Range;

/// The key specification of XREAD and XREADGROUP: the first half of the arguments after STREAMS are keys.
pub(super) const fn stream_keys(from: i16) -> Keys {
    Keys::all_after("STREAMS", from, 2, READ)
}

/// The two commands that take a [`ReadRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadCommand {
    Xread,
    Xreadgroup,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ReadRequest<'a> {
    /// The maximum number of entries of each stream.
    pub(super) count: usize,
    /// The maximum number of entries of all streams together.
    pub(super) max_count: usize,
    /// The maximum number of bytes of the reply.
    max_size: usize,
    /// The option BLOCK: `None` if it is absent, `Some(None)` to wait forever, or else the deadline.
    pub(super) block: Option<Option<Micros>>,
    /// The indexes of the keys in the request. The same number of ids follows the keys.
    pub(super) keys: Range<usize>,
    /// The group and the consumer.
    pub(super) group: Option<(&'a [u8], &'a [u8])>,
    /// NOACK was given.
    pub(super) without_ack: bool,
    /// CLAIM: for how long an entry must be pending to be taken over.
    pub(super) min_idle_ms: Option<u64>,
}

type ReadDeadline<'f> = &'f dyn Fn(&[u8]) -> Result<Option<Micros>, CmdError>;

impl<'a> ReadRequest<'a> {
    /// Parses the arguments of XREAD or XREADGROUP.
    pub(super) fn parse(
        ctx: &Ctx<'_>,
        args: &Args<'a>,
        command: ReadCommand,
    ) -> Result<Self, CmdError> {
        let request = Self::parse_options(args, command, &|arg| timeout_deadline(ctx, arg))?;
        ctx.check_repeated_keys(args, request.keys.clone().map(|index| args.get(index)))?;
        Ok(request)
    }

    /// The most entries that the reply has of one stream.
    pub(super) fn entries_max(&self) -> usize {
        // An entry takes at least so many bytes of the reply.
        const ENTRY_BYTES_MIN: usize = 16;
        let fitting = self.max_size / ENTRY_BYTES_MIN + 1;
        self.count.min(self.max_count).min(fitting)
    }

    /// Whether the reply can be streamed. That needs its number of entries in advance, which MAXSIZE and CLAIM make depend on
    /// the entries themselves. If XREADGROUP names a key twice, the second read depends on the first.
    pub(super) fn can_stream(&self, args: &Args<'a>) -> bool {
        let has_distinct_keys = || {
            let mut seen = BTreeSet::new();
            self.streams(args).all(|(key, _)| seen.insert(key))
        };
        self.max_size == usize::MAX
            && self.min_idle_ms.is_none()
            && (self.group.is_none() || self.keys.len() == 1 || has_distinct_keys())
    }

    /// Like [`Self::parse`], outside of the handler. `deadline` reads the value of `BLOCK`.
    pub(super) fn parse_options(
        args: &Args<'a>,
        command: ReadCommand,
        deadline: ReadDeadline<'_>,
    ) -> Result<Self, CmdError> {
        let mut request = Self {
            count: usize::MAX,
            max_count: usize::MAX,
            max_size: usize::MAX,
            ..Self::default()
        };

        let mut options = Options::from(args, 1);
        loop {
            let arg = options.value()?;
            if is(arg, "streams") && options.left() > 0 {
                break;
            }
            request.read_option(deadline, arg, &mut options, command)?;
        }

        let streams = options.left();
        if !streams.is_multiple_of(2) {
            return refuse(match command {
                ReadCommand::Xread => UNBALANCED,
                ReadCommand::Xreadgroup => UNBALANCED_GROUP,
            });
        }
        let first = options.position();
        request.keys = first..first + streams / 2;

        if command == ReadCommand::Xreadgroup && request.group.is_none() {
            return refuse("ERR Missing GROUP option for XREADGROUP");
        }
        let has_count = request.count != usize::MAX;
        if has_count && request.max_count < request.count {
            return refuse("ERR MAXCOUNT must be greater than or equal to COUNT");
        }
        Ok(request)
    }

    /// Reads the option `arg` of XREAD or XREADGROUP, and its values.
    fn read_option(
        &mut self,
        deadline: ReadDeadline<'_>,
        arg: &[u8],
        options: &mut Options<'a>,
        command: ReadCommand,
    ) -> Outcome {
        let check_command = |option: &str| {
            if command == ReadCommand::Xreadgroup {
                Ok(())
            } else {
                Err(CmdError::text(format!(
                    "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
                )))
            }
        };

        let has_value = options.left() > 0;
        if is(arg, "block") && has_value {
            self.block = Some(deadline(options.value()?)?);
        } else if is(arg, "count") && has_value {
            let count = usize::try_from(options.integer()?).unwrap_or(0);
            self.count = if count == 0 { usize::MAX } else { count };
        } else if is(arg, "maxcount") && has_value {
            self.max_count = limit(options, "MAXCOUNT")?;
        } else if is(arg, "maxsize") && has_value {
            self.max_size = limit(options, "MAXSIZE")?;
        } else if is(arg, "group") && options.left() > 1 {
            check_command("GROUP")?;
            self.group = Some((options.value()?, options.value()?));
        } else if is(arg, "noack") {
            check_command("NOACK")?;
            self.without_ack = true;
        } else if is(arg, "claim") && has_value {
            check_command("CLAIM")?;
            self.min_idle_ms = Some(min_idle(options.value()?)?);
        } else {
            return Err(CmdError::Syntax);
        }
        Ok(())
    }

    /// The key and the id of each stream.
    pub(super) fn streams(
        &self,
        args: &Args<'a>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone + use<'a> {
        let args = *args;
        let distance = self.keys.len();
        let keys = self.keys.clone();
        keys.map(move |at| (args.get(at), args.get(at + distance)))
    }

    /// The budget that MAXCOUNT and MAXSIZE allow for a reply that begins at offset `start` of the output buffer.
    pub(super) const fn quota(&self, start: usize) -> ReplyQuota {
        ReplyQuota {
            entries: self.max_count,
            end: start.saturating_add(self.max_size),
            is_unused: true,
        }
    }

    /// Blocks the client if it has given BLOCK, or else replies null. `wake` says which event runs the command
    /// again.
    pub(super) fn wait(self, ctx: &mut Ctx<'_>, wake: WakeOn) -> Outcome {
        match self.block {
            Some(deadline) => ctx.block_on_keys(self.keys, wake, NullReply::NullArray, deadline)?,
            None => ctx.reply.null_array(),
        }
        Ok(())
    }
}

const UNBALANCED: &str = "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', \
                          or '$' must be specified.";
const UNBALANCED_GROUP: &str = "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.";

/// Parses the value of MAXCOUNT or MAXSIZE, which must be positive. `option` is the name for the error.
fn limit(options: &mut Options<'_>, option: &str) -> Result<usize, CmdError> {
    let value = usize::try_from(options.integer()?).ok();
    let value = value.filter(|value| *value > 0);
    value.ok_or_else(|| CmdError::text(format!("ERR {option} must be a positive integer")))
}

/// Parses the value of the option CLAIM: the minimum idle time in milliseconds.
fn min_idle(arg: &[u8]) -> Result<u64, CmdError> {
    let millis = parse_i64(arg).ok_or("ERR min-idle-time is not an integer or out of range")?;
    u64::try_from(millis).or(refuse("ERR min-idle-time must be a positive integer"))
}

/// The remaining budget of entries (MAXCOUNT) and bytes (MAXSIZE) of a reply, for all its streams together.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyQuota {
    /// How many more entries the reply may have.
    entries: usize,
    /// The offset in the output buffer at which MAXSIZE is reached: no entry may begin after it.
    end: usize,
    /// No entry was added yet. The first entry may exceed MAXSIZE, or else the client would never get it.
    is_unused: bool,
}

impl ReplyQuota {
    /// Whether the reply has reached MAXCOUNT or MAXSIZE.
    pub(super) fn is_full(&self, reply: &mut Reply<'_>) -> bool {
        self.entries == 0 || !self.is_unused && reply.position() >= self.end
    }

    /// Reserves room for an entry, which the caller adds to the reply. Returns false if the reply is full.
    #[inline]
    pub(super) fn try_reserve(&mut self, reply: &mut Reply<'_>) -> bool {
        let has_room = !self.is_full(reply);
        self.entries -= usize::from(has_room);
        self.is_unused = false;
        has_room
    }
}

/// Inserts at `start` the header of a reply with `count` streams.
pub(super) fn begin_streams(reply: &mut Reply<'_>, start: usize, count: usize) {
    if reply.is_resp3() {
        reply.map_since(start, count)
    } else {
        reply.array_since(start, count)
    }
}

/// Adds a stream to the reply. `write` adds its entries and returns how many; `None` leaves the stream out. Returns
/// whether the reply has the stream.
pub(super) fn add_stream(
    reply: &mut Reply<'_>,
    key: &[u8],
    write: impl FnOnce(&mut Reply<'_>) -> Option<usize>,
) -> bool {
    let mark = reply.buf.mark();
    if !reply.is_resp3() {
        reply.array(2);
    }
    reply.bulk(key);
    let start = reply.position();
    let count = write(reply);
    match count {
        Some(count) => reply.array_since(start, count),
        None => reply.buf.truncate(mark),
    }
    count.is_some()
}
