//! SORT: sorts the elements of a list, a set or a sorted set by their own value or by the values of
//! other keys.

use super::row;
use crate::common::overwrites::Overwrite;
use dovetail_base::double::{after_space, parse_score};
use dovetail_base::hash_slot::slot_of;
use dovetail_command::budget::{Budget, ELEMENT_BYTES, GROWS_TOO_MUCH};
use dovetail_command::cold::{await_values, with_fields};
use dovetail_command::collections::{
    has_elements, notify_key_miss, notify_write, propagate_stored, remove_if_exists, reply_item,
};
use dovetail_command::external::{self, Input, Order, Output, Plan, SortKey, Target};
use dovetail_command::options::is;
use dovetail_command::paged::value_of;
use dovetail_command::rows::{GROW, OVERWRITE, READ};
use dovetail_command::sorted_sets::zset_of;
use dovetail_command::spec::Traits;
use dovetail_command::{Categories, CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, Waiting};
use dovetail_dataset::keyspace::cold::page_in_if_few;
use dovetail_dataset::keyspace::{Entry, EventClasses, Key, Stored};
use dovetail_dataset::value::hash::HashRef;
use dovetail_dataset::value::list::{self, End, ListRef};
use dovetail_dataset::value::set::SetRef;
use dovetail_dataset::value::string::StringRef;
use dovetail_dataset::value::zset::{Direction, ZsetRef};
use dovetail_dataset::value::{Value, pieces, with_text};
use dovetail_memory::{Lookup, VacantEntry};
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;
use std::cmp::Ordering;
use std::ops::Range;

const COST: &str = "O(N+M*log(M)) where N is the number of elements and M the number of elements \
                    returned";

/// With GET, an external sort returns at most this many elements. Their lookups happen in one step.
const EXTERNAL_GETS_MAX: usize = 16_384;

const CATEGORIES: Categories = Categories::LIST
    .union(Categories::SET)
    .union(Categories::SORTEDSET)
    .union(Categories::DANGEROUS);

pub(crate) const SPECS: &[Spec] = &[
    row("sort", -2, "1.0.0", GROW, sort)
        .traits(Traits::MAY_ONLY_READ)
        .pages(page_in_sorted)
        .cost(COST)
        .categories(CATEGORIES)
        .keys(&[
            Keys::first(READ),
            Keys::unknown(READ).note("the keys that BY and GET name depend on the elements"),
            Keys::hidden_keyword("STORE", OVERWRITE)
                .note("STORE may stand anywhere among the options"),
        ])
        .doc(
            "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] \
             [ALPHA] [STORE destination]",
            "Sorts the elements of a list, a set or a sorted set, and returns or stores them.",
        ),
    row("sort_ro", -2, "7.0.0", Flags::READONLY, |ctx, args| {
        run(ctx, args, &SortOptions::read(args, SortCommand::SortRo)?)
    })
    .pages(page_in_sorted)
    .cost(COST)
    .categories(CATEGORIES)
    .keys(&[
        Keys::first(READ),
        Keys::unknown(READ).note("the keys that BY and GET name depend on the elements"),
    ])
    .doc(
        "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC|DESC] \
         [ALPHA]",
        "Sorts the elements of a list, a set or a sorted set, and returns them.",
    ),
];

/// An element, or the value that it is sorted by.
type Element = Box<[u8]>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SortCommand {
    Sort,
    /// SORT_RO, which has no option STORE.
    SortRo,
}

#[derive(Default)]
struct SortOptions<'a> {
    by: Option<&'a [u8]>,
    limit: Option<(i64, i64)>,
    gets: Vec<&'a [u8]>,
    descending: bool,
    alpha: bool,
    store: Option<&'a [u8]>,
}

impl<'a> SortOptions<'a> {
    /// Reads the options of SORT or SORT_RO.
    fn read(args: &Args<'a>, command: SortCommand) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 2);
        while let Some(arg) = options.next() {
            if is(arg, "asc") || is(arg, "desc") {
                request.descending = is(arg, "desc");
            } else if is(arg, "alpha") {
                request.alpha = true;
            } else if is(arg, "limit") && options.left() >= 2 {
                request.limit = Some((options.integer()?, options.integer()?));
            } else if is(arg, "store") && command == SortCommand::Sort {
                request.store = Some(options.value()?);
            } else if is(arg, "by") {
                let pattern = options.value()?;
                // As in Redis, a later BY does not turn sorting on again.
                if !request.keeps_order() {
                    request.by = Some(pattern);
                }
            } else if is(arg, "get") {
                request.gets.push(options.value()?);
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(request)
    }

    /// Checks that the client may read the keys that BY and GET name. These keys depend on the elements, so the
    /// client must be allowed to read all keys.
    fn check_acl(&self, ctx: &Ctx<'_>, args: &Args<'_>) -> Result<(), CmdError> {
        let option = match (self.by.is_some() && !self.keeps_order(), &self.gets[..]) {
            (true, _) => "BY",
            (false, [_, ..]) => "GET",
            (false, []) => return Ok(()),
        };
        if ctx.may_read_all_keys(args) {
            Ok(())
        } else {
            Err(CmdError::text(format!(
                "ERR {option} option of SORT denied due to insufficient ACL permissions."
            )))
        }
    }

    /// In a cluster, checks that all keys that BY and GET can name are in the slot of the sorted key.
    fn check_slots(&self, ctx: &mut Ctx<'_>, key: &[u8]) -> Result<(), CmdError> {
        let leaves =
            |pattern: &&[u8]| *pattern != b"#" && slot_of_all(pattern) != Some(slot_of(key));
        let option = match (self.by, self.gets.iter().copied().any(|get| leaves(&get))) {
            (Some(by), _) if !self.keeps_order() && leaves(&by) => "BY",
            (_, true) => "GET",
            (_, false) => return Ok(()),
        };
        if !ctx.server.is_cluster_node() {
            ctx.server.count_incompatible();
            return Ok(());
        }
        Err(CmdError::text(format!(
            "ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
        )))
    }

    /// Whether a BY or GET pattern contains `->`, and so may read a hash field.
    fn reads_fields(&self) -> bool {
        let mut patterns = self.gets.iter().chain(&self.by);
        patterns.any(|pattern| pattern.windows(2).any(|two| two == b"->"))
    }

    /// Whether SORT skips sorting, because the pattern of BY has no `*`.
    fn keeps_order(&self) -> bool {
        self.by.is_some_and(|by| !by.contains(&b'*'))
    }

    /// Whether the command can run as an external operation. That protects only the sorted key from changes between its
    /// slices, so any lookups in other keys must come at its end, and be few.
    fn may_be_external(&self) -> bool {
        let has_weights = self.by.is_some() && !self.keeps_order();
        !has_weights && (self.gets.is_empty() || self.range(usize::MAX).len() <= EXTERNAL_GETS_MAX)
    }

    /// Whether the members of a set are sorted by their bytes first. A set has no order, but the result must be the same on
    /// every server if it is stored or if a script reads it.
    fn orders_sets(&self, ctx: &Ctx<'_>) -> bool {
        self.store.is_some() || ctx.server.is_in_script()
    }

    /// The range of indexes that LIMIT selects from `len` elements.
    fn range(&self, len: usize) -> Range<usize> {
        let Some((offset, count)) = self.limit else {
            return 0..len;
        };
        // A negative offset counts as 0, and a negative count takes all elements.
        let start = usize::try_from(offset).unwrap_or(0).min(len);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        start..start.saturating_add(count).min(len)
    }
}

/// Replies: the elements, or the values of the GET patterns; with STORE how many there are.
fn sort(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    run(ctx, args, &SortOptions::read(args, SortCommand::Sort)?)
}

/// The slot of all keys that a pattern of SORT can name; `None` if the slot depends on the elements.
fn slot_of_all(pattern: &[u8]) -> Option<u16> {
    let position = |byte| pattern.iter().position(|found| *found == byte);
    let Some(star) = position(b'*') else {
        return Some(slot_of(pattern));
    };
    let open = position(b'{')?;
    let close = open + pattern[open..].iter().position(|found| *found == b'}')?;
    (close > open + 1 && close < star).then(|| slot_of(pattern))
}

/// Runs SORT or SORT_RO: sorts the elements, applies LIMIT, and replies with the result or stores
/// it.
fn run(ctx: &mut Ctx<'_>, args: &Args<'_>, request: &SortOptions<'_>) -> Outcome {
    request.check_slots(ctx, args.get(1))?;
    request.check_acl(ctx, args)?;
    // The work budget grows with the input. BY and GET can read any key, so all data count then.
    let budget = ctx.budget(args);
    if request.by.is_some() || !request.gets.is_empty() {
        budget.add_input(ctx.dataset_input());
    }

    let key = ctx.key(args.get(1));
    let wanted = match external::run(ctx, &|ctx| plan(ctx, &key, request))? {
        Some(Output::Few(members)) => {
            // Waiting for the values of GET would lose the result, so they are read while all clients wait.
            let wanted: Vec<Element> = members.into_iter().map(|(name, _)| name).collect();
            budget.add_input(input_of(&wanted));
            charge_lookups(&budget, &wanted, &request.gets)?;
            wanted
        }
        Some(output) => return finish_large(ctx, &key, output, request),
        None => select_in_memory(ctx, &budget, &key, request)?,
    };

    match request.store {
        None => {
            let start = ctx.reply.buf.mark();
            reply_sorted(ctx, &budget, &wanted, request)
                .inspect_err(|_| ctx.reply.buf.truncate(start))?;
        }
        Some(target) => {
            // Propagate the result if SORT may have skipped expired elements: the AOF and the replicas still have
            // them.
            let may_skip_expired = ctx.keyspace.has_expired_elements()
                && (request.reads_fields() || ctx.keyspace.hides_elements(ctx.db, &key));
            let found = list_to_store(ctx, &budget, wanted, request)?;
            ctx.check_hard_limit(|_| found.iter().map(|text| text.len() as u64).sum())?;
            if may_skip_expired {
                let key = ctx.key(target);
                propagate_stored(ctx, "RPUSH", &key, found.iter());
            }
            let limits = ctx.keyspace.limits(&ctx.config.encodings).list;
            store(ctx, target, found.len(), |vacant| {
                list::create(vacant, End::Tail, found.iter().map(AsRef::as_ref), limits);
            });
        }
    }
    Ok(())
}

/// The pages of the sorted key. An external sort reads them itself, unless they are few.
fn page_in_sorted(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    let Ok(request) = SortOptions::read(args, SortCommand::Sort) else {
        return;
    };
    if !matches!(value, Value::List(_) | Value::Set(_) | Value::Zset(_)) {
        return;
    }

    if request.may_be_external() {
        page_in_if_few(from, |from| value.page_in(from));
    } else {
        value.page_in(from);
    }
}

/// Plans the external sort of `key`, if its row has left pages cold.
fn plan(ctx: &Ctx<'_>, key: &Key<'_>, request: &SortOptions<'_>) -> Option<Plan> {
    let is_set = match value_of(ctx, key)? {
        Value::Set(_) => true,
        Value::List(_) | Value::Zset(_) => false,
        _ => return None,
    };
    debug_assert!(request.may_be_external(), "the row has asked for all pages");

    // This is the order of `select_by_position`, `elements_of` and `order`.
    let directed = if request.descending {
        Direction::Descending
    } else {
        Direction::Ascending
    };
    let (sort_key, direction) = match request.keeps_order() {
        true if is_set && request.orders_sets(ctx) => (SortKey::Bytes, directed),
        true if is_set => (SortKey::Arrival, Direction::Ascending),
        true => (SortKey::Arrival, directed),
        false if request.alpha => (SortKey::Bytes, directed),
        false => (SortKey::Number(|text| number_of(text).ok()), directed),
    };

    let inputs = vec![Input::whole(key.bytes)];
    let target = match request.store {
        _ if !request.gets.is_empty() => external::in_memory(ctx),
        Some(_) if external::has_expired_members(ctx, &inputs) => external::in_memory(ctx),
        Some(_) => Target::List(ctx.keyspace.limits(&ctx.config.encodings).list),
        None => Target::Reply,
    };
    Some(Plan {
        inputs,
        combination: None,
        order: Some(Order {
            key: sort_key,
            direction,
            window: request.range(usize::MAX),
        }),
        target,
    })
}

/// Stores the result of an external sort that is too large for memory, or replies with it.
fn finish_large(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    output: Output,
    request: &SortOptions<'_>,
) -> Outcome {
    match (output, request.store) {
        (Output::Paged(result), Some(target)) => {
            store(ctx, target, result.elements(), |vacant| {
                result.store(|tag, body| vacant.insert(tag, body, None));
            });
            Ok(())
        }
        (output, _) => {
            let head = |reply: &mut Reply<'_>, len| reply.array(len);
            let write_element = |reply: &mut Reply<'_>, element: pieces::Element<'_>| {
                reply_item(reply, element.name);
            };
            external::reply(ctx, key.bytes, output, &head, &write_element)
        }
    }
}

/// Sorts the elements of `key` in memory, and returns those that LIMIT selects.
fn select_in_memory(
    ctx: &mut Ctx<'_>,
    budget: &Budget,
    key: &Key<'_>,
    request: &SortOptions<'_>,
) -> Result<Vec<Element>, CmdError> {
    let (mut sorted, range) = sorted_elements(ctx, budget, key, request)?;

    // Charge the lookups of GET, and wait for those values that are on disk. After a wait the
    // command runs again from its start, so the hits and misses of BY must not stay counted.
    let wanted = &sorted[range.clone()];
    charge_lookups(budget, wanted, &request.gets)?;
    if let Err(waiting) = await_lookups(ctx, wanted, &request.gets) {
        uncount_weight_lookups(ctx, &sorted, request);
        return Err(waiting.into());
    }

    sorted.truncate(range.end);
    sorted.drain(..range.start);
    Ok(sorted)
}

/// Copies the elements of the collection at `key`, and sorts them. A missing key has none.
/// Returns at least those that LIMIT selects, and their indexes.
fn sorted_elements(
    ctx: &mut Ctx<'_>,
    budget: &Budget,
    key: &Key<'_>,
    request: &SortOptions<'_>,
) -> Result<(Vec<Element>, Range<usize>), CmdError> {
    if !request.keeps_order() || request.limit.is_none() {
        ctx.check_hard_limit(|ctx| ctx.input_of_key(key.bytes))?;
    }

    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(key) else {
        notify_key_miss(ctx, key);
        return Ok((Vec::new(), 0..0));
    };
    if request.keeps_order()
        && let Some(selected) = select_by_position(entry, request)
    {
        budget.add_input(input_of(&selected));
        let all = 0..selected.len();
        return Ok((selected, all));
    }

    let elements = elements_of(entry, request, request.orders_sets(ctx))?;
    budget.add_input(input_of(&elements));

    // Charge the lookups of BY to the budget, and wait for those values that are on disk.
    charge_lookups(budget, &elements, request.by.as_slice())?;
    await_lookups(ctx, &elements, request.by.as_slice())?;

    let count = elements.len();
    let sorted = order(ctx, budget, elements, request)?;
    debug_assert_eq!(sorted.len(), count, "sorting loses no element");
    Ok((sorted, request.range(count)))
}

/// The bytes of input that `elements` count as. Measuring the whole value instead would visit all nodes of a list.
fn input_of(elements: &[Element]) -> u64 {
    let input = |element: &Element| ELEMENT_BYTES + element.len() as u64;
    elements.iter().map(input).sum()
}

/// Copies the elements that LIMIT selects from a list or sorted set in its own order. `None` for other types.
fn select_by_position(entry: Entry<'_>, request: &SortOptions<'_>) -> Option<Vec<Element>> {
    let indexes = |len: usize| {
        let range = request.range(len);
        if request.descending {
            len - range.end..len - range.start
        } else {
            range
        }
    };

    let mut elements: Vec<Element> = Vec::new();
    let mut add = |text: &[u8]| elements.push(text.into());
    if let Some(list) = ListRef::of(entry) {
        list.range(indexes(list.len()), |item| with_text(item, &mut add));
    } else {
        let zset = ZsetRef::of(entry)?;
        zset.range(indexes(zset.len()), Direction::Ascending, |member, _| {
            with_text(member, &mut add)
        });
    }

    if request.descending {
        elements.reverse();
    }
    Some(elements)
}

/// Takes from `budget` the steps for making the name of a key from each of `patterns` and `elements`, and for looking it up.
fn charge_lookups(budget: &Budget, elements: &[Element], patterns: &[&[u8]]) -> Outcome {
    const LOOKUP_STEPS: usize = 8;
    if patterns.is_empty() {
        return Ok(());
    }
    let per_element: usize = patterns
        .iter()
        .map(|pattern| LOOKUP_STEPS + pattern.len() / 8)
        .sum();
    let element_steps: usize = elements.iter().map(|element| element.len() / 32).sum();
    let steps = per_element.saturating_mul(elements.len());
    Ok(budget.spend(steps.saturating_add(element_steps.saturating_mul(patterns.len())) as u64)?)
}

/// Waits for the cold values of the keys that `patterns` name for `elements`.
fn await_lookups(
    ctx: &mut Ctx<'_>,
    elements: &[Element],
    patterns: &[&[u8]],
) -> Result<(), Waiting> {
    let names = elements.iter().flat_map(|element| {
        let named = patterns
            .iter()
            .filter_map(|pattern| key_and_field(pattern, element));
        named.map(|(name, _)| name)
    });
    let fetched = await_values(ctx, names);
    if fetched.is_err() {
        // The request runs again, and would count the hit of the sorted key twice.
        ctx.keyspace.peek_db(ctx.db).uncount_lookup(true);
    }
    fetched
}

/// Takes back the hits and misses of BY, because the request runs again and would count them twice.
fn uncount_weight_lookups(ctx: &Ctx<'_>, elements: &[Element], request: &SortOptions<'_>) {
    let Some(pattern) = request.by else {
        return;
    };

    let db = ctx.keyspace.peek_db(ctx.db);
    for element in elements {
        if let Some((name, _)) = key_and_field(pattern, element) {
            db.uncount_lookup(db.peek(&ctx.keyspace.key(&name)).is_some());
        }
    }
}

/// Copies the elements of the key in stored order. With `orders_sets`, the members of a set are sorted by their bytes,
/// and reversed if SORT skips sorting and DESC is given.
fn elements_of(
    entry: Entry<'_>,
    request: &SortOptions<'_>,
    orders_sets: bool,
) -> Result<Vec<Element>, CmdError> {
    let mut elements: Vec<Element> = Vec::new();
    let mut add = |text: &[u8]| elements.push(text.into());
    if let Some(list) = ListRef::of(entry) {
        list.range(0..list.len(), |item| with_text(item, &mut add));
    } else if let Some(set) = SetRef::of(entry) {
        set.visit(|member| {
            with_text(member, &mut add);
            true
        });
        if orders_sets {
            elements.sort_unstable();
        }
    } else {
        zset_of(entry)?.visit(&mut |member, _| {
            with_text(member, &mut add);
            true
        });
    }

    debug_assert_eq!(
        Some(elements.len()),
        dovetail_dataset::value::elements_of(entry),
        "the elements to sort"
    );

    if orders_sets && request.keeps_order() && request.descending {
        elements.reverse();
    }
    Ok(elements)
}

/// Sorts the elements. Without ALPHA, it is an error if a value to sort by is not a number.
fn order(
    ctx: &Ctx<'_>,
    budget: &Budget,
    mut elements: Vec<Element>,
    request: &SortOptions<'_>,
) -> Result<Vec<Element>, CmdError> {
    if request.keeps_order() {
        return Ok(elements);
    }

    let weight = |element: &Element| match request.by {
        Some(by) => look_up(ctx, budget, by, element),
        None => Ok(None),
    };
    let directed = |order: Ordering| {
        if request.descending {
            order.reverse()
        } else {
            order
        }
    };

    if request.alpha && request.by.is_none() {
        elements.sort_unstable_by(|one, other| directed(one.cmp(other)));
        return Ok(elements);
    }

    if request.alpha {
        let mut weighed = Vec::with_capacity(elements.len());
        for element in elements {
            weighed.push((weight(&element)?, element));
        }
        weighed.sort_by(|(weight, _), (other_weight, _)| directed(weight.cmp(other_weight)));
        return Ok(weighed.into_iter().map(|(_, element)| element).collect());
    }

    // Numeric order. Elements with equal weights are ordered by their bytes.
    let mut weighed = Vec::with_capacity(elements.len());
    for element in elements {
        let number = match request.by {
            Some(_) => number_of(weight(&element)?.as_deref().unwrap_or_default())?,
            None => number_of(&element)?,
        };
        weighed.push((number, element));
    }
    weighed.sort_unstable_by(|(weight, element), (other_weight, other_element)| {
        let by_weight = weight.partial_cmp(other_weight).unwrap_or(Ordering::Equal);
        directed(by_weight.then_with(|| element.cmp(other_element)))
    });
    Ok(weighed.into_iter().map(|(_, element)| element).collect())
}

/// Parses a weight as a score, with optional leading spaces. An empty or missing value counts as 0.
fn number_of(text: &[u8]) -> Result<f64, CmdError> {
    if text.is_empty() {
        return Ok(0.0);
    }
    let score = parse_score(after_space(text));
    score.ok_or(external::NOT_A_NUMBER)
}

/// The key that `pattern` names when its first `*` is replaced by `element`, and the field of a hash if the pattern ends
/// with `->field`. `None` if the pattern has no `*`.
fn key_and_field<'p>(pattern: &'p [u8], element: &[u8]) -> Option<(Vec<u8>, Option<&'p [u8]>)> {
    let star = pattern.iter().position(|byte| *byte == b'*')?;
    let behind = &pattern[star + 1..];
    let arrow = behind.windows(2).position(|two| two == b"->");
    let arrow = arrow.filter(|at| at + 2 < behind.len());
    let tail = &behind[..arrow.unwrap_or(behind.len())];
    let name = [&pattern[..star], element, tail].concat();
    Some((name, arrow.map(|at| &behind[at + 2..])))
}

/// The string or the field that `pattern` names for `element`; see [`key_and_field`]. `#` is the element itself.
fn look_up(
    ctx: &Ctx<'_>,
    budget: &Budget,
    pattern: &[u8],
    element: &[u8],
) -> Result<Option<Element>, CmdError> {
    let copy = |text: &[u8]| {
        budget
            .reserve(text.len() as u64)
            .map(|()| Element::from(text))
    };

    if pattern == b"#" {
        return Ok(Some(copy(element)?));
    }

    let Some((name, field)) = key_and_field(pattern, element) else {
        return Ok(None);
    };
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&ctx.keyspace.key(&name)) else {
        return Ok(None);
    };

    let copied = with_fields(ctx.keyspace, entry, field.as_slice(), |entry| match field {
        Some(field) => {
            let value = HashRef::of(entry)?.get(field)?;
            Some(with_text(value, copy))
        }
        None => StringRef::of(entry).map(|text| copy(text.as_bytes())),
    })?;
    Ok(copied.transpose()?)
}

/// Replies with the elements in `wanted`, or with the values of their GET patterns.
fn reply_sorted(
    ctx: &mut Ctx<'_>,
    budget: &Budget,
    wanted: &[Element],
    request: &SortOptions<'_>,
) -> Outcome {
    let per_element = request.gets.len().max(1);
    ctx.reply.array(wanted.len() * per_element);
    for element in wanted {
        if ctx.reply.buf.is_cut() {
            break;
        }
        if request.gets.is_empty() {
            ctx.reply.bulk(element);
        }
        for pattern in &request.gets {
            let text = look_up(ctx, budget, pattern, element)?;
            ctx.reply.bulk_or_null(text);
        }
    }
    Ok(())
}

/// The list that STORE writes: the elements in `wanted`, or the values of their GET patterns.
///
/// # Errors
/// When the GET patterns produce more bytes than the dataset may grow by, or several of them more than a reply to the
/// client may have; or when a cold value cannot be read.
fn list_to_store(
    ctx: &mut Ctx<'_>,
    budget: &Budget,
    wanted: Vec<Element>,
    request: &SortOptions<'_>,
) -> Result<Vec<Element>, CmdError> {
    if request.gets.is_empty() {
        return Ok(wanted);
    }

    // Ask before copying, because the copies count as used memory.
    let growth_limit = ctx.growth_limit(u64::MAX);
    let mut found = Vec::new();
    let mut bytes = 0;
    for element in wanted {
        for pattern in &request.gets {
            let text = look_up(ctx, budget, pattern, &element)?.unwrap_or_default();
            bytes += size_of::<Element>() + text.len();
            if bytes as u64 > growth_limit {
                return Err(GROWS_TOO_MUCH);
            }
            if request.gets.len() > 1 && bytes > ctx.reply.buf.most() {
                return Err(CmdError::RESULT_TOO_LARGE);
            }
            found.push(text);
        }
    }
    Ok(found)
}

/// Stores a result of `len` elements as a list, which `create` inserts. An empty result removes the destination.
///
/// Effects: notifies `sortstore` or `del`.
fn store(
    ctx: &mut Ctx<'_>,
    target: &[u8],
    len: usize,
    create: impl FnOnce(VacantEntry<'_, Value>),
) {
    let target = ctx.keyspace.key(target);
    if len == 0 {
        remove_if_exists(ctx, &target);
    } else {
        // Note the old value's type now, for the overwrite notifications below.
        let overwrite = Overwrite::of(ctx.keyspace, ctx.db, &target);
        let db = ctx.keyspace.db(ctx.db);
        let stored = if db.find(&target).is_some() {
            Stored::Replaced
        } else {
            Stored::Created
        };
        // Drop any old value without counting a change: `changed_elements` counts it below.
        db.remove_emptied(&target);
        if let Lookup::Vacant(vacant) = db.entry(&target) {
            create(vacant);
        }
        db.changed_elements(target.bytes, len);
        overwrite.notify(ctx.keyspace);
        notify_write(ctx, &target, stored, EventClasses::LIST, "sortstore");
    }

    debug_assert!(
        has_elements(ctx, &target, len),
        "the destination does not have the {len} elements of the result"
    );
    ctx.reply.count(len);
}
