//! What the settings of a broker mean for a log or a topic: how long a message may be, and how many copies of it there are.

use anyhow::{Result, ensure};

/// The number of copies of a log, if there are enough brokers.
pub const COPIES: usize = 3;

/// Room for the headers of a message, and for the broker's framing.
const HEADER_BYTES: u64 = 2 << 10;
/// Room for what a broker adds to a record of change data capture.
const RECORD_FRAMING_BYTES: u64 = 1 << 10;
/// Below this limit, a message would be mostly headers.
const LIMIT_BYTES_MIN: u64 = 8 << 10;

/// The size of the longest message that a broker accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageLimit {
    /// The size, including the headers.
    pub bytes: u64,
    /// The name of the setting that an operator can raise.
    pub setting: &'static str,
}

impl MessageLimit {
    /// For a broker that has no limit, or does not tell it.
    pub const NONE: Self = Self {
        bytes: u64::MAX,
        setting: "",
    };

    /// The problem, if the limit is too low for the records of change data capture, which cannot be cut.
    #[must_use]
    pub fn conflict_with_records(self, max_record_bytes: u32) -> Option<String> {
        let Self { bytes, setting } = self;
        let needed = u64::from(max_record_bytes) + RECORD_FRAMING_BYTES;
        (bytes < needed).then(|| {
            format!(
                "The broker limits messages to {bytes} bytes, so a large value would stop the topic. Raise {setting} to \
                 {needed}, or lower cdc-max-record-size"
            )
        })
    }

    /// The longest payload that fits into a message, up to `wanted` bytes.
    ///
    /// # Errors
    /// When the limit is too low for a log.
    pub fn fit(self, wanted: u64) -> Result<u64> {
        let Self { bytes, setting } = self;
        ensure!(
            bytes >= LIMIT_BYTES_MIN,
            "the broker limits messages to {bytes} bytes, so raise {setting} to at least {LIMIT_BYTES_MIN}"
        );
        Ok(wanted.min(bytes - HEADER_BYTES))
    }
}

/// How many copies of a log or a topic the brokers keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redundancy {
    /// The number of replicas of the part that has the fewest.
    pub copies: usize,
    /// The number of brokers that could keep one.
    pub brokers: usize,
    /// A sentence that tells the operator how to add replicas.
    pub remedy: &'static str,
}

impl Redundancy {
    /// The problem, if there are fewer copies than the brokers could keep. A single broker is the operator's choice.
    #[must_use]
    pub fn shortage(self) -> Option<String> {
        let Self { copies, remedy, .. } = self;
        let wanted = self.brokers.min(COPIES);
        (copies < wanted).then(|| {
            format!(
                "Too few replicas: the brokers keep {copies} instead of {wanted}, so a failure of one broker can lose changes. \
                 {remedy}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_leaves_room_for_the_headers() {
        let limit = |bytes| MessageLimit {
            bytes,
            setting: "max_payload",
        };
        assert_eq!(MessageLimit::NONE.fit(1 << 20).unwrap(), 1 << 20);
        assert_eq!(limit(256 << 10).fit(1 << 20).unwrap(), 254 << 10);

        let error = limit(1000).fit(1 << 20).unwrap_err().to_string();
        assert!(error.contains("raise max_payload"), "{error}");
    }

    #[test]
    fn only_copies_that_the_brokers_could_keep_are_missing() {
        let is_short = |copies, brokers| {
            let redundancy = Redundancy {
                copies,
                brokers,
                remedy: "",
            };
            redundancy.shortage().is_some()
        };
        assert!(is_short(1, 2) && is_short(2, 3) && is_short(1, 9));
        assert!(!is_short(1, 1) && !is_short(2, 2) && !is_short(3, 1) && !is_short(3, 9));
    }
}
