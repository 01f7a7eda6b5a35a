//! Snapshots in Kafka: pieces in a topic of their own, which have the same key.
//!
//! Shape: the name of a snapshot ends with the offset of its first piece and with its length, as in `NAME.rdb:17:90210`.

use crate::client::{Client, Reader, TIMEOUT, Topic, header};
use anyhow::{Context as _, Result, ensure};
use dovetail_log::{Pieces, StoredSnapshot};
use futures_util::stream;
use rdkafka::Message as _;
use rdkafka::message::OwnedMessage;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::timeout;

/// The length of a piece, if the topic accepts it. Brokers refuse records of more than 1 MB by default.
const PIECE_BYTES: u64 = 512 << 10;
/// The header with the position of a piece's first byte in the snapshot.
const PIECE_AT: &str = "Dovetail-Piece";

/// Writes `content` to the topic in pieces. The name of the result is `NAME:OFFSET:BYTES`, with the
/// offset of the first piece.
pub(crate) async fn put(
    client: &Client,
    name: &str,
    mut content: impl AsyncRead + Unpin,
) -> Result<StoredSnapshot> {
    let key = format!("{name}:{}", client.new_key());
    let piece_bytes = client.message_limit().await.fit(PIECE_BYTES)?;
    let mut first = None;
    let mut bytes = 0;
    loop {
        let mut piece = Vec::new();
        let len = (&mut content)
            .take(piece_bytes)
            .read_to_end(&mut piece)
            .await?;
        if len == 0 {
            let first = first.context("the snapshot is empty")?;
            let name = format!("{name}:{first}:{bytes}");
            return Ok(StoredSnapshot { name, bytes });
        }

        let position = bytes.to_string();
        let offset = client
            .write(
                Topic::Snapshots,
                key.as_bytes(),
                (PIECE_AT, &position),
                &piece,
            )
            .await?;
        first.get_or_insert(offset);
        bytes += piece.len() as u64;
    }
}

/// The offset of the first piece, and the length.
fn locate(name: &str) -> Option<(i64, u64)> {
    let (rest, bytes) = name.rsplit_once(':')?;
    Some((rest.rsplit_once(':')?.1.parse().ok()?, bytes.parse().ok()?))
}

pub(crate) fn offset(name: &str) -> i64 {
    locate(name).map_or(0, |(offset, _)| offset)
}

pub(crate) fn bytes(name: &str) -> u64 {
    locate(name).map_or(0, |(_, bytes)| bytes)
}

/// When the first piece of a snapshot was written. `None` if it is no longer in the topic.
pub(crate) async fn time(client: &Client, name: &str) -> Result<Option<SystemTime>> {
    let offsets = client.offsets(Topic::Snapshots).await?;
    if !offsets.contains(&offset(name)) {
        return Ok(None);
    }
    // A piece is too large to read it each time.
    if let Some((known, time)) = &*client.snapshot_time.borrow()
        && known == name
    {
        return Ok(Some(*time));
    }

    let Some(record) = first_piece(client, name).await? else {
        return Ok(None);
    };
    let time = match record.timestamp().to_millis() {
        Some(millis) => SystemTime::UNIX_EPOCH + Duration::from_millis(millis.unsigned_abs()),
        None => SystemTime::now(),
    };
    client.snapshot_time.replace(Some((name.to_owned(), time)));
    Ok(Some(time))
}

async fn first_piece(client: &Client, name: &str) -> Result<Option<OwnedMessage>> {
    let first = offset(name);
    if !client.offsets(Topic::Snapshots).await?.contains(&first) {
        return Ok(None);
    }

    let record = client.read(Topic::Snapshots, first).await?;
    // If the topic was deleted and created again, another snapshot may lie at this offset.
    Ok(record.filter(|record| {
        header(record, PIECE_AT) == Some("0") && record_key(record).starts_with(prefix(name))
    }))
}

/// Returns the length and the pieces of a snapshot. `None` if its first piece is no longer in the topic.
pub(crate) async fn get(client: &Client, name: &str) -> Result<Option<(u64, Pieces)>> {
    let (first, bytes) = locate(name).context("its name has no offset")?;
    let Some(record) = first_piece(client, name).await? else {
        return Ok(None);
    };

    let download = Download {
        reader: client.reader(Topic::Snapshots, first)?,
        key: record_key(&record).to_owned(),
        at: 0,
    };
    let pieces = stream::try_unfold(download, move |mut download| async move {
        if download.at >= bytes {
            return Ok(None);
        }
        Ok(Some((download.next_piece().await?, download)))
    });
    Ok(Some((bytes, Box::pin(pieces))))
}

/// The name of a snapshot without its offset and length. The key of its pieces begins with it.
fn prefix(name: &str) -> &[u8] {
    name.split(':').next().unwrap_or(name).as_bytes()
}

fn record_key(record: &OwnedMessage) -> &[u8] {
    record.key().unwrap_or_default()
}

struct Download {
    reader: Reader,
    key: Vec<u8>,
    /// The bytes that were read so far.
    at: u64,
}

impl Download {
    /// Skips the pieces of other snapshots, and those that the topic has twice.
    async fn next_piece(&mut self) -> Result<Vec<u8>> {
        loop {
            let record = timeout(TIMEOUT, self.reader.next()).await;
            let record = record.context("its next piece does not arrive")??;
            let at = header(&record, PIECE_AT).and_then(|at| at.parse::<u64>().ok());
            let Some(at) = at.filter(|at| *at >= self.at && record_key(&record) == self.key) else {
                continue;
            };
            ensure!(at == self.at, "a piece is missing");
            let piece = record.payload().unwrap_or_default().to_vec();
            self.at += piece.len() as u64;
            return Ok(piece);
        }
    }
}
