//! Tells the operator which data of missing modules a snapshot has brought.

use super::Loading;
use crate::world::World;
use dovetail_context::command::carried::describe;
use dovetail_dataset::value::module::StoredType;
use dovetail_seam::log_event;
use dovetail_seam::value_type::ModuleValue as _;

/// At most this many lines are logged for one snapshot.
const LINES_MAX: usize = 32;

/// Logs a line for each carried type of values, and for each block of data beside the keys.
pub(super) fn log_carried(world: &mut World, loading: &Loading) {
    let modules = world.commands.modules();
    let values = loading.carried.iter().map(|(carried, keys)| {
        let what = describe(modules, *carried);
        format!("Kept unchanged: values of {what}. Keys: {keys}. They can be saved, moved and deleted, but not used")
    });
    let fate = match world.config.persistence.rdb_save_module_data {
        true => {
            "Snapshots contain them, and other servers need that module to load those (see rdb-save-module-data)"
        }
        false => "Snapshots leave them out, because rdb-save-module-data is no",
    };
    let blocks = loading.module_blocks.iter().map(|block| {
        let what = describe(modules, StoredType::carried(block.data.id()));
        format!("Kept unchanged: data beside the keys, of {what}. {fate}")
    });
    for line in values.chain(blocks).take(LINES_MAX) {
        world.host.log(log_event::LOAD_CARRIED, &line);
    }
}
