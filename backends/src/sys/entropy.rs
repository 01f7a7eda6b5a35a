//! Random bytes from the kernel, for seeds and run ids.

use super::{checked_len, retry_interrupted};
use dovetail_seam::poller::SystemError;

/// Fills `bytes` with random bytes.
///
/// # Errors
/// When the kernel is older than 3.17.
pub fn fill(bytes: &mut [u8]) -> Result<(), SystemError> {
    let mut done = 0;
    while done < bytes.len() {
        let rest = &mut bytes[done..];
        let at = rest.as_mut_ptr().cast();
        let len = rest.len();
        // SAFETY: pointer and length describe `rest`, which outlives the call.
        done +=
            retry_interrupted(|| checked_len("getrandom", unsafe { libc::getrandom(at, len, 0) }))?;
    }
    Ok(())
}

/// A random seed.
///
/// # Errors
/// Those of [`fill`].
pub fn seed() -> Result<u64, SystemError> {
    let mut bytes = [0; 8];
    fill(&mut bytes)?;
    Ok(u64::from_ne_bytes(bytes))
}

#[cfg(test)]
mod tests {
    #[test]
    fn two_seeds_differ() {
        assert_ne!(super::seed().unwrap(), super::seed().unwrap());
    }
}
