//! Allocation of tables whose size a client chooses.

use dovetail_command::{CmdError, Ctx};

/// Before a table of more bytes than this is allocated, the server tests whether it can get the memory.
const TRIED_BYTES: usize = 64 << 20;

/// The error for a table that exceeds the [`Limit`], or for which the system has no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooLarge;

impl From<TooLarge> for CmdError {
    fn from(_: TooLarge) -> Self {
        Self::fixed(
            "ERR table exceeds maximum allowed size (what maxmemory or the machine has free, or proto-max-bulk-len for a sketch)",
        )
    }
}

/// The maximum number of bytes that a command may allocate for a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit(pub(crate) u64);

impl Limit {
    /// Allows every table for which the system has memory.
    pub(crate) const NONE: Self = Self(u64::MAX);

    /// The limit for a sketch in the running command: `proto-max-bulk-len`. Commands from the AOF or the primary have none,
    /// because the directive may have been higher when they first ran.
    pub(crate) fn of(ctx: &Ctx<'_>) -> Self {
        if ctx.replays_records() {
            Self::NONE
        } else {
            Self(ctx.config.limits.proto_max_bulk_len)
        }
    }

    /// The limit for a filter that the running command adds to the dataset: the memory that is free.
    pub(crate) fn of_new_filter(ctx: &mut Ctx<'_>) -> Self {
        Self(ctx.allocation_limit(Self::NONE.0))
    }

    /// The limit for the table of a sketch that the running command adds to the dataset.
    pub(crate) fn of_new_table(ctx: &mut Ctx<'_>) -> Self {
        Self(ctx.allocation_limit(Self::of(ctx).0))
    }

    /// Checks that `bytes` can be allocated, and returns their number.
    pub(crate) fn check(self, bytes: u64) -> Result<usize, TooLarge> {
        let len = usize::try_from(bytes).map_err(|_| TooLarge)?;
        let can_allocate = || len <= TRIED_BYTES || Vec::<u8>::new().try_reserve_exact(len).is_ok();
        (bytes <= self.0 && can_allocate())
            .then_some(len)
            .ok_or(TooLarge)
    }

    /// Allocates a table of `len` zeros. If `T` is a number or an array of numbers, this takes constant time: the
    /// system provides the pages of a large table when they are first used.
    pub(crate) fn zeroed<T: Clone + Default>(self, len: u64) -> Result<Box<[T]>, TooLarge> {
        let bytes = self.check(len.checked_mul(size_of::<T>() as u64).ok_or(TooLarge)?)?;
        Ok(vec![T::default(); bytes / size_of::<T>()].into_boxed_slice())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_bytes() {
        assert_eq!(Limit(16).zeroed::<u32>(4).as_deref(), Ok(&[0; 4][..]));
        assert_eq!(Limit(16).zeroed::<u32>(5), Err(TooLarge));
    }

    #[test]
    fn a_table_that_no_machine_can_hold_is_refused_without_a_limit() {
        assert_eq!(Limit::NONE.zeroed::<u8>(1 << 62), Err(TooLarge));
        assert_eq!(Limit::NONE.zeroed::<u64>(1 << 62), Err(TooLarge));
    }
}
