//! A host name in place of a node's IP address, as `cluster-announce-ip` allows.

use std::fmt;
use std::net::IpAddr;

/// The longest name that fits into the field for an IP address in a message of the bus.
const NAME_BYTES_MAX: usize = 45;

/// A host name that is short enough for the messages of the bus. It is stored inline, so that addresses are `Copy`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct HostName {
    bytes: [u8; NAME_BYTES_MAX],
    len: u8,
}

impl HostName {
    /// `None` if `text` is empty, too long, an IP address, or has a character that no host name has.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
        if text.is_empty() || !text.bytes().all(is_allowed) || text.parse::<IpAddr>().is_ok() {
            return None;
        }

        let mut bytes = [0; NAME_BYTES_MAX];
        bytes
            .get_mut(..text.len())?
            .copy_from_slice(text.as_bytes());
        let len = u8::try_from(text.len()).ok()?;
        Some(Self { bytes, len })
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..usize::from(self.len)]).unwrap_or_default()
    }
}

impl fmt::Debug for HostName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_names_without_separators_are_host_names() {
        for name in ["redis-0.redis", "cache_1", &"n".repeat(45)] {
            assert_eq!(HostName::parse(name).unwrap().as_str(), name);
        }
        for other in ["", "10.0.0.1", "::1", "a b", "a,b", "a@b", &"n".repeat(46)] {
            assert_eq!(HostName::parse(other), None, "{other}");
        }
    }
}
