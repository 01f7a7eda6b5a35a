//! Setting, removing and reading the deadlines of elements.

use super::{
    ChangedElements, Family, edit_elements, element_deadline, elements_at, finish, has_collection,
    named_elements, remove_where,
};
use crate::expire::Unit;
use crate::options::is;
use crate::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::value::expiring::{Editor, deadline_of, is_expiring_tag};
use dovetail_dataset::value::hash::Limits;
use dovetail_resp::Args;

/// The condition under which an element gets a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireConditions {
    /// None.
    Always,
    /// NX: the element has no deadline yet.
    Absent,
    /// XX: the element already has a deadline.
    Present,
    /// GT: the new deadline is later than the old one. An element without a deadline counts as expiring last.
    Later,
    /// LT: the new deadline is earlier than the old one.
    Earlier,
}

impl ExpireConditions {
    /// Parses NX, XX, GT or LT. `None` for any other word.
    #[must_use]
    pub fn named(word: &[u8]) -> Option<Self> {
        let table = [
            ("nx", Self::Absent),
            ("xx", Self::Present),
            ("gt", Self::Later),
            ("lt", Self::Earlier),
        ];
        let mut table = table.into_iter();
        table.find(|(name, _)| is(word, name)).map(|(_, it)| it)
    }

    fn allows(self, old: Option<u64>, new: u64) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => old.is_none(),
            Self::Present => old.is_some(),
            Self::Later => old.is_some_and(|old| new > old),
            Self::Earlier => old.is_none_or(|old| new < old),
        }
    }
}

/// HEXPIRE key time [NX | XX | GT | LT] FIELDS numfields field [field ...]
///
/// Replies for each element: 1 if the deadline was set, 2 if the deadline is in the past and the element was
/// removed, 0 if the condition does not hold, -2 if there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn expire(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family, unit: Unit) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_there = has_collection(ctx, &key, family)?;
    let at = element_deadline(ctx, args.get(2), unit)?;
    let condition = ExpireConditions::named(args.get(3));
    let first = 3 + usize::from(condition.is_some());
    let not_positive = CmdError::fixed("ERR Parameter `numFields` should be greater than 0");
    let elements = named_elements(family, args, first, not_positive)?;
    let condition = condition.unwrap_or(ExpireConditions::Always);
    debug_assert!(
        is_there || ctx.keyspace.peek_db(ctx.db).peek(&key).is_none(),
        "the key was just looked up"
    );
    // A command without an effect must not change the encoding.
    if answer_unchanged(ctx, &key, elements.clone(), condition, at) {
        return Ok(());
    }
    let mut changed = ChangedElements::default();
    if ctx.keyspace.is_past(at) {
        let mut answers = Vec::new();
        changed.removed = remove_where(ctx, &key, elements, |entry, element| {
            let old = deadline_of(entry, element);
            let is_meant = old.is_some_and(|old| condition.allows(old, at));
            answers.push(match old {
                _ if is_meant => 2,
                Some(_) => 0,
                None => -2,
            });
            is_meant
        });
        finish(ctx, &key, family, &changed, at);
        ctx.reply.array(answers.len());
        answers.iter().for_each(|answer| ctx.reply.integer(*answer));
        return Ok(());
    }
    let answers: Vec<i64> = edit_elements(ctx, &key, family, |editor, limits| {
        let answer = |element| {
            let Some(old) = editor.deadline(element) else {
                return -2;
            };
            if !condition.allows(old, at) {
                return 0;
            }
            editor.set_deadline(element, Some(at), limits);
            changed.expiring.push(element);
            1
        };
        elements.map(answer).collect()
    });
    finish(ctx, &key, family, &changed, at);
    ctx.reply.array(answers.len());
    answers.iter().for_each(|answer| ctx.reply.integer(*answer));
    Ok(())
}

/// If each of `elements` is missing or fails the condition, so that nothing would change, writes the reply and
/// returns true.
fn answer_unchanged<'a>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    elements: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    condition: ExpireConditions,
    at: u64,
) -> bool {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
    let old = |element| entry.and_then(|entry| deadline_of(entry, element));
    let is_meant = |element| old(element).is_some_and(|old| condition.allows(old, at));
    if elements.clone().any(is_meant) {
        return false;
    }
    ctx.reply.array(elements.len());
    for element in elements {
        ctx.reply
            .integer(if old(element).is_some() { 0 } else { -2 });
    }
    true
}

/// HPERSIST key FIELDS numfields field [field ...]
///
/// Replies for each element: 1 when it has lost its deadline, -1 when it has none, -2 when there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn persist(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_there = has_collection(ctx, &key, family)?;
    let elements = elements_at(family, args, 2)?;
    ctx.reply.array(elements.len());
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    let Some(entry) = entry.filter(|_| is_there) else {
        elements.for_each(|_| ctx.reply.integer(-2));
        return Ok(());
    };
    if !is_expiring_tag(entry.tag()) {
        for element in elements {
            let is_there = deadline_of(entry, element).is_some();
            ctx.reply.integer(if is_there { -1 } else { -2 });
        }
        return Ok(());
    }
    let mut changed = ChangedElements::default();
    let mut answer =
        |editor: &mut Editor<'_, '_>, element, limits: &Limits| match editor.deadline(element) {
            None => -2,
            Some(None) => -1,
            Some(Some(_)) => {
                editor.set_deadline(element, None, limits);
                changed.persistent.push(element);
                1
            }
        };
    let answers: Vec<i64> = edit_elements(ctx, &key, family, |editor, limits| {
        let answers = elements.map(|element| answer(editor, element, limits));
        answers.collect()
    });
    answers.iter().for_each(|answer| ctx.reply.integer(*answer));
    finish(ctx, &key, family, &changed, 0);
    Ok(())
}

/// HTTL key FIELDS numfields field [field ...], and similar commands
///
/// Replies for each element: `shown(deadline, now)`, both in unix milliseconds; -1 when it has no deadline, -2 when
/// there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn reply_deadlines(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    family: &Family,
    shown: fn(u64, u64) -> u64,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_there = has_collection(ctx, &key, family)?;
    let elements = elements_at(family, args, 2)?;
    let entry = ctx.keyspace.peek_db(ctx.db).read(&key);
    debug_assert_eq!(entry.is_some(), is_there, "the key was just looked up");
    ctx.reply.array(elements.len());
    for element in elements {
        let deadline = entry.and_then(|entry| deadline_of(entry, element));
        ctx.reply.integer(match deadline {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => i64::try_from(shown(at, ctx.now.unix_ms())).unwrap_or(i64::MAX),
        });
    }
    Ok(())
}
