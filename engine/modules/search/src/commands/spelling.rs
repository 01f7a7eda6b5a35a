//! The commands for spell checking: FT.SPELLCHECK, and those for its dictionaries.

use super::building::{await_index, has_begun};
use super::cluster;
use super::common::{self, SINCE, UNKNOWN_INDEX_CAPITAL};
use crate::arguments::whole_number;
use crate::budget::refusal;
use crate::catalog::{Catalog, Counter, DENSE, Dictionary, Index, LOOKUP, View};
use crate::matching::{BAD_DIALECT, default_dialect, named};
use crate::query::{self, Node, Proximity, Reading, Test};
use crate::text::{is_plain_word, lower};
use dovetail_command::acl::KeyAccess;
use dovetail_command::budget::{Budget, ELEMENT_BYTES};
use dovetail_command::module::resumable::{self, Continuation, SliceResult, Stop, pause, resumed};
use dovetail_command::module::shards::{self, Answers, BAD_ANSWER};
use dovetail_command::rows::GROW;
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec, module};
use dovetail_indexes::selector;
use dovetail_resp::{Args, Reply, Value};
use dovetail_seam::index::{DocSet, FieldIndex, Pattern, Progress, Resume, Steps, TextFields};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;

const BAD_DISTANCE: &str = "bad distance given, distance must be a natural number between 1 to 4";
const PER_WORD: &str = "O(N) for N words";

/// The memory of a term in a check, besides its bytes. Its steps pay for sorting and writing it at the end.
const WORD_BYTES: u64 = 256;

pub(super) const SPECS: &[Spec] = &[
    Spec::new("ft.spellcheck", -3, check)
        .of(Group::Search, SINCE, "O(N) for N words in the index and in the included dictionaries")
        .flags(Flags::READONLY)
        .doc(
            "index query [DISTANCE distance] [TERMS <INCLUDE | EXCLUDE> dictionary] ... [FULLSCOREINFO] [DIALECT dialect]",
            "Suggests corrections for the words of a query that the index does not have.",
        ),
    Spec::new("ft.dictadd", -3, cluster::change)
        .of(Group::Search, SINCE, PER_WORD)
        .flags(GROW)
        .doc("dictionary word [word ...]", "Adds words to a dictionary."),
    Spec::new("ft.dictdel", -3, cluster::change)
        .of(Group::Search, SINCE, PER_WORD)
        .flags(Flags::WRITE)
        .doc("dictionary word [word ...]", "Removes words from a dictionary."),
    Spec::new("ft.dictdump", 2, dump)
        .of(Group::Search, SINCE, PER_WORD)
        .flags(Flags::READONLY)
        .doc("dictionary", "Returns the words of a dictionary."),
];

/// Calls `change` with each argument of the request, and replies how often it has changed the dictionary.
fn edit(ctx: &mut Ctx<'_>, args: &Args<'_>, change: fn(&mut Dictionary, &[u8]) -> bool) -> Outcome {
    common::check_dictionary(ctx, args.get(1), KeyAccess::WRITE)?;
    let state = module::state::<Catalog>(ctx);
    let name = args.get(1);
    let terms = state.borrow_mut().dictionaries.remove(name);
    let mut terms = terms.unwrap_or_default();
    let changes = args.iter_from(2).filter(|term| change(&mut terms, term));
    let count = changes.count();

    if !terms.words().is_empty() {
        state.borrow_mut().dictionaries.insert(name.to_vec(), terms);
    }

    if count > 0 {
        ctx.propagate_as(&args.iter_from(0).collect::<Vec<_>>());
        common::definitions_changed(ctx);
    }
    ctx.reply.count(count);
    Ok(())
}

/// FT.DICTADD on this node.
pub(super) fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    edit(ctx, args, |terms, term| {
        !term.is_empty() && terms.insert(term)
    })
}

/// FT.DICTDEL on this node.
pub(super) fn remove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    edit(ctx, args, Dictionary::remove)
}

fn dump(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if shards::is_spread(ctx) {
        cluster::reply_union(ctx, "DICTDUMP", args, None, |to, term| to.bulk(term))
    } else {
        resumable::run(ctx, args, dump_part)
    }
}

/// `DICTDUMP dictionary`: the terms on this node.
pub(super) fn dump_part(ctx: &mut Ctx<'_>, args: &Args<'_>, _: &mut Continuation) -> SliceResult {
    common::check_dictionary(ctx, args.get(1), KeyAccess::READ)?;
    let state = module::state::<Catalog>(ctx);
    let catalog = state.borrow();
    let terms = catalog.dictionaries.get(args.get(1)).map(Dictionary::words);
    ctx.reply.set(terms.map_or(0, BTreeSet::len));
    for term in terms.into_iter().flatten() {
        ctx.reply.bulk(term);
    }
    Ok(())
}

/// The options of FT.SPELLCHECK.
#[derive(Default)]
struct Options<'a> {
    distance: u8,
    dialect: Option<u8>,
    included: Vec<&'a [u8]>,
    excluded: Vec<&'a [u8]>,
    /// FULLSCOREINFO: scores are numbers of documents, not shares.
    shows_counts: bool,
}

impl<'a> Options<'a> {
    /// Reads the options of `FT.SPELLCHECK index query [DISTANCE n] [TERMS {INCLUDE | EXCLUDE}
    /// dict] [DIALECT n] [FULLSCOREINFO]`.
    fn read(args: &Args<'a>) -> Result<Self, String> {
        let mut options = Self {
            distance: 1,
            ..Self::default()
        };
        let up_to_four = |arg| u8::try_from(whole_number(arg, 1..=4).ok()?).ok();

        let mut rest = args.iter_from(3);
        while let Some(arg) = rest.next() {
            match arg.to_ascii_uppercase().as_slice() {
                b"DISTANCE" if rest.len() == 0 => {
                    return Err("DISTANCE arg is given but no DISTANCE comes after".into());
                }
                b"DISTANCE" => options.distance = up_to_four(rest.next()).ok_or(BAD_DISTANCE)?,
                b"DIALECT" => options.dialect = Some(up_to_four(rest.next()).ok_or(BAD_DIALECT)?),
                b"TERMS" => {
                    let pair = rest.next().zip(rest.next());
                    let (how, name) =
                        pair.ok_or("TERM arg is given but no TERM params comes after")?;
                    match how.to_ascii_uppercase().as_slice() {
                        b"INCLUDE" => options.included.push(name),
                        b"EXCLUDE" => options.excluded.push(name),
                        _ => {
                            return Err("bad format, exlude/include operation was not given".into());
                        }
                    }
                }
                b"FULLSCOREINFO" => options.shows_counts = true,
                _ => return Err(format!("Unknown argument `{}`", arg.escape_ascii())),
            }
        }
        Ok(options)
    }
}

/// A term of the query that the index does not have.
struct Unknown {
    /// Its position among the nodes of the query.
    position: i64,
    term: Vec<u8>,
    fields: TextFields,
    /// Similar terms, each with the number of its documents.
    similar: BTreeMap<Vec<u8>, u64>,
}

/// A check that has begun.
#[derive(Default)]
struct Check {
    terms: Vec<Unknown>,
    /// The number of nodes of the query so far.
    seen: i64,
    /// The dictionaries of the request that do not exist.
    missing: Vec<Vec<u8>>,
    /// The number of documents.
    total: u64,
    /// The terms of the included dictionaries, which may change while the check pauses.
    included: Vec<Box<[u8]>>,
    /// The number of `terms` whose search is done, and how far that of the next one has come.
    done: usize,
    search: Similar,
}

/// The search for the terms that are similar to one.
#[derive(Default)]
struct Similar {
    /// How many of the included terms were compared.
    compared: usize,
    /// Where the search in the index continues, and whether it has ended.
    from: Resume,
    has_all: bool,
    /// Terms of the index with their ids, whose documents must be counted one by one.
    uncounted: Vec<(Vec<u8>, u32)>,
    /// The documents of the last of them that are left, and the count so far.
    counting: Option<(<DocSet as IntoIterator>::IntoIter, u64)>,
}

impl Similar {
    /// Compares the `included` terms with `unknown`.
    fn compare_included(
        &mut self,
        included: &[Box<[u8]>],
        pattern: &Pattern,
        unknown: &mut Unknown,
        budget: &Budget,
        steps: &mut Steps,
    ) -> Result<Progress, String> {
        let is_near = selector(pattern);
        while let Some(term) = included.get(self.compared) {
            self.compared += 1;
            if is_near(&lower(term)) {
                keep(budget, term)?;
                unknown.similar.insert(term.to_vec(), 0);
            }
            if !steps.spend(4 + term.len() as u64) {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }

    /// Finds the terms of the index that `pattern` selects.
    fn find_in_index(
        &mut self,
        text: &dyn FieldIndex,
        counter: &Counter<'_>,
        pattern: &Pattern,
        unknown: &mut Unknown,
        budget: &Budget,
        steps: &mut Steps,
    ) -> Result<Progress, String> {
        if self.has_all {
            return Ok(Progress::Done);
        }

        let mut outcome = Ok(());
        let mut counting_steps = 0;
        let progress = text.terms(pattern, &mut self.from, steps, &mut |term| {
            if is_plain_word(term.text)
                && let count @ 1.. = counter.count(text, term, &mut counting_steps)
            {
                // Charge the budget for the memory of this suggestion.
                outcome = keep(budget, term.text);
                if outcome.is_err() {
                    return ControlFlow::Break(());
                }
                // The count covers all fields. For only some, `count_in_fields` must count again.
                match unknown.fields {
                    TextFields::MAX => _ = unknown.similar.insert(term.text.to_vec(), count),
                    _ => self.uncounted.push((term.text.to_vec(), term.id)),
                }
            }
            ControlFlow::Continue(())
        });

        steps.spend(counting_steps);
        self.has_all = progress == Progress::Done;
        outcome.map(|()| progress)
    }

    /// Counts the documents that have the `uncounted` terms in the fields of `unknown`.
    fn count_in_fields(
        &mut self,
        text: &dyn FieldIndex,
        counter: &Counter<'_>,
        unknown: &mut Unknown,
        steps: &mut Steps,
    ) -> Progress {
        while let Some((term, id)) = self.uncounted.last() {
            let (docs, count) = self.counting.get_or_insert_with(|| {
                let docs = counter.documents_with(text, term);
                steps.spend(docs.len() / DENSE);
                (docs.into_iter(), 0)
            });

            for doc in docs {
                let found = text.occurrences(doc, *id, None);
                *count += u64::from(found.is_some_and(|found| found.fields & unknown.fields != 0));
                if !steps.spend(LOOKUP) {
                    return Progress::More;
                }
            }

            if *count > 0 {
                unknown.similar.insert(term.clone(), *count);
            }
            self.counting = None;
            self.uncounted.pop();
        }
        Progress::Done
    }
}

/// Takes the memory for a term that a check keeps.
fn keep(budget: &Budget, term: &[u8]) -> Result<(), String> {
    budget
        .reserve(WORD_BYTES + term.len() as u64)
        .map_err(refusal)
}

impl Check {
    /// Adds the terms below `node` for which `is_known` is false.
    fn add(&mut self, node: &Node, is_known: &dyn Fn(&[u8]) -> bool) {
        self.seen += 1;
        if let Test::Term(Pattern::Exact(term), fields) = &node.test
            && !is_known(term)
        {
            self.terms.push(Unknown {
                position: self.seen,
                term: term.clone(),
                fields: *fields,
                similar: BTreeMap::new(),
            });
        }
        node.parts()
            .iter()
            .for_each(|part| self.add(part, is_known));
    }

    /// Removes the terms that one of the `excluded` dictionaries has in any case.
    fn exclude(&mut self, excluded: &[&Dictionary]) {
        let is_excluded = |term: &[u8]| {
            excluded
                .iter()
                .any(|dictionary| dictionary.has_in_any_case(term))
        };
        self.terms.retain(|unknown| !is_excluded(&unknown.term));
    }

    /// Looks for similar terms in the included dictionaries and in the index.
    fn advance(
        &mut self,
        text: &dyn FieldIndex,
        counter: &Counter<'_>,
        distance: u8,
        budget: &Budget,
        mut steps: Steps,
    ) -> Result<Progress, String> {
        while let Some(unknown) = self.terms.get_mut(self.done) {
            let search = &mut self.search;
            let pattern = Pattern::Fuzzy(unknown.term.clone(), distance);
            if search.compare_included(&self.included, &pattern, unknown, budget, &mut steps)?
                == Progress::More
            {
                return Ok(Progress::More);
            }
            if search.find_in_index(text, counter, &pattern, unknown, budget, &mut steps)?
                == Progress::More
            {
                return Ok(Progress::More);
            }
            if search.count_in_fields(text, counter, unknown, &mut steps) == Progress::More {
                return Ok(Progress::More);
            }

            self.done += 1;
            self.search = Similar::default();
            if !steps.spend(LOOKUP) {
                return Ok(Progress::More);
            }
        }
        Ok(Progress::Done)
    }

    /// Writes the answer of a shard: its total, the missing dictionaries, and for each term an array.
    fn answer(&self, reply: &mut Reply<'_>) {
        reply.array(2 + self.terms.len());
        reply.unsigned(self.total);
        reply.bulks(&self.missing);
        for unknown in &self.terms {
            reply.array(2 + 2 * unknown.similar.len());
            reply.integer(unknown.position);
            reply.bulk(&unknown.term);
            for (term, count) in &unknown.similar {
                reply.bulk(term);
                reply.unsigned(*count);
            }
        }
    }

    /// Merges the answers of the shards. A term is unknown, or a dictionary missing, only if all shards say so.
    fn merged(answers: Answers) -> Option<Self> {
        let mut check = Self::default();
        let shards = answers.len();
        // By position and term: how many shards do not know it, and its similar terms with counts.
        let mut terms = BTreeMap::<_, (usize, BTreeMap<_, u64>)>::new();
        let mut missing: Option<BTreeSet<Vec<u8>>> = None;

        for (_, answer) in &answers {
            let [Value::Integer(total), Value::Array(names), unknown @ ..] = elements(answer)?
            else {
                return None;
            };
            check.total = check.total.checked_add(u64::try_from(*total).ok()?)?;

            let mut lacking = BTreeSet::new();
            for name in names {
                let Value::Bulk(name) = name else { return None };
                if missing
                    .as_ref()
                    .is_none_or(|missing| missing.contains(name))
                {
                    lacking.insert(name.clone());
                }
            }
            missing = Some(lacking);

            for one in unknown {
                let [Value::Integer(position), Value::Bulk(term), pairs @ ..] = elements(one)?
                else {
                    return None;
                };
                let (votes, similar) = terms.entry((*position, term)).or_default();
                *votes += 1;
                add_counts(similar, pairs)?;
            }
        }

        check.missing.extend(missing.into_iter().flatten());
        for ((position, term), (votes, similar)) in terms {
            if votes == shards {
                check.terms.push(Unknown {
                    position,
                    term: term.clone(),
                    fields: TextFields::MAX,
                    similar,
                });
            }
        }
        Some(check)
    }

    /// Replies with the similar terms, the most frequent first.
    fn reply(self, args: &Args<'_>, reply: &mut Reply<'_>) -> Outcome {
        let shows_counts = Options::read(args).map_err(CmdError::text)?.shows_counts;
        if let Some(name) = self.missing.first() {
            let text = format!("Dict does not exist: {}", name.escape_ascii());
            return Err(CmdError::text(text));
        }

        let total = self.total;
        let is_resp3 = reply.is_resp3();
        if is_resp3 {
            reply.map(1 + usize::from(shows_counts));
        } else {
            reply.array(self.terms.len() + usize::from(shows_counts));
        }
        if shows_counts {
            named("total_docs", reply).unsigned(total);
        }
        if is_resp3 {
            named("results", reply).map(self.terms.len());
        }

        // A score is the share of the documents that have the term, or with FULLSCOREINFO their
        // number.
        let divisor = if shows_counts { 1 } else { total.max(1) };
        for unknown in self.terms {
            unknown.reply(divisor, reply);
        }
        Ok(())
    }
}

fn elements(value: &Value) -> Option<&[Value]> {
    match value {
        Value::Array(elements) => Some(elements),
        _ => None,
    }
}

/// Parses the query, and finds its terms that are neither in the index nor excluded.
fn begin(
    catalog: &Catalog,
    index: &Index,
    counter: &Counter<'_>,
    query: &[u8],
    options: &Options<'_>,
    default_dialect: u8,
    budget: &Budget,
) -> Result<Check, String> {
    let reading = Reading {
        schema: index.schema(),
        dialect: options.dialect.unwrap_or(default_dialect),
        parameters: &[],
        language: index.schema().language,
        has_unsplit_texts: index.has_unsplit_texts(),
        is_verbatim: true,
        expander: query::Expander::All,
        keeps_stop_words: true,
        fields: TextFields::MAX,
        proximity: Proximity::default(),
    };

    let mut check = Check {
        total: index.counted_docs(),
        ..Check::default()
    };

    let included = find_dictionaries(catalog, &options.included, &mut check.missing);
    let excluded = find_dictionaries(catalog, &options.excluded, &mut check.missing);
    let root = query::parse(query, &reading, budget)?.root;
    check.add(&root, &|term| is_indexed(index.text(), counter, term));

    let lookups = (check.terms.len() * excluded.len()) as u64;
    budget.spend(lookups * LOOKUP).map_err(refusal)?;
    check.exclude(&excluded);

    // Copy the included terms, because the dictionaries may change while the check pauses.
    if !check.terms.is_empty() {
        for term in included.into_iter().flat_map(Dictionary::words) {
            budget.add_input(ELEMENT_BYTES + term.len() as u64);
            budget
                .reserve(ELEMENT_BYTES + term.len() as u64)
                .map_err(refusal)?;
            check.included.push(term.as_slice().into());
        }
    }
    Ok(check)
}

/// The dictionaries with these `names`, each once. Adds the names that have none to `missing`.
fn find_dictionaries<'c>(
    catalog: &'c Catalog,
    names: &[&[u8]],
    missing: &mut Vec<Vec<u8>>,
) -> Vec<&'c Dictionary> {
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for &name in names {
        if !seen.insert(name) {
            continue;
        }
        match catalog.dictionaries.get(name) {
            Some(dictionary) => found.push(dictionary),
            None => missing.push(name.to_vec()),
        }
    }
    found
}

/// Whether a document that `counter` sees has `term` in a text.
fn is_indexed(text: &dyn FieldIndex, counter: &Counter<'_>, term: &[u8]) -> bool {
    let pattern = Pattern::Exact(term.to_vec());
    let mut is_found = false;
    let _done = text.terms(&pattern, &mut None, &mut { Steps::ALL }, &mut |term| {
        is_found = counter.has(text, term, &mut 0);
        ControlFlow::Break(())
    });
    is_found
}

/// Adds the `pairs` of a term and its count, which a shard has sent, to `counts`. `None` if they
/// have the wrong form.
fn add_counts(counts: &mut BTreeMap<Vec<u8>, u64>, pairs: &[Value]) -> Option<()> {
    for pair in pairs.chunks(2) {
        let [Value::Bulk(term), Value::Integer(count)] = pair else {
            return None;
        };
        let sum = counts.entry(term.clone()).or_default();
        *sum = sum.checked_add(u64::try_from(*count).ok()?)?;
    }
    Some(())
}

impl Unknown {
    /// Writes the term with its suggestions, the most frequent first. The score of each is its
    /// number of documents, divided by `divisor`.
    fn reply(self, divisor: u64, reply: &mut Reply<'_>) {
        let is_resp3 = reply.is_resp3();
        if !is_resp3 {
            reply.array(3);
            reply.simple("TERM");
        }
        reply.bulk(&self.term);

        let mut similar = Vec::from_iter(self.similar);
        similar.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        reply.array(similar.len());
        for (term, count) in similar {
            let score = count as f64 / divisor as f64;
            reply.map(1);
            if is_resp3 {
                reply.bulk(&term);
                reply.double(score);
            } else {
                reply.double(score);
                reply.bulk(&term);
            }
        }
    }
}

fn check(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if !shards::is_spread(ctx) {
        return cluster::run_alone(ctx, args, |ctx, args, continuation| {
            Ok(check_here(ctx, args, continuation)?.reply(args, &mut ctx.reply)?)
        });
    }
    let (answers, _) = cluster::gather(ctx, "SPELLCHECK", args, Some(UNKNOWN_INDEX_CAPITAL))?;
    let check = Check::merged(answers).ok_or(BAD_ANSWER)?;
    check.reply(args, &mut ctx.reply)
}

/// `SPELLCHECK index query ...`: see [`Check::answer`].
pub(super) fn check_part(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    check_here(ctx, args, continuation)?.answer(&mut ctx.reply);
    Ok(())
}

/// Does a slice of the check with the documents of this node, and returns it when it is done.
fn check_here(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult<Check> {
    // The name may stand for another index than in the last time slice, so each time slice checks
    // that the index is built.
    let mut earlier = if has_begun(continuation) {
        continuation.take()
    } else {
        None
    };
    await_index(ctx, args.get(1), continuation, |_| None)?;
    let shared = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX_CAPITAL)?;

    let options = Options::read(args)?;
    for name in options.included.iter().chain(&options.excluded) {
        common::check_dictionary(ctx, name, KeyAccess::READ)?;
    }

    let earlier = resumed::<(View, (Check, Budget))>(&mut earlier);
    if earlier
        .as_ref()
        .is_some_and(|(view, _)| !Rc::ptr_eq(&view.index, &shared))
    {
        // The index was replaced. Begin again, with the checks that a shard makes at the start.
        return Err(Stop::Yield);
    }

    let (view, check) = earlier.unzip();
    let view = view.unwrap_or_else(|| View::of(Rc::clone(&shared)));
    view.check()?;
    let steps = common::slice_steps(ctx, &shared);
    let index = shared.borrow();
    let counter = view.counter(&index);

    let (mut check, budget) = match check {
        Some(earlier) => earlier,
        None => {
            let state = module::state::<Catalog>(ctx);
            let budget = common::query_budget(ctx, args);
            let dialect = default_dialect(&ctx.config.search);
            let check = begin(
                &state.borrow(),
                &index,
                &counter,
                args.get(2),
                &options,
                dialect,
                &budget,
            )?;
            (check, budget)
        }
    };

    if check.advance(index.text(), &counter, options.distance, &budget, steps)? == Progress::Done {
        return Ok(check);
    }
    drop(counter);
    drop(index);
    view.pin_index_only(ctx);
    pause(continuation, (view, (check, budget)))
}
