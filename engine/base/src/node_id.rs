//! The names of nodes and shards: 40 hexadecimal digits.

use crate::rng::Rng;
use std::fmt;

/// The length of a name as text.
pub const ID_DIGITS: usize = 40;

/// The name of a node, or of a shard. It sorts like its text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId([u8; ID_DIGITS / 2]);

impl NodeId {
    /// A random name.
    pub fn random(rng: &mut Rng) -> Self {
        let mut bytes = [0; ID_DIGITS / 2];
        rng.fill(&mut bytes);
        Self(bytes)
    }

    /// Reads the text of a name. Returns `None` unless it has exactly 40 lower-case hexadecimal digits.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text: &[u8; ID_DIGITS] = text.try_into().ok()?;
        let mut bytes = [0; ID_DIGITS / 2];
        for (byte, digits) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
            *byte = value(digits[0])? << 4 | value(digits[1])?;
        }
        Some(Self(bytes))
    }

    /// The name as text.
    #[must_use]
    pub fn digits(self) -> [u8; ID_DIGITS] {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [0; ID_DIGITS];
        for (digits, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(self.0) {
            digits[0] = DIGITS[usize::from(byte >> 4)];
            digits[1] = DIGITS[usize::from(byte & 15)];
        }
        text
    }
}

/// The value of a lower-case hexadecimal digit.
const fn value(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_40_lower_case_digits_are_a_name() {
        let text = b"29c792799a9ae7f963ec99f2734cba5ea1fbc147";
        let id = NodeId::parse(text).expect("a name");
        assert_eq!(&id.digits(), text);
        assert_eq!(id.to_string().as_bytes(), text);
        assert_eq!(NodeId::parse(&text[1..]), None);
        assert_eq!(NodeId::parse(&text.to_ascii_uppercase()), None);
        assert_eq!(NodeId::parse(&[0; ID_DIGITS]), None);
    }
}
