//! The options of XADD and XTRIM for trimming.

use super::idempotent::OriginArgs;
use super::removal::Removed;
use super::{id, node_limits};
use dovetail_base::number::Digits;
use dovetail_command::options::{choice, integer, is};
use dovetail_command::{CmdError, Ctx, refuse};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::keyspace::journal::Edits;
use dovetail_dataset::value::stream::{Accuracy, Stream, StreamId, Threshold};
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;

/// Without LIMIT, approximate trimming removes at most the entries of this many full nodes.
const DEFAULT_LIMIT_NODES: u64 = 100;
/// The same limit in entries, if the number of entries in a node is not limited.
const DEFAULT_LIMIT_ENTRIES: u64 = 10_000;

/// The treatment of a removed entry in the pending lists of consumer groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum References {
    /// KEEPREF: the entry stays in the pending lists.
    #[default]
    Keep,
    /// DELREF: the entry is also removed from the pending lists.
    Delete,
    /// ACKED: an entry is removed only if all groups have read and acknowledged it.
    Acknowledged,
}

impl References {
    pub(super) fn parse(arg: &[u8]) -> Option<Self> {
        let policies = [
            ("keepref", Self::Keep),
            ("delref", Self::Delete),
            ("acked", Self::Acknowledged),
        ];
        choice(arg, &policies)
    }
}

/// The validated trimming options of XADD or XTRIM.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trim {
    pub(super) threshold: Threshold,
    accuracy: Accuracy,
    references: References,
}

/// The options of XTRIM, or those of XADD that precede the entry id.
#[derive(Debug, Default)]
pub(super) struct TrimOptions {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<References>,
    /// The positions of the arguments of IDMP or IDMPAUTO, if the request has one of these options.
    pub(super) origin: Option<OriginArgs>,
    /// NOMKSTREAM was given.
    pub(super) needs_stream: bool,
    /// The index of the first argument after the options.
    pub(super) end: usize,
}

const INCOMPATIBLE: CmdError = CmdError::fixed(
    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
);

impl TrimOptions {
    /// Reads options from argument 2 on, up to the first argument that is not an option. The last argument is never an option,
    /// because an option needs an argument after it.
    pub(super) fn parse(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut options = Self {
            end: 2,
            ..Self::default()
        };
        while let Some(next) = options.option(args, options.end)? {
            options.end = next;
        }
        Ok(options)
    }

    /// Reads the option at argument `index`. Returns where the next one begins, or `None` if this
    /// is no option.
    fn option(&mut self, args: &Args<'_>, index: usize) -> Result<Option<usize>, CmdError> {
        let Some(arg) = args.try_get(index) else {
            return Ok(None);
        };

        if let Some(references) = References::parse(arg)
            && self.references.is_none()
        {
            self.references = Some(references);
            return Ok(Some(index + 1));
        }
        if is(arg, "nomkstream") {
            self.needs_stream = true;
            return Ok(Some(index + 1));
        }

        // All other options have a value.
        let Some(value) = args.try_get(index + 1) else {
            return Ok(None);
        };
        if let Some(origin) = OriginArgs::parse(args, index)? {
            if self.origin.replace(origin).is_some() {
                return refuse("ERR syntax error, IDMP/IDMPAUTO specified multiple times");
            }
            return Ok(Some(origin.end()));
        }
        if is(arg, "limit") {
            let limit = u64::try_from(integer(value)?).ok();
            self.limit = Some(limit.ok_or("ERR The LIMIT argument must be >= 0.")?);
            return Ok(Some(index + 2));
        }

        self.threshold_option(args, index)
    }

    /// Reads `<MAXLEN | MINID> [= | ~] threshold` at argument `index`, which is not the last one.
    /// Returns where the next option begins, or `None` if the argument is neither keyword.
    fn threshold_option(
        &mut self,
        args: &Args<'_>,
        index: usize,
    ) -> Result<Option<usize>, CmdError> {
        let arg = args.get(index);
        let is_length = is(arg, "maxlen");
        if !is_length && !is(arg, "minid") {
            return Ok(None);
        }
        if self.threshold.is_some() {
            return Err(INCOMPATIBLE);
        }

        let mut value_index = index + 1;
        let operator = args.get(value_index);
        if matches!(operator, b"=" | b"~") && value_index + 1 < args.len() {
            self.is_approximate = operator == b"~";
            value_index += 1;
        }

        let value = args.get(value_index);
        self.threshold = Some(if is_length {
            let max_len = u64::try_from(integer(value)?).ok();
            Threshold::MaxLen(max_len.ok_or("ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Threshold::MinId(id(value)?)
        });
        Ok(Some(value_index + 1))
    }

    /// Validates the trimming options. Returns `None` if there is neither MAXLEN nor MINID.
    pub(super) fn trim(&self, ctx: &Ctx<'_>) -> Result<Option<Trim>, CmdError> {
        let Some(threshold) = self.threshold else {
            return match self.limit {
                Some(_) => refuse(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
                ),
                None => Ok(None),
            };
        };

        // Accept this from an AOF or a primary: Redis propagates an exact threshold together with the client's LIMIT.
        if self.limit.is_some() && !self.is_approximate && !ctx.replays_records() {
            return refuse("ERR syntax error, LIMIT cannot be used without the special ~ option");
        }

        let default = match node_limits(ctx).entries {
            0 => DEFAULT_LIMIT_ENTRIES,
            entries => entries.saturating_mul(DEFAULT_LIMIT_NODES),
        };
        let accuracy = if self.is_approximate {
            Accuracy::Nodes {
                most: self.limit.unwrap_or(default),
            }
        } else {
            Accuracy::Exact
        };
        Ok(Some(Trim {
            threshold,
            accuracy,
            references: self.references.unwrap_or_default(),
        }))
    }

    /// Pages in the entries that trimming looks at, after `added` more entries.
    pub(super) fn page_in(&self, stream: &mut Stream, added: u64, from: &mut dyn PageReader) {
        let Some(threshold) = self.threshold else {
            return;
        };
        if !self.is_approximate {
            stream.page_in_threshold(threshold, added, from);
        }

        let (last, surplus) = match threshold {
            Threshold::MaxLen(max_len) => (
                StreamId::MAX,
                (stream.len() + added).saturating_sub(max_len),
            ),
            Threshold::MinId(lowest) => (lowest, u64::MAX),
        };
        // Only approximate trimming has a LIMIT, and LIMIT 0 means none.
        let limit = match self.limit {
            Some(limit) if self.is_approximate && limit > 0 => limit,
            _ => u64::MAX,
        };
        let removable = usize::try_from(surplus.min(limit)).unwrap_or(usize::MAX);

        // With these policies, trimming lists the entries before it removes them.
        if stream.groups().is_empty() || surplus == 0 {
            return;
        }
        match self.references {
            Some(References::Delete) => {
                stream.page_in_range(StreamId::MIN..=last, removable, from);
            }
            Some(References::Acknowledged) => stream.page_in_acknowledged(last, removable, from),
            Some(References::Keep) | None => {}
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Trimmed {
    /// How many entries were removed.
    pub(super) count: u64,
    /// The exact threshold that removes the same entries on another server. An approximate one would not, because
    /// node boundaries differ between servers.
    threshold: Option<Threshold>,
    /// The entries and pending references that were removed beyond the threshold. They are propagated by id.
    pub(super) removed: Removed,
}

impl Trimmed {
    /// Tells change data capture which entries the stream in `entry` has lost.
    pub(super) fn describe(&self, edits: &mut Edits, entry: Entry<'_>) {
        if self.count > 0 {
            edits.trimmed(entry);
            edits.deleted(self.removed.entries());
        }
    }

    /// The two arguments that propagate the trim, such as `MAXLEN 5`; `None` if the threshold removed no entries.
    pub(super) fn threshold(&self) -> Option<(&'static [u8], Vec<u8>)> {
        self.threshold.map(|threshold| match threshold {
            Threshold::MaxLen(most) => (&b"MAXLEN"[..], Digits::of_u64(most).as_bytes().to_vec()),
            Threshold::MinId(lowest) => (&b"MINID"[..], lowest.text().as_bytes().to_vec()),
        })
    }
}

impl Trim {
    /// Trims `stream`. The result has an exact threshold that removes the same entries on a
    /// replica, even if the trimming was approximate.
    pub(super) fn run(&self, stream: &mut Stream) -> Trimmed {
        let mut removed = Removed::default();
        let count = match self.references {
            References::Acknowledged if !stream.groups().is_empty() => {
                return self.remove_free(stream);
            }
            References::Delete if !stream.groups().is_empty() => {
                self.remove_with_references(stream, &mut removed)
            }
            _ => stream.trim(self.threshold, self.accuracy),
        };

        let exact = match (self.accuracy, self.threshold) {
            (Accuracy::Exact, exact) => exact,
            (_, Threshold::MaxLen(_)) => Threshold::MaxLen(stream.len()),
            (_, Threshold::MinId(_)) if stream.is_empty() => {
                Threshold::MinId(stream.last_id().next().unwrap_or(StreamId::MAX))
            }
            (_, Threshold::MinId(_)) => Threshold::MinId(stream.first_id()),
        };

        Trimmed {
            count,
            threshold: (count > 0).then_some(exact),
            removed,
        }
    }

    /// The most entries that this trim removes.
    fn limit(&self) -> usize {
        match self.accuracy {
            Accuracy::Nodes { most: most @ 1.. } => usize::try_from(most).unwrap_or(usize::MAX),
            _ => usize::MAX,
        }
    }

    /// How many entries exceed the MAXLEN or MINID threshold.
    fn surplus(&self, stream: &Stream) -> usize {
        let surplus = match self.threshold {
            Threshold::MaxLen(most) => stream.len().saturating_sub(most),
            Threshold::MinId(_) => u64::MAX,
        };
        usize::try_from(surplus).unwrap_or(usize::MAX)
    }

    /// Trims, and acknowledges the removed entries in all groups. Returns how many there were.
    fn remove_with_references(&self, stream: &mut Stream, removed: &mut Removed) -> u64 {
        let surplus = self.surplus(stream).min(self.limit());
        let mut ids = Vec::new();
        if surplus > 0 {
            stream.visit(StreamId::MIN, self.last_candidate(), |entry| {
                ids.push(entry.id);
                ids.len() < surplus
            });
        }

        let count = stream.trim(self.threshold, self.accuracy);
        ids.truncate(usize::try_from(count).unwrap_or(usize::MAX));
        ids.iter().for_each(|id| removed.forget(stream, *id));
        count
    }

    /// Trims with ACKED: removes only entries that no group needs. If an old entry must stay, a newer entry may be
    /// removed instead, so that the stream still reaches its MAXLEN.
    ///
    /// Entries that stay do not count towards LIMIT. Otherwise, enough old pending entries would stop all trimming.
    /// The next trim continues behind them, so that it need not read them again.
    fn remove_free(&self, stream: &mut Stream) -> Trimmed {
        let surplus = self.surplus(stream).min(self.limit());
        let mut free = Vec::new();
        let (mut seen, mut free_at_start) = (0, 0);
        if surplus > 0 {
            let progress = stream.groups_mut().progress();
            // Keep all entries that some group has not read yet: stop at the last id that every group has read.
            let last = self.last_candidate().min(progress.read_by_all);
            let mut next = stream.groups_mut().trim_start();
            let skips_entries = next > stream.first_id();
            stream.visit(next, last, |entry| {
                seen += 1;
                next = entry.id.next().unwrap_or(StreamId::MAX);
                if !stream.groups().need(entry.id) {
                    free.push(entry.id);
                }
                if !skips_entries && free.len() == seen && entry.id < StreamId::MAX {
                    free_at_start = seen;
                }
                free.len() < surplus
            });
            stream.groups_mut().set_trim_start(next);
        }

        // One MINID trim removes the free entries at the start of the stream. The others are
        // deleted one by one.
        let (oldest, others) = free.split_at(free_at_start);
        let threshold = oldest.last().and_then(|last| last.next());
        let threshold = threshold.map(Threshold::MinId);
        if let Some(threshold) = threshold {
            stream.trim(threshold, Accuracy::Exact);
        }

        let mut removed = Removed::default();
        for id in others {
            removed.delete(stream, *id);
        }
        Trimmed {
            count: free.len() as u64,
            threshold,
            removed,
        }
    }

    /// The highest id that trimming may remove.
    fn last_candidate(&self) -> StreamId {
        match self.threshold {
            Threshold::MaxLen(_) => StreamId::MAX,
            Threshold::MinId(lowest) => lowest.previous().unwrap_or(StreamId::MIN),
        }
    }
}
