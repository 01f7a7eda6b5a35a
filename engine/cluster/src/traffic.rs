//! How many messages this node has sent to others and received from them.

use crate::message::{at, kind_of, number_u16};

/// The types of messages, in the order of their numbers, as CLUSTER INFO names them.
const NAMES: [&str; 11] = [
    "ping",
    "pong",
    "meet",
    "fail",
    "publish",
    "auth-req",
    "auth-ack",
    "update",
    "mfstart",
    "module",
    "publishshard",
];

/// A number of messages, and their total size in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    /// The number of messages.
    pub(crate) messages: u64,
    /// The bytes of all these messages.
    pub(crate) bytes: u64,
}

impl Count {
    const fn plus(self, other: Self) -> Self {
        Self {
            messages: self.messages + other.messages,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// The messages in one direction, by type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic([Count; NAMES.len()]);

impl Traffic {
    /// Counts a whole message.
    pub(crate) fn note(&mut self, message: &[u8]) {
        let kind = kind_of(number_u16(message, at::KIND));
        if let Some(count) = self.0.get_mut(usize::from(kind)) {
            count.messages += 1;
            count.bytes += message.len() as u64;
        }
    }

    /// Iterates over the message types, each with its name and its counters.
    pub(crate) fn by_type(&self) -> impl Iterator<Item = (&'static str, Count)> + '_ {
        NAMES.into_iter().zip(self.0)
    }

    /// The total count for the message types in `names`.
    pub(crate) fn of(&self, names: &[&str]) -> Count {
        let wanted = self.by_type().filter(|(name, _)| names.contains(name));
        wanted.fold(Count::default(), |sum, (_, count)| sum.plus(count))
    }

    /// The count of messages and bytes over all message types.
    pub(crate) fn total(&self) -> Count {
        self.of(&NAMES)
    }
}
