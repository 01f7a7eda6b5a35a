//! Random bytes from the kernel, for seeds and run ids.

use super::os;
use dovetail_seam::poller::SystemError;

/// Fills `bytes` with random bytes.
///
/// # Errors
/// On Linux before 3.17.
pub fn fill(bytes: &mut [u8]) -> Result<(), SystemError> {
    os::process::fill_random(bytes)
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
    fn long_buffer_is_filled_to_its_end() {
        let mut bytes = [0; 1000];
        super::fill(&mut bytes).unwrap();
        assert_ne!(bytes[984..], [0; 16]);
    }

    #[test]
    fn two_seeds_differ() {
        assert_ne!(super::seed().unwrap(), super::seed().unwrap());
    }
}
