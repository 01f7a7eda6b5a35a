//! ARGREP: finds the elements of an array that satisfy predicates.

use super::regex::Regex;
use super::{budget, index, limit, read, reply_index, reply_pair, row};
use dovetail_base::glob::{self, CaseFold};
use dovetail_command::budget::{Budget, OverBudget};
use dovetail_command::options::{choice, is};
use dovetail_command::rows::READ;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::value::array::Array;
use dovetail_resp::Args;
use memchr::memmem::Finder;

pub(crate) const SPECS: &[Spec] = &[row("argrep", -6, Flags::READONLY, argrep)
    .cost("O(N*M) where N is the number of elements in the range and M the number of predicates")
    .keys(&[Keys::first(READ)])
    .doc(
        "key start end <EXACT string | MATCH string | GLOB pattern | RE pattern> \
         [<EXACT string | MATCH string | GLOB pattern | RE pattern> ...] [AND | OR] [LIMIT limit] [WITHVALUES] [NOCASE]",
        "Returns the indexes of the elements in a range of an array that satisfy predicates.",
    )];

const PREDICATES_MAX: usize = 250;
const REGEX_BYTES_MAX: usize = 2048;
/// Comparing or searching this many bytes takes one step.
const BYTES_PER_STEP: u64 = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Keyword {
    Exact,
    Match,
    Glob,
    Re,
}

const KEYWORDS: &[(&str, Keyword)] = &[
    ("exact", Keyword::Exact),
    ("match", Keyword::Match),
    ("glob", Keyword::Glob),
    ("re", Keyword::Re),
];

/// The arguments behind the range.
struct Request<'a> {
    predicates: Vec<(Keyword, &'a [u8])>,
    needs_all: bool,
    limit: usize,
    with_values: bool,
    fold: CaseFold,
}

impl<'a> Request<'a> {
    /// Reads the predicates and options of ARGREP, which follow the range. It needs one predicate
    /// at least.
    fn parse(args: &Args<'a>) -> Result<Self, CmdError> {
        let mut request = Self {
            predicates: Vec::new(),
            needs_all: false,
            limit: usize::MAX,
            with_values: false,
            fold: CaseFold::Sensitive,
        };

        let mut options = Options::from(args, 4);
        while let Some(arg) = options.next() {
            match choice(arg, KEYWORDS) {
                Some(keyword) => request.add(keyword, options.value()?)?,
                None if is(arg, "and") => request.needs_all = true,
                None if is(arg, "or") => request.needs_all = false,
                None if is(arg, "limit") => request.limit = limit(options.value()?)?,
                None if is(arg, "withvalues") => request.with_values = true,
                None if is(arg, "nocase") => request.fold = CaseFold::Insensitive,
                None => return Err(CmdError::Syntax),
            }
        }

        if request.predicates.is_empty() {
            return Err(CmdError::Syntax);
        }
        Ok(request)
    }

    fn add(&mut self, keyword: Keyword, pattern: &'a [u8]) -> Outcome {
        if self.predicates.len() == PREDICATES_MAX {
            return refuse("ERR too many predicates, maximum is 250");
        }
        if keyword == Keyword::Re && pattern.len() > REGEX_BYTES_MAX {
            return refuse("ERR regular expression is too long, maximum is 2048 bytes");
        }
        self.predicates.push((keyword, pattern));
        Ok(())
    }
}

enum Predicate<'a> {
    Exact(&'a [u8]),
    /// With NOCASE it has the text in lower case.
    Match(Box<Finder<'a>>),
    Glob(&'a [u8]),
    Re(Box<Regex>),
}

/// Decides which elements are found.
struct Filter<'a> {
    predicates: Vec<Predicate<'a>>,
    needs_all: bool,
    fold: CaseFold,
    /// Room for an element in lower case.
    lowered: Vec<u8>,
}

impl<'a> Filter<'a> {
    /// Compiles the predicates of `request`.
    fn new(request: &Request<'a>, budget: &Budget) -> Result<Self, CmdError> {
        let fold = request.fold;
        let compile = |&(keyword, pattern): &(Keyword, &'a [u8])| {
            Ok(match (keyword, fold) {
                (Keyword::Exact, _) => Predicate::Exact(pattern),
                (Keyword::Match, CaseFold::Sensitive) => {
                    Predicate::Match(Box::new(Finder::new(pattern)))
                }
                (Keyword::Match, CaseFold::Insensitive) => Predicate::Match(Box::new(
                    Finder::new(&pattern.to_ascii_lowercase()).into_owned(),
                )),
                (Keyword::Glob, _) => Predicate::Glob(pattern),
                (Keyword::Re, _) => Predicate::Re(Box::new(Regex::new(pattern, fold, budget)?)),
            })
        };

        let predicates: Result<_, CmdError> = request.predicates.iter().map(compile).collect();
        Ok(Self {
            predicates: predicates?,
            needs_all: request.needs_all,
            fold,
            lowered: Vec::new(),
        })
    }

    /// Whether `text` satisfies all predicates (AND), or one of them (OR).
    fn accepts(&mut self, text: &[u8], budget: &Budget) -> Result<bool, OverBudget> {
        let folds = self.fold == CaseFold::Insensitive;
        for predicate in &mut self.predicates {
            budget.spend(1 + text.len() as u64 / BYTES_PER_STEP)?;
            let is_true = match predicate {
                Predicate::Exact(wanted) if folds => text.eq_ignore_ascii_case(wanted),
                Predicate::Exact(wanted) => text == *wanted,
                Predicate::Match(finder) if folds => {
                    self.lowered.clear();
                    self.lowered.extend(text.iter().map(u8::to_ascii_lowercase));
                    finder.find(&self.lowered).is_some()
                }
                Predicate::Match(finder) => finder.find(text).is_some(),
                // As in Redis, not even `*` matches an empty element.
                Predicate::Glob(pattern) if text.is_empty() => pattern.is_empty(),
                Predicate::Glob(pattern) => glob::matches_within(pattern, text, self.fold, budget)?,
                Predicate::Re(regex) => regex.is_match(text, budget)?,
            };

            // The first false predicate decides an AND, and the first true one decides an OR.
            if is_true != self.needs_all {
                return Ok(is_true);
            }
        }
        Ok(self.needs_all)
    }
}

/// Parses a bound; `None` stands for the highest index of the array.
fn bound(arg: &[u8]) -> Result<Option<u64>, CmdError> {
    match arg {
        b"-" => Ok(Some(0)),
        b"+" => Ok(None),
        _ => index(arg).map(Some),
    }
}

/// `ARGREP key start end predicate [predicate ...] [option ...]`.
/// Replies: the indexes; with WITHVALUES pairs of index and element.
fn argrep(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let bounds = [bound(args.get(2))?, bound(args.get(3))?];
    let request = Request::parse(args)?;
    let budget = budget(ctx, args);
    let mut filter = Filter::new(&request, &budget)?;

    read(ctx, args, |array, reply| {
        let last = array.map_or(0, Array::end).saturating_sub(1);
        let [from, to] = bounds.map(|bound| bound.unwrap_or(last));

        // The budget may end at any element, so the reply is written afterwards.
        let mut found = Vec::new();
        for (index, text) in array.into_iter().flat_map(|array| array.between(from, to)) {
            if filter.accepts(text.as_bytes(), &budget)? {
                // Charge the memory of one index, doubled because a `Vec` grows by doubling.
                budget.hold(2 * size_of::<u64>() as u64)?;
                found.push(index);
            }
            if found.len() == request.limit {
                break;
            }
        }

        reply.array(found.len());
        for index in found {
            if request.with_values
                && let Some(text) = array.and_then(|array| array.get(index))
            {
                reply_pair(reply, index, text.as_bytes());
            } else {
                reply_index(reply, index);
            }
        }
        Ok(())
    })
}
