//! Receives a snapshot from the primary: finds its end and verifies its checksum.
//!
//! Shape: the last bytes are held back, because they may be the checksum and the end marker. The marker
//! follows a snapshot whose length was not known when it began.
//! Invariant: a snapshot is only complete if its checksum is correct, or if the primary has turned
//! checksums off.

use dovetail_base::crc64::Crc64;

/// Length of the marker after a snapshot of unknown length.
const MARK_BYTES: usize = 40;
/// Length of the checksum at the end of a snapshot.
const CHECKSUM_BYTES: usize = 8;

/// How the end of a snapshot is recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotEnd {
    /// The snapshot has this length.
    Length(u64),
    /// The snapshot ends with this marker. The primary sends nothing more until the replica has
    /// acknowledged it.
    Marker([u8; MARK_BYTES]),
}

impl SnapshotEnd {
    /// Parses the line before a snapshot, without its line end: `$1234`, or `$EOF:` and the marker.
    #[must_use]
    pub fn parse(line: &[u8]) -> Option<Self> {
        let text = line.strip_prefix(b"$")?;
        if let Some(mark) = text.strip_prefix(b"EOF:") {
            return mark.try_into().ok().map(Self::Marker);
        }
        let len = str::from_utf8(text).ok()?.parse().ok()?;
        Some(Self::Length(len))
    }
}

/// The state of a snapshot after some bytes were received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiveState {
    /// More bytes are expected.
    Incomplete,
    /// The snapshot is complete. Changes follow.
    Complete,
    /// The snapshot is complete, but its checksum is wrong.
    Damaged,
}

/// Receives one snapshot.
#[derive(Debug)]
pub struct SnapshotReceiver {
    ends: SnapshotEnd,
    /// Number of bytes received.
    pub received: u64,
    /// The last bytes received. They are held back, because they may be the checksum or the end marker.
    tail: Vec<u8>,
    checksum: Crc64,
}

impl SnapshotReceiver {
    /// A receiver that has received nothing.
    #[must_use]
    pub fn new(ends: SnapshotEnd) -> Self {
        Self {
            ends,
            received: 0,
            tail: Vec::new(),
            checksum: Crc64::new(),
        }
    }

    /// How the end of the snapshot is recognized.
    pub(in crate::replication) const fn ends(&self) -> SnapshotEnd {
        self.ends
    }

    /// The length of the snapshot, if it is known.
    #[must_use]
    pub const fn total(&self) -> Option<u64> {
        match self.ends {
            SnapshotEnd::Length(len) => Some(len),
            SnapshotEnd::Marker(_) => None,
        }
    }

    /// Consumes the bytes at the start of `bytes` that belong to the snapshot, and passes them to `write` without
    /// the end marker.
    ///
    /// # Errors
    /// Those of `write`.
    pub fn receive<E>(
        &mut self,
        bytes: &mut &[u8],
        write: &mut dyn FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<ReceiveState, E> {
        // The last `trailer_len` bytes stay in the tail, because they may be the checksum and the
        // end marker.
        let (trailer_len, taken) = match self.ends {
            SnapshotEnd::Length(len) => {
                debug_assert!(
                    self.received <= len,
                    "{} bytes of a snapshot of {len} bytes were taken: some of them were changes",
                    self.received
                );
                let left = usize::try_from(len - self.received).unwrap_or(usize::MAX);
                (CHECKSUM_BYTES, left.min(bytes.len()))
            }
            SnapshotEnd::Marker(_) => (CHECKSUM_BYTES + MARK_BYTES, bytes.len()),
        };

        let (fresh, later) = bytes.split_at(taken);
        *bytes = later;
        self.received += taken as u64;

        // Of the tail and the new bytes together, the first `data_len` are surely data.
        let data_len = (self.tail.len() + fresh.len()).saturating_sub(trailer_len);
        let from_tail = data_len.min(self.tail.len());
        for part in [&self.tail[..from_tail], &fresh[..data_len - from_tail]] {
            if !part.is_empty() {
                self.checksum.update(part);
                write(part)?;
            }
        }
        self.tail.drain(..from_tail);
        self.tail.extend_from_slice(&fresh[data_len - from_tail..]);
        debug_assert!(
            self.tail.len() <= trailer_len,
            "the tail has {} bytes, but only the last {trailer_len} can be the checksum and the end marker",
            self.tail.len()
        );

        let is_over = match &self.ends {
            SnapshotEnd::Length(len) => self.received == *len,
            SnapshotEnd::Marker(mark) => self.tail.ends_with(mark),
        };
        if !is_over {
            return Ok(ReceiveState::Incomplete);
        }

        let checksum = &self.tail[..self.tail.len().min(CHECKSUM_BYTES)];
        write(checksum)?;
        let expected = checksum.try_into().map(u64::from_le_bytes);
        // A checksum of 0 means that the primary does not compute checksums.
        let is_good =
            expected.is_ok_and(|expected| expected == 0 || expected == self.checksum.value());
        Ok(if is_good {
            ReceiveState::Complete
        } else {
            ReceiveState::Damaged
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::crc64::checksum;

    const MARK: [u8; MARK_BYTES] = [b'm'; MARK_BYTES];

    fn snapshot() -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..1000_u32).flat_map(u32::to_le_bytes).collect();
        let checksum = checksum(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Receives `wire` in pieces of `len` bytes. Returns the snapshot, the bytes after it, and the final
    /// state.
    fn receive(ends: SnapshotEnd, wire: &[u8], len: usize) -> (Vec<u8>, Vec<u8>, ReceiveState) {
        let mut kept = Vec::new();
        let mut left = Vec::new();
        let mut receiver = SnapshotReceiver::new(ends);
        let mut end = ReceiveState::Incomplete;
        for mut piece in wire.chunks(len) {
            if end == ReceiveState::Incomplete {
                let mut write = |part: &[u8]| {
                    kept.extend_from_slice(part);
                    Ok::<(), ()>(())
                };
                end = receiver.receive(&mut piece, &mut write).unwrap();
            }
            left.extend_from_slice(piece);
        }
        (kept, left, end)
    }

    #[test]
    fn end_is_found_for_any_size_of_chunks() {
        let whole = snapshot();
        for len in [1, 7, 8, 39, 40, 47, 48, 49, 1000, 100_000] {
            let ends = SnapshotEnd::Length(whole.len() as u64);
            let wire = [&whole[..], b"*1\r\n"].concat();
            let (kept, left, end) = receive(ends, &wire, len);
            assert_eq!(
                (left.as_slice(), end),
                (b"*1\r\n".as_slice(), ReceiveState::Complete)
            );
            assert!(kept == whole, "{len}");
            let wire = [&whole[..], &MARK].concat();
            let (kept, left, end) = receive(SnapshotEnd::Marker(MARK), &wire, len);
            assert_eq!((left.len(), end), (0, ReceiveState::Complete));
            assert!(kept == whole, "{len}");
        }
    }

    #[test]
    fn any_flipped_bit_makes_the_snapshot_damaged() {
        let whole = snapshot();
        for at in (0..whole.len()).step_by(97).chain([whole.len() - 1]) {
            let mut wire = whole.clone();
            wire[at] ^= 4;
            let (_, _, end) = receive(SnapshotEnd::Length(wire.len() as u64), &wire, 100);
            assert_eq!(end, ReceiveState::Damaged, "{at}");
        }
    }

    #[test]
    fn snapshot_without_a_checksum_is_accepted() {
        let mut whole = snapshot();
        let len = whole.len();
        whole[len - CHECKSUM_BYTES..].fill(0);
        let (kept, _, end) = receive(SnapshotEnd::Length(len as u64), &whole, 64);
        assert_eq!((kept.len(), end), (len, ReceiveState::Complete));
    }

    #[test]
    fn header_line_is_parsed_or_rejected() {
        assert_eq!(SnapshotEnd::parse(b"$123"), Some(SnapshotEnd::Length(123)));
        let line = [b"$EOF:".as_slice(), &MARK].concat();
        assert_eq!(SnapshotEnd::parse(&line), Some(SnapshotEnd::Marker(MARK)));
        for bad in [b"$".as_slice(), b"$-1", b"$EOF:short", b"+OK", b"$12x"] {
            assert_eq!(SnapshotEnd::parse(bad), None);
        }
    }
}
