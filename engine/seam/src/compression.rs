//! The seam for compression in memory: a compressor shrinks single values with the help of a dictionary.
//!
//! Most values are too short to compress well alone. A *dictionary* holds what the values of one dataset have in common, such
//! as the field names of JSON documents. A [`Compressor`] is an algorithm together with one dictionary. The engine opens the
//! first one with an empty dictionary, asks it to train a better one on [`Samples`], and opens another compressor with the
//! result. The engine decides which values are compressed, remembers their lengths and dictionaries, and drops a compressor
//! when no value needs it. It also compresses the nodes of lists and streams, always with an empty dictionary.
//!
//! Contract (`tests/conformance/compressors.rs` checks it for every backend):
//! 1. *Exact bytes.* [`Compressor::decompress`] restores every value of 1 to [`VALUE_BYTES_MAX`] bytes, in any order and any
//!    number of times.
//! 2. *The dictionary is all that matters.* Every compressor that was opened with the same dictionary can decompress the
//!    value. This includes later versions of the backend, because checkpoints keep dictionaries and compressed values.
//! 3. *An empty dictionary works.* So does every dictionary that the backend has trained.
//! 4. *No waiting.* Training runs in the background, for example on a thread. All other calls work meanwhile, and dropping
//!    the compressor does not wait for the training.
//! 5. *Safe in a forked child.* Opening and `decompress` take no lock and need no other thread, because a child uses them to
//!    write a snapshot.
//! 6. *No panic on damage.* A damaged dictionary or value may give an error or wrong bytes, but never a panic.
//! 7. *No policy.* A compressor does not log, and compresses each value that it gets, even if the result is longer.

use super::error::SeamError;
use crate::parameters::{self, Parameter, ParameterValues, Seam, Tunable};
use dovetail_config::{BackendName, Config};
use std::fmt;
use std::task::Poll;

/// The longest value that the engine compresses.
pub const VALUE_BYTES_MAX: usize = 256 << 10;

/// The most bytes of samples that a training gets. With half as many, Zstandard sometimes reaches only half the ratio on HTML.
pub const SAMPLE_BYTES_MAX: usize = 4 << 20;

/// Values, or their beginnings, from which a dictionary is trained. None of them is empty.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    bytes: Vec<u8>,
    lens: Vec<usize>,
}

impl Samples {
    /// No samples, with room for this many `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes),
            lens: Vec::new(),
        }
    }

    /// Adds a sample.
    pub fn push(&mut self, sample: &[u8]) {
        debug_assert!(!sample.is_empty(), "a sample is not empty");
        self.bytes.extend_from_slice(sample);
        self.lens.push(sample.len());
    }

    /// The concatenation of all samples.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The length of each sample, in bytes.
    #[must_use]
    pub fn lens(&self) -> &[usize] {
        &self.lens
    }

    /// The samples, in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.bytes.as_slice();
        self.lens
            .iter()
            .map_while(move |len| rest.split_off(..*len))
    }
}

/// A compression algorithm with one dictionary. All calls come from the thread of the event loop, and every client waits
/// for them. So prepare the dictionary once, when the compressor is opened, and reuse all working memory.
///
/// `benches/plugins/src/compressor.rs` is the smallest backend. This is how the engine uses any of them:
///
/// ```
/// use dovetail_seam::compression::CompressorEntry;
/// use dovetail_seam::error::SeamError;
///
/// fn round_trip(entry: CompressorEntry, dictionary: &[u8], value: &[u8]) -> Result<Vec<u8>, SeamError> {
///     let mut compressor = entry.start(dictionary)?;
///     let mut compressed = Vec::new();
///     compressor.compress(value, &mut compressed)?;
///
///     let mut restored = vec![0; value.len()];
///     compressor.decompress(&compressed, &mut restored)?;
///     Ok(restored)
/// }
/// ```
pub trait Compressor: fmt::Debug {
    /// Appends the compressed form of `value` to `into`. It need not record the length or the dictionary.
    ///
    /// # Errors
    /// When the algorithm cannot get its working memory. The engine then stores the value uncompressed.
    fn compress(&mut self, value: &[u8], into: &mut Vec<u8>) -> Result<(), SeamError>;

    /// Restores a value from the bytes that [`Self::compress`] has appended. `into` has exactly the length of the value.
    ///
    /// # Errors
    /// Only when `compressed` is damaged, with the kind [`Damaged`](crate::error::ErrorKind::Damaged).
    fn decompress(&mut self, compressed: &[u8], into: &mut [u8]) -> Result<(), SeamError>;

    /// Begins to train a dictionary for values like `samples`, which are in random order and have up to
    /// [`SAMPLE_BYTES_MAX`] in all. If an earlier training is still running, its result is discarded.
    fn start_training(&mut self, samples: Samples);

    /// Returns the new dictionary once the training has ended. It is empty if the training has failed, for example because
    /// there were too few samples. The engine calls this every few milliseconds from [`Self::start_training`] until it is
    /// ready, so the backend need not wake the event loop.
    fn poll_training(&mut self) -> Poll<Vec<u8>>;

    /// The bytes of memory that the compressor keeps, for `INFO`.
    fn memory(&self) -> usize {
        0
    }
}

/// Opens a compressor with a dictionary. Fails if the dictionary is damaged, or if the build lacks the algorithm.
pub type OpenCompressor =
    fn(dictionary: &[u8], ParameterValues) -> Result<Box<dyn Compressor>, SeamError>;

/// A row in the table of compressors.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CompressorEntry {
    /// The value of `value-compression` that selects the algorithm. Checkpoints record it.
    pub name: &'static str,
    /// Opens a compressor. It runs on the event loop, and should take less than a millisecond.
    pub open: OpenCompressor,
    /// See [`Self::with_parameters`].
    pub parameters: &'static [Parameter],
    /// See [`Self::configured`].
    values: ParameterValues,
}

impl CompressorEntry {
    /// The algorithm that `value-compression NAME` selects.
    #[must_use]
    pub const fn new(name: &'static str, open: OpenCompressor) -> Self {
        Self {
            name,
            open,
            parameters: &[],
            values: ParameterValues::NONE,
        }
    }

    /// Declares the numbers that tune the backend. [`Self::open`] gets their values. They must not affect
    /// `decompress`, because they can differ after a restart.
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared(parameters);
        self
    }

    /// The backend with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::Compressor,
            name: self.name,
            parameters: self.parameters,
        }
    }

    /// A copy whose [`Self::start`] passes the values in `config` instead of the defaults.
    #[must_use]
    pub fn configured(mut self, config: &Config) -> Self {
        self.values = self.tunable().values(config);
        self
    }

    /// Opens a compressor with a dictionary, and with the values of its parameters.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub fn start(&self, dictionary: &[u8]) -> Result<Box<dyn Compressor>, SeamError> {
        (self.open)(dictionary, self.values)
    }
}

/// The values of `value-compression` for a server with these backends.
#[must_use]
pub fn compressor_names(entries: &[CompressorEntry]) -> Vec<String> {
    let names = entries.iter().map(|entry| entry.name);
    let all = [BackendName::NONE].into_iter().chain(names);
    all.map(String::from).collect()
}
