//! Compressed nodes of lists and streams.
//!
//! Shape: a node has enough similar elements to compress well without a dictionary. So it needs only the backend that has
//! compressed it, and stays readable wherever its value goes, however the configuration changes.
//! Invariant: no file depends on a backend. Snapshots and the cold store get the uncompressed bytes, except that a snapshot
//! can take LZF, which is part of its format.
//! Not here: which nodes are compressed (`list::large`, `stream::compression`).

use super::saves_enough;
use dovetail_base::lzf;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::compression::{Compressor, CompressorEntry, Samples, VALUE_BYTES_MAX};
use dovetail_seam::error::SeamError;
use std::cell::RefCell;
use std::task::Poll;

/// Shorter nodes are not compressed.
const NODE_BYTES_MIN: usize = 48;

thread_local! {
    /// The compressors that were opened for nodes. Without a dictionary, a compressor is only working memory, so the engines of
    /// one thread can share it. A value cannot hold it, because another thread may free the value.
    static OPENED: RefCell<Vec<(NodeCodec, Box<dyn Compressor>)>> = const { RefCell::new(Vec::new()) };
}

/// Frees the working memory for nodes. The next node that needs it allocates it again.
pub(crate) fn close_compressors() {
    OPENED.take();
}

/// The backend that compresses a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeCodec(pub(crate) &'static CompressorEntry);

impl PartialEq for NodeCodec {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for NodeCodec {}

impl NodeCodec {
    /// The backend for `list-compress-depth` while `value-compression` is off. Unlike the others, every engine has it.
    pub(crate) fn lzf() -> Self {
        static LZF: CompressorEntry = CompressorEntry::new("lzf", |_, _| Ok(Box::new(Lzf)));
        Self(&LZF)
    }

    /// Compresses the bytes of a node. `None` if they are too short or too long, or would not shrink enough.
    pub(crate) fn compress(self, plain: &[u8]) -> Option<CompressedNode> {
        if !(NODE_BYTES_MIN..=VALUE_BYTES_MAX).contains(&plain.len()) {
            return None;
        }

        let mut bytes = Vec::with_capacity(plain.len());
        self.run(|compressor| compressor.compress(plain, &mut bytes))
            .ok()?;
        saves_enough(plain.len(), bytes.len()).then(|| CompressedNode {
            codec: self,
            // Make a copy, because an allocator may shrink a block in place without freeing any of it.
            bytes: bytes.as_slice().into(),
            plain_len: plain.len(),
        })
    }

    fn run(
        self,
        work: impl FnOnce(&mut dyn Compressor) -> Result<(), SeamError>,
    ) -> Result<(), SeamError> {
        OPENED.with_borrow_mut(|opened| {
            let known = opened.iter().position(|(codec, _)| *codec == self);
            if known.is_none() {
                opened.push((self, self.0.start(&[])?));
            }
            let at = known.unwrap_or(opened.len() - 1);
            work(&mut *opened[at].1)
        })
    }
}

/// The compressed bytes of a node.
#[derive(Clone, Debug)]
pub struct CompressedNode {
    codec: NodeCodec,
    bytes: Box<[u8]>,
    plain_len: usize,
}

impl CompressedNode {
    pub(crate) const fn codec(&self) -> NodeCodec {
        self.codec
    }

    /// The compressed bytes, if they are in the format that snapshots use.
    pub(crate) fn as_lzf(&self) -> Option<&[u8]> {
        (self.codec == NodeCodec::lzf()).then_some(&self.bytes)
    }

    /// Shows the heap block to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.bytes);
    }

    /// The number of bytes before compression.
    #[must_use]
    pub const fn plain_len(&self) -> usize {
        self.plain_len
    }

    /// The number of bytes after compression.
    #[must_use]
    pub const fn stored_len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) const fn saved_bytes(&self) -> usize {
        self.plain_len - self.stored_len()
    }

    pub(crate) fn memory(&self) -> usize {
        heap_bytes(self.bytes.len())
    }

    /// The bytes that were compressed.
    ///
    /// # Panics
    /// When the backend cannot read its own output. To go on would give clients wrong data.
    #[must_use]
    pub fn decompress(&self) -> Vec<u8> {
        let codec = self.codec;
        let mut plain = vec![0; self.plain_len];
        if let Err(why) = codec.run(|compressor| compressor.decompress(&self.bytes, &mut plain)) {
            panic!("{} cannot decompress a node: {why}", codec.0.name);
        }
        plain
    }
}

/// The algorithm of snapshots as a compressor. It has no dictionaries.
#[derive(Debug)]
struct Lzf;

impl Compressor for Lzf {
    fn compress(&mut self, value: &[u8], into: &mut Vec<u8>) -> Result<(), SeamError> {
        let compressed = lzf::compress(value, value.len())
            .ok_or_else(|| SeamError::unsupported("LZF cannot shrink these bytes"))?;
        into.extend(compressed);
        Ok(())
    }

    fn decompress(&mut self, compressed: &[u8], into: &mut [u8]) -> Result<(), SeamError> {
        let plain = lzf::decompress(compressed, into.len())
            .ok_or_else(|| SeamError::damaged("not LZF data of the expected length"))?;
        into.copy_from_slice(&plain);
        Ok(())
    }

    fn start_training(&mut self, _samples: Samples) {}

    fn poll_training(&mut self) -> Poll<Vec<u8>> {
        Poll::Ready(Vec::new())
    }
}
