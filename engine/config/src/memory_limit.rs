//! The value of `maxmemory`: a number of bytes that the operator or the server has chosen.

use super::error::ConfigError;
use super::setting::{Kind, OrAuto, Setting, Source};

/// The limit for the dataset.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MemoryLimit {
    /// The limit in bytes; 0 is no limit.
    pub bytes: u64,
    /// Whether `maxmemory` is `auto`: the limit is derived from the memory available to the process. `bytes` is 0
    /// until the host has computed it, before the start or in `ConfigHost::reconfigure`.
    pub is_auto: bool,
}

impl MemoryLimit {
    /// Reduces the usual size of a buffer, in bytes, to what `maxmemory auto` has room for.
    #[must_use]
    pub fn fit_buffer(self, usual_bytes: u64) -> u64 {
        // Several buffers can be full at once, and each is in memory twice while it grows.
        const BUFFER_SHARE: u64 = 16;
        if self.is_auto && self.bytes > 0 {
            usual_bytes.min(self.bytes / BUFFER_SHARE)
        } else {
            usual_bytes
        }
    }
}

impl From<u64> for MemoryLimit {
    fn from(bytes: u64) -> Self {
        Self {
            bytes,
            is_auto: false,
        }
    }
}

impl Setting for MemoryLimit {
    fn parse(&self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        let parsed = OrAuto::<u64>(None).parse(kind, argv, source)?;
        Ok(Self {
            bytes: parsed.0.unwrap_or(0),
            is_auto: parsed.0.is_none(),
        })
    }

    /// Shows the number of bytes even for `auto`, because monitoring programs expect a number.
    fn render(&self, _: &Kind) -> Vec<u8> {
        self.bytes.to_string().into_bytes()
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        OrAuto((!self.is_auto).then_some(self.bytes)).file_text(kind)
    }
}
