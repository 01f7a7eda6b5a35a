//! The entries of a reply to a query by label: names, labels and notes, in both protocols.

use super::super::arguments::{Argv, after, error, position};
use super::super::filter::Match;
use super::super::options::{Syntax, Values, count_names};
use crate::labels::Labels;
use dovetail_command::budget::Budget;
use dovetail_command::{CmdError, Outcome};
use dovetail_resp::Reply;

/// The options with which a request chooses the labels of the reply.
pub(super) const LABEL_OPTIONS: [Syntax; 2] = [
    ("WITHLABELS", Values::Exactly(0)),
    ("SELECTED_LABELS", Values::Names),
];

/// The maximum number of names after SELECTED_LABELS, as in Redis. Each is compared with all labels of each series.
const SELECTED_LABELS_MAX: usize = 50;

/// The labels that a reply shows for each series.
#[derive(Clone, Copy, Debug)]
pub(super) enum LabelSelection<'w> {
    All,
    /// The labels with these names, whether the series has them or not.
    Selected(Argv<'w>),
}

impl<'w> LabelSelection<'w> {
    pub(super) fn parse(options: Argv<'w>) -> Result<Self, CmdError> {
        let shows_all = position(options, "WITHLABELS").is_some();
        let rest = match after(options, "SELECTED_LABELS") {
            None if shows_all => return Ok(Self::All),
            None => return Ok(Self::Selected(&[])),
            Some(rest) => rest,
        };
        match count_names(rest) {
            0 => Err(error("SELECT_LABELS should have at least 1 parameter")),
            len if len > SELECTED_LABELS_MAX => Err(error("reached max size for SELECT_LABELS")),
            _ if shows_all => Err(error("cannot accept WITHLABELS and SELECT_LABELS together")),
            len => Ok(Self::Selected(&rest[..len])),
        }
    }

    /// Takes from `budget` what the selected labels cost: each name is looked for and written once for each series.
    pub(super) fn charge(self, matches: &[Match<'_>], budget: &Budget) -> Outcome {
        let Self::Selected(names @ [_, ..]) = self else {
            return Ok(());
        };
        let name_bytes: usize = names.iter().map(|name| name.len()).sum();
        for (_, series) in matches {
            let longest = series.labels.iter().map(|label| label.1.len()).max();
            let values = names.len() * longest.unwrap_or(0);
            budget.reserve((name_bytes + values) as u64)?;
            budget.spend((names.len() * series.labels.len()) as u64)?;
        }
        Ok(())
    }

    pub(super) fn reply(self, reply: &mut Reply<'_>, labels: &Labels) {
        let Self::Selected(names) = self else {
            reply_labels(reply, labels);
            return;
        };
        begin_pairs(reply, names.len());
        for name in names {
            let exact = labels.iter().find(|label| label.0 == *name);
            let found = exact.or_else(|| {
                labels
                    .iter()
                    .find(|label| label.0.eq_ignore_ascii_case(name))
            });
            begin_pair(reply, found.map_or(name, |label| label.0), 1);
            reply.bulk_or_null(found.map(|label| label.1));
        }
    }
}

/// Begins a map in RESP3, and an array of arrays in RESP2.
pub(in super::super) fn begin_pairs(reply: &mut Reply<'_>, len: usize) {
    if reply.is_resp3() {
        reply.map(len)
    } else {
        reply.array(len)
    }
}

/// Writes the `name` of an entry after [`begin_pairs`]. In RESP2 it begins an array that has `values` more elements.
pub(in super::super) fn begin_pair(reply: &mut Reply<'_>, name: &[u8], values: usize) {
    if !reply.is_resp3() {
        reply.array(1 + values);
    }
    reply.bulk(name);
}

pub(in super::super) fn reply_labels(reply: &mut Reply<'_>, labels: &Labels) {
    begin_pairs(reply, labels.len());
    for (name, value) in labels.iter() {
        begin_pair(reply, name, 1);
        reply.bulk(value);
    }
}

/// Begins the entry of a series or a group. Its labels and its samples follow; between them, in RESP3 only, come
/// `notes` maps.
pub(super) fn begin_entry(reply: &mut Reply<'_>, name: &[u8], notes: usize) {
    begin_pair(reply, name, 2);
    if reply.is_resp3() {
        reply.array(2 + notes);
    }
}

/// Writes a map with the single entry `name`, whose value is the array `values`. Writes nothing in RESP2.
pub(super) fn reply_note(reply: &mut Reply<'_>, name: &str, values: &[&[u8]]) {
    if reply.is_resp3() {
        reply.map(1);
        reply.field(name).bulks(values);
    }
}
