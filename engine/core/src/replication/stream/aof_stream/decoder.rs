//! Turns the records of an AOF back into the replication stream, for a replica that resumes from disk.
//!
//! Shape: a [`StreamLoader`] rebuilds one batch at a time. The batch is passed on only when it is complete and its checksum
//! is right, or when a restart has marked it as cut short. Batches that the replica does not need are skipped undecoded.

use super::loader::StreamLoader;
use super::note::{Batch, Note};
use crate::replication::Replication;
use dovetail_aof::{AofItem, Reader};

/// Where an incremental file begins, relative to this server's stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replication) enum FileStart {
    /// The file has neither a batch nor a record yet.
    Empty,
    /// The file begins at this offset.
    At(u64),
    /// The file begins with changes that are not a part of this stream.
    Outside,
}

impl FileStart {
    /// Reads the annotations in `head`, the first bytes of a file.
    pub(in crate::replication) fn of(head: &[u8], replication: &Replication) -> Self {
        for line in head.split_inclusive(|byte| *byte == b'\n') {
            let Some(text) = line.strip_prefix(b"#") else {
                return Self::Outside;
            };
            let note = text.strip_suffix(b"\r\n").and_then(Note::parse);
            if let Some(Note::Batch(batch)) = note {
                return match replication.shared_end(batch.id) {
                    Some(_) => Self::At(batch.begin.offset),
                    None => Self::Outside,
                };
            }
        }
        Self::Empty
    }
}

/// Decodes the files of an AOF, one after the other.
#[derive(Debug)]
pub(in crate::replication) struct StreamDecoder {
    loader: StreamLoader,
    /// The batch that `loader` is rebuilding. `None` while records are skipped.
    batch: Option<Batch>,
    /// Why the stream cannot be continued.
    failure: Option<String>,
}

impl Default for StreamDecoder {
    fn default() -> Self {
        Self {
            loader: StreamLoader::with_backlog(),
            batch: None,
            failure: None,
        }
    }
}

impl StreamDecoder {
    /// Takes all complete items of `reader`, and appends the stream after `offset` to `out`, which must be empty.
    ///
    /// # Errors
    /// Why the stream cannot be continued after `out`. All later calls fail too.
    pub(in crate::replication) fn decode(
        &mut self,
        reader: &mut Reader,
        replication: &Replication,
        offset: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        if self.failure.is_none() {
            self.failure = self.decode_items(reader, replication, offset, out).err();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn decode_items(
        &mut self,
        reader: &mut Reader,
        replication: &Replication,
        offset: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let damaged = |error| format!("the backlog on disk is damaged: {error}");
        while let Some(item) = reader.next_item().map_err(damaged)? {
            let next = offset + out.len() as u64;
            match item {
                AofItem::Annotation(text) => match Note::parse(text) {
                    Some(Note::Batch(batch)) => self.begin_batch(batch, replication, next)?,
                    _ if self.batch.is_some() => self.loader.add_annotation(text),
                    _ => {}
                },
                AofItem::Command { args, start, end } if self.batch.is_some() => {
                    self.loader.add_record(&args, end - start);
                }
                _ => {}
            }

            if let Some(batch) = self.batch
                && let Some(rebuilt) = self.loader.completed_backlog()
            {
                // After a failover, the end of an earlier primary's batch may not be a part of this stream.
                let shared_end = replication.shared_end(batch.id).unwrap_or(0);
                let end = rebuilt.end().min(shared_end);
                if end > next {
                    rebuilt.copy(next..end, out);
                }
                self.batch = None;
            }
        }
        Ok(())
    }

    /// Begins to rebuild `batch` if it has the stream at offset `next`.
    fn begin_batch(
        &mut self,
        batch: Batch,
        replication: &Replication,
        next: u64,
    ) -> Result<(), String> {
        if self.batch.is_some() {
            return Err("the backlog on disk has a damaged batch".to_owned());
        }
        let shared_end = replication.shared_end(batch.id).unwrap_or(0);
        if batch.end.min(shared_end) <= next {
            return Ok(());
        }
        if batch.begin.offset > next {
            let begin = batch.begin.offset;
            return Err(format!(
                "the backlog on disk has nothing from there to {begin}"
            ));
        }

        self.batch = Some(batch);
        self.loader.begin_batch(Batch {
            kept_from: next,
            ..batch
        });
        Ok(())
    }
}
