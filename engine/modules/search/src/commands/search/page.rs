//! Writes the reply of FT.SEARCH. Its rows go to a buffer of their own, because there may be too many for one time
//! slice.

use super::columns::{Columns, Found};
use super::options::Extras;
use super::ranking::Row;
use crate::budget::RowBudget;
use crate::catalog::{Access, Claim, Data, Index, KEY_STEPS, Source};
use crate::expression::Value;
use crate::matching::{Rows, Search, named};
use dovetail_base::double::DoubleText;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_resp::{Protocol, Reply};

/// A reply that is being written.
pub(in super::super) struct Page {
    pub(super) columns: Columns,
    extras: Extras,
    protocol: Protocol,
    rows: Rows,
    /// The memory of the whole search.
    pub(super) claim: Claim,
    /// On a shard: the row that is being written, which then becomes a string in `rows`.
    wrapped: Option<Rows>,
    /// Hits whose keys had expired.
    left_out: u64,
}

impl Page {
    /// An empty page. A shard that works for a coordinator gets `of_client`, the protocol of the coordinator's client.
    pub(super) fn new(
        columns: Columns,
        extras: Extras,
        of_client: Option<Protocol>,
        ctx: &Ctx<'_>,
    ) -> Self {
        let mut rows = Rows::new(&ctx.reply);
        rows.is_expanded = columns.is_expanded;
        Self {
            columns,
            extras,
            protocol: of_client.unwrap_or(ctx.reply.protocol),
            wrapped: of_client.map(|_| Rows::new(&ctx.reply)),
            rows,
            claim: Claim::new(ctx),
            left_out: 0,
        }
    }

    /// Adds a row, unless its key had expired. Returns the steps that this has cost.
    pub(super) fn add(
        &mut self,
        row: &Row,
        index: &Index,
        keyspace: &Keyspace,
        search: &mut Search,
    ) -> Result<u64, CmdError> {
        let view = search.shared_view();

        let before = self.rows.buf.len();
        let mut steps = 0;
        let data = Data {
            view: &view,
            index,
            keyspace,
        };
        let mut sort_value = None;
        if self.extras.has_sort_keys {
            let found = Found {
                doc: row.doc,
                distances: &row.distances,
            };
            sort_value = self.columns.sort_value(data, found, &mut steps)?;
        }

        let reads_values = self.columns.reads_values();
        let budget = self.columns.budget();
        // If hashes may have pages on disk, name the fields of the reply, so only these are read.
        let paths = keyspace.tier().filter(|tier| tier.has_pages());
        let paths = paths.and_then(|_| self.columns.paths(index.schema()));
        let write = |source: Option<Source<'_>>| {
            self.write(row, index, search, source, sort_value, &budget)
        };
        let written = if reads_values {
            data.read(
                row.doc,
                Access::Touch,
                &budget,
                &mut steps,
                || paths,
                |source| write(Some(source)),
            )?
        } else {
            steps += KEY_STEPS;
            if view.is_alive(index, keyspace, row.doc) {
                Some(write(None))
            } else {
                None
            }
        };

        match written {
            Some(write_steps) => steps += write_steps?,
            None => self.left_out += 1,
        }
        let bytes = self.rows.buf.len().saturating_sub(before) as u64;
        Ok(steps + budget.steps() + bytes / 8)
    }

    /// Writes a row. `source` is the value of its key, if the content needs it. Returns the steps for explaining
    /// its score.
    fn write(
        &mut self,
        row: &Row,
        index: &Index,
        search: &mut Search,
        source: Option<Source<'_>>,
        sort_value: Option<Value>,
        budget: &RowBudget,
    ) -> Result<u64, CmdError> {
        let document = index.document(row.doc).expect("a view keeps its documents");
        let parts = self.parts_per_document();
        let mut steps = 0;
        let reply = &mut Reply {
            buf: &mut self.wrapped.as_mut().unwrap_or(&mut self.rows).buf,
            protocol: self.protocol,
        };

        if reply.is_resp3() {
            reply.map(parts + 1);
        }
        named("id", reply).bulk(document.key);
        if self.extras.explains_scores {
            named("score", reply).array(2);
            reply.double(row.score);
            search.explain_score(index, row.doc, &mut steps, reply)?;
        } else if self.extras.has_scores {
            named("score", reply).double(row.score);
        }
        if self.extras.has_payloads {
            named("payload", reply).bulk_or_null(document.payload);
        }
        if self.extras.has_sort_keys {
            named("sortkey", reply).bulk_or_null(sort_value.and_then(sort_key));
        }

        if self.columns.has_content() {
            let found = Found {
                doc: row.doc,
                distances: &row.distances,
            };
            let reply = named("extra_attributes", reply);
            let written = self
                .columns
                .reply(index, search.query(), source, found, budget, reply);
            written.map_err(CmdError::text)?;
        }
        if reply.is_resp3() {
            named("values", reply).array(0);
        }
        self.end(document.key, row)?;
        Ok(steps)
    }

    /// Ends the row of `key`.
    fn end(&mut self, key: &[u8], row: &Row) -> Outcome {
        if let Some(wrapped) = &mut self.wrapped {
            wrapped.end_row(&mut self.claim)?;
            let mut reply = Reply {
                buf: &mut self.rows.buf,
                protocol: Protocol::Resp2,
            };
            for string in [key, &row.order_keys(), &wrapped.buf.to_vec()] {
                reply.bulk(string);
            }
            wrapped.buf.clear(usize::MAX);
            wrapped.buf.limit(self.rows.buf.most());
        }
        self.rows.end_row(&mut self.claim)
    }

    /// Writes the answer of a shard; see [`super::merge`].
    pub(super) fn answer(&mut self, search: &Search, reply: &mut Reply<'_>) {
        reply.array(3 + 3 * self.rows.len + usize::from(search.is_capped()));
        reply.unsigned(search.hits() - self.left_out);
        match &search.query().knn {
            Some(knn) => reply.count(knn.count),
            None => reply.integer(-1),
        }
        reply.count(self.parts_per_document());
        reply.buf.append(&mut self.rows.buf);
        if search.is_capped() {
            reply.integer(1);
        }
    }

    /// The number of elements that a row has in RESP2.
    fn parts_per_document(&self) -> usize {
        let extras = self.extras;
        let extras = [extras.has_scores, extras.has_payloads, extras.has_sort_keys];
        1 + extras.map(usize::from).iter().sum::<usize>() + usize::from(self.columns.has_content())
    }

    /// Writes the whole reply of a `search` that is done. See [`Rows::reply`].
    pub(in super::super) fn finish(&mut self, search: &Search, reply: &mut Reply<'_>) {
        self.rows.is_capped = search.is_capped();
        let total = search.hits() - self.left_out;
        let width = self.parts_per_document();
        self.rows.reply(total, width, reply);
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
