//! The steps of a command that changes a document: it locates the matches, plans its edits, and then commits them.
//!
//! Only planning can fail, so a command changes all its matches or none. A command is propagated as it was sent only if
//! its path [is portable](is_portable). Any other path could select other values in a later version, so its
//! [effects](super::effects) are propagated.

use super::access::{budget_of, check_growth, depth_max, peek, scan_steps, utf8};
use super::effects::Effects;
use super::errors::{NEEDS_AUTHOR, NO_KEY, TOO_DEEP};
use super::replay::choose_rules;
use crate::JSON;
use crate::document::edit::{self, Action, Edit};
use crate::document::tree::PACKED_MAX;
use crate::document::{Document, ValueRef};
use crate::path::{Path, PathBudget, Rules, is_portable, may_depend_on_rules};
use dovetail_command::collections::notify_write;
use dovetail_command::module::{PlannedWrite, changed, check_write, checks_writes_to};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Key};
use dovetail_dataset::value::module;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::ModuleValue;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The steps for planning, sorting and applying the edit of one match.
const EDIT_STEPS: usize = 40;

/// A command that changes documents, and does so only through its [`Change`].
pub(super) type Handler = fn(&mut Ctx<'_>, &Args<'_>, &mut Change) -> Outcome;

/// Runs a command that changes documents, and propagates it.
#[inline]
pub(super) fn run(ctx: &mut Ctx<'_>, args: &Args<'_>, handler: Handler) -> Outcome {
    let mut change = Change::default();
    let mut outcome = handler(ctx, args, &mut change);
    // A handler parses its paths before it changes anything or replies, so it can start again.
    if outcome.as_ref().is_err_and(|error| *error == NEEDS_AUTHOR) {
        change.rules = Some(choose_rules(ctx, args, handler)?);
        outcome = handler(ctx, args, &mut change);
    }

    if !change.effects.is_empty() {
        change.propagate(ctx);
    }
    outcome
}

/// One run of a [`Handler`]: it parses the paths, makes the changes, and notes what must be propagated.
#[derive(Debug, Default)]
pub(super) struct Change {
    /// The rules for a replayed path that depends on them, once they are chosen.
    rules: Option<Rules>,
    /// Set if the command is only tried, and changes nothing.
    trial: Option<Trial>,
    /// Whether the command is propagated as its effects.
    needs_effects: bool,
    /// The effects so far, by key.
    effects: BTreeMap<Vec<u8>, Effects>,
}

/// What a command would do by some rules.
#[derive(Debug)]
pub(super) struct Trial {
    detail: Detail,
    /// One for each document that it would change.
    pub(super) results: Vec<TrialResult>,
    /// Whether any path [is disputed](Path::is_disputed).
    pub(super) is_disputed: bool,
}

/// How a trial describes the edits of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// As effects if possible, which saves a copy of the document.
    Effects,
    Documents,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum TrialResult {
    Effects(Effects),
    /// The new document, packed.
    Document(Vec<u8>),
    Deleted,
}

impl Change {
    pub(super) fn for_trial(rules: Rules, detail: Detail) -> Self {
        let trial = Trial {
            detail,
            results: Vec::new(),
            is_disputed: false,
        };
        Self {
            rules: Some(rules),
            trial: Some(trial),
            ..Self::default()
        }
    }

    pub(super) fn into_trial(self) -> Option<Trial> {
        self.trial
    }

    pub(super) const fn is_trial(&self) -> bool {
        self.trial.is_some()
    }

    /// Whether the command itself is propagated, and not its effects.
    pub(super) const fn is_propagated_itself(&self) -> bool {
        !self.needs_effects && !self.is_trial()
    }

    /// Makes the effects be propagated, because other servers would run the command differently. Call it before the first change.
    pub(super) fn propagate_effects(&mut self, ctx: &Ctx<'_>) {
        self.needs_effects = ctx.propagation.is_recording();
    }

    /// Parses a path whose matches the command changes.
    pub(super) fn parse_path<'p>(
        &mut self,
        ctx: &Ctx<'_>,
        arg: &'p [u8],
    ) -> Result<Path<'p>, CmdError> {
        let text = utf8(arg)?;
        let rules = match self.rules {
            Some(rules) => rules,
            None if ctx.replays_records() && may_depend_on_rules(text) => return Err(NEEDS_AUTHOR),
            None => Rules::Client,
        };
        if ctx.propagation.is_recording() && !is_portable(text) {
            self.needs_effects = true;
        }
        Ok(Path::with_rules(text, rules)?)
    }

    /// Returns the matches of `path`, in order.
    pub(super) fn locate<'a>(
        &mut self,
        path: &Path<'_>,
        root: ValueRef<'a>,
        budget: &PathBudget,
    ) -> Result<Vec<Match<'a>>, CmdError> {
        let mut matches = Vec::new();
        path.select(root, budget, &mut |value, location| {
            let location = location.to_vec();
            matches.push(Match { value, location });
            ControlFlow::Continue(())
        })?;
        budget.spend(root, matches.len() * EDIT_STEPS)?;

        if let Some(trial) = &mut self.trial {
            trial.is_disputed |= path.is_disputed();
        }
        Ok(matches)
    }

    /// Applies `edits` to the document at `key`, counts the change and notifies `event`. Does nothing without edits.
    pub(super) fn commit(
        &mut self,
        ctx: &mut Ctx<'_>,
        key: &Key<'_>,
        mut edits: Vec<Edit<'_>>,
        event: &'static str,
    ) {
        if edits.is_empty() {
            return;
        }
        edit::sort(&mut edits);

        if !self.is_propagated_itself()
            && let Ok(Some(root)) = peek(ctx, key)
        {
            if let Some(trial) = &mut self.trial {
                return trial.add(key.bytes, root, &edits);
            }
            let effects = self.effects.entry(key.bytes.to_vec()).or_default();
            effects.add(key.bytes, root, &edits);
        }
        apply(ctx, key, &edits, event);
    }

    /// Like [`Self::commit`], to make the packed `value` the whole document.
    pub(super) fn store(
        &mut self,
        ctx: &mut Ctx<'_>,
        key: &Key<'_>,
        value: &[u8],
        event: &'static str,
    ) {
        if let Some(trial) = &mut self.trial {
            return trial.results.push(TrialResult::Document(value.to_vec()));
        }
        if self.needs_effects {
            self.effects.insert(key.bytes.to_vec(), Effects::Document);
        }
        store(ctx, key, value, event);
    }

    /// Deletes the document at `key`, for the command `name`.
    pub(super) fn delete(&mut self, ctx: &mut Ctx<'_>, key: &Key<'_>, name: &[u8]) {
        if let Some(trial) = &mut self.trial {
            return trial.results.push(TrialResult::Deleted);
        }
        ctx.keyspace.db(ctx.db).remove(key);
        ctx.notify(EventClasses::MODULE, "json.del", key.bytes);
        // With the path of the request, older versions of the module would keep an empty document.
        ctx.propagate_as(&[name, key.bytes, b"$"]);
    }

    fn propagate(&self, ctx: &mut Ctx<'_>) {
        for (key, effects) in &self.effects {
            effects.propagate(ctx, key);
        }
        // The edits have left all as it was, as `JSON.ARRTRIM` of a short array does.
        if ctx.propagation.is_as_sent() {
            ctx.propagation.leave_out();
        }
    }
}

impl Trial {
    /// Notes what the sorted `edits` would make of the document `root` at `key`.
    fn add(&mut self, key: &[u8], root: ValueRef<'_>, edits: &[Edit<'_>]) {
        if self.detail == Detail::Effects {
            let mut effects = Effects::default();
            effects.add(key, root, edits);
            if effects != Effects::Document {
                return self.results.push(TrialResult::Effects(effects));
            }
        }

        let mut new = Vec::new();
        edit::rewrite(&root.to_packed(), edits, 0, &mut new);
        self.results.push(TrialResult::Document(new));
    }
}

#[derive(Debug)]
pub(super) struct Match<'a> {
    pub(super) value: ValueRef<'a>,
    /// The position of one child for each level, from the root down.
    pub(super) location: Vec<usize>,
}

impl<'a> Match<'a> {
    /// Makes the match that is the whole document `value`.
    pub(super) fn root(value: ValueRef<'a>) -> Self {
        let location = Vec::new();
        Self { value, location }
    }

    /// Moves the match down to `child`, which is at `position` in its value.
    pub(super) fn descend(&mut self, position: usize, child: ValueRef<'a>) {
        self.location.push(position);
        self.value = child;
    }

    pub(super) fn edit(self, action: Action<'_>) -> Edit<'_> {
        let location = self.location;
        Edit { location, action }
    }

    /// Checks that a value with `depth` levels may replace the match.
    pub(super) fn check_depth(&self, ctx: &Ctx<'_>, depth: usize) -> Outcome {
        if depth == 0 || self.location.len() + depth <= depth_max(ctx) {
            Ok(())
        } else {
            Err(TOO_DEEP)
        }
    }
}

/// Puts `matches` into the order of the document, in which each is followed by those inside it.
pub(super) fn sort(matches: &mut [Match<'_>]) {
    matches.sort_by(|one, other| one.location.cmp(&other.location));
}

/// Keeps only the matches that are not inside another one, each once, in the order of the document.
pub(super) fn keep_outermost(matches: &mut Vec<Match<'_>>) {
    sort(matches);
    matches.dedup_by(|later, earlier| later.location.starts_with(&earlier.location));
}

/// The matches of a path in a document that must exist.
pub(super) struct Targets<'a> {
    pub(super) matches: Vec<Match<'a>>,
    pub(super) is_legacy: bool,
    root: ValueRef<'a>,
    budget: PathBudget,
}

impl<'a> Targets<'a> {
    /// Finds the matches of the path `arg` in the document at `key`.
    pub(super) fn find(
        ctx: &'a Ctx<'_>,
        args: &Args<'_>,
        change: &mut Change,
        key: &Key<'_>,
        arg: &[u8],
    ) -> Result<Self, CmdError> {
        let root = peek(ctx, key)?.ok_or(NO_KEY)?;
        let path = change.parse_path(ctx, arg)?;
        let budget = budget_of(ctx, args);
        Ok(Self {
            matches: change.locate(&path, root, &budget)?,
            is_legacy: path.is_legacy(),
            root,
            budget,
        })
    }

    /// Checks that the command may add `bytes` at each match.
    pub(super) fn check_growth(&self, ctx: &Ctx<'_>, bytes: usize) -> Outcome {
        check_growth(ctx, &self.budget, self.root, self.matches.len(), bytes)
    }

    /// Charges the budget for scanning the children of each match.
    pub(super) fn charge_lookups(&self) -> Outcome {
        let steps = self.matches.iter().map(|found| scan_steps(found.value));
        Ok(self.budget.spend(self.root, steps.sum())?)
    }

    /// Calls `step` for each match, to add its edits and to return its result: `None` for a value of the wrong type.
    ///
    /// A path such as `$[0,0]` matches a value twice, which is then changed twice. So `step` also gets the result of
    /// the previous call for the same value, if there was one.
    pub(super) fn plan<'e, R>(
        self,
        mut step: impl FnMut(Match<'a>, Option<&R>, &mut Vec<Edit<'e>>) -> Result<Option<R>, CmdError>,
    ) -> Result<Plan<'e, R>, CmdError> {
        let repeats = self.repeats();
        let mut results = Vec::<Option<R>>::new();
        let mut edits = Vec::new();
        for (index, found) in self.matches.into_iter().enumerate() {
            let previous = repeats
                .get(index)
                .and_then(|earlier| results[(*earlier)?].as_ref());
            results.push(step(found, previous, &mut edits)?);
        }

        Ok(Plan {
            results,
            edits,
            is_legacy: self.is_legacy,
        })
    }

    /// Returns for each match the index of the previous match of the same value. May be empty if there are none.
    fn repeats(&self) -> Vec<Option<usize>> {
        if self
            .matches
            .is_sorted_by(|one, next| one.location < next.location)
        {
            return Vec::new();
        }
        let mut last_seen = BTreeMap::new();
        let indexed = self.matches.iter().enumerate();
        indexed
            .map(|(index, found)| last_seen.insert(&found.location, index))
            .collect()
    }
}

/// The edits of a command, and its result for each match.
pub(super) struct Plan<'e, R> {
    pub(super) results: Vec<Option<R>>,
    pub(super) edits: Vec<Edit<'e>>,
    pub(super) is_legacy: bool,
}

impl<'e, R> Plan<'e, R> {
    /// Replaces each result by what `convert` makes of it and of all edits.
    pub(super) fn map<T>(self, convert: impl Fn(R, &[Edit<'_>]) -> T) -> Plan<'e, T> {
        let convert = |result: Option<R>| Some(convert(result?, &self.edits));
        Plan {
            results: self.results.into_iter().map(convert).collect(),
            edits: self.edits,
            is_legacy: self.is_legacy,
        }
    }

    /// Replies with the results, each written by `write`: an array for a JSONPath, and the last result for a legacy
    /// path. Fails with `no_result` if a legacy path has none.
    pub(super) fn reply(
        &self,
        reply: &mut Reply<'_>,
        no_result: CmdError,
        write: impl Fn(&mut Reply<'_>, &R),
    ) -> Outcome {
        if self.is_legacy {
            let last = self.results.iter().flatten().last();
            write(reply, last.ok_or(no_result)?);
            return Ok(());
        }

        reply.array(self.results.len());
        for result in &self.results {
            match result {
                Some(result) => write(reply, result),
                None => reply.null(),
            }
        }
        Ok(())
    }
}

/// Lets the search indexes refuse the packed `value` as the document at `key`.
pub(super) fn check_document(ctx: &Ctx<'_>, key: &Key<'_>, value: &[u8]) -> Outcome {
    if !checks_writes_to(ctx, key.bytes) {
        return Ok(());
    }
    check_write(ctx, key.bytes, PlannedWrite::Json(value))
}

/// Like [`check_document`], for what `edits` would make of the document. Edits that only change strings and numbers need no check.
pub(super) fn check_edits(ctx: &Ctx<'_>, key: &Key<'_>, edits: &mut [Edit<'_>]) -> Outcome {
    if edits.is_empty() || !checks_writes_to(ctx, key.bytes) {
        return Ok(());
    }
    let root = peek(ctx, key)?.ok_or(NO_KEY)?;

    edit::sort(edits);
    let mut new = Vec::new();
    edit::rewrite(&root.to_packed(), edits, 0, &mut new);
    check_write(ctx, key.bytes, PlannedWrite::Json(&new))
}

/// Applies the sorted `edits` to the document at `key`, counts the change and notifies `event`.
fn apply(ctx: &mut Ctx<'_>, key: &Key<'_>, edits: &[Edit<'_>], event: &'static str) {
    let db = ctx.keyspace.db(ctx.db);
    let mut entry = db.edit(key).expect("the edits are for a key that exists");

    // A small document is one packed byte string, which is rewritten with some spare capacity. A
    // large one is a tree, edited in place; `new` then stays empty unless it has become small
    // again.
    let mut new = Vec::new();
    if let Some(old) = module::packed(entry.as_ref(), &JSON) {
        new.reserve(old.len() + 64);
        edit::rewrite(old, edits, 0, &mut new);
        if new.len() <= PACKED_MAX
            && let Some(bytes) = module::resize_packed(&mut entry, new.len())
        {
            bytes.copy_from_slice(&new);
            changed(ctx, key, event);
            return;
        }
    } else if let Some(document) = module::boxed_mut::<Document>(&mut entry) {
        let garbage = document.apply(edits);
        new.extend_from_slice(document.packed().unwrap_or_default());
        if let Some(garbage) = garbage {
            db.discard_module(Box::new(garbage));
        }
        if new.is_empty() {
            changed(ctx, key, event);
            return;
        }
    }

    // The document has changed its form, from packed to a tree or back.
    store(ctx, key, &new, event);
}

/// Makes the packed `value` the whole document at `key`, counts the change and notifies `event`. Keeps the expire time.
fn store(ctx: &mut Ctx<'_>, key: &Key<'_>, value: &[u8], event: &'static str) {
    let db = ctx.keyspace.db(ctx.db);
    let stored = if value.len() <= PACKED_MAX {
        db.put_packed(key, &JSON, value, ExpireTime::Keep)
    } else {
        db.put_module(key, Box::new(Document::new(value)), ExpireTime::Keep)
    };
    notify_write(ctx, key, stored, EventClasses::MODULE, event);
}
