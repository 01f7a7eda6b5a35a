//! Reads the log in order, and waits for new messages.

use crate::broker::{Broker, Messages};
use crate::message::{Invalid, Message};
use anyhow::{Context as _, Result, ensure};
use futures_util::StreamExt as _;
use std::time::Duration;
use tokio::time::timeout;

/// After so long without a message, the reader checks whether the log was replaced, and whether it has more messages.
const SILENCE: Duration = Duration::from_secs(5);

/// The next event for a reader of the log.
pub(crate) enum Next {
    /// The message with this sequence.
    Message(u64, Result<Message, Invalid>),
    /// The broker answers, but has no new message.
    Silence,
    /// Messages have not arrived. The reader has asked for them again, from this sequence on.
    Again(u64),
}

/// A reader that follows the end of the log.
pub(crate) struct Tail<'a, B> {
    log: &'a B,
    messages: Messages,
    /// The sequence before the next message.
    last: u64,
}

impl<'a, B: Broker> Tail<'a, B> {
    pub(crate) async fn open(log: &'a B, sequence: u64) -> Result<Self> {
        Ok(Self {
            log,
            messages: log.read_from(sequence).await?,
            last: sequence.saturating_sub(1),
        })
    }

    /// Waits for the next message, for a few seconds at most.
    pub(crate) async fn next(&mut self) -> Result<Next> {
        if let Ok(next) = timeout(SILENCE, self.messages.next()).await {
            let next = next.context("the log has ended")?;
            let (sequence, message) = next.context("cannot read the log")?;
            self.last = sequence;
            return Ok(Next::Message(sequence, message));
        }

        // No message has arrived. Find out whether the log is idle or the subscription is broken.
        let extent = self.log.extent().await?;
        ensure!(
            extent.last >= self.last,
            "it was replaced by an older one or an empty one"
        );
        for sequence in extent.first.max(self.last + 1)..=extent.last {
            // A message exists but does not arrive: the server that was sending it may have been killed.
            if self.log.read(sequence).await?.is_some() {
                self.messages = self.log.read_from(self.last + 1).await?;
                return Ok(Next::Again(self.last + 1));
            }
        }
        Ok(Next::Silence)
    }
}
