//! The idle time or LFU counter that a snapshot stores with a key, which depends on the policy of its database.

use super::access::{RECENT_SECS, idle_secs};
use super::common::Common;
use super::policy_config::{Choice, PerDatabase};
use super::{Entry, Keyspace};
use crate::rdb::Usage;
use dovetail_base::DbIndex;
use dovetail_seam::eviction::Touch;
use std::rc::Rc;

/// Reads the usage to store with a key in a snapshot: its LFU counter under an LFU policy, its idle time under an LRU
/// or LRM policy, and nothing under all others.
#[derive(Debug)]
pub struct UsageReader {
    common: Rc<Common>,
    /// The policies at the time when the reader was created.
    policies: PerDatabase<Option<Choice>>,
}

impl UsageReader {
    fn touch(&self, db: DbIndex) -> Option<Touch> {
        self.policies.get(db).map(|choice| choice.entry.touch)
    }

    /// Whether the keys of `db` are stored with their usage.
    #[must_use]
    pub fn is_recorded(&self, db: DbIndex) -> bool {
        matches!(
            self.touch(db),
            Some(Touch::FineClock | Touch::FineClockOfWrites | Touch::Frequency)
        )
    }

    /// The usage of a key of `db` whose value is in memory.
    #[must_use]
    pub fn of(&self, db: DbIndex, entry: Entry<'_>) -> Option<Usage> {
        let access = &self.common.access;
        match self.touch(db)? {
            Touch::Frequency => {
                let frequency = u8::try_from(access.frequency(&entry));
                Some(Usage::Frequency(frequency.unwrap_or(u8::MAX)))
            }
            Touch::FineClock | Touch::FineClockOfWrites => {
                let secs = idle_secs(entry.access_clock(), access.now_secs());
                Some(Usage::Idle(secs))
            }
            _ => None,
        }
    }

    /// The usage of a cold value of `db`. It counts as long unused, so that a server which loads the snapshot keeps the
    /// other values in memory.
    #[must_use]
    pub fn of_cold(&self, db: DbIndex) -> Option<Usage> {
        match self.touch(db)? {
            Touch::Frequency => Some(Usage::Frequency(0)),
            Touch::FineClock | Touch::FineClockOfWrites => Some(Usage::Idle(RECENT_SECS)),
            _ => None,
        }
    }
}

impl Keyspace {
    /// Returns the reader of the usage of keys, for a snapshot that begins now.
    #[must_use]
    pub fn usage_reader(&self) -> UsageReader {
        UsageReader {
            common: Rc::clone(&self.common),
            policies: self.eviction.configured.clone(),
        }
    }
}
