//! The internal secret, with which nodes of Redis 8 log in to each other.
//!
//! They announce it in their heartbeats, and agree on the lowest one. This node has no secret of its own and passes none on:
//! it only remembers what each node has announced.

use std::fmt;

/// The secret that a node of Redis has announced. Whoever reaches the bus can learn it, or announce one.
#[derive(Clone, Copy)]
pub struct InternalSecret([u8; 40]);

impl InternalSecret {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        text.try_into().ok().map(Self)
    }

    /// The password for `AUTH`.
    #[must_use]
    pub const fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Whether `given` is this secret. The comparison takes constant time.
    pub(crate) fn is(&self, given: &[u8]) -> bool {
        let pairs = self.0.iter().zip(given);
        given.len() == self.0.len()
            && pairs.fold(0, |different, (one, other)| different | (one ^ other)) == 0
    }
}

impl fmt::Debug for InternalSecret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("InternalSecret")
    }
}
