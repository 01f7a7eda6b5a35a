//! The planned faults of a simulated disk: calls that fail, and the call at which the machine crashes.

use dovetail_base::Micros;
use dovetail_base::rng::Rng;

/// Kinds of calls that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// Opening a file.
    Open,
    /// Reading the length of a file.
    Length,
    /// Writing.
    Write,
    /// Reading.
    Read,
    /// Truncating.
    Truncate,
    /// The end of a sync, in the background or not. If it fails, the kernel drops the bytes.
    Sync,
    /// The start of a sync, in the background or not. If it fails, no bytes are dropped.
    StartSync,
    /// Renaming.
    Rename,
    /// Creating a hard link.
    Link,
    /// Removing a file, in the background or not.
    Remove,
    /// Syncing a folder.
    SyncFolder,
    /// Creating a folder.
    MakeFolder,
    /// Listing a folder.
    Names,
}

impl Call {
    /// The name of the system call.
    #[must_use]
    pub fn op(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Length => "fstat",
            Self::Write => "write",
            Self::Read => "pread",
            Self::Truncate => "ftruncate",
            Self::Sync | Self::StartSync => "fdatasync",
            Self::Rename => "rename",
            Self::Link => "link",
            Self::Remove => "unlink",
            Self::SyncFolder => "fsync",
            Self::MakeFolder => "mkdir",
            Self::Names => "readdir",
        }
    }
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallOutcome {
    Succeeds,
    Fails(i32),
    /// The machine crashes in it.
    Crashes,
}

#[derive(Debug)]
struct Rule {
    call: Call,
    /// The number of further calls, up to and including the one that fails.
    left: u64,
    errno: i32,
}

#[derive(Debug)]
struct Chance {
    call: Call,
    of_256: u64,
    errno: i32,
}

/// All planned faults.
#[derive(Debug, Default)]
pub(super) struct Faults {
    rules: Vec<Rule>,
    chances: Vec<Chance>,
    pub(super) capacity: Option<u64>,
    pub(super) is_in_memory: bool,
    pub(super) short_writes: u64,
    pub(super) crash_call: Option<u64>,
    /// Crash in a call of this kind, after this many further ones.
    pub(super) crash_nth: Option<(Call, u64)>,
    pub(super) is_dead: bool,
    /// Calls of this kind block their caller for this long.
    pub(super) blocking: Option<(Call, Micros)>,
    /// The duration of such a call that the machine has yet to wait for.
    pub(super) stall: Option<Micros>,
}

impl Faults {
    pub(super) fn fail_nth(&mut self, call: Call, nth: u64, errno: i32) {
        assert!(nth > 0, "the next call is the first");
        self.rules.push(Rule {
            call,
            left: nth,
            errno,
        });
    }

    pub(super) fn fail_often(&mut self, call: Call, of_256: u64, errno: i32) {
        self.chances.retain(|chance| chance.call != call);
        if of_256 > 0 {
            self.chances.push(Chance {
                call,
                of_256,
                errno,
            });
        }
    }

    pub(super) fn clear_faults(&mut self) -> bool {
        self.chances.clear();
        self.capacity = None;
        self.blocking = None;
        !std::mem::take(&mut self.rules).is_empty()
    }

    /// Decides the outcome of call number `number`.
    pub(super) fn decide(&mut self, call: Call, number: u64, rng: &mut Rng) -> CallOutcome {
        if self.is_dead {
            return CallOutcome::Fails(libc::EIO);
        }
        if let Some((kind, span)) = self.blocking
            && kind == call
        {
            self.stall = Some(span);
        }

        let is_last = match &mut self.crash_nth {
            Some((kind, left)) if *kind == call => {
                *left = left.saturating_sub(1);
                *left == 0
            }
            _ => false,
        };
        if is_last || self.crash_call.is_some_and(|last| number >= last) {
            self.is_dead = true;
            return CallOutcome::Crashes;
        }
        match self.fails(call, rng) {
            Some(errno) => CallOutcome::Fails(errno),
            None => CallOutcome::Succeeds,
        }
    }

    /// The error of a sync that ends now, if it fails.
    pub(super) fn sync_fails(&mut self, rng: &mut Rng) -> Option<i32> {
        self.fails(Call::Sync, rng)
    }

    fn fails(&mut self, call: Call, rng: &mut Rng) -> Option<i32> {
        let mut failed = None;
        self.rules.retain_mut(|rule| {
            if rule.call != call {
                return true;
            }
            rule.left -= 1;
            if rule.left == 0 {
                failed = Some(rule.errno);
            }
            rule.left > 0
        });
        for chance in &self.chances {
            if chance.call == call && rng.below(256) < chance.of_256 {
                failed = failed.or(Some(chance.errno));
            }
        }
        failed
    }
}
