//! Writes the reply of FT.SEARCH. Its rows go to a buffer of their own, because there may be too many for one turn.

use super::columns::{self, Columns};
use super::options::Extras;
use super::ranking::Row;
use crate::catalog::{Claim, Index};
use crate::expression::Value;
use crate::matching::{Results, Search, end_row, named};
use dovetail_base::DbIndex;
use dovetail_base::double::DoubleText;
use dovetail_context::cold::with_value;
use dovetail_context::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_resp::{Protocol, Reply, ReplyBuf};

/// A reply that is being written.
pub(super) struct Page {
    columns: Columns,
    extras: Extras,
    protocol: Protocol,
    rows: ReplyBuf,
    /// The memory of the whole search.
    pub(super) claim: Claim,
    /// On a shard: the row that is being written, which then becomes a string in `rows`.
    wrapped: Option<ReplyBuf>,
    shown: usize,
    /// Hits that have expired, or were removed or changed after they were found.
    left_out: u64,
}

impl Page {
    /// A page without rows that will become a part of the reply.
    /// If it is for the client of a coordinator, it has the protocol `of_client`.
    pub(super) fn new(
        columns: Columns,
        extras: Extras,
        of_client: Option<Protocol>,
        ctx: &Ctx<'_>,
    ) -> Self {
        let reply = &ctx.reply;
        let limited = || {
            let mut buf = ReplyBuf::new();
            buf.limit(reply.buf.most().max(1));
            buf
        };
        Self {
            columns,
            extras,
            protocol: of_client.unwrap_or(reply.protocol),
            wrapped: of_client.map(|_| limited()),
            rows: limited(),
            claim: Claim::new(ctx),
            shown: 0,
            left_out: 0,
        }
    }

    /// What the page shows of each document.
    pub(super) const fn columns(&self) -> &Columns {
        &self.columns
    }

    /// Adds a row if it is still a hit. Returns the steps that this has cost.
    pub(super) fn add(
        &mut self,
        row: &Row,
        index: &Index,
        keyspace: &Keyspace,
        search: &mut Search,
    ) -> Result<u64, CmdError> {
        let reads_values = self.columns.reads_values();
        let document = row.document(index);
        let document = document
            .filter(|it| it.sequence == row.sequence || search.still_matches(index, row.doc));
        let entry = document
            .as_ref()
            .and_then(|it| entry_of(keyspace, it.key, reads_values));
        let (Some(document), Some(entry)) = (document, entry) else {
            self.left_out += 1;
            return Ok(columns::LOAD);
        };
        let (before, parts) = (self.rows.len(), self.parts());
        let mut steps = if reads_values {
            columns::cost(entry)
        } else {
            columns::LOAD
        };
        let reply = &mut Reply {
            buf: self.wrapped.as_mut().unwrap_or(&mut self.rows),
            protocol: self.protocol,
        };
        if reply.is_resp3() {
            reply.map(parts + 1);
        }
        named("id", reply).bulk(document.key);
        if self.extras.explains_scores {
            named("score", reply).array(2);
            reply.double(row.score);
            search.explain_score(index, row.doc, reply);
        } else if self.extras.has_scores {
            named("score", reply).double(row.score);
        }
        if self.extras.has_payloads {
            named("payload", reply).bulk_or_null(document.payload);
        }
        let found = (row.doc, &row.distances[..]);
        if self.extras.has_sort_keys {
            let value = self
                .columns
                .sort_value(index, keyspace, found, &mut steps)?;
            named("sortkey", reply).bulk_or_null(value.and_then(sort_key));
        }
        if self.columns.has_content() {
            let mut write = |entry: Entry<'_>| {
                let reply = named("extra_attributes", reply);
                self.columns
                    .reply((index, search.query()), entry, found, reply);
            };
            match reads_values {
                true => with_value(keyspace, entry, write)?,
                false => write(entry),
            }
        }
        if reply.is_resp3() {
            named("values", reply).array(0);
        }
        self.end(document.key, row)?;
        Ok(steps + self.columns.writing(self.rows.len().saturating_sub(before)))
    }

    /// Ends the row of `key`.
    fn end(&mut self, key: &[u8], row: &Row) -> Outcome {
        if let Some(wrapped) = &mut self.wrapped {
            end_row(wrapped, &mut self.claim)?;
            let mut reply = Reply {
                buf: &mut self.rows,
                protocol: Protocol::Resp2,
            };
            for string in [key, &row.places(), &wrapped.to_vec()] {
                reply.bulk(string);
            }
            wrapped.clear(usize::MAX);
            wrapped.limit(self.rows.most());
        }
        self.shown += 1;
        end_row(&mut self.rows, &mut self.claim)
    }

    /// Writes the answer of a shard; see [`super::merge`].
    pub(super) fn answer(&mut self, search: &Search, reply: &mut Reply<'_>) {
        reply.array(3 + 3 * self.shown);
        reply.unsigned(search.hits() - self.left_out);
        match &search.query().knn {
            Some(knn) => reply.count(knn.count),
            None => reply.integer(-1),
        }
        reply.count(self.parts());
        reply.buf.append(&mut self.rows);
    }

    /// The number of elements that a row has in RESP2.
    fn parts(&self) -> usize {
        let Extras {
            has_scores,
            has_payloads,
            has_sort_keys,
            ..
        } = self.extras;
        let parts = [
            true,
            has_scores,
            has_payloads,
            has_sort_keys,
            self.columns.has_content(),
        ];
        parts.into_iter().map(usize::from).sum()
    }

    /// Writes the whole reply of a search with so many `hits`. See [`Results::reply`].
    pub(super) fn finish(&mut self, hits: u64, is_profiled: bool, reply: &mut Reply<'_>) {
        let (total, rows, width) = (hits - self.left_out, self.shown, self.parts());
        Results {
            total,
            buf: &mut self.rows,
            rows,
            width,
        }
        .reply(is_profiled, reply);
    }
}

/// The key of a document, unless it has expired. It counts as used if its value `is_read`.
fn entry_of<'k>(keyspace: &'k Keyspace, key: &[u8], is_read: bool) -> Option<Entry<'k>> {
    let (db, key) = (keyspace.peek_db(DbIndex(0)), keyspace.key(key));
    match is_read {
        true => db.read(&key),
        false => db.peek(&key),
    }
}

/// A value as WITHSORTKEYS shows it: behind a mark of its type.
fn sort_key(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::Number(number) => Some([b"#", DoubleText::long(number).as_bytes()].concat()),
        Value::Text(text) => Some([b"$", &text[..]].concat()),
        _ => None,
    }
}
