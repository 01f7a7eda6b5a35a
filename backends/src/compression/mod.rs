//! The compressors for values in memory, which `value-compression` selects.

pub mod lz4;
mod training;
#[cfg(feature = "zstd")]
mod zstd;

pub use training::Training;

use dovetail_seam::compression::CompressorEntry;
#[cfg(not(feature = "zstd"))]
use dovetail_seam::error::SeamError;

/// Whether this build has Zstandard.
pub const HAS_ZSTD: bool = cfg!(feature = "zstd");

/// Why a program without the cargo feature `zstd` refuses this algorithm.
pub(crate) const NO_ZSTD: &str = "zstd needs a library that this program was built without: \
                                  build it with `cargo build --release --features zstd`";

/// The built-in compressors. Every build knows the name `zstd`, so that it can say how to get it.
pub static COMPRESSORS: &[CompressorEntry] = &[
    CompressorEntry::new("lz4", |dictionary, _| lz4::open(dictionary)),
    #[cfg(feature = "zstd")]
    CompressorEntry::new("zstd", |dictionary, _| zstd::open(dictionary)),
    #[cfg(not(feature = "zstd"))]
    CompressorEntry::new("zstd", |_, _| Err(SeamError::unsupported(NO_ZSTD))),
];
