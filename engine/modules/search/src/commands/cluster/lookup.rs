//! Finds the definition of an index, and copies it to shards that lack it, such as a new node.

use super::super::common;
use super::part::{self, subject};
use crate::catalog::{Catalog, CatalogCopy, Definition, SharedIndex};
use dovetail_command::acl::KeyAccess;
use dovetail_command::module::resumable::{Continuation, SliceResult};
use dovetail_command::module::shards::{
    self, Answers, BAD_ANSWER, Exchange, INTERNAL, reachable, refuse_all_but_nodes, without_errors,
};
use dovetail_command::module::state;
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::{Args, Value};

/// What a lookup does about shards that lack the index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    CopyDefinition,
    Nothing,
}

/// The search for an index by its name or an alias.
pub(in super::super) struct Lookup {
    /// Asks for the definition, and later sends the copies.
    exchange: Exchange,
    trusts_own: bool,
    repair: Repair,
    found: Option<SharedIndex>,
}

impl Lookup {
    /// A lookup that asks the shards only if this node lacks the index.
    pub(in super::super) fn new(name: &[u8]) -> Self {
        Self {
            trusts_own: true,
            ..Self::on_shards(name, Repair::CopyDefinition)
        }
    }

    /// A lookup that asks all shards.
    pub(super) fn on_shards(name: &[u8], repair: Repair) -> Self {
        Self {
            exchange: part::exchange(vec![b"DEFINITION".to_vec(), name.to_vec()]),
            trusts_own: false,
            repair,
            found: None,
        }
    }

    /// Continues. Returns the index if any shard has it, after a check of the client's ACL rules. Use only its schema:
    /// the index may be an empty one that is not in the catalog.
    pub(in super::super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
    ) -> SliceResult<Option<SharedIndex>> {
        // A primary without slots does not learn of changes, so its own definitions may be out of date.
        if std::mem::take(&mut self.trusts_own) && !shards::served_slots(ctx).is_empty() {
            reachable(ctx)?;
            let own = state::<Catalog>(ctx)
                .borrow()
                .resolve(subject(&self.exchange));
            if let Some(index) = own {
                common::check_use(ctx, index.borrow().schema())?;
                return Ok(Some(index));
            }
        }

        loop {
            let answers = without_errors(self.exchange.advance(ctx)?)?;
            if self.found.is_some() || !self.take_definition(ctx, answers)? {
                return Ok(self.found.take());
            }
        }
    }

    /// Takes the first definition in `answers`. Returns whether copies of it are to be sent.
    fn take_definition(&mut self, ctx: &Ctx<'_>, answers: Answers) -> Result<bool, CmdError> {
        let (lacking, having): (Answers, Answers) = answers
            .into_iter()
            .partition(|(_, answer)| *answer == Value::Null);
        let argv = match having.into_iter().next() {
            Some((_, Value::Array(argv))) => argv,
            Some(_) => return Err(BAD_ANSWER),
            None => return Ok(false),
        };

        let mut request = vec![b"COPY".to_vec(), subject(&self.exchange).to_vec()];
        for arg in argv {
            let Value::Bulk(arg) = arg else {
                return Err(BAD_ANSWER);
            };
            request.push(arg);
        }

        let catalog = state::<Catalog>(ctx);
        let members = &catalog.borrow().members;
        let definition = Definition::from_args(request[2..].iter().map(Vec::as_slice), members);
        let definition = definition.ok_or(BAD_ANSWER)?;
        common::check_use(ctx, &definition.schema)?;
        self.found = Some(definition.into_empty_index(members));

        let lacking: Vec<_> = lacking.into_iter().map(|(shard, _)| shard).collect();
        let sends = self.repair == Repair::CopyDefinition && !lacking.is_empty();
        // The client needs only permission to query the index.
        self.exchange = part::exchange(request).only(Some(lacking)).in_own_name();
        Ok(sends)
    }
}

/// `DEFINITION name`: the arguments of a [`Definition`], or null.
pub(super) fn definition_part(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    _: &mut Continuation,
) -> SliceResult {
    let catalog = state::<Catalog>(ctx);
    let catalog = catalog.borrow();
    match catalog.resolve(args.get(1)) {
        Some(index) => {
            let index = index.borrow();
            common::check_use(ctx, index.schema())?;
            ctx.reply.bulks(catalog.definition_args(index.schema()));
        }
        None => ctx.reply.null(),
    }
    Ok(())
}

/// The row of the command that [`ModuleState::copy_request`](dovetail_command::module::ModuleState::copy_request) sends.
pub(in super::super) const SPECS: &[Spec] = &[Spec::new("ft._shardcopy", -3, shard_copy)
    .of(Group::Search, common::SINCE, "O(N) for N indexes")
    .flags(Flags::WRITE)
    .categories(INTERNAL)
    .doc(
        "item [item ...]",
        "Internal: gives a node of a cluster the definitions of search that it lacks.",
    )];

fn shard_copy(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    refuse_all_but_nodes(ctx)?;
    let catalog = state::<Catalog>(ctx);
    let copy = CatalogCopy::from_args(args.iter_from(1), &catalog.borrow().members);
    let copy = copy.ok_or(CmdError::Syntax)?;
    for definition in &copy.definitions {
        check_creator(ctx, definition)?;
    }
    for (name, _) in &copy.dictionaries {
        common::check_dictionary(ctx, name, KeyAccess::WRITE)?;
    }
    let has_changed = catalog.borrow_mut().merge_copy(ctx, copy);
    if has_changed {
        common::definitions_changed(ctx);
    }
    ctx.reply.ok();
    Ok(())
}

/// Checks the ACL rules of a caller who has sent `definition`, and thus defines an index.
fn check_creator(ctx: &mut Ctx<'_>, definition: &Definition) -> Outcome {
    let command = ctx.command;
    ctx.command = ctx.commands.find_full(b"ft.create").unwrap_or(command);
    let rights = common::check_acl(ctx, &definition.schema, KeyAccess::BOTH);
    ctx.command = command;
    rights
}

/// `COPY name arg ...`: takes a [`Definition`] that has this name or alias.
pub(super) fn copy_part(ctx: &mut Ctx<'_>, args: &Args<'_>, _: &mut Continuation) -> SliceResult {
    let catalog = state::<Catalog>(ctx);
    let definition = Definition::from_args(args.iter_from(2), &catalog.borrow().members);
    let definition = definition.ok_or(CmdError::Syntax)?;
    if ctx.command_name() == "ft._shard" {
        check_creator(ctx, &definition)?;
    }

    // CLIENT PAUSE WRITE does not hold back a query, so the pause must be checked here.
    if ctx.server.are_writes_paused() {
        let text = "TRYAGAIN a shard lacks the index, and its writes are paused";
        return Err(CmdError::fixed(text).into());
    }

    let has_changed = catalog.borrow_mut().take_copy(ctx, definition);
    if has_changed {
        ctx.propagation.force();
        common::definitions_changed(ctx);
    }

    if catalog.borrow().resolve(args.get(1)).is_none() {
        let text = b": no such index on a shard that has just dropped it; drop it on all";
        return Err(CmdError::Bytes([args.get(1), text].concat().into()).into());
    }
    ctx.reply.ok();
    Ok(())
}
