//! The cache size by which a policy sizes its lists.

/// The announced capacity is trusted while the keys of a full cache are within `1 / TOLERANCE` of it.
const TOLERANCE: u64 = 8;

/// The ghost entries that are allowed for each cached key. No built-in policy asks for more if keys have one size.
const GHOSTS_PER_KEY: usize = 4;
/// The ghost entries that are allowed besides, however small the cache is.
const GHOSTS_SLACK: usize = 1024;
/// Further ghost entries are allowed while they take at most the cached bytes divided by this.
const GHOST_MEMORY_DIVISOR: u64 = 16;

/// The most ghost entries of `entry_bytes` each for a cache that holds `keys` keys of `bytes` bytes in all.
///
/// Papers limit a ghost list by the sizes of the evicted keys. But an entry takes memory itself, so the ghosts of tiny
/// keys could displace half of a cache of large values.
pub(super) fn ghosts_max(keys: usize, bytes: u64, entry_bytes: usize) -> usize {
    let memory = usize::try_from(bytes / GHOST_MEMORY_DIVISOR).unwrap_or(usize::MAX);
    (GHOSTS_PER_KEY * keys + GHOSTS_SLACK).max(memory / entry_bytes)
}

/// The cache size that papers call `c`, in bytes.
///
/// A simulation announces its capacity exactly. A server can only estimate it, and a list that is allowed a quarter
/// of a far too large estimate would take the whole cache. So once the cache is full, the bytes that it holds
/// replace an estimate that is off by more than an eighth.
///
/// ```
/// use dovetail_backends::eviction::kit::Capacity;
///
/// let mut capacity = Capacity::default();
/// capacity.set(1000);
/// assert_eq!(capacity.bytes(300), 1000, "the cache is still filling");
/// capacity.note_full();
/// assert_eq!(capacity.bytes(980), 1000);
/// assert_eq!(capacity.bytes(300), 300, "the estimate was wrong");
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct Capacity {
    announced: Option<u64>,
    was_full: bool,
}

impl Capacity {
    /// Records the capacity. Call it from `EvictionPolicy::set_capacity`.
    pub fn set(&mut self, bytes: u64) {
        self.announced = Some(bytes);
    }

    /// Records that the cache is full. Call it from `EvictionPolicy::pick`.
    pub fn note_full(&mut self) {
        self.was_full = true;
    }

    /// The capacity as it was announced, without any correction.
    #[must_use]
    pub fn announced(&self) -> Option<u64> {
        self.announced
    }

    /// Whether the cache has ever been full.
    #[must_use]
    pub fn was_full(&self) -> bool {
        self.was_full
    }

    /// The cache size, given that the policy's keys take `held` bytes. `u64::MAX` while nothing is known.
    #[must_use]
    pub fn bytes(&self, held: u64) -> u64 {
        match self.announced {
            Some(announced) if !self.was_full => announced.max(held),
            Some(announced) if announced.abs_diff(held) <= announced / TOLERANCE => announced,
            None if !self.was_full => u64::MAX,
            _ => held,
        }
    }
}

/// The part `share` of `total`, rounded down: `share_of(10, 0.25)` is 2.
#[inline]
#[must_use]
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast rounds down and saturates, as intended"
)]
pub fn share_of(total: u64, share: f64) -> u64 {
    (total as f64 * share) as u64
}
