//! Reads the arguments of FT.AGGREGATE and FT.HYBRID.

use super::hybrid::Hybrid;
use super::reducers::Function;
use crate::arguments::{self, ABSENT, MALFORMED, Renamed, bad, renamed, unknown, whole_number};
use crate::budget::refusal;
use crate::expression::Expression;
use crate::matching;
use crate::text::utf8_lossy;
use dovetail_base::Micros;
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_command::budget::Budget;
use dovetail_command::options::{Options, is};
use dovetail_resp::Args;

/// The most steps of a request, reducers of a step, and arguments of a list.
const ITEMS_MAX: usize = 1024;
const SORT_KEYS_MAX: usize = 8;
const SAMPLE_MAX: usize = 1000;
/// The default of `MAXIDLE`, and its limit.
const IDLE_MAX: Micros = Micros::from_secs(300);

/// A step as it is written. Names of properties have no `@`.
pub(super) enum PipelineStep<'a> {
    LoadAll,
    Load(Vec<Renamed<'a>>),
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
    pub(super) input: Option<&'a [u8]>,
    pub(super) by: Option<&'a [u8]>,
    pub(super) name: Vec<u8>,
    pub(super) collect: Option<CollectArgs<'a>>,
}

/// The arguments of the reducer `COLLECT`.
pub(super) struct CollectArgs<'a> {
    /// `FIELDS`; empty for `*`.
    pub(super) fields: Vec<&'a [u8]>,
    pub(super) order: Arrange<'a>,
}

/// `WITHCURSOR`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Paging {
    /// The rows of one read.
    pub(crate) count: usize,
    pub(crate) idle: Micros,
}

/// Where the rows of an aggregation come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RowSource {
    /// From the query of FT.AGGREGATE.
    #[default]
    Aggregate,
    /// From both searches of FT.HYBRID.
    Hybrid,
    /// From one of them, for its cursor.
    Text,
    Vectors,
}

/// A parsed FT.AGGREGATE or FT.HYBRID request.
#[derive(Default)]
pub(crate) struct Request<'a> {
    pub(crate) paging: Option<Paging>,
    pub(super) row_source: RowSource,
    pub(super) query: &'a [u8],
    pub(super) hybrid: Option<Hybrid<'a>>,
    pub(super) matching: matching::Request<'a>,
    pub(super) steps: Vec<PipelineStep<'a>>,
    pub(super) adds_scores: bool,
    /// `WITHCOUNT`.
    pub(super) counts_all: bool,
}

/// A number that is not negative.
fn natural(arg: &[u8]) -> Option<usize> {
    usize::try_from(parse_i64(arg)?).ok()
}

/// Reads the count after `keyword`, and then that many arguments.
fn counted<'a>(options: &mut Options<'a>, keyword: &str) -> Result<Vec<&'a [u8]>, String> {
    arguments::counted(options, ITEMS_MAX).map_err(|problem| bad(keyword, problem))
}

/// A name without its `@`.
fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"@").unwrap_or(name)
}

impl<'a> Request<'a> {
    /// Parses a request. The argument at `from` is the query, or for FT.HYBRID the `SEARCH` before
    /// it. `LIMIT` may ask for at most `rows_max` rows.
    pub(crate) fn read(
        args: &Args<'a>,
        from: usize,
        row_source: RowSource,
        rows_max: usize,
        budget: &Budget,
    ) -> Result<Self, String> {
        let mut options = Options::from(args, from);
        let is_hybrid = row_source != RowSource::Aggregate;
        if is_hybrid && !options.take("SEARCH") {
            return Err("SEARCH is required".into());
        }
        let mut request = Self {
            row_source,
            query: options.next().ok_or("No query string provided")?,
            ..Self::default()
        };
        if is_hybrid {
            request.matching.least_dialect = 2;
            request.hybrid = Some(Hybrid::read(&mut options, from, &mut request.matching)?);
        }

        while let Some(arg) = options.peek() {
            let position = options.position();
            if request.matching.read_option(&mut options)? {
                continue;
            }
            options.skip(1);
            if !request.read_keyword(arg, &mut options, rows_max, budget)? {
                return Err(unknown(arg, position - from, "<main>"));
            }
            if request.steps.len() > ITEMS_MAX {
                return Err(format!("Cannot run more than {ITEMS_MAX} steps"));
            }
        }

        request.matching.allow_vectors_in(request.query);
        request.check_nosort()?;
        if row_source == RowSource::Hybrid {
            // FT.HYBRID always has a limit. This adds the default one if the request has none.
            request.arrange(rows_max, |_| Ok(()))?;
        }
        Ok(request)
    }

    /// Refuses a request that has both NOSORT and SORTBY.
    fn check_nosort(&self) -> Result<(), String> {
        let is_sortby = |step: &PipelineStep<'_>| matches!(step, PipelineStep::Arrange(arrange) if arrange.keys.is_some());
        let has_nosort = self
            .hybrid
            .as_ref()
            .is_some_and(|hybrid| hybrid.is_unsorted);
        if has_nosort && self.steps.iter().any(is_sortby) {
            return Err("NOSORT is not allowed with SORTBY".into());
        }
        Ok(())
    }

    pub(crate) const fn timeout_ms(&self) -> Option<u64> {
        self.matching.timeout_ms
    }

    /// Reads the step or option that begins with `arg`. Returns false if `arg` is no known keyword.
    fn read_keyword(
        &mut self,
        arg: &[u8],
        options: &mut Options<'a>,
        rows_max: usize,
        budget: &Budget,
    ) -> Result<bool, String> {
        let keyword = utf8_lossy(arg).to_ascii_uppercase();
        match keyword.as_str() {
            "LOAD" if options.take("*") => self.steps.push(PipelineStep::LoadAll),
            "LOAD" => {
                let paths = renamed(counted(options, "LOAD")?, "LOAD", bare)?;
                self.steps.push(PipelineStep::Load(paths));
            }
            "GROUPBY" => self.steps.push(read_group(options)?),
            "APPLY" | "FILTER" => {
                let text = options.next().ok_or_else(|| bad("APPLY/FILTER", ABSENT))?;
                budget
                    .reserve(Expression::parsed_bytes(text))
                    .map_err(refusal)?;
                let expression = Expression::parse(text)?;
                let step = if keyword == "FILTER" {
                    PipelineStep::Filter(expression)
                } else if options.take("AS") {
                    PipelineStep::Apply(expression, options.next().ok_or("AS needs argument")?)
                } else {
                    PipelineStep::Apply(expression, text)
                };
                self.steps.push(step);
            }
            "SORTBY" => self.arrange(rows_max, |step| step.read_sorting(options))?,
            "LIMIT" => self.arrange(rows_max, |step| step.read_limit(options))?,
            "WITHCURSOR" => self.paging = Some(read_paging(options)?),
            "ADDSCORES" if self.hybrid.is_none() => self.adds_scores = true,
            "NOSORT" => match &mut self.hybrid {
                Some(hybrid) => hybrid.is_unsorted = true,
                None => return Ok(false),
            },
            "WITHCOUNT" | "WITHOUTCOUNT" => self.counts_all = keyword == "WITHCOUNT",
            "RETURN" | "HIGHLIGHT" | "SUMMARIZE" => {
                let command = if self.hybrid.is_some() {
                    "HYBRID"
                } else {
                    "AGGREGATE"
                };
                return Err(format!("{keyword} is not supported on FT.{command}"));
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
        let is_border = |step: &&mut PipelineStep<'a>| {
            matches!(step, PipelineStep::Arrange(_) | PipelineStep::Group(..))
        };
        let Some(PipelineStep::Arrange(step)) = self.steps.iter_mut().rfind(is_border) else {
            self.steps.push(PipelineStep::Arrange(Arrange::default()));
            return self.arrange(rows_max, read);
        };

        // `LIMIT 0 0` wins over a later `LIMIT` or `MAX`.
        let only_counts = step.count == Some(0);
        read(step)?;
        if only_counts {
            step.count = Some(0);
        }

        if step.count.is_some_and(|count| count > rows_max) {
            return Err(format!("LIMIT exceeds maximum of {rows_max}"));
        }
        Ok(())
    }
}

impl<'a> Arrange<'a> {
    /// Reads what follows `SORTBY`: `count @property [ASC | DESC] ... [MAX count]`.
    fn read_sorting(&mut self, options: &mut Options<'a>) -> Result<(), String> {
        if self.keys.is_some() {
            return Err(
                "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"
                    .into(),
            );
        }

        let keys = self.keys.insert(Vec::new());
        for arg in counted(options, "SORTBY")? {
            match (arg, keys.last_mut()) {
                ([b'@', name @ ..], _) => keys.push((name, false)),
                (_, Some((_, is_descending))) if is(arg, "ASC") || is(arg, "DESC") => {
                    *is_descending = is(arg, "DESC")
                }
                _ => {
                    let arg = utf8_lossy(arg);
                    return Err(format!("MISSING ASC or DESC after sort field ({arg})"));
                }
            }
        }

        if keys.len() > SORT_KEYS_MAX {
            return Err(format!("Cannot sort by more than {SORT_KEYS_MAX} fields"));
        }

        if options.take("MAX") {
            let limit = options.next().and_then(natural);
            let limit = limit.ok_or_else(|| bad("MAX", MALFORMED))?;
            self.count = (limit > 0).then_some(limit);
        }
        Ok(())
    }

    /// Reads what follows `LIMIT`.
    fn read_limit(&mut self, options: &mut Options<'a>) -> Result<(), String> {
        let pair = options.next().zip(options.next());
        let (offset, count) = pair.ok_or("LIMIT requires two arguments")?;
        let numbers = natural(offset).zip(natural(count));
        let (offset, count) = numbers.ok_or("LIMIT needs two numeric arguments")?;
        if offset > 0 && count == 0 {
            return Err("The `offset` of the LIMIT must be 0 when `num` is 0".into());
        }
        self.offset = offset;
        self.count = Some(count);
        Ok(())
    }
}

/// Reads what follows `WITHCURSOR`.
fn read_paging(options: &mut Options<'_>) -> Result<Paging, String> {
    let mut paging = Paging {
        count: 1000,
        idle: IDLE_MAX,
    };
    let positive =
        |arg, option| whole_number(arg, 1..=usize::MAX).map_err(|problem| bad(option, problem));
    loop {
        if options.take("COUNT") {
            paging.count = positive(options.next(), "COUNT")?;
        } else if options.take("MAXIDLE") {
            let millis = positive(options.next(), "MAXIDLE")? as u64;
            paging.idle = Micros::from_millis(millis.min(IDLE_MAX.as_millis()));
        } else {
            return Ok(paging);
        }
    }
}

/// Reads what follows `GROUPBY`: `count @property ... [REDUCE function count arg ... [AS name]]
/// ...`.
fn read_group<'a>(options: &mut Options<'a>) -> Result<PipelineStep<'a>, String> {
    let mut names = counted(options, "GROUPBY")?;
    for name in &mut names {
        let arg = *name;
        *name = arg.strip_prefix(b"@").ok_or_else(|| {
            let name = utf8_lossy(arg);
            let problem = format!("Unknown property `{name}`. Did you mean `@{name}`?");
            bad("GROUPBY", &problem)
        })?;
    }

    let mut reducers = Vec::new();
    while reducers.len() < ITEMS_MAX && options.take("REDUCE") {
        reducers.push(read_reduce(options)?);
    }
    Ok(PipelineStep::Group(names, reducers))
}

/// Reads what follows `REDUCE`: `function count arg ... [AS name]`.
fn read_reduce<'a>(options: &mut Options<'a>) -> Result<Reduce<'a>, String> {
    let function = options.next().ok_or_else(|| bad("REDUCE", ABSENT))?;
    let function = utf8_lossy(function);
    let mut at_count = *options;
    let arguments = counted(options, &function)?;
    let name = if options.take("AS") {
        options.next().ok_or_else(|| bad("AS", ABSENT))?.to_vec()
    } else {
        let list: Vec<_> = arguments.iter().map(|arg| bare(arg)).collect();
        let parts = [b"__generated_alias", function.as_bytes(), &list.join(&b',')];
        parts.concat().to_ascii_lowercase()
    };

    if !is(function.as_bytes(), "COLLECT") {
        return reducer(&function, &arguments, name);
    }
    // The arguments of `COLLECT` are options, so read them again as such.
    at_count.skip(1);
    let collect = read_collect(at_count, arguments.len())?;
    Ok(Reduce {
        function: Function::Collect,
        input: None,
        by: None,
        name,
        collect: Some(collect),
    })
}

/// Reads the arguments of `COLLECT`: `FIELDS {* | count name ...} [SORTBY ...] [LIMIT ...]`.
/// `options` is at the first of them, and the request has announced `argument_count`.
fn read_collect(
    mut options: Options<'_>,
    argument_count: usize,
) -> Result<CollectArgs<'_>, String> {
    let start = options.position();
    let end = start + argument_count;
    let fields = read_collected_fields(&mut options)?;

    let mut order = Arrange::default();
    while options.position() < end
        && let Some(keyword) = options.next()
    {
        if is(keyword, "SORTBY") {
            order.read_sorting(&mut options)?;
        } else if is(keyword, "LIMIT") {
            order.read_limit(&mut options)?;
        } else {
            return Err(unknown(keyword, options.position() - start, "COLLECT"));
        }
    }

    // `options` goes on to the end of the request, so the last clause may have read too far.
    if options.position() > end {
        return Err(bad("COLLECT", "The count does not match its arguments"));
    }
    Ok(CollectArgs { fields, order })
}

/// Reads `FIELDS {* | count name ...}`, and returns the names. `*` gives none.
fn read_collected_fields<'a>(options: &mut Options<'a>) -> Result<Vec<&'a [u8]>, String> {
    if !options.take("FIELDS") {
        return Err(bad("COLLECT", "FIELDS is required"));
    }
    if options.take("*") {
        return Ok(Vec::new());
    }
    let names = counted(options, "FIELDS")?;
    if names.is_empty() {
        return Err(bad("FIELDS", ABSENT));
    }
    Ok(names.into_iter().map(bare).collect())
}

/// Parses the `arguments` of the reducer function `title`. Its result goes to the column `name`.
fn reducer<'a>(title: &str, arguments: &[&'a [u8]], name: Vec<u8>) -> Result<Reduce<'a>, String> {
    let missing = || format!("Missing arguments for {title}");
    let mut rest = arguments.iter().copied().peekable();
    let input = rest.next().map(bare);
    let mut by = None;

    let function = match title.to_ascii_uppercase().as_str() {
        "COUNT" if input.is_some() => return Err("Count accepts 0 values only".into()),
        "COUNT" => Function::Count,
        "SUM" => Function::Sum,
        "AVG" => Function::Average,
        "MIN" => Function::Min,
        "MAX" => Function::Max,
        "STDDEV" => Function::Deviation,
        "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::Distinct,
        "TOLIST" => Function::List,
        "QUANTILE" | "RANDOM_SAMPLE" if input.is_none() => return Err(missing()),
        "QUANTILE" => {
            let share = rest.next().and_then(parse_double);
            let share = share.ok_or_else(|| bad(title, MALFORMED))?;
            if !(0.0..=1.0).contains(&share) {
                return Err("Percentage must be between 0.0 and 1.0".into());
            }
            // The result is exact, which meets any resolution.
            if matches!(rest.next().map(natural), Some(None | Some(0))) {
                return Err("Invalid resolution".into());
            }
            Function::Quantile(share)
        }
        "RANDOM_SAMPLE" => match whole_number(rest.next(), 0..=usize::MAX) {
            Ok(size @ ..=SAMPLE_MAX) => Function::Sample(size),
            Ok(_) => return Err("Sample size too large".into()),
            Err(problem) => return Err(bad("<sample size>", problem)),
        },
        "FIRST_VALUE" => {
            if rest.next_if(|arg| is(arg, "BY")).is_some() {
                by = Some(bare(rest.next().ok_or_else(missing)?));
            }
            let direction = rest.next_if(|arg| is(arg, "ASC") || is(arg, "DESC"));
            let is_descending = direction.is_some_and(|arg| is(arg, "DESC"));
            Function::First { is_descending }
        }
        _ => return Err(format!("No such reducer: {title}")),
    };

    if input.is_none() && function != Function::Count {
        return Err(missing());
    }
    let position = arguments.len() - rest.len();
    if let Some(arg) = rest.next() {
        return Err(unknown(arg, position, title));
    }
    Ok(Reduce {
        function,
        input,
        by,
        name,
        collect: None,
    })
}
