//! Reads the words of FT.AGGREGATE after the query.

use super::reducers::Function;
use crate::expression::Expression;
use crate::matching;
use dovetail_base::Micros;
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_context::options::{Options, is};
use dovetail_resp::Args;
use std::ops::RangeInclusive;

/// The most steps of a request, reducers of a step, and words of a list.
const ITEMS_MAX: usize = 1024;
const SORT_KEYS_MAX: usize = 8;
const SAMPLE_MAX: usize = 1000;
/// The default of `MAXIDLE`, and its limit.
const IDLE_MAX: Micros = Micros::from_secs(300);

const NO_ARGUMENT: &str = "Expected an argument, but none provided";
const WRONG_TYPE: &str = "Could not convert argument to expected type";

/// A step as it is written. Names of properties have no `@`.
pub(super) enum Step<'a> {
    LoadAll,
    /// Paths with their names.
    Load(Vec<(&'a [u8], &'a [u8])>),
    Apply(Expression, &'a [u8]),
    Filter(Expression),
    Arrange(Arrange<'a>),
    Group(Vec<&'a [u8]>, Vec<Reduce<'a>>),
}

/// `SORTBY` and `LIMIT`. As in Redis, all of them between two groupings are one step, in the place of the first.
#[derive(Default)]
pub(super) struct Arrange<'a> {
    /// Properties, each with whether it is `DESC`.
    pub(super) keys: Option<Vec<(&'a [u8], bool)>>,
    pub(super) offset: usize,
    pub(super) count: Option<usize>,
}

/// `REDUCE`.
pub(super) struct Reduce<'a> {
    pub(super) function: Function,
    pub(super) of: Option<&'a [u8]>,
    pub(super) by: Option<&'a [u8]>,
    pub(super) name: Vec<u8>,
}

/// `WITHCURSOR`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Paging {
    /// The rows of one read.
    pub(crate) count: usize,
    pub(crate) idle: Micros,
}

/// What FT.AGGREGATE asks for.
#[derive(Default)]
pub(crate) struct Request<'a> {
    pub(crate) paging: Option<Paging>,
    pub(super) query: &'a [u8],
    pub(super) matching: matching::Request<'a>,
    pub(super) steps: Vec<Step<'a>>,
    pub(super) adds_scores: bool,
    /// `WITHCOUNT`.
    pub(super) counts_all: bool,
}

/// The error for the arguments of `keyword`.
fn bad(keyword: &str, why: &str) -> String {
    format!("Bad arguments for {keyword}: {why}")
}

/// The error for a word that has no meaning.
fn unknown(word: &[u8], position: usize, place: &str) -> String {
    let word = String::from_utf8_lossy(word);
    format!("Unknown argument `{word}` at position {position} for {place}")
}

/// A number that is not negative.
fn natural(word: &[u8]) -> Option<usize> {
    usize::try_from(parse_i64(word)?).ok()
}

/// The argument of `keyword`: a number in a range.
fn within(
    word: Option<&[u8]>,
    keyword: &str,
    range: RangeInclusive<usize>,
) -> Result<usize, String> {
    let word = word.ok_or_else(|| bad(keyword, NO_ARGUMENT))?;
    let number = parse_i64(word).ok_or_else(|| bad(keyword, WRONG_TYPE))?;
    let number = usize::try_from(number).ok().filter(|it| range.contains(it));
    number.ok_or_else(|| bad(keyword, "Value is outside acceptable bounds"))
}

/// A count, and so many words.
fn counted<'a>(words: &mut Options<'a>, keyword: &str) -> Result<Vec<&'a [u8]>, String> {
    let count = within(words.next(), keyword, 0..=ITEMS_MAX)?;
    let list: Option<_> = (0..count).map(|_| words.next()).collect();
    list.ok_or_else(|| bad(keyword, NO_ARGUMENT))
}

/// A name without its `@`.
fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"@").unwrap_or(name)
}

impl<'a> Request<'a> {
    /// Reads `args` from the query on, which is the word at `from`. `LIMIT` may ask for `rows_max`.
    pub(crate) fn read(args: &Args<'a>, from: usize, rows_max: usize) -> Result<Self, String> {
        let mut words = Options::from(args, from);
        let mut request = Self {
            query: words.next().ok_or("No query string provided")?,
            ..Self::default()
        };
        while let Some(word) = words.peek() {
            let mut at = words.position();
            if request.matching.read_option(args, &mut at)? {
                words = Options::from(args, at);
                continue;
            }
            words.skip(1);
            if !request.read_word(word, &mut words, rows_max)? {
                return Err(unknown(word, at - from, "<main>"));
            }
            if request.steps.len() > ITEMS_MAX {
                return Err(format!("Cannot run more than {ITEMS_MAX} steps"));
            }
        }
        Ok(request)
    }

    /// Reads what follows `word`. Returns false if it is unknown.
    fn read_word(
        &mut self,
        word: &[u8],
        words: &mut Options<'a>,
        rows_max: usize,
    ) -> Result<bool, String> {
        let keyword = String::from_utf8_lossy(word).to_ascii_uppercase();
        match keyword.as_str() {
            "LOAD" if words.take("*") => self.steps.push(Step::LoadAll),
            "LOAD" => self.steps.push(read_load(words)?),
            "GROUPBY" => self.steps.push(read_group(words)?),
            "APPLY" | "FILTER" => {
                let text = words
                    .next()
                    .ok_or_else(|| bad("APPLY/FILTER", NO_ARGUMENT))?;
                let expression = Expression::parse(text)?;
                self.steps.push(match keyword.as_str() {
                    "FILTER" => Step::Filter(expression),
                    _ if words.take("AS") => {
                        Step::Apply(expression, words.next().ok_or("AS needs argument")?)
                    }
                    _ => Step::Apply(expression, text),
                });
            }
            "SORTBY" => self.arrange(rows_max, |step| step.read_sorting(words))?,
            "LIMIT" => self.arrange(rows_max, |step| step.read_limit(words))?,
            "WITHCURSOR" => self.paging = Some(read_paging(words)?),
            "ADDSCORES" => self.adds_scores = true,
            "WITHCOUNT" | "WITHOUTCOUNT" => self.counts_all = keyword == "WITHCOUNT",
            "FORMAT" => {
                let format = words.next().ok_or("Need an argument for FORMAT")?;
                if !is(format, "STRING") {
                    return Err(format!(
                        "FORMAT {} is not supported",
                        String::from_utf8_lossy(format)
                    ));
                }
            }
            "RETURN" | "HIGHLIGHT" | "SUMMARIZE" => {
                return Err(format!("{keyword} is not supported on FT.AGGREGATE"));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Lets `read` change the step of `SORTBY` and `LIMIT` since the last grouping, which is added if there is none.
    fn arrange(
        &mut self,
        rows_max: usize,
        read: impl FnOnce(&mut Arrange<'a>) -> Result<(), String>,
    ) -> Result<(), String> {
        let is_border = |step: &&mut Step<'a>| matches!(step, Step::Arrange(_) | Step::Group(..));
        let Some(Step::Arrange(step)) = self.steps.iter_mut().rfind(is_border) else {
            self.steps.push(Step::Arrange(Arrange::default()));
            return self.arrange(rows_max, read);
        };
        let only_counts = step.count == Some(0);
        read(step)?;
        if only_counts {
            step.count = Some(0);
        }
        match step.count.is_some_and(|count| count > rows_max) {
            true => Err(format!("LIMIT exceeds maximum of {rows_max}")),
            false => Ok(()),
        }
    }
}

impl<'a> Arrange<'a> {
    /// Reads what follows `SORTBY`.
    fn read_sorting(&mut self, words: &mut Options<'a>) -> Result<(), String> {
        if self.keys.is_some() {
            return Err(
                "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"
                    .into(),
            );
        }
        let keys = self.keys.insert(Vec::new());
        for word in counted(words, "SORTBY")? {
            match (word, keys.last_mut()) {
                ([b'@', name @ ..], _) => keys.push((name, false)),
                (_, Some(key)) if is(word, "ASC") || is(word, "DESC") => key.1 = is(word, "DESC"),
                _ => {
                    let word = String::from_utf8_lossy(word);
                    return Err(format!("MISSING ASC or DESC after sort field ({word})"));
                }
            }
        }
        if keys.len() > SORT_KEYS_MAX {
            return Err(format!("Cannot sort by more than {SORT_KEYS_MAX} fields"));
        }
        if words.take("MAX") {
            let most = words
                .next()
                .and_then(natural)
                .ok_or_else(|| bad("MAX", WRONG_TYPE))?;
            self.count = (most > 0).then_some(most);
        }
        Ok(())
    }

    /// Reads what follows `LIMIT`.
    fn read_limit(&mut self, words: &mut Options<'a>) -> Result<(), String> {
        let (offset, count) = words
            .next()
            .zip(words.next())
            .ok_or("LIMIT requires two arguments")?;
        let (offset, count) = natural(offset)
            .zip(natural(count))
            .ok_or("LIMIT needs two numeric arguments")?;
        if offset > 0 && count == 0 {
            return Err("The `offset` of the LIMIT must be 0 when `num` is 0".into());
        }
        (self.offset, self.count) = (offset, Some(count));
        Ok(())
    }
}

/// Reads what follows `WITHCURSOR`.
fn read_paging(words: &mut Options<'_>) -> Result<Paging, String> {
    let mut paging = Paging {
        count: 1000,
        idle: IDLE_MAX,
    };
    loop {
        if words.take("COUNT") {
            paging.count = within(words.next(), "COUNT", 1..=usize::MAX)?;
        } else if words.take("MAXIDLE") {
            let millis = within(words.next(), "MAXIDLE", 1..=usize::MAX)? as u64;
            paging.idle = Micros::from_millis(millis.min(IDLE_MAX.as_millis()));
        } else {
            return Ok(paging);
        }
    }
}

/// Reads the list of `LOAD`.
fn read_load<'a>(words: &mut Options<'a>) -> Result<Step<'a>, String> {
    let (mut list, mut paths) = (counted(words, "LOAD")?.into_iter().peekable(), Vec::new());
    while let Some(path) = list.next().map(bare) {
        paths.push(match list.next_if(|word| is(word, "AS")) {
            Some(_) => (
                path,
                list.next()
                    .ok_or("LOAD path AS name - must be accompanied with NAME")?,
            ),
            None => (path, path),
        });
    }
    Ok(Step::Load(paths))
}

/// Reads what follows `GROUPBY`.
fn read_group<'a>(words: &mut Options<'a>) -> Result<Step<'a>, String> {
    let mut names = counted(words, "GROUPBY")?;
    for name in &mut names {
        let word = *name;
        *name = word.strip_prefix(b"@").ok_or_else(|| {
            let name = String::from_utf8_lossy(word);
            bad(
                "GROUPBY",
                &format!("Unknown property `{name}`. Did you mean `@{name}`?"),
            )
        })?;
    }
    let mut reducers = Vec::new();
    while reducers.len() < ITEMS_MAX && words.take("REDUCE") {
        let function = words.next().ok_or_else(|| bad("REDUCE", NO_ARGUMENT))?;
        let function = String::from_utf8_lossy(function);
        let arguments = counted(words, &function)?;
        let name = match words.take("AS") {
            true => words.next().ok_or_else(|| bad("AS", NO_ARGUMENT))?.to_vec(),
            false => {
                let list = arguments
                    .iter()
                    .map(|word| bare(word))
                    .collect::<Vec<_>>()
                    .join(&b',');
                [&b"__generated_alias"[..], function.as_bytes(), &list]
                    .concat()
                    .to_ascii_lowercase()
            }
        };
        reducers.push(reducer(&function, &arguments, name)?);
    }
    Ok(Step::Group(names, reducers))
}

/// The reducer that is written as `title` with these `arguments`.
fn reducer<'a>(title: &str, arguments: &[&'a [u8]], name: Vec<u8>) -> Result<Reduce<'a>, String> {
    let missing = || format!("Missing arguments for {title}");
    let mut words = arguments.iter().copied().peekable();
    let (of, mut by) = (words.next().map(bare), None);
    let function = match title.to_ascii_uppercase().as_str() {
        "COUNT" if of.is_some() => return Err("Count accepts 0 values only".into()),
        "COUNT" => Function::Count,
        "SUM" => Function::Sum,
        "AVG" => Function::Average,
        "MIN" => Function::Min,
        "MAX" => Function::Max,
        "STDDEV" => Function::Deviation,
        "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::Distinct,
        "TOLIST" => Function::List,
        "QUANTILE" | "RANDOM_SAMPLE" if of.is_none() => return Err(missing()),
        "QUANTILE" => {
            let share = words
                .next()
                .and_then(parse_double)
                .ok_or_else(|| bad(title, WRONG_TYPE))?;
            if !(0.0..=1.0).contains(&share) {
                return Err("Percentage must be between 0.0 and 1.0".into());
            }
            // The result is exact, which meets any resolution.
            if words
                .next()
                .is_some_and(|word| natural(word).is_none_or(|it| it == 0))
            {
                return Err("Invalid resolution".into());
            }
            Function::Quantile(share)
        }
        "RANDOM_SAMPLE" => match within(words.next(), "<sample size>", 0..=usize::MAX)? {
            size @ ..=SAMPLE_MAX => Function::Sample(size),
            _ => return Err("Sample size too large".into()),
        },
        "FIRST_VALUE" => {
            if words.next_if(|word| is(word, "BY")).is_some() {
                by = Some(bare(words.next().ok_or_else(missing)?));
            }
            let direction = words.next_if(|word| is(word, "ASC") || is(word, "DESC"));
            let is_descending = direction.is_some_and(|word| is(word, "DESC"));
            Function::First { is_descending }
        }
        _ => return Err(format!("No such reducer: {title}")),
    };
    match (words.len(), words.next()) {
        _ if of.is_none() && function != Function::Count => Err(missing()),
        (left, Some(word)) => Err(unknown(word, arguments.len() - left, title)),
        _ => Ok(Reduce {
            function,
            of,
            by,
            name,
        }),
    }
}
