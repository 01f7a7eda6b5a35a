//! Reads the options of FT.SEARCH.

use crate::catalog::Limits;
use crate::matching::{Request, counted, word};
use crate::query::Marking;
use dovetail_base::number::parse_u64;
use dovetail_context::options::is;
use dovetail_resp::Args;

const COUNT_DEFAULT: usize = 10;

/// All words after the query.
#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) request: Request<'a>,
    pub(super) extras: Extras,
    pub(super) marking: Marking,
    /// NOCONTENT, or `RETURN 0`.
    pub(super) has_no_content: bool,
    /// RETURN: what is loaded, and its name in the reply.
    pub(super) returned: Option<Vec<(&'a [u8], &'a [u8])>>,
    pub(super) sort: Option<&'a [u8]>,
    pub(super) is_descending: bool,
    /// LIMIT.
    pub(super) offset: usize,
    pub(super) count: usize,
}

/// What the reply shows between the key of a document and its content.
#[derive(Clone, Copy, Default)]
pub(super) struct Extras {
    pub(super) has_scores: bool,
    pub(super) explains_scores: bool,
    pub(super) has_payloads: bool,
    pub(super) has_sort_keys: bool,
}

impl<'a> Options<'a> {
    /// Reads the words after the query, which is at `query_at`.
    pub(super) fn read(args: &Args<'a>, query_at: usize, limits: &Limits) -> Result<Self, String> {
        let count = COUNT_DEFAULT.min(limits.max_search_results);
        let mut options = Self {
            count,
            ..Self::default()
        };
        let at = &mut (query_at + 1);
        while let Some(option) = args.try_get(*at) {
            if options.request.read_option(args, at)? || options.request.read_filter(args, at)? {
                continue;
            }
            *at += 1;
            if !options.read_own(option, args, at, limits)? {
                let (option, position) = (String::from_utf8_lossy(option), *at - 1 - query_at);
                return Err(format!(
                    "Unknown argument `{option}` at position {position} for <main>"
                ));
            }
        }
        if options.extras.explains_scores && !options.extras.has_scores {
            return Err("EXPLAINSCORE must be accompanied with WITHSCORES".to_owned());
        }
        Ok(options)
    }

    /// Takes the values of `option`, which begin at `at`. Returns false if it is unknown.
    fn read_own(
        &mut self,
        option: &[u8],
        args: &Args<'a>,
        at: &mut usize,
        limits: &Limits,
    ) -> Result<bool, String> {
        if is(option, "limit") {
            self.read_limit(args, at, limits.max_search_results)?;
        } else if is(option, "return") {
            self.set_returned(&counted(args, at, "RETURN")?)?;
        } else if is(option, "sortby") {
            let name = word(args, at, "").map_err(|_| "Bad SORTBY arguments")?;
            if self.sort.replace(name).is_some() {
                return Err("Multiple SORTBY steps are not allowed".to_owned());
            }
            let next = args.try_get(*at).unwrap_or_default();
            self.is_descending = is(next, "desc");
            *at += usize::from(self.is_descending || is(next, "asc"));
        } else if is(option, "nocontent") {
            self.has_no_content = true;
        } else if is(option, "withscores") {
            self.extras.has_scores = true;
        } else if is(option, "explainscore") {
            self.extras.explains_scores = true;
        } else if is(option, "withpayloads") {
            self.extras.has_payloads = true;
        } else if is(option, "withsortkeys") {
            self.extras.has_sort_keys = true;
        } else if is(option, "highlight") {
            self.marking.read_highlight(args, at)?;
        } else if is(option, "summarize") {
            self.marking.read_summarize(args, at)?;
        } else if is(option, "format") {
            let format = word(args, at, "").map_err(|_| "Need an argument for FORMAT")?;
            if !is(format, "string") {
                return Err(format!(
                    "FORMAT {} is not supported",
                    String::from_utf8_lossy(format)
                ));
            }
        } else {
            // The total is always exact, which is right for both.
            return Ok(is(option, "withcount") || is(option, "withoutcount"));
        }
        Ok(true)
    }

    fn read_limit(&mut self, args: &Args<'a>, at: &mut usize, most: usize) -> Result<(), String> {
        if args.len() < *at + 2 {
            return Err("LIMIT requires two arguments".to_owned());
        }
        let number = |at| usize::try_from(parse_u64(args.get(at))?).ok();
        let numbers = number(*at).zip(number(*at + 1));
        (self.offset, self.count) = numbers.ok_or("LIMIT needs two numeric arguments")?;
        *at += 2;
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

    fn set_returned(&mut self, mut words: &[&'a [u8]]) -> Result<(), String> {
        self.has_no_content |= words.is_empty();
        let returned = self.returned.insert(Vec::with_capacity(words.len()));
        while let [path, rest @ ..] = words {
            let name;
            (name, words) = match rest {
                [keyword, name, rest @ ..] if is(keyword, "as") => (name, rest),
                [keyword] if is(keyword, "as") => {
                    return Err("RETURN path AS name - must be accompanied with NAME".to_owned());
                }
                _ => (path, rest),
            };
            returned.push((path, name));
        }
        Ok(())
    }
}
