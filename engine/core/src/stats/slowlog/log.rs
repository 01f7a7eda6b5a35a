//! The slow log, and the logs of large requests and replies.

use bytes::Bytes;
use dovetail_config::Config;
use dovetail_resp::Args;
use std::collections::VecDeque;

/// An entry keeps this many bytes of the client's name. It outlives the client, so no limit of clients covers it.
const NAME_BYTES_MAX: usize = 1024;

/// How much of a command an entry keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryLimits {
    /// The maximum number of arguments.
    pub(in crate::stats) args: usize,
    /// The maximum length of an argument.
    pub(in crate::stats) bytes: usize,
}

impl EntryLimits {
    /// The limits in the configuration.
    #[must_use]
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            args: config.observe.slowlog_entry_max_argc as usize,
            bytes: usize::try_from(config.observe.slowlog_entry_max_string_len)
                .unwrap_or(usize::MAX),
        }
    }
}

/// A command call to be logged.
#[derive(Debug)]
pub(crate) struct LoggedRun<'a> {
    /// The command with its arguments.
    pub(in crate::stats) args: &'a Args<'a>,
    /// How many arguments, and how many bytes of each, the log entry keeps.
    pub(in crate::stats) limits: EntryLimits,
    /// The duration and sizes of the call.
    pub(in crate::stats) cost: RunCost,
    /// When the command ran, in unix seconds.
    pub(in crate::stats) unix_secs: u64,
    /// The client's address.
    pub(in crate::stats) client: String,
    /// The client's name.
    pub(in crate::stats) name: &'a Bytes,
    /// Whether the command is marked as fast. The latency monitor counts those separately.
    pub(in crate::stats) is_fast: bool,
    /// How long the command has kept other clients waiting, in nanoseconds. Less than its duration if its result was
    /// computed in slices.
    pub(in crate::stats) stalled_ns: u64,
}

/// Duration and sizes of one command call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunCost {
    /// Duration in nanoseconds.
    pub(in crate::stats) nanos: u64,
    /// Length of the request in bytes.
    pub(in crate::stats) request_bytes: usize,
    /// Length of the reply in bytes.
    pub(in crate::stats) reply_bytes: usize,
}

/// Where the time of a request went, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestTimes {
    /// The wait before the request ran: for the end of a pause, or for other requests.
    pub(in crate::stats) queue: u64,
    /// The time that the command itself ran.
    pub(in crate::stats) execution: u64,
    /// The wait until the changes that the reply depends on were on disk.
    pub(in crate::stats) disk: u64,
    /// The wait until enough replicas had acknowledged the changes that the reply depends on.
    pub(in crate::stats) replicas: u64,
}

impl RequestTimes {
    /// The sum of all times: how long the client has waited for the reply, without the time on the network.
    #[must_use]
    pub(crate) const fn total(&self) -> u64 {
        self.queue + self.execution + self.disk + self.replicas
    }
}

/// An entry of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlowEntry {
    /// A number that increases with each entry.
    pub(crate) id: u64,
    /// When the command ran, in unix seconds.
    pub(crate) unix_secs: u64,
    /// Duration in microseconds, or bytes in the logs of large requests and replies.
    pub(crate) amount: u64,
    /// The command with its arguments, shortened if they are long.
    pub(crate) args: Vec<Box<[u8]>>,
    /// The client's address.
    pub(in crate::stats) client: String,
    /// The client's name.
    pub(in crate::stats) name: Bytes,
    /// How the client's wait divides into queue, execution, disk and replicas. Only for the log of slow replies.
    pub(in crate::stats) times: RequestTimes,
}

impl SlowEntry {
    /// An entry for this call. `amount` is the duration or size.
    #[must_use]
    pub(crate) fn new(request: &LoggedRun<'_>, amount: u64) -> Self {
        debug_assert!(
            request.args.len() > 0,
            "a request always has the name of its command"
        );
        let name = if request.name.len() > NAME_BYTES_MAX {
            Bytes::copy_from_slice(&request.name[..NAME_BYTES_MAX])
        } else {
            request.name.clone()
        };

        Self {
            id: 0,
            unix_secs: request.unix_secs,
            amount,
            args: truncate_args(request.args, request.limits),
            client: request.client.clone(),
            name,
            times: RequestTimes::default(),
        }
    }
}

/// A log of limited length, such as the slow log. The newest entry comes first.
#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    entries: VecDeque<SlowEntry>,
    next_id: u64,
    len_max: usize,
}

impl SlowLog {
    /// Sets the maximum number of entries.
    pub(in crate::stats) fn set_len_max(&mut self, len: usize) {
        self.len_max = len;
        self.entries.truncate(len);
    }

    /// Adds an entry.
    pub(crate) fn add(&mut self, mut entry: SlowEntry) {
        entry.id = self.next_id;
        self.next_id += 1;
        self.entries.push_front(entry);
        self.entries.truncate(self.len_max);
    }

    /// Asserts that the entries are in order, and not more than configured.
    pub(in crate::stats) fn check(&self) {
        assert!(
            self.entries.len() <= self.len_max,
            "the log has {} entries instead of {}",
            self.entries.len(),
            self.len_max
        );
        let ids = self.entries.iter().map(|entry| entry.id);
        assert!(
            ids.clone().is_sorted_by(|newer, older| newer > older),
            "SLOWLOG GET would not show the newest entries"
        );
        assert!(
            ids.max().is_none_or(|newest| newest < self.next_id),
            "two entries would have the same id"
        );
    }

    /// The entries, newest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &SlowEntry> {
        self.entries.iter()
    }

    /// Number of entries.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

fn truncate_args(args: &Args<'_>, limits: EntryLimits) -> Vec<Box<[u8]>> {
    let kept = args.len().min(limits.args);
    let cut = |index| truncate_arg(args.get(index), limits.bytes);
    let mut logged: Vec<Box<[u8]>> = (0..kept).map(cut).collect();
    if args.len() > limits.args {
        let left = args.len() - limits.args + 1;
        logged[limits.args - 1] = format!("... ({left} more arguments)").into_bytes().into();
    }
    logged
}

fn truncate_arg(arg: &[u8], max_bytes: usize) -> Box<[u8]> {
    if arg.len() <= max_bytes {
        return arg.into();
    }
    let mut cut = arg[..max_bytes].to_vec();
    cut.extend_from_slice(format!("... ({} more bytes)", arg.len() - max_bytes).as_bytes());
    cut.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_resp::OwnedArgs;

    fn add(log: &mut SlowLog, argv: &[&[u8]]) {
        let owned = OwnedArgs::from_argv(argv);
        let notable = LoggedRun {
            args: &owned.args(),
            limits: EntryLimits::of(&Config::default()),
            cost: RunCost {
                nanos: 5000,
                request_bytes: 20,
                reply_bytes: 5,
            },
            unix_secs: 7,
            client: "127.0.0.1:1".into(),
            name: &Bytes::new(),
            is_fast: false,
            stalled_ns: 5000,
        };
        log.add(SlowEntry::new(&notable, 5));
    }

    #[test]
    fn log_keeps_only_the_newest_entries() {
        let mut log = SlowLog::default();
        log.set_len_max(2);
        for word in [b"a", b"b", b"c"] {
            add(&mut log, &[word]);
        }
        let words: Vec<_> = log
            .iter()
            .map(|entry| (entry.id, entry.args[0].to_vec()))
            .collect();
        assert_eq!(words, [(2, b"c".to_vec()), (1, b"b".to_vec())]);
    }

    #[test]
    fn long_requests_are_shortened() {
        let mut log = SlowLog::default();
        log.set_len_max(1);
        let long = [b'x'; 200];
        let mut words: Vec<&[u8]> = vec![b"w"; 39];
        words.insert(0, &long);
        add(&mut log, &words);
        let entry = log.iter().next().unwrap();
        assert_eq!(entry.args.len(), 32);
        assert!(entry.args[0].ends_with(b"... (72 more bytes)"));
        assert_eq!(&*entry.args[31], b"... (9 more arguments)");
    }
}
