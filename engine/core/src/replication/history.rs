//! The replication ID of a stream (`replid`), and the ID that it had before a failover (`replid2`).

use dovetail_base::rng::Rng;
use std::fmt;

/// Length of a replication ID.
const ID_BYTES: usize = 40;

/// A replication ID: 40 random hexadecimal digits. INFO shows it as `master_replid`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ReplicationId([u8; ID_BYTES]);

impl ReplicationId {
    /// The ID that INFO shows if there is none.
    pub const NONE: Self = Self([b'0'; ID_BYTES]);

    /// A new random ID.
    #[must_use]
    pub fn draw(rng: &mut Rng) -> Self {
        let mut random = [0; ID_BYTES];
        rng.fill(&mut random);
        Self(random.map(|byte| b"0123456789abcdef"[usize::from(byte & 15)]))
    }

    /// Parses an ID. `None` if the length or a character is wrong.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let digits: [u8; ID_BYTES] = text.try_into().ok()?;
        let is_valid = digits.iter().all(u8::is_ascii_alphanumeric);
        is_valid.then_some(Self(digits))
    }

    /// The digits as bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for ReplicationId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(str::from_utf8(&self.0).unwrap_or_default())
    }
}

impl fmt::Debug for ReplicationId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// Identifies a replication stream. Two servers with the same ID and offset have executed the same changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History {
    /// The current replication ID.
    pub id: ReplicationId,
    /// The previous ID, and the offset up to which both streams are the same. INFO shows them as
    /// `master_replid2` and `second_repl_offset`.
    pub previous: Option<(ReplicationId, u64)>,
}

impl History {
    /// A stream without a previous ID.
    #[must_use]
    pub const fn new(id: ReplicationId) -> Self {
        Self { id, previous: None }
    }

    /// Changes the ID at offset `end`, for example after a promotion.
    pub fn change_id(&mut self, id: ReplicationId, end: u64) {
        debug_assert!(
            self.previous
                .is_none_or(|(previous, _)| previous != self.id),
            "replicas could continue beyond the end of the previous stream"
        );
        if id != self.id {
            debug_assert!(
                self.previous.is_none_or(|(_, before)| before <= end),
                "replicas of the previous stream could continue after offset {end}, where it has ended"
            );
            self.previous = Some((self.id, end));
            self.id = id;
        }
    }

    /// Whether a replica at `offset` of the stream `id` shares this history, as a partial resync requires.
    #[must_use]
    pub fn continues(&self, id: ReplicationId, offset: u64) -> bool {
        let is_before = |(previous, end): (ReplicationId, u64)| id == previous && offset <= end;
        id == self.id || self.previous.is_some_and(is_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_id_is_determined_by_the_seed_and_can_be_parsed() {
        let id = ReplicationId::draw(&mut Rng::new(7));
        assert_eq!(id, ReplicationId::draw(&mut Rng::new(7)));
        assert_ne!(id, ReplicationId::draw(&mut Rng::new(8)));
        assert_eq!(ReplicationId::parse(id.to_string().as_bytes()), Some(id));
        assert_eq!(ReplicationId::parse(b"?"), None);
        assert_eq!(ReplicationId::parse(&[b' '; 40]), None);
    }

    #[test]
    fn history_continues_its_previous_id_up_to_the_offset_of_the_change() {
        let mut rng = Rng::new(1);
        let [old, new, other] = [(); 3].map(|()| ReplicationId::draw(&mut rng));
        let mut history = History::new(old);
        history.change_id(new, 100);
        assert!(history.continues(new, 1_000_000));
        assert!(history.continues(old, 100));
        assert!(!history.continues(old, 101));
        assert!(!history.continues(other, 0));
        history.change_id(new, 200);
        assert_eq!(
            history.previous,
            Some((old, 100)),
            "it has that name already"
        );
    }
}
