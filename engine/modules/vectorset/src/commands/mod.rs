//! The commands of vector sets: their rows, and what their handlers share.
//!
//! | module | commands |
//! | --- | --- |
//! | `change` | VADD, VREM, VSETATTR |
//! | `similar` | VSIM |
//! | `inspect` | all others |
//! | `arguments` | reads vectors and numbers |

mod arguments;
mod change;
mod inspect;
mod similar;

use crate::set::VectorSet;
use dovetail_command::rows::{DELETE, FAST_GROW, FAST_READ, GROW, READ, UPDATE, VARIES};
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec, collections};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::module::boxed;
use dovetail_indexes::vectors::hnsw::Near;
use dovetail_resp::{Args, Reply};

const SINCE: &str = "8.0.0";
const LOGARITHMIC: &str = "O(log(N)) for N elements";
const READS: &[Keys] = &[Keys::first(READ)];

/// The rows of the commands.
pub(crate) const SPECS: &[Spec] = &[
    Spec::new("vadd", -5, change::add)
        .of(Group::Module, SINCE, LOGARITHMIC)
        .flags(GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key [REDUCE dimension] <FP32 blob | VALUES count component [component ...]> element [CAS] \
             [NOQUANT | Q8 | BIN] [EF candidates] [SETATTR attributes] [M links]",
            "Adds an element to a vector set, or replaces its vector.",
        ),
    Spec::new("vrem", 3, change::remove)
        .of(Group::Module, SINCE, LOGARITHMIC)
        .flags(Flags::WRITE)
        .keys(&[Keys::first(DELETE)])
        .doc("key element", "Removes an element from a vector set."),
    Spec::new("vsetattr", 4, change::set_attributes)
        .of(Group::Module, SINCE, LOGARITHMIC)
        .flags(FAST_GROW)
        .keys(&[Keys::first(UPDATE)])
        .doc("key element attributes", "Replaces or removes the attributes of an element of a vector set."),
    Spec::new("vsim", -4, similar::similar)
        .of(Group::Module, SINCE, "O(log(N)) for N elements; O(N) with TRUTH")
        .flags(Flags::READONLY)
        .keys(READS)
        .doc(
            "key <ELE element | FP32 blob | VALUES count component [component ...]> [WITHSCORES] [WITHATTRIBS] \
             [COUNT results] [EPSILON distance] [EF candidates] [FILTER expression] [FILTER-EF effort] [TRUTH] [NOTHREAD]",
            "Returns the elements of a vector set that are most similar to a vector.",
        ),
    Spec::new("vemb", -3, inspect::embedding)
        .of(Group::Module, SINCE, LOGARITHMIC)
        .flags(FAST_READ)
        .keys(READS)
        .doc("key element [RAW]", "Returns the vector of an element of a vector set."),
    Spec::new("vcard", 2, inspect::cardinality)
        .of(Group::Module, SINCE, "O(1)")
        .flags(FAST_READ)
        .keys(READS)
        .doc("key", "Returns the number of elements in a vector set."),
    Spec::new("vdim", 2, inspect::dimension)
        .of(Group::Module, SINCE, "O(1)")
        .flags(FAST_READ)
        .keys(READS)
        .doc("key", "Returns the dimension of the vectors in a vector set."),
    Spec::new("vismember", 3, inspect::is_member)
        .of(Group::Module, "8.2.0", LOGARITHMIC)
        .flags(Flags::READONLY)
        .keys(READS)
        .doc("key element", "Returns whether a vector set has an element."),
    Spec::new("vgetattr", 3, inspect::attributes)
        .of(Group::Module, SINCE, LOGARITHMIC)
        .flags(FAST_READ)
        .keys(READS)
        .doc("key element", "Returns the attributes of an element of a vector set."),
    Spec::new("vlinks", -3, inspect::links)
        .of(Group::Module, SINCE, LOGARITHMIC)
        .flags(FAST_READ)
        .keys(READS)
        .doc("key element [WITHSCORES]", "Returns the neighbours of an element on each level of a vector set's graph."),
    Spec::new("vrandmember", -2, inspect::random_members)
        .of(Group::Module, SINCE, "O(M*log(M)) for M returned elements")
        .flags(Flags::READONLY)
        .keys(READS)
        .tips(VARIES)
        .doc("key [count]", "Returns random elements of a vector set."),
    Spec::new("vinfo", 2, inspect::info)
        .of(Group::Module, SINCE, "O(1)")
        .flags(FAST_READ)
        .keys(READS)
        .doc("key", "Returns the parameters and the size of a vector set."),
    Spec::new("vrange", -4, inspect::range)
        .of(Group::Module, "8.4.0", "O(log(N)+M) for N elements, of which M are returned")
        .flags(Flags::READONLY)
        .keys(READS)
        .doc("key start end [count]", "Returns the elements of a vector set whose names are within a range."),
];

/// The set that a key holds.
fn set_of(entry: Entry<'_>) -> Result<&VectorSet, CmdError> {
    boxed(entry).ok_or(CmdError::WrongType)
}

/// The reply for a missing key, where an existing one would give an array.
fn empty(reply: &mut Reply<'_>) {
    reply.array(0);
}

/// Calls `found` to reply from the set at argument 1, or `missing` if the key does not exist.
fn read<'r>(
    ctx: &mut Ctx<'r>,
    args: &Args<'_>,
    missing: impl FnOnce(&mut Reply<'r>),
    found: impl FnOnce(&VectorSet, &mut Reply<'r>) -> Outcome,
) -> Outcome {
    collections::read(ctx, args, missing, |entry, reply| {
        found(set_of(entry)?, reply)
    })
}

/// The similarity that clients see: 1 for the same direction, 0.5 for a right angle, 0 for the opposite direction.
fn score(near: Near) -> f64 {
    1.0 - f64::from(near.distance()) / 2.0
}
