//! `FT._SHARD`, by which a shard does its part of a query.

use super::super::common::{self, SINCE};
use super::super::{batches, building, inspect, search, spelling, tags};
use super::lookup;
use crate::catalog::Catalog;
use dovetail_base::DbIndex;
use dovetail_base::number::parse_u64;
use dovetail_command::module::resumable::{self, Continuation, SliceFn, SliceResult, Stop};
use dovetail_command::module::shards::{self, Exchange, INTERNAL, Part};
use dovetail_command::module::{self, state};
use dovetail_command::options::is;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec, Wait, Waiting};
use dovetail_resp::Args;
use dovetail_seam::index::Progress;

/// The answer of a shard that lacks the index.
pub(super) const NO_INDEX: &str = "NOINDEX this shard lacks the index";
/// The answer of a shard that has another definition under the name of the index.
pub(super) const OTHER_INDEX: &str = "OTHERINDEX this shard has another definition of the index";

const PART: Part = Part {
    command: "FT._SHARD",
    slice,
};

pub(in super::super) const SPECS: &[Spec] =
    &[
        Spec::new("ft._shard", -5, |ctx, args| PART.serve(ctx, args))
            .of(Group::Search, SINCE, "That of the query")
            .flags(Flags::READONLY)
            .traits(Traits::BOUNDS_OWN_REPLY)
            .categories(INTERNAL)
            .doc(
                "[FOR rules] slots definition subcommand name [argument ...]",
                "Internal: does the part of one node of a cluster in a query.",
            ),
    ];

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
    PARTS
        .iter()
        .any(|&(name, _, needs_index, _)| needs_index && is(subcommand, name))
}

/// An exchange whose `argv` are a subcommand, a name, and arguments.
pub(super) fn exchange(mut argv: Vec<Vec<u8>>) -> Exchange {
    argv.insert(0, b"0".to_vec());
    Exchange::new(PART, DbIndex(0), argv)
}

/// The name that `exchange` is about.
pub(super) fn subject(exchange: &Exchange) -> &[u8] {
    &exchange.argv[2]
}

/// Sets the index that `exchange` is about: its name, and the checksum of the definition that the shards must have.
pub(super) fn set_subject(exchange: &mut Exchange, name: &[u8], definition: u64) {
    exchange.argv[0] = definition.to_string().into_bytes();
    exchange.argv[2] = name.to_vec();
}

/// Does one time slice of `definition subcommand name [argument ...]`.
fn slice(ctx: &mut Ctx<'_>, args: &Args<'_>, continuation: &mut Continuation) -> SliceResult {
    let definition = parse_u64(args.get(0)).ok_or(CmdError::NotInteger)?;
    let args = &args.nested(1).ok_or_else(|| ctx.arity_error())?;
    let mut parts = PARTS.iter();
    let found =
        parts.find(|&&(name, args_min, ..)| is(args.get(0), name) && args.len() >= args_min);
    let &(_, _, needs_index, part) = found.ok_or(CmdError::Syntax)?;

    // `definition` is the checksum of the coordinator's index. This shard must have the same one.
    if needs_index && !building::has_begun(continuation) {
        let catalog = state::<Catalog>(ctx);
        let index = catalog.borrow().resolve(args.get(1));
        // The coordinator has resolved any alias.
        let index = index.filter(|index| index.borrow().schema().name == args.get(1));
        let index = index.ok_or(CmdError::fixed(NO_INDEX))?;
        common::check_use(ctx, index.borrow().schema())?;
        if catalog.borrow().checksum_of(&index.borrow()) != definition {
            return Err(CmdError::fixed(OTHER_INDEX).into());
        }
    }

    // After a change of slots, the indexes must first hide the documents that have moved away.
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

/// On the only shard of a cluster: waits until the indexes hide or show the right documents after a
/// change of slots. The request keeps the progress of its earlier runs.
pub(in super::super) fn await_slots(ctx: &mut Ctx<'_>) -> Result<(), Waiting> {
    while ctx.server.is_cluster_node() && follow_slots(ctx) == Progress::More {
        if module::may_suspend(ctx) {
            return Err(ctx.server.wait(Wait::Slice));
        }
    }
    Ok(())
}

/// Runs or continues `part` for a client, on a node that needs no other shards for the query.
pub(in super::super) fn run_alone(ctx: &mut Ctx<'_>, args: &Args<'_>, part: SliceFn) -> Outcome {
    await_slots(ctx)?;
    resumable::run(ctx, args, part)
}
