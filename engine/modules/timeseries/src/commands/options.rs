//! Checks that each argument of a request belongs to an option.
//!
//! The parsers find an option by searching for its keyword, as Redis does, so that commands from an AOF or a primary have the
//! effect that they had there. Such a search overlooks a misspelled option, and takes a label for an option. A client's
//! request is therefore checked here.

use super::arguments::{Argv, parse_time};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx};
use dovetail_resp::Args;

/// A keyword in capitals, and the arguments that follow it.
pub(super) type Syntax = (&'static str, Values);

/// The arguments that follow a keyword.
#[derive(Clone, Copy, Debug)]
pub(super) enum Values {
    Exactly(usize),
    Timestamps,
    /// The names of labels.
    Names,
    /// Pairs of a name and a value.
    Labels,
}

/// The options that describe a series.
const SETTINGS: [Syntax; 8] = [
    ("LABELS", Values::Labels),
    ("RETENTION", Values::Exactly(1)),
    ("CHUNK_SIZE", Values::Exactly(1)),
    ("ENCODING", Values::Exactly(1)),
    ("COMPRESSED", Values::Exactly(0)),
    ("UNCOMPRESSED", Values::Exactly(0)),
    ("DUPLICATE_POLICY", Values::Exactly(1)),
    ("IGNORE", Values::Exactly(2)),
];

/// The options of a range, except for AGGREGATION.
const RANGE: [Syntax; 7] = [
    ("LATEST", Values::Exactly(0)),
    ("FILTER_BY_TS", Values::Timestamps),
    ("FILTER_BY_VALUE", Values::Exactly(2)),
    ("COUNT", Values::Exactly(1)),
    ("ALIGN", Values::Exactly(1)),
    ("BUCKETTIMESTAMP", Values::Exactly(1)),
    ("EMPTY", Values::Exactly(0)),
];

/// The keywords that end the list of SELECTED_LABELS in any case. LATEST ends it only in capitals.
const AFTER_NAMES: [&str; 7] = [
    "EXCLUDEEMPTY",
    "WITHLABELS",
    "COUNT",
    "ALIGN",
    "AGGREGATION",
    "FILTER_BY_TS",
    "FILTER_BY_VALUE",
];

/// The options of a request, each with its keyword and its values.
#[derive(Debug)]
pub(super) struct Checked<'a, 'w>(Vec<&'a [&'w [u8]]>);

impl<'a, 'w> Checked<'a, 'w> {
    /// Splits `argv` into options. Fails for an unknown one, and for one that is repeated with other values. Missing values are
    /// left to the parsers, which have the errors of Redis for them.
    pub(super) fn of(argv: &'a [&'w [u8]], known: &[&[Syntax]]) -> Result<Self, CmdError> {
        let mut options: Vec<&[&[u8]]> = Vec::new();
        let mut rest = argv;
        while let [word, later @ ..] = rest {
            let Some((keyword, values)) = find(known, word) else {
                return Err(CmdError::quoting("ERR TSDB: unknown argument '", word, "'"));
            };
            let len = match values {
                Values::Exactly(len) => len.min(later.len()),
                Values::Timestamps => later.iter().map_while(|arg| parse_time(arg)).count(),
                Values::Names => count_names(later),
                Values::Labels => count_labels(later, known, &options)?,
            };

            let option;
            (option, rest) = rest.split_at(1 + len);
            match options.iter().find(|earlier| is(earlier[0], keyword)) {
                None => options.push(option),
                // Jedis sends DUPLICATE_POLICY twice.
                Some(earlier) if earlier[1..] == option[1..] => {}
                Some(_) => {
                    return Err(CmdError::text(format!(
                        "ERR TSDB: {keyword} is given twice, with different values"
                    )));
                }
            }
        }
        Ok(Self(options))
    }

    /// Checks the arguments after the two timestamps of a range. AGGREGATION takes `lists` lists of aggregators, and `own` are
    /// further options of the command.
    pub(super) fn of_range(
        argv: &'a [&'w [u8]],
        lists: usize,
        own: &[Syntax],
    ) -> Result<Self, CmdError> {
        let aggregation = [("AGGREGATION", Values::Exactly(lists + 1))];
        Self::of(argv, &[&RANGE, &aggregation, own])
    }

    pub(super) fn has(&self, keyword: &str) -> bool {
        self.0.iter().any(|option| is(option[0], keyword))
    }
}

/// The arguments from the index `from` on, which are the settings of a series and the command's `own` options. In the result for
/// a client, LABELS comes last, and the search for a keyword that takes a value does not reach the labels.
pub(super) fn of_write<'w>(
    ctx: &Ctx<'_>,
    args: &Args<'w>,
    from: usize,
    own: &[Syntax],
) -> Result<Vec<&'w [u8]>, CmdError> {
    let argv: Vec<_> = args.iter_from(from).collect();
    if argv.is_empty() || ctx.replays_records() {
        return Ok(argv);
    }
    let Checked(mut options) = Checked::of(&argv, &[&SETTINGS, own])?;
    options.sort_by_key(|option| is(option[0], "LABELS"));
    Ok(options.concat())
}

fn find(known: &[&[Syntax]], word: &[u8]) -> Option<Syntax> {
    let mut all = known.iter().copied().flatten();
    all.find(|(keyword, _)| is(word, keyword)).copied()
}

/// The number of names at the beginning of `argv`, which follows SELECTED_LABELS.
pub(super) fn count_names(argv: Argv<'_>) -> usize {
    let is_keyword =
        |arg: &[u8]| arg == b"LATEST" || AFTER_NAMES.iter().any(|keyword| is(arg, keyword));
    argv.iter().take_while(|arg| !is_keyword(arg)).count()
}

/// The number of names and values at the beginning of `argv`, which follows LABELS. A keyword in capitals in place of a name ends
/// them, because redis-py and node-redis send options after the labels.
fn count_labels(
    argv: Argv<'_>,
    known: &[&[Syntax]],
    earlier: &[&[&[u8]]],
) -> Result<usize, CmdError> {
    // The search for a keyword stops at its first occurrence, so that of an earlier option is an ordinary text.
    let is_given = |keyword: &str| earlier.iter().any(|option| is(option[0], keyword));
    let find_new = |word: &[u8]| find(known, word).filter(|(keyword, _)| !is_given(keyword));

    let is_option = |word: &[u8]| find_new(word).is_some_and(|(name, _)| name.as_bytes() == word);
    let end = argv.iter().step_by(2).position(|name| is_option(name));
    let labels = &argv[..end.map_or(argv.len(), |pairs| 2 * pairs)];

    // Redis, and a server that replays the command, would take such a text for the option.
    let is_reserved = |text: &[u8]| matches!(find_new(text), Some((_, Values::Exactly(1..))));
    if let Some(text) = labels.iter().find(|text| is_reserved(text)) {
        let advice = "' is an option, not a label; put it before LABELS, or rename the label";
        return Err(CmdError::quoting("ERR TSDB: '", text, advice));
    }
    if let [name] = labels.as_chunks::<2>().1 {
        return Err(CmdError::quoting(
            "ERR TSDB: the label '",
            name,
            "' has no value",
        ));
    }
    Ok(labels.len())
}
