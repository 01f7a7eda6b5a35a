//! Decides whether a primary may write to the log.
//!
//! Shape: the log stays with the primary that writes to it, for as long as that one answers. In a linearizable shard a
//! majority has decided already, so the higher epoch takes the log at once, unless the shard was restored from a backup.
//! A lower epoch never gets it back.
//! Invariant: a server gets its writer last, after all checks, because a new writer may fence the rightful primary.

use crate::broker::{Broker, Writer as _};
use crate::control::Control;
use crate::log::{End, find_end};
use crate::message::Position;
use crate::requests::Responder;
use crate::source::{refusal, refusal_of_successor};
use anyhow::{Result, anyhow, bail, ensure};
use dovetail_seam::replication::{Epoch, LinkStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The timeout for looking up the end of the log after an error.
const END_TIMEOUT: Duration = Duration::from_secs(10);
const EMPTY: &str = "Another primary has written to this log, which is now empty. This server takes it over unless that \
    primary returns within 30 seconds";

/// The end of the log and the handles that a primary needs to write to it.
pub(crate) struct Admitted<W> {
    pub(crate) end: End,
    pub(crate) requests: Responder,
    pub(crate) writer: W,
}

/// The result of an attempt to find the end of the log after an error.
pub(crate) enum Attempt {
    Found(End),
    /// The broker has failed. The publisher tries again.
    Retry(anyhow::Error),
}

impl From<Result<End>> for Attempt {
    fn from(result: Result<End>) -> Self {
        match result {
            Ok(end) => Self::Found(end),
            Err(error) => Self::Retry(error),
        }
    }
}

/// Makes this server the writer of the log. `epoch` is its own, if it leads a linearizable shard. Returns `None` after it
/// has reported why the server is refused.
pub(crate) async fn admit<B: Broker>(
    control: &Arc<Control>,
    log: &B,
    epoch: Option<Epoch>,
) -> Result<Option<Admitted<B::Writer>>> {
    let end = find_end(log).await?;
    let position = end.position;
    if let Some(why) = objection(control, log, &end, epoch).await? {
        control.report_problem(LinkStatus::REFUSED, why);
        return Ok(None);
    }

    // `requests` answers other servers from now on. A new writer may fence another primary, so
    // check first that no server has written meanwhile.
    let requests = Responder::start(control, log, epoch).await?;
    unchanged_end(log, position).await?;
    let writer = log.writer().await?;
    // The former writer may have appended messages until it was fenced.
    let end = unchanged_end(log, position).await?;
    Ok(Some(Admitted {
        end,
        requests,
        writer,
    }))
}

/// Why this server must not write to a log that has this `end`. `None` if it may.
async fn objection(
    control: &Control,
    log: &impl Broker,
    end: &End,
    epoch: Option<Epoch>,
) -> Result<Option<String>> {
    if let Some((own, written)) = epoch.zip(end.epoch) {
        if own.supersedes(written) {
            return match end.position {
                Some(position) => refusal_of_successor(control, log, position).await,
                None => Ok(None),
            };
        }
        if written.supersedes(own) {
            return Ok(Some(format!(
                "The primary of epoch {} has taken the log over, and this server has only epoch {}. Make it a replica of \
                 that primary. If the whole shard was restored from a backup, delete the log",
                written.number, own.number
            )));
        }
    }

    if let Some(other) = rival(log, epoch).await? {
        control.with_fencing(|fencing| fencing.on_other_primary(end.position));
        return Ok(Some(format!(
            "Another primary writes to this log, with the replication id {other}. The changes of this server do not \
             reach it. Stop one of the two, or make it a replica of the other; datasets of their own need a \
             replication-log-name each"
        )));
    }

    let Some(position) = end.position else {
        let must_wait =
            control.with_fencing(|fencing| fencing.must_leave_empty_log(Instant::now()));
        return Ok(must_wait.then(|| EMPTY.to_owned()));
    };

    // A server that may lack changes of the log must compare its data with the log first.
    let is_in_doubt = match epoch {
        // An election says nothing about a log that another shard has written, or a server in another mode.
        Some(_) => end.epoch != epoch,
        None => {
            control.must_compare() || control.with_fencing(|fencing| fencing.is_in_doubt(position))
        }
    };
    if !is_in_doubt {
        return Ok(None);
    }
    refusal(control, log, position).await
}

/// Asks whether another primary writes to the log, and returns its replication ID. A primary that `epoch` has replaced
/// does not count.
async fn rival(log: &impl Broker, epoch: Option<Epoch>) -> Result<Option<String>> {
    let answer = log.other_primary().await?;
    Ok(answer.and_then(|answer| rival_in(&answer, epoch).map(str::to_owned)))
}

fn rival_in(answer: &str, epoch: Option<Epoch>) -> Option<&str> {
    let (id, theirs) = answer.split_once(' ').unwrap_or((answer, ""));
    let epochs = epoch.zip(Epoch::parse(theirs));
    let is_replaced = epochs.is_some_and(|(own, theirs)| own.supersedes(theirs));
    (!is_replaced).then_some(id)
}

/// The end of the log. Fails if its changes no longer end at `position`.
pub(crate) async fn unchanged_end(log: &impl Broker, position: Option<Position>) -> Result<End> {
    let end = find_end(log).await?;
    ensure!(
        end.position == position,
        "another server has written to it meanwhile"
    );
    Ok(end)
}

/// Finds the end of the log after an error, and replaces `writer` if the error has ended it.
/// `is_own` tells whether this server has written the changes up to a position.
///
/// # Errors
/// When the log is no longer that of this server.
pub(crate) async fn readmit<B: Broker>(
    client: &B::Client,
    log: &B,
    writer: &mut B::Writer,
    epoch: Option<Epoch>,
    is_own: impl Fn(Position) -> bool,
) -> Result<Attempt> {
    if B::Writer::ENDS_WITH_AN_ERROR {
        return replace_writer::<B>(client, writer, epoch, is_own).await;
    }

    // The writer has survived the error, so only the end of the log must be found again.
    let reopen = async {
        // The log may have been deleted, and only a primary creates it.
        B::open(client).await?;
        find_end(log).await
    };
    Ok(match timeout(END_TIMEOUT, reopen).await {
        Ok(end) => end.into(),
        Err(_) => Attempt::Retry(anyhow!("its servers do not answer")),
    })
}

/// Replaces `writer` if the log is still that of this server, and finds the end of the log.
///
/// [`END_TIMEOUT`] does not apply here. Each request to Kafka has its own timeout, and a successful
/// attempt may need longer in total: it waits for the answer of another primary, and for the
/// brokers to fence the old writer.
async fn replace_writer<B: Broker>(
    client: &B::Client,
    writer: &mut B::Writer,
    epoch: Option<Epoch>,
    is_own: impl Fn(Position) -> bool,
) -> Result<Attempt> {
    // A new writer would fence another primary, so check first that the log is still ours.
    let inspect = async {
        // The log may have been deleted. The former handle may then be unable to read the new one.
        let log = B::open(client).await?;
        anyhow::Ok((rival(&log, epoch).await?, find_end(&log).await?, log))
    };
    let (other_primary, end, log) = match inspect.await {
        Ok(found) => found,
        Err(error) => return Ok(Attempt::Retry(error)),
    };
    if let Some(other) = other_primary {
        bail!("another primary has taken it over, with the replication id {other}");
    }
    ensure!(
        end.position.is_some_and(is_own),
        "it no longer ends with a change of this server"
    );

    *writer = match log.writer().await {
        Ok(new_writer) => new_writer,
        Err(error) => return Ok(Attempt::Retry(error)),
    };
    Ok(find_end(&log).await.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_epoch_of_the_same_shard_is_no_rival() {
        let own = Epoch::parse("f:3@b");
        for replaced in ["id f:2@c", "id f:3@a", " f:2@a"] {
            assert_eq!(rival_in(replaced, own), None, "{replaced}");
        }
        for answer in ["id f:4@a", "id f:3@c", "id e:1@a", "id"] {
            assert_eq!(rival_in(answer, own), Some("id"), "{answer}");
        }
        assert_eq!(rival_in("id f:1@a", None), Some("id"));
    }
}
