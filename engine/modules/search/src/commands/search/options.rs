//! Reads the options of FT.SEARCH.

use crate::arguments::{Renamed, renamed, unknown};
use crate::matching::{Request, read_list};
use crate::query::Highlighter;
use dovetail_base::number::parse_u64;
use dovetail_command::Options as ArgReader;
use dovetail_config::Search as Directives;
use dovetail_resp::Args;

const COUNT_DEFAULT: usize = 10;

/// All arguments after the query.
#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) request: Request<'a>,
    pub(super) extras: Extras,
    pub(super) highlighter: Highlighter,
    /// NOCONTENT, or `RETURN 0`.
    pub(super) has_no_content: bool,
    /// RETURN: what is loaded, and its name in the reply.
    pub(super) returned: Option<Vec<Renamed<'a>>>,
    pub(super) sort: Option<&'a [u8]>,
    pub(super) is_descending: bool,
    /// LIMIT.
    pub(super) offset: usize,
    pub(super) count: usize,
}

/// The optional items that the reply shows between the key of a document and its content.
#[derive(Clone, Copy, Default)]
pub(super) struct Extras {
    pub(super) has_scores: bool,
    pub(super) explains_scores: bool,
    pub(super) has_payloads: bool,
    pub(super) has_sort_keys: bool,
}

impl<'a> Options<'a> {
    /// Reads the arguments after the query, which is at `query_at`.
    pub(super) fn read(
        args: &Args<'a>,
        query_at: usize,
        config: &Directives,
    ) -> Result<Self, String> {
        let rows_max = usize::try_from(config.max_search_results).unwrap_or(usize::MAX);
        let mut options = Self {
            count: COUNT_DEFAULT.min(rows_max),
            ..Self::default()
        };

        let parser = &mut ArgReader::from(args, query_at + 1);
        while let Some(option) = parser.peek() {
            let is_known = options.request.read_option(parser)?
                || options.request.read_filter(parser)?
                || options.highlighter.read_option(parser)?
                || options.read_own(parser, rows_max)?;
            if !is_known {
                return Err(unknown(option, parser.position() - query_at, "<main>"));
            }
        }

        if options.extras.explains_scores && !options.extras.has_scores {
            return Err("EXPLAINSCORE must be accompanied with WITHSCORES".to_owned());
        }
        options.request.allow_vectors_in(args.get(query_at));
        Ok(options)
    }

    /// Reads the next option with its values. Returns false if it is no option of FT.SEARCH alone.
    fn read_own(&mut self, options: &mut ArgReader<'a>, rows_max: usize) -> Result<bool, String> {
        if options.take("limit") {
            self.read_limit(options, rows_max)?;
        } else if options.take("return") {
            let list = read_list(options, "RETURN")?;
            self.has_no_content |= list.is_empty();
            self.returned = Some(renamed(list, "RETURN", |path| path)?);
        } else if options.take("sortby") {
            let name = options.next().ok_or("Bad SORTBY arguments")?;
            if self.sort.replace(name).is_some() {
                return Err("Multiple SORTBY steps are not allowed".to_owned());
            }
            self.is_descending = !options.take("asc") && options.take("desc");
        } else if options.take("nocontent") {
            self.has_no_content = true;
        } else if options.take("withscores") {
            self.extras.has_scores = true;
        } else if options.take("explainscore") {
            self.extras.explains_scores = true;
        } else if options.take("withpayloads") {
            self.extras.has_payloads = true;
        } else if options.take("withsortkeys") {
            self.extras.has_sort_keys = true;
        } else {
            // These two options change nothing, because the total is always exact.
            return Ok(options.take("withcount") || options.take("withoutcount"));
        }
        Ok(true)
    }

    fn read_limit(&mut self, options: &mut ArgReader<'_>, most: usize) -> Result<(), String> {
        let pair = options.next().zip(options.next());
        let (offset, count) = pair.ok_or("LIMIT requires two arguments")?;
        let number = |arg| usize::try_from(parse_u64(arg)?).ok();
        let numbers = number(offset).zip(number(count));
        (self.offset, self.count) = numbers.ok_or("LIMIT needs two numeric arguments")?;
        if self.count > most {
            Err(format!("LIMIT exceeds maximum of {most}"))
        } else if self.offset > most {
            Err(format!("OFFSET exceeds maximum of {most}"))
        } else if self.count == 0 && self.offset > 0 {
            Err("The `offset` of the LIMIT must be 0 when `num` is 0".to_owned())
        } else {
            Ok(())
        }
    }
}
