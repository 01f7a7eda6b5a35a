//! What an [`Upstream`](super::Upstream) answers to the replication handshake of a server that follows it.
//!
//! The server sends `PING`, perhaps `AUTH`, several `REPLCONF`, `INFO`, and in a cluster `CLUSTER MYID`. Once all are
//! answered, it sends `PSYNC`. After that, it sends only acknowledgements and newlines, which a link can discard.
//!
//! ```
//! use dovetail_seam::replication::handshake;
//!
//! let mut input = b"*1\r\n$4\r\nPING\r\n*3\r\n$5\r\nPSYNC\r\n$1\r\n?\r\n$2\r\n-1\r\n".to_vec();
//! let mut output = Vec::new();
//! let request = handshake::answer(&mut input, &mut output)?;
//! assert_eq!(request, Some(handshake::SyncRequest { position: None }));
//!
//! output.extend(handshake::refusal("The log is empty"));
//! assert_eq!(output, b"+PONG\r\n-NOMASTERLINK The log is empty\r\n");
//! # Ok::<(), std::io::Error>(())
//! ```

use super::Position;
use dovetail_aof::{AofItem, Reader};
use dovetail_base::number::parse_u64;
use dovetail_resp::Args;
use std::fmt::Display;
use std::io;

/// A follower's `PSYNC`. The answer is a [`partial_resync`], a [`full_resync`] or a [`refusal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncRequest {
    /// The position of the follower's data. `None` if it asks for a snapshot.
    pub position: Option<Position>,
}

/// Takes the complete requests out of `input`, and adds their answers to `output`. Returns the `PSYNC` once it has come.
///
/// # Errors
/// If `input` is not RESP.
pub fn answer(input: &mut Vec<u8>, output: &mut Vec<u8>) -> io::Result<Option<SyncRequest>> {
    let mut reader = Reader::for_stream(0);
    reader.push(input);

    let mut request = None;
    while request.is_none()
        && let Some(item) = reader.next_item().map_err(io::Error::other)?
    {
        let AofItem::Command { args, .. } = item else {
            continue;
        };
        match &args.get(0).to_ascii_uppercase()[..] {
            b"PING" => output.extend_from_slice(b"+PONG\r\n"),
            b"PSYNC" => {
                let position = position_in(&args);
                request = Some(SyncRequest { position });
            }
            // From this answer to INFO, the follower learns that a link does not describe its data.
            _ => output.extend_from_slice(b"+OK\r\n"),
        }
    }

    input.drain(..usize::try_from(reader.offset()).map_err(io::Error::other)?);
    Ok(request)
}

fn position_in(psync: &Args<'_>) -> Option<Position> {
    Some(Position {
        id: str::from_utf8(psync.try_get(1)?).ok()?.to_owned(),
        // PSYNC names the next byte that the follower wants, and counts from 1.
        offset: parse_u64(psync.try_get(2)?)?.checked_sub(1)?,
    })
}

/// The answer that the changes after the requested position follow, under the replication ID `id`.
#[must_use]
pub fn partial_resync(id: impl Display) -> Vec<u8> {
    format!("+CONTINUE {id}\r\n").into_bytes()
}

/// The answer that a snapshot of `len` bytes follows, and then the changes after its position, `id` and `offset`.
#[must_use]
pub fn full_resync(id: impl Display, offset: u64, len: u64) -> Vec<u8> {
    format!("+FULLRESYNC {id} {offset}\r\n${len}\r\n").into_bytes()
}

/// The answer that makes the follower log `why`, keep its data, and ask again later. `why` is one line.
#[must_use]
pub fn refusal(why: &str) -> Vec<u8> {
    format!("-NOMASTERLINK {why}\r\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_aof::write::command;

    #[test]
    fn requests_are_answered_once_however_they_arrive() {
        let mut requests = Vec::new();
        command(&mut requests, ["ping"]);
        command(&mut requests, ["INFO"]);
        command(&mut requests, ["PSYNC", "id", "8"]);
        let position = Some(Position {
            id: "id".to_owned(),
            offset: 7,
        });

        for len in [1, 5, 13, 14, 15, requests.len()] {
            let (mut input, mut output, mut found) = (Vec::new(), Vec::new(), Vec::new());
            for chunk in requests.chunks(len) {
                input.extend_from_slice(chunk);
                let request = answer(&mut input, &mut output).unwrap();
                found.extend(request.map(|request| request.position));
            }
            assert_eq!(output, b"+PONG\r\n+OK\r\n", "{len}");
            assert_eq!(found, std::slice::from_ref(&position), "{len}");
            assert!(input.is_empty(), "{len}");
        }
    }
}
