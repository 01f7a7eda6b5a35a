//! Reads a stream in order, a limited number of bytes at a time.
//!
//! The client's ordered consumer always asks for 500 messages, whatever their size. NATS sends them at once, and disconnects
//! a client that is 64 MB behind. So this module pulls by bytes, and checks the order itself.

use crate::Connection;
use anyhow::{Context as _, Result, anyhow, ensure};
use async_nats::jetstream::Message;
use async_nats::jetstream::consumer::{DeliverPolicy, pull};
use async_nats::jetstream::stream::Stream;
use futures_util::StreamExt as _;

/// The limits of one pull. The client sends the next one when the reader has taken half of either.
const PULL_BYTES: usize = 4 << 20;
const PULL_MESSAGES: usize = 500;

/// Reads all messages of a stream from a sequence on.
pub(crate) struct Reader {
    connection: Connection,
    stream: Stream,
    messages: pull::Stream,
    /// The number of messages that the current consumer has delivered.
    delivered: u64,
    /// The sequence at which a new consumer would begin.
    next_sequence: u64,
}

impl Reader {
    pub(crate) async fn open(
        connection: &Connection,
        stream: &Stream,
        sequence: u64,
    ) -> Result<Self> {
        // These settings make a consumer that needs no acknowledgements, and that NATS removes once it is unused.
        let config = pull::Config::from(pull::OrderedConfig {
            deliver_policy: DeliverPolicy::ByStartSequence {
                start_sequence: sequence.max(1),
            },
            ..pull::OrderedConfig::default()
        });
        let consumer = stream.create_consumer(config).await;
        let consumer = consumer.map_err(|error| connection.explain(error.into()))?;

        // A message that is larger than a pull would never arrive.
        let bytes = PULL_BYTES.max(2 * connection.client.max_payload());
        let pulls = consumer
            .stream()
            .max_bytes_per_batch(bytes)
            .max_messages_per_batch(PULL_MESSAGES);
        Ok(Self {
            connection: connection.clone(),
            stream: stream.clone(),
            messages: pulls.messages().await?,
            delivered: 0,
            next_sequence: sequence,
        })
    }

    /// Waits for the next message, for any time. Returns it with its sequence.
    pub(crate) async fn next(&mut self) -> Result<(u64, Message)> {
        if let Ok(next) = self.next_delivery().await {
            return Ok(next);
        }

        // A consumer ends with its NATS server, and never repeats what a broken connection has lost.
        *self = Self::open(&self.connection, &self.stream, self.next_sequence).await?;
        self.next_delivery().await
    }

    async fn next_delivery(&mut self) -> Result<(u64, Message)> {
        let message = self
            .messages
            .next()
            .await
            .context("the consumer has ended")??;
        let info = message.info().map_err(|error| anyhow!("{error}"))?;
        ensure!(
            info.consumer_sequence == self.delivered + 1,
            "a message was lost on its way"
        );

        let sequence = info.stream_sequence;
        self.delivered += 1;
        self.next_sequence = sequence + 1;
        Ok((sequence, message))
    }
}
