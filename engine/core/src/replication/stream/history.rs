//! The replication ID of a stream (`replid`), and the IDs that it had before failovers and restarts.

use dovetail_base::number::parse_u64;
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

/// The maximum number of earlier replication IDs that a server remembers.
const ANCESTORS_MAX: usize = 8;

/// The word after an earlier replication ID that the dataset has left in a promotion.
const PROMOTED: &str = "promoted";

/// A stream that a dataset has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ancestor {
    id: ReplicationId,
    /// The offset up to which the dataset has the changes of the stream.
    end: u64,
    /// Whether a replica was promoted there. Later changes of the stream were then given up, and not lost in a restart.
    is_promotion: bool,
}

/// The earlier replication IDs of a dataset, oldest first. A primary gets a new ID with each start, and its snapshot may
/// be several starts old.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ancestors([Option<Ancestor>; ANCESTORS_MAX]);

impl Ancestors {
    /// Notes that the dataset has the changes of the stream `id` up to offset `end`.
    pub fn add(&mut self, id: ReplicationId, end: u64) {
        self.add_fork(id, end, false);
    }

    /// Like [`Self::add`]. `is_promotion` says that the dataset has left the stream because a replica was promoted.
    pub(in crate::replication) fn add_fork(
        &mut self,
        id: ReplicationId,
        end: u64,
        is_promotion: bool,
    ) {
        let is_same = |known: &Option<Ancestor>| known.is_some_and(|known| known.id == id);
        let former = self.0.iter().position(is_same);
        self.0[former.unwrap_or(0)..].rotate_left(1);
        self.0[ANCESTORS_MAX - 1] = Some(Ancestor {
            id,
            end,
            is_promotion,
        });
    }

    /// Notes that the earlier history of the dataset is unknown, because it was loaded from an AOF after a crash.
    pub fn add_unknown(&mut self) {
        self.add(ReplicationId::NONE, 0);
    }

    pub(in crate::replication) fn ids(&self) -> impl DoubleEndedIterator<Item = ReplicationId> {
        self.0.iter().flatten().map(|known| known.id)
    }

    /// Parses the text that [`fmt::Display`] writes.
    #[must_use]
    pub fn read(text: &[u8]) -> Self {
        let mut known = Self::default();
        for entry in text.split(|byte| *byte == b',') {
            let mut words = entry.split(|byte| *byte == b':');
            let id = words.next().and_then(ReplicationId::parse);
            if let Some((id, end)) = id.zip(words.next().and_then(parse_u64)) {
                known.add_fork(id, end, words.next() == Some(PROMOTED.as_bytes()));
            }
        }
        known
    }

    /// Whether no earlier replication ID is known.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0[ANCESTORS_MAX - 1].is_none()
    }

    fn find(&self, id: ReplicationId) -> Option<&Ancestor> {
        self.0.iter().flatten().find(|known| known.id == id)
    }

    /// The offset up to which the dataset has the changes of the stream `id`.
    pub(in crate::replication) fn end_of(&self, id: ReplicationId) -> Option<u64> {
        self.find(id).map(|known| known.end)
    }

    /// Whether the dataset has left the stream `id` because a replica was promoted.
    pub(in crate::replication) fn has_promotion_from(&self, id: ReplicationId) -> bool {
        self.find(id).is_some_and(|known| known.is_promotion)
    }

    /// Whether it is known how much of the stream `id` the dataset has. A crash erases that for the streams before it.
    pub(in crate::replication) fn can_judge(&self, id: ReplicationId) -> bool {
        self.end_of(id).is_some() || self.end_of(ReplicationId::NONE).is_none()
    }

    /// Whether the dataset has a part of the stream `id`, and no crash has hidden how large that part is.
    pub(in crate::replication) fn has_exact_end_of(&self, id: ReplicationId) -> bool {
        self.end_of(id).is_some() && self.end_of(ReplicationId::NONE).is_none()
    }

    /// Notes that no earlier stream is shared beyond `offset`.
    pub(in crate::replication) fn limit_to(&mut self, offset: u64) {
        for known in self.0.iter_mut().flatten() {
            known.end = offset.min(known.end);
        }
    }

    pub(in crate::replication) fn include(&self, id: ReplicationId, offset: u64) -> bool {
        self.end_of(id).is_some_and(|end| offset <= end)
    }
}

/// `id:offset,id:offset:promoted`
impl fmt::Display for Ancestors {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, known) in self.0.iter().flatten().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            write!(out, "{comma}{}:{}", known.id, known.end)?;
            if known.is_promotion {
                write!(out, ":{PROMOTED}")?;
            }
        }
        Ok(())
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
