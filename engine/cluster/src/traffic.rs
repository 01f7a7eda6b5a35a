//! How many messages this node has sent to others and received from them.

use crate::message::{at, kind_of, number_u16};

/// The types of messages, in the order of their numbers, as CLUSTER INFO names them.
pub(crate) const TYPE_NAMES: [&str; 11] = [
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
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

/// The messages in one direction, by type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic([Count; TYPE_NAMES.len()]);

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
        TYPE_NAMES.into_iter().zip(self.0)
    }
}
