//! The value of `maxmemory`: a number of bytes that the operator or the server has chosen.

use super::Config;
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

impl Config {
    /// Notes the memory limit of the container or service, for [`Self::fit_buffer`].
    pub const fn set_process_memory_limit(&mut self, bytes: Option<u64>) {
        self.process_memory_limit = bytes;
    }

    /// Notes whether the kernel kills the process at its memory limit.
    pub const fn set_process_limit_hard(&mut self, is_hard: bool) {
        self.is_process_limit_hard = is_hard;
    }

    /// Whether writes can be refused for lack of memory: by `maxmemory`, or else by a hard limit of the process.
    #[must_use]
    #[inline]
    pub const fn limits_memory(&self) -> bool {
        self.memory.maxmemory.bytes > 0 || self.is_process_limit_hard
    }

    /// Whether there is no `maxmemory`, and the kernel would kill the process at its memory limit.
    #[must_use]
    #[inline]
    pub const fn depends_on_hard_limit(&self) -> bool {
        self.is_process_limit_hard && self.memory.maxmemory.bytes == 0
    }

    /// Reduces the usual size of a buffer, in bytes, to what the process has room for. An operator who sets `maxmemory`
    /// to a number has planned that room.
    #[must_use]
    pub fn fit_buffer(&self, usual_bytes: u64) -> u64 {
        // Several buffers can be full at once, and each is in memory twice while it grows.
        const SHARE_OF_MAXMEMORY: u64 = 16;
        const SHARE_OF_PROCESS: u64 = 32;

        let maxmemory = self.memory.maxmemory;
        match (maxmemory.bytes, self.process_memory_limit) {
            (0, Some(limit)) => usual_bytes.min(limit / SHARE_OF_PROCESS),
            (bytes @ 1.., _) if maxmemory.is_auto => usual_bytes.min(bytes / SHARE_OF_MAXMEMORY),
            _ => usual_bytes,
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
