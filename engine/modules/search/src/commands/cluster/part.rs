//! `FT._SHARD`, by which a shard does its part of a query.

use super::super::common::{self, SINCE};
use super::super::resumable::{self, Continuation, SliceFn, SliceResult, Stop};
use super::super::{batches, building, inspect, search, spelling, tags};
use super::caller::run_for_node;
use super::lookup;
use crate::catalog::Catalog;
use dovetail_base::number::parse_u64;
use dovetail_command::module::{self, shards, state};
use dovetail_command::options::is;
use dovetail_command::spec::Traits;
use dovetail_command::{Categories, CmdError, Ctx, Flags, Group, Outcome, Spec, Wait};
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::index::Progress;

/// The categories of the commands that only nodes send.
pub(super) const INTERNAL: Categories = Categories::ADMIN.union(Categories::DANGEROUS);
/// The answer of a shard whose slots are not those that the coordinator expects.
pub(super) const OTHER_SLOTS: &str = "TRYAGAIN the nodes do not agree yet on who has which slots";
/// The answer of a shard that lacks the index.
pub(super) const NO_INDEX: &str = "NOINDEX this shard lacks the index";
/// The answer of a shard that has another definition under the name of the index.
pub(super) const OTHER_INDEX: &str = "OTHERINDEX this shard has another definition of the index";

pub(in super::super) const SPECS: &[Spec] = &[Spec::new("ft._shard", -5, shard)
    .of(Group::Search, SINCE, "That of the query")
    .flags(Flags::READONLY)
    .traits(Traits::BOUNDS_OWN_REPLY)
    .categories(INTERNAL)
    .doc(
        "[FOR rules] slots definition subcommand name [argument ...]",
        "Internal: does the part of one node of a cluster in a query.",
    )];

/// The subcommands. Each has its least number of arguments, and whether argument 1 names an index that must exist on
/// the shard.
const PARTS: &[(&str, usize, bool, SliceFn)] = &[
    ("SEARCH", 4, true, search::part),
    ("AGGREGATE", 5, true, batches::first_part),
    ("HYBRID", 5, true, batches::first_part),
    ("HYBRID.SEARCH", 5, true, batches::first_part),
    ("HYBRID.VSIM", 5, true, batches::first_part),
    ("ROWS", 4, false, batches::next_part),
    ("INFO", 2, true, inspect::info_part),
    ("TAGVALS", 3, true, tags::part),
    ("SPELLCHECK", 3, true, spelling::check_part),
    ("LIST", 2, false, inspect::list_part),
    ("DICTDUMP", 2, false, spelling::dump_part),
    ("DEFINITION", 2, false, lookup::definition_part),
    ("COPY", 2, false, lookup::copy_part),
];

/// Whether `subcommand` needs the index that it names.
pub(super) fn needs_index(subcommand: &[u8]) -> bool {
    PARTS.iter().any(|it| it.2 && is(subcommand, it.0))
}

/// What the coordinator expects of a shard, as checksums.
#[derive(Clone, Copy)]
pub(super) struct Expected {
    /// The slots of the shard.
    pub(super) slots: u64,
    /// The definition of the index, if the subcommand needs one.
    pub(super) definition: u64,
}

fn shard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    run_for_node(ctx, args, run_part)
}

/// `first` is the position of the argument `slots`.
fn run_part(ctx: &mut Ctx<'_>, args: &Args<'_>, first: usize) -> Outcome {
    if args.len() < first + 4 {
        return Err(ctx.arity_error());
    }
    let checksum = |at| parse_u64(args.get(at)).ok_or(CmdError::NotInteger);
    let expected = Expected {
        slots: checksum(first)?,
        definition: checksum(first + 1)?,
    };
    let (argv, mut continuation) =
        module::resume::<(OwnedArgs, Continuation)>(ctx).unwrap_or_else(|| {
            let argv: Vec<_> = args.iter_from(first + 2).collect();
            (OwnedArgs::from_argv(&argv), None)
        });
    let result = slice(ctx, expected, &argv.args(), &mut continuation);
    result.or_else(|stop| stop.outcome(ctx, (argv, continuation)))
}

/// Does one time slice of the subcommand in `args`. Fails with TRYAGAIN unless this node has the `expected` slots.
pub(super) fn slice(
    ctx: &mut Ctx<'_>,
    expected: Expected,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    let mut parts = PARTS.iter();
    let found = parts.find(|it| is(args.get(0), it.0) && args.len() >= it.1);
    let &(_, _, needs_index, part) = found.ok_or(CmdError::Syntax)?;
    if expected.slots != shards::own_slots(ctx) || ctx.server.is_replica() {
        return Err(CmdError::fixed(OTHER_SLOTS).into());
    }
    if needs_index && !building::has_begun(continuation) {
        let catalog = state::<Catalog>(ctx);
        let index = catalog.borrow().resolve(args.get(1));
        // The coordinator has resolved any alias.
        let index = index.filter(|it| it.borrow().schema().name == args.get(1));
        let index = index.ok_or(CmdError::fixed(NO_INDEX))?;
        common::check_use(ctx, index.borrow().schema())?;
        if catalog.borrow().checksum_of(&index.borrow()) != expected.definition {
            return Err(CmdError::fixed(OTHER_INDEX).into());
        }
    }
    match follow_slots(ctx) {
        Progress::More => Err(Stop::Yield),
        Progress::Done => part(ctx, args, continuation),
    }
}

fn follow_slots(ctx: &Ctx<'_>) -> Progress {
    let served = shards::served_slots(ctx);
    state::<Catalog>(ctx)
        .borrow_mut()
        .follow_slots(ctx.keyspace, &served)
}

/// On the only shard of a cluster: whether the indexes still have to hide or show documents after a change of slots. If
/// so, the handler must return `Ok` at once. Its request runs again, and keeps the progress of earlier runs.
pub(in super::super) fn is_behind(ctx: &mut Ctx<'_>) -> bool {
    while ctx.server.is_cluster_node() && follow_slots(ctx) == Progress::More {
        if module::may_suspend(ctx) {
            ctx.server.wait(Wait::Slice);
            return true;
        }
    }
    false
}

/// Runs or continues `part` for a client, on a node that needs no other shards for the query.
pub(in super::super) fn run_alone(ctx: &mut Ctx<'_>, args: &Args<'_>, part: SliceFn) -> Outcome {
    if is_behind(ctx) {
        Ok(())
    } else {
        resumable::run(ctx, args, part)
    }
}
