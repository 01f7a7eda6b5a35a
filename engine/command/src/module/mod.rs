//! The module API: value types and their commands, from a package of their own. Also the helpers of their handlers.
//!
//! Modules are compiled into the server. Clients see them in MODULE LIST, as they see the modules that Redis loads.
//!
//! Invariants:
//! - A stateful module is notified of every change to a key in database 0 before the next command runs.
//! - A module can store a cache in a snapshot, but only to save time. Replies are correct even if the cache is wrong
//!   (decision 0032).

pub mod report;
pub mod resumable;
pub mod rows;
pub mod shards;
mod state;
mod suspend;

pub use state::{
    CachePart, CacheParts, ModuleState, ModuleStates, PlannedWrite, SharedState, StateRef,
    check_fields, check_write, checks_writes_to, dataset_replaced, drop_blocks, propagate, state,
    state_changed,
};
pub use suspend::{elapsed_nanos, keep, may_suspend, resume, suspend};

use super::collections::notify_write;
use super::{Ctx, Spec};
use dovetail_dataset::keyspace::{EventClasses, Key, Stored};
use dovetail_dataset::value::module::{ModuleTypes, ModuleTypesError};
use dovetail_resp::Reply;
use dovetail_seam::value_type::ModuleType;

/// Types of values and their commands.
#[derive(Debug)]
pub struct Module {
    /// The name in MODULE LIST, which clients look for.
    pub name: &'static str,
    /// The version in MODULE LIST: 80200 means 8.2.0.
    pub version: u32,
    /// The types of values that the module can load from snapshots.
    pub types: &'static [&'static ModuleType],
    /// The commands. Unless a handler calls [`Ctx::propagate_as`], the AOF and the replicas get them as sent.
    pub families: &'static [&'static [Spec]],
    /// Makes the state that the module keeps beside the keys, if it has any. All its random choices follow from `seed`.
    pub state: Option<fn(seed: u64) -> SharedState>,
}

/// `modules` with one module for each name: a later one takes the place of an earlier one.
#[must_use]
pub fn last_of_each_name(modules: &[&'static Module]) -> Vec<&'static Module> {
    let mut kept: Vec<&'static Module> = Vec::new();
    for module in modules {
        match kept.iter_mut().find(|other| other.name == module.name) {
            Some(earlier) => *earlier = module,
            None => kept.push(module),
        }
    }
    kept
}

/// The types of values of all `modules`.
///
/// # Errors
/// When two types have the same name.
pub fn types_of(modules: &[&Module]) -> Result<ModuleTypes, ModuleTypesError> {
    ModuleTypes::new(modules.iter().flat_map(|module| module.types).copied())
}

/// Replies with the list of `modules`, as MODULE LIST and HELLO show it.
pub fn reply_list(reply: &mut Reply<'_>, modules: &[&Module]) {
    reply.array(modules.len());
    for module in modules {
        reply.map(4);
        reply.field("name").bulk(module.name.as_bytes());
        reply.field("ver").integer(module.version.into());
        reply.field("path").bulk(b"");
        reply.field("args").array(0);
    }
}

/// Reports that a handler has changed the value of `key` in place: counts the change, so that the AOF, the replicas,
/// WATCH and caching clients learn of it, and adds the keyspace notification `event`.
#[inline]
pub fn changed(ctx: &mut Ctx<'_>, key: &Key<'_>, event: &'static str) {
    ctx.keyspace.db(ctx.db).changed(key.bytes);
    notify_write(ctx, key, Stored::Replaced, EventClasses::MODULE, event);
}
