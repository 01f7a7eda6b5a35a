//! Random bytes from the kernel, for seeds and run ids.

use super::failed;
use dovetail_seam::poller::SystemError;
use rustix::io::retry_on_intr;
use rustix::rand::{GetRandomFlags, getrandom};

/// Fills `bytes` with random bytes.
///
/// # Errors
/// When the kernel is older than 3.17.
pub fn fill(bytes: &mut [u8]) -> Result<(), SystemError> {
    let mut done = 0;
    while done < bytes.len() {
        let got = retry_on_intr(|| getrandom(&mut bytes[done..], GetRandomFlags::empty()));
        done += got.map_err(failed("getrandom"))?;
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
