//! Messages that are held back until `nodes.conf` contains the state that they announce.

use crate::links::LinkId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The kind of a bus message, which decides whether it must wait until `nodes.conf` is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    /// The message says nothing about this node. It waits only for the first message (the greeting) on its
    /// connection.
    Neutral,
    /// The message announces this node's state. It waits until `nodes.conf` is saved, or saving has failed.
    AboutThisNode,
    /// A vote, or a request for votes. It is never sent if `nodes.conf` cannot be written.
    Vote,
}

/// The progress of writing `nodes.conf`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileProgress {
    /// The version of `nodes.conf` that will contain all changes made so far.
    pub(crate) needed: u64,
    /// Messages that wait for this version of `nodes.conf`, or an earlier one, may be sent.
    pub(crate) done: u64,
    /// The file cannot be written, and this node goes on without it.
    pub(crate) has_failed: bool,
}

#[derive(Debug)]
struct HeldMessage {
    link: LinkId,
    bytes: Vec<u8>,
    kind: MessageKind,
    /// Whether this is the first message on its connection, which identifies this node. No message may overtake it.
    is_greeting: bool,
    /// The version of `nodes.conf` that the message waits for; `None` until the iteration that queued it ends.
    version: Option<u64>,
}

/// The waiting messages of all connections, in the order in which they were sent.
#[derive(Debug, Default)]
pub(crate) struct HeldMessages {
    messages: VecDeque<HeldMessage>,
    /// The number of waiting bytes for each connection.
    bytes: BTreeMap<LinkId, usize>,
    /// The connections whose first message (the greeting) has not been sent yet.
    greetings: BTreeSet<LinkId>,
}

impl HeldMessages {
    /// Bytes of all waiting messages.
    pub(crate) fn memory(&self) -> usize {
        self.bytes.values().sum()
    }

    /// Whether a message was queued in the current iteration, so that it has no `nodes.conf` version to wait for yet.
    pub(crate) fn has_new_messages(&self) -> bool {
        let last = self.messages.back();
        last.is_some_and(|message| message.version.is_none())
    }

    pub(crate) fn has_votes(&self) -> bool {
        self.messages
            .iter()
            .any(|message| message.kind == MessageKind::Vote)
    }

    /// Drops the messages of a connection that was closed.
    pub(crate) fn forget_link(&mut self, link: LinkId) {
        self.greetings.remove(&link);
        if self.bytes.remove(&link).is_some() {
            self.messages.retain(|message| message.link != link);
        }
    }

    /// Marks the next message on `link` as the greeting, which says who this node is. No other message overtakes it.
    pub(crate) fn expect_greeting(&mut self, link: LinkId) {
        self.greetings.insert(link);
    }

    pub(crate) fn waits_for_greeting(&self, link: LinkId) -> bool {
        self.greetings.contains(&link)
    }

    /// Adds a message. Returns how many bytes wait for its connection now.
    pub(crate) fn hold(&mut self, link: LinkId, bytes: Vec<u8>, kind: MessageKind) -> usize {
        let is_neutral = kind == MessageKind::Neutral;
        let is_first = !is_neutral && !self.bytes.contains_key(&link);
        let held = self.bytes.entry(link).or_default();
        *held += bytes.len();
        self.messages.push_back(HeldMessage {
            link,
            bytes,
            kind,
            is_greeting: is_first && self.greetings.contains(&link),
            version: is_neutral.then_some(0),
        });
        *held
    }

    /// Drops all votes and requests for votes. Returns whether there were any.
    pub(crate) fn drop_votes(&mut self) -> bool {
        let before = self.messages.len();
        self.messages.retain(|message| {
            let is_vote = message.kind == MessageKind::Vote;
            if is_vote {
                forget_bytes(&mut self.bytes, message);
            }
            !is_vote
        });
        self.messages.len() < before
    }

    /// Removes and returns the messages that may be sent now, each with its connection.
    pub(crate) fn release(&mut self, file: FileProgress) -> Vec<(LinkId, Vec<u8>)> {
        let mut ready = Vec::new();
        for mut message in std::mem::take(&mut self.messages) {
            let version = *message.version.get_or_insert(file.needed);
            let is_saved =
                version <= file.done || (file.has_failed && message.kind != MessageKind::Vote);
            if is_saved && message.is_greeting {
                self.greetings.remove(&message.link);
            }
            if is_saved && !self.greetings.contains(&message.link) {
                forget_bytes(&mut self.bytes, &message);
                ready.push((message.link, message.bytes));
            } else {
                self.messages.push_back(message);
            }
        }
        ready
    }
}

/// Subtracts the size of a released or dropped message from the waiting bytes of its connection.
fn forget_bytes(held: &mut BTreeMap<LinkId, usize>, message: &HeldMessage) {
    if let Some(bytes) = held.get_mut(&message.link) {
        *bytes -= message.bytes.len();
        if *bytes == 0 {
            held.remove(&message.link);
        }
    }
}
