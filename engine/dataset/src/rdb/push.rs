//! Diskless load: reads an RDB file while it arrives over the network: the caller pushes chunks and takes events.
//!
//! Shape: the [`Decoder`] runs in a coroutine with its own stack. The coroutine yields when the decoder needs bytes
//! that have not arrived, and for each event.
//! Invariant: dropping a [`PushReader`] first runs the coroutine to its end, so its stack is never unwound.

use super::input::{Buffered, CHECKED_BYTES_MAX};
use super::read::{Decoder, Event, EventData, EventKind, ReadOptions, SkippedKeys};
use super::{ChecksumStatus, Origin, RdbError, Source};
use crate::keyspace::cold::Tier;
use bytes::Bytes;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::rc::Rc;

/// Stack size of the coroutine. The reader does not recurse, so no input can overflow this stack.
const STACK_BYTES: usize = 1 << 20;

/// The input with which the caller resumes the coroutine.
enum Given {
    /// The next bytes; empty at the end of the data.
    Bytes(Bytes),
    /// The data of the last event, which the decoder needs back to go on.
    Data(EventData),
}

/// An event, with the data that it borrows.
type Found = (EventKind, EventData);

/// The decoder's source of bytes. When it runs out, it yields `None` to ask the caller for more.
struct ChunkSource<'y> {
    yielder: &'y Yielder<Given, Option<Found>>,
    piece: Bytes,
    is_finished: bool,
}

impl Source for ChunkSource<'_> {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Infallible> {
        if self.piece.is_empty() && !self.is_finished {
            let Given::Bytes(piece) = self.yielder.suspend(None) else {
                unreachable!("the caller answers a request for bytes with bytes");
            };
            self.is_finished = piece.is_empty();
            self.piece = piece;
        }
        self.piece.fill(into)
    }
}

/// Reads a snapshot from chunks that the caller pushes.
pub struct PushReader {
    routine: Coroutine<Given, Option<Found>, Result<Found, RdbError>, DefaultStack>,
    pieces: VecDeque<Bytes>,
    is_finished: bool,
    needs_bytes: bool,
    /// The data of the event that was returned last. The caller borrows it until the next event.
    data: EventData,
    /// The number of bytes passed to the decoder.
    offset: u64,
}

impl std::fmt::Debug for PushReader {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("PushReader")
            .field("offset", &self.offset)
            .finish_non_exhaustive()
    }
}

impl PushReader {
    /// Creates a reader that has no input yet. `None` if the system cannot allocate the coroutine's stack.
    #[must_use]
    pub fn new(options: ReadOptions) -> Option<Self> {
        Self::paging_to(None, options)
    }

    /// Like [`Self::new`]. The reader moves the pages of large collections to `tier` while it reads them.
    #[must_use]
    pub fn paging_to(tier: Option<&Rc<Tier>>, options: ReadOptions) -> Option<Self> {
        let mut decoder = Decoder::new(options);
        decoder.context.tier = tier.cloned();
        Self::with(decoder, None)
    }

    /// Creates a reader that only validates the snapshot: it does not keep large values, so it needs little memory.
    /// It misses most duplicate members of a large collection, and does not decode a long string. It builds a module value
    /// only if that is likely to fit into `free_memory` bytes.
    #[must_use]
    pub fn for_check(options: ReadOptions, free_memory: u64) -> Option<Self> {
        // Its items and the value exist together, and either can be several times as large as the file.
        const MEMORY_PER_FILE_BYTE: u64 = 16;
        let module_bytes_max = CHECKED_BYTES_MAX.max(free_memory / MEMORY_PER_FILE_BYTE);
        Self::with(Decoder::new(options), Some(module_bytes_max))
    }

    /// `check` is set for a check, to the length of the largest module value that it builds.
    fn with(decoder: Decoder, check: Option<u64>) -> Option<Self> {
        let stack = DefaultStack::new(STACK_BYTES).ok()?;
        let routine = Coroutine::with_stack(stack, move |yielder, _| read(yielder, decoder, check));
        Some(Self {
            routine,
            pieces: VecDeque::new(),
            is_finished: false,
            needs_bytes: false,
            data: EventData::default(),
            offset: 0,
        })
    }

    /// Adds the next chunk. Empty chunks are ignored.
    pub fn push(&mut self, piece: Bytes) {
        debug_assert!(
            !self.is_finished,
            "the reader may have seen the end of the data already"
        );
        if !piece.is_empty() {
            self.pieces.push_back(piece);
        }
    }

    /// Marks the end of the data.
    pub fn finish(&mut self) {
        self.is_finished = true;
    }

    /// The number of bytes passed to the reader so far.
    #[must_use]
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// The keys that were skipped because their collections were empty. Valid once the snapshot has ended.
    #[must_use]
    pub const fn empty_keys_skipped(&self) -> &SkippedKeys {
        &self.data.skipped
    }

    /// What the snapshot shows of the server that wrote it. Valid once it has ended.
    #[must_use]
    pub const fn origin(&self) -> Origin {
        self.data.origin
    }

    /// The next event, as [`Reader::next`](super::Reader::next) returns it; `None` if it needs more bytes.
    ///
    /// # Errors
    /// When the data is not a valid snapshot.
    #[expect(
        clippy::should_implement_trait,
        reason = "an event borrows from the reader"
    )]
    pub fn next(&mut self) -> Result<Option<Event<'_>>, RdbError> {
        while !self.routine.done() {
            // The decoder is a coroutine. Resume it with the buffers that the last event has
            // borrowed, or with more bytes if it has asked for them. Empty bytes mark the end of
            // the data.
            let given = if !self.needs_bytes {
                Given::Data(std::mem::take(&mut self.data))
            } else if let Some(piece) = self.pieces.pop_front() {
                self.offset += piece.len() as u64;
                Given::Bytes(piece)
            } else if self.is_finished {
                Given::Bytes(Bytes::new())
            } else {
                return Ok(None);
            };

            let found = match self.routine.resume(given) {
                CoroutineResult::Yield(found) => found,
                CoroutineResult::Return(last) => Some(last?),
            };
            self.needs_bytes = found.is_none();
            if let Some((step, data)) = found {
                self.data = data;
                return Ok(Some(self.data.event(step)));
            }
        }
        Ok(Some(Event::End(ChecksumStatus::Unverified)))
    }
}

impl Drop for PushReader {
    fn drop(&mut self) {
        // Without more bytes, the decoder fails with "truncated", and the coroutine ends.
        while !self.routine.done() {
            drop(self.routine.resume(Given::Bytes(Bytes::new())));
        }
    }
}

/// The body of the coroutine. Yields all events but [`Event::End`], which it returns.
fn read(
    yielder: &Yielder<Given, Option<Found>>,
    mut decoder: Decoder,
    check: Option<u64>,
) -> Result<Found, RdbError> {
    let source = ChunkSource {
        yielder,
        piece: Bytes::new(),
        is_finished: false,
    };
    let mut input = Buffered::new(source, decoder.new_checksum());
    if let Some(module_bytes_max) = check {
        input.is_check = true;
        input.module_bytes_max = module_bytes_max;
    }

    loop {
        let step = decoder.advance(&mut input)?;
        let data = std::mem::take(&mut decoder.data);
        if matches!(step, EventKind::Other(Event::End(_))) {
            return Ok((step, data));
        }
        match yielder.suspend(Some((step, data))) {
            Given::Data(data) => decoder.data = data,
            // The reader is being dropped, and ignores the result.
            Given::Bytes(_) => {
                let end = EventKind::Other(Event::End(ChecksumStatus::Unverified));
                return Ok((end, EventData::default()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Compression;
    use super::super::tests::{Content, file_of, limits, new_store, options, put};
    use super::*;
    use dovetail_memory::NewBody;

    fn sample() -> Vec<u8> {
        let mut store = new_store();
        for n in 0..200_usize {
            let content = match n % 3 {
                0 => Content::String(vec![b'x'; n * n]),
                1 => Content::List(vec![n.to_string().into_bytes(); n]),
                _ => Content::Set((0..n).map(|n| n.to_string().into_bytes()).collect()),
            };
            put(&mut store, n.to_string().as_bytes(), &content, &limits());
        }
        file_of(&store, Compression::Off)
    }

    /// Reads `bytes` in chunks of `len`. Returns the keys and the result.
    fn read_in_pieces(
        bytes: &[u8],
        len: usize,
    ) -> (Vec<Vec<u8>>, Result<ChecksumStatus, RdbError>) {
        let mut reader = PushReader::new(options()).unwrap();
        let mut pieces = bytes.chunks(len);
        let mut keys = Vec::new();
        loop {
            match reader.next() {
                Ok(Some(Event::Keys(batch))) => {
                    keys.extend((0..batch.len()).map(|index| batch.key(index).to_vec()));
                }
                Ok(Some(Event::End(checksum))) => return (keys, Ok(checksum)),
                Ok(Some(_)) => {}
                Ok(None) => match pieces.next() {
                    Some(piece) => reader.push(Bytes::copy_from_slice(piece)),
                    None => reader.finish(),
                },
                Err(why) => return (keys, Err(why)),
            }
        }
    }

    #[test]
    fn the_result_does_not_depend_on_the_chunk_size() {
        let bytes = sample();
        let (whole, end) = read_in_pieces(&bytes, bytes.len());
        assert_eq!((whole.len(), end), (200, Ok(ChecksumStatus::Valid)));
        for len in [1, 7, 1000, 65_536] {
            let again = read_in_pieces(&bytes, len);
            assert!(again == (whole.clone(), Ok(ChecksumStatus::Valid)), "{len}");
        }
    }

    #[test]
    fn a_check_reads_everything_and_finds_the_same_errors() {
        let mut store = new_store();
        let members = (0..20_000_u32).map(|n| n.to_string().into_bytes());
        put(
            &mut store,
            b"large",
            &Content::Set(members.collect()),
            &limits(),
        );
        put(
            &mut store,
            b"small",
            &Content::String(b"x".to_vec()),
            &limits(),
        );
        let bytes = file_of(&store, Compression::Off);
        let check = |bytes: &[u8]| {
            let mut reader = PushReader::for_check(options(), 0).unwrap();
            reader.push(Bytes::copy_from_slice(bytes));
            reader.finish();
            loop {
                match reader.next() {
                    Ok(Some(Event::End(checksum))) => return Ok(checksum),
                    Ok(_) => {}
                    Err(why) => return Err(why),
                }
            }
        };
        assert_eq!(check(&bytes), Ok(ChecksumStatus::Valid));
        for cut in [1, 100, bytes.len() / 2, bytes.len() - 1] {
            let (_, read) = read_in_pieces(&bytes[..cut], cut);
            assert_eq!(check(&bytes[..cut]), read, "{cut}");
        }
    }

    #[test]
    fn a_check_skips_a_long_string_but_notices_its_truncation() {
        let mut store = new_store();
        let long = Content::String(vec![b'x'; 2 << 20]);
        put(&mut store, b"long", &long, &limits());

        for compression in [Compression::Off, Compression::On] {
            let bytes = Bytes::from(file_of(&store, compression));
            for len in [bytes.len(), bytes.len() / 2] {
                let mut reader = PushReader::for_check(options(), 0).unwrap();
                reader.push(bytes.slice(..len));
                reader.finish();
                let is_valid = loop {
                    match reader.next() {
                        Ok(Some(Event::Keys(batch))) => {
                            assert!(matches!(batch.take(0).body, NewBody::Bytes([])));
                        }
                        Ok(Some(Event::End(checksum))) => break checksum == ChecksumStatus::Valid,
                        Ok(_) => {}
                        Err(_) => break false,
                    }
                };
                assert_eq!(is_valid, len == bytes.len());
            }
        }
    }

    #[test]
    fn a_truncated_snapshot_is_an_error_and_the_reader_can_be_dropped_at_any_byte() {
        let bytes = sample();
        for cut in (0..bytes.len()).step_by(9973) {
            let (_, end) = read_in_pieces(&bytes[..cut], 500);
            assert!(end.is_err(), "{cut}");
            let mut reader = PushReader::new(options()).unwrap();
            reader.push(Bytes::copy_from_slice(&bytes[..cut]));
            while let Ok(Some(_)) = reader.next() {}
        }
    }
}
