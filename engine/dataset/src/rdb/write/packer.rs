//! Encodes a snapshot in two steps, so that the thread of the event loop neither compresses strings nor computes the
//! checksum.
//!
//! Shape: [`Writer::in_two_steps`] returns a writer and a [`FilePacker`]. The writer leaves long strings
//! uncompressed and records their positions. The packer copies the writer's output, compresses these strings, and
//! adds the end mark and the checksum. The result has the same bytes as the output of a normal writer, except that
//! a string of several megabytes stays uncompressed.

use super::encoder::push_length;
use super::pages::ColdPages;
use super::{
    CHUNK_BYTES, Compression, Encoder, LongTexts, Output, Sink, State, WriteOptions, Writer,
};
use dovetail_seam::save_file::{LongText, Packer, Pieces, RawData};
use std::collections::VecDeque;
use std::convert::Infallible;

/// An output buffer that is reused keeps at most this many bytes of capacity.
const KEPT_BYTES_MAX: usize = 1 << 20;

impl Sink for Pieces {
    type Error = Infallible;

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.append(bytes);
        Ok(())
    }

    fn expect_long_text(&mut self, len: usize) {
        self.reserve_in_last(len);
    }
}

impl Writer<Pieces> {
    /// Returns a writer, and a [`FilePacker`] that compresses the writer's output and adds the end mark and the
    /// checksum.
    #[must_use]
    pub fn in_two_steps(options: WriteOptions) -> (Self, FilePacker) {
        let mut writer = Self::new(Pieces::default(), WriteOptions::PLAIN);
        if options.compression == Compression::On {
            writer.0.long_texts = LongTexts::Noted(Vec::new());
        }
        let packer = FilePacker {
            state: State::new(Vec::new(), options),
            at: 0,
            long_texts: VecDeque::new(),
        };
        (writer, packer)
    }

    /// Takes the output that the writer has flushed so far, with the positions of its long strings.
    pub fn take_raw(&mut self) -> RawData {
        let long_texts = match &mut self.0.long_texts {
            LongTexts::Noted(notes) => std::mem::take(notes),
            LongTexts::Plain | LongTexts::Compressed(_) => Vec::new(),
        };
        let pieces = std::mem::take(self.sink());
        RawData { pieces, long_texts }
    }

    /// Consumes the writer and returns its remaining output. A [`FilePacker`] adds the end mark and the checksum.
    #[must_use]
    pub fn into_raw(mut self) -> RawData {
        self.encoder().flush();
        self.take_raw()
    }
}

/// Compresses and finishes the output of a writer; see [`Writer::in_two_steps`].
#[derive(Debug)]
pub struct FilePacker {
    state: State<Vec<u8>>,
    /// How many bytes of the writer's output the packer has processed.
    at: u64,
    /// The positions of the long strings that remain to be compressed.
    long_texts: VecDeque<LongText>,
}

impl Output for Vec<u8> {
    fn chunk(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    fn long_text(&mut self, text: &[u8]) {
        self.extend_from_slice(text);
    }

    fn expect_long_text(&mut self, _len: usize) {}

    fn has_failed(&self) -> bool {
        false
    }

    fn cold_pages(&mut self) -> Option<&mut ColdPages> {
        None
    }
}

impl FilePacker {
    /// Appends `piece` to the output, and compresses the long strings that the writer has noted in
    /// it.
    fn add(&mut self, piece: &[u8]) {
        let out: &mut Encoder<'_> = &mut self.state;
        let begin = self.at;
        let end = self.at + piece.len() as u64;
        // Converts a position in the writer's whole output to an offset in `piece`.
        let offset = |at: u64| usize::try_from(at - begin).unwrap_or(usize::MAX);

        let mut length = Vec::new();
        while let Some(text) = self.long_texts.pop_front_if(|text| text.at < end) {
            out.raw(&piece[offset(self.at)..offset(text.at)]);
            length.clear();
            push_length(&mut length, text.len as u64);
            debug_assert!(
                piece[offset(text.at)..].starts_with(&length),
                "a noted string is not where the note says"
            );
            let start = offset(text.at) + length.len();
            out.long_text(&piece[start..start + text.len]);
            self.at = text.at + (length.len() + text.len) as u64;
        }

        out.raw(&piece[offset(self.at)..]);
        out.flush();
        self.at = end;
    }

    fn clear(&mut self) {
        self.state.output.clear();
        self.state.output.shrink_to(KEPT_BYTES_MAX);
    }
}

impl Packer for FilePacker {
    fn announce(&mut self, long_texts: &[LongText]) {
        self.long_texts.extend(long_texts);
    }

    fn pack<'a>(&'a mut self, piece: &'a [u8]) -> &'a [u8] {
        self.clear();
        // The spare room is for the headers of strings that compression has hardly shortened.
        self.state.output.reserve_exact(piece.len() + CHUNK_BYTES);
        self.add(piece);
        &self.state.output
    }

    fn end(&mut self) -> &[u8] {
        self.clear();
        Encoder::end(&mut self.state);
        &self.state.output
    }

    fn memory_for(&self, raw: &RawData) -> usize {
        // A buffer that grows to some length may get twice as much room.
        let growth = |capacity: usize, len: usize| (2 * len).saturating_sub(capacity);
        let state = &self.state;
        let notes = &self.long_texts;
        let piece = raw.pieces.longest();
        let end = self.at + raw.pieces.len() as u64;
        let texts = notes.iter().chain(&raw.long_texts);
        let texts = texts.take_while(|text| text.at < end);
        let text = texts.map(|text| text.len.min(piece)).max().unwrap_or(0);
        let note_count =
            notes.capacity() + growth(notes.capacity(), notes.len() + raw.long_texts.len());

        state.memory()
            + state.output.capacity().max(piece + CHUNK_BYTES)
            + growth(state.buffer.capacity(), piece.min(2 * CHUNK_BYTES))
            + growth(state.packed.capacity(), text)
            + note_count * size_of::<LongText>()
    }
}
