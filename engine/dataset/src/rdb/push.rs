//! Reads a snapshot while it arrives over the network: the caller pushes chunks and takes events.
//!
//! Shape: the normal [`Reader`] runs in a coroutine with its own stack. The coroutine yields when the reader
//! needs bytes that have not arrived, and for each event.
//! Invariant: dropping a [`PushReader`] first runs the coroutine to its end, so its stack is never unwound.

use super::module::ModuleBlock;
use super::read::{Batch, Event, ReadOptions, Reader, SkippedKeys};
use super::{ChecksumStatus, Source};
use bytes::Bytes;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use std::collections::VecDeque;
use std::convert::Infallible;

/// Stack size of the coroutine. The reader does not recurse, so no input can overflow this stack.
const STACK_BYTES: usize = 1 << 20;

/// The input with which the caller resumes the coroutine.
enum ResumeValue {
    /// The next bytes; empty at the end of the data.
    Bytes(Bytes),
    /// The batch of keys from the last event, handed back so that the reader can reuse its memory.
    Batch(Batch),
    /// Nothing.
    Leave,
}

/// The output of the coroutine: a request for bytes, an event, or an error.
enum YieldedValue {
    /// The reader needs the next bytes.
    NeedBytes,
    Keys(Batch),
    Aux(Vec<u8>, Vec<u8>),
    Function(Vec<u8>),
    ModuleBlock(Box<ModuleBlock>),
    Select(u64),
    Resize(u64, u64),
    Progress,
    End(ChecksumStatus, SkippedKeys),
    Failed(String),
}

/// The reader's source of bytes. When it runs out, it suspends the coroutine until the caller pushes more.
struct ChunkSource<'y> {
    yielder: &'y Yielder<ResumeValue, YieldedValue>,
    piece: Bytes,
    is_finished: bool,
}

impl Source for ChunkSource<'_> {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Infallible> {
        if self.piece.is_empty() && !self.is_finished {
            let answer = self.yielder.suspend(YieldedValue::NeedBytes);
            debug_assert!(
                matches!(answer, ResumeValue::Bytes(_)),
                "without an answer, the data would seem to have ended"
            );
            if let ResumeValue::Bytes(piece) = answer {
                self.piece = piece;
            }
            self.is_finished = self.piece.is_empty();
        }
        self.piece.fill(into)
    }
}

/// Owns the data of the event that was returned last. The caller borrows it until the next event.
#[derive(Debug, Default)]
struct LastEvent {
    batch: Batch,
    name: Vec<u8>,
    value: Vec<u8>,
}

/// Reads a snapshot from chunks that the caller pushes.
pub struct PushReader {
    routine: Coroutine<ResumeValue, YieldedValue, (), DefaultStack>,
    pieces: VecDeque<Bytes>,
    is_finished: bool,
    needs_bytes: bool,
    lent: LastEvent,
    has_lent: bool,
    /// The number of bytes passed to the reader.
    offset: u64,
    skipped: SkippedKeys,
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
        Self::with(move |source| Reader::new(source, options))
    }

    /// Creates a reader that only validates the snapshot, without keeping large values; see [`Reader::for_check`].
    #[must_use]
    pub fn for_check(options: ReadOptions) -> Option<Self> {
        Self::with(move |source| Reader::new(source, options).for_check())
    }

    fn with(
        make: impl FnOnce(ChunkSource<'_>) -> Reader<ChunkSource<'_>> + 'static,
    ) -> Option<Self> {
        let stack = DefaultStack::new(STACK_BYTES).ok()?;
        let routine = Coroutine::with_stack(
            stack,
            move |yielder: &Yielder<ResumeValue, YieldedValue>, _| {
                let source = ChunkSource {
                    yielder,
                    piece: Bytes::new(),
                    is_finished: false,
                };
                read(yielder, make(source));
            },
        );
        Some(Self {
            routine,
            pieces: VecDeque::new(),
            is_finished: false,
            needs_bytes: false,
            lent: LastEvent::default(),
            has_lent: false,
            offset: 0,
            skipped: SkippedKeys::default(),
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
        &self.skipped
    }

    /// The next event, as [`Reader::next`] returns it; `None` if it needs more bytes.
    ///
    /// # Errors
    /// When the data is not a valid snapshot; the text describes why.
    #[expect(
        clippy::should_implement_trait,
        reason = "an event borrows from the reader"
    )]
    pub fn next(&mut self) -> Result<Option<Event<'_>>, String> {
        debug_assert!(
            !(self.has_lent && self.needs_bytes),
            "the coroutine would get bytes instead of its batch"
        );
        let mut given = match std::mem::take(&mut self.has_lent) {
            true => ResumeValue::Batch(std::mem::take(&mut self.lent.batch)),
            false => ResumeValue::Leave,
        };
        let stopped = loop {
            if self.needs_bytes {
                let Some(piece) = self.pieces.pop_front() else {
                    if !self.is_finished {
                        return Ok(None);
                    }
                    given = ResumeValue::Bytes(Bytes::new());
                    self.needs_bytes = false;
                    continue;
                };
                self.offset += piece.len() as u64;
                given = ResumeValue::Bytes(piece);
                self.needs_bytes = false;
            }
            match self.resume(given) {
                YieldedValue::NeedBytes => (given, self.needs_bytes) = (ResumeValue::Leave, true),
                other => break other,
            }
        };
        Ok(Some(match stopped {
            YieldedValue::NeedBytes | YieldedValue::Progress => Event::Progress,
            YieldedValue::Keys(batch) => {
                (self.lent.batch, self.has_lent) = (batch, true);
                Event::Keys(&mut self.lent.batch)
            }
            YieldedValue::Aux(name, value) => {
                (self.lent.name, self.lent.value) = (name, value);
                Event::Aux {
                    name: &self.lent.name,
                    value: &self.lent.value,
                }
            }
            YieldedValue::Function(source) => {
                self.lent.value = source;
                Event::Function(&self.lent.value)
            }
            YieldedValue::ModuleBlock(block) => Event::ModuleBlock(block),
            YieldedValue::Select(db) => Event::Select(db),
            YieldedValue::Resize(keys, with_deadline) => Event::Resize {
                keys,
                with_deadline,
            },
            YieldedValue::End(checksum, skipped) => {
                self.skipped = skipped;
                Event::End(checksum)
            }
            YieldedValue::Failed(why) => return Err(why),
        }))
    }

    fn resume(&mut self, given: ResumeValue) -> YieldedValue {
        if self.routine.done() {
            return YieldedValue::End(ChecksumStatus::Unverified, self.skipped.clone());
        }
        match self.routine.resume(given) {
            CoroutineResult::Yield(stopped) => stopped,
            CoroutineResult::Return(()) => {
                YieldedValue::End(ChecksumStatus::Unverified, self.skipped.clone())
            }
        }
    }
}

impl Drop for PushReader {
    fn drop(&mut self) {
        // Without more bytes, the reader fails with "truncated", and the coroutine ends.
        while !self.routine.done() {
            drop(self.resume(ResumeValue::Bytes(Bytes::new())));
        }
    }
}

/// The body of the coroutine.
fn read(yielder: &Yielder<ResumeValue, YieldedValue>, mut reader: Reader<ChunkSource<'_>>) {
    loop {
        let stopped = match reader.next() {
            Ok(Event::Keys(batch)) => {
                let full = std::mem::take(batch);
                if let ResumeValue::Batch(emptied) = yielder.suspend(YieldedValue::Keys(full)) {
                    *batch = emptied;
                }
                continue;
            }
            Ok(Event::Aux { name, value }) => YieldedValue::Aux(name.to_vec(), value.to_vec()),
            Ok(Event::Function(source)) => YieldedValue::Function(source.to_vec()),
            Ok(Event::ModuleBlock(block)) => YieldedValue::ModuleBlock(block),
            Ok(Event::Select(db)) => YieldedValue::Select(db),
            Ok(Event::Resize {
                keys,
                with_deadline,
            }) => YieldedValue::Resize(keys, with_deadline),
            Ok(Event::Progress) => YieldedValue::Progress,
            Ok(Event::End(checksum)) => {
                let skipped = reader.empty_keys_skipped().clone();
                yielder.suspend(YieldedValue::End(checksum, skipped));
                return;
            }
            Err(error) => {
                yielder.suspend(YieldedValue::Failed(error.to_string()));
                return;
            }
        };
        yielder.suspend(stopped);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Compression;
    use super::super::tests::{Content, file_of, limits, new_store, options, put};
    use super::*;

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
    fn read_in_pieces(bytes: &[u8], len: usize) -> (Vec<Vec<u8>>, Result<ChecksumStatus, String>) {
        let mut reader = PushReader::new(options()).unwrap();
        let (mut pieces, mut keys) = (bytes.chunks(len), Vec::new());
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
            let mut reader = PushReader::for_check(options()).unwrap();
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
