//! Hands the blocks of a snapshot to the modules, and tells the operator which data of modules are *opaque*: this
//! server lacks their module, so it keeps their bytes without being able to use them.

use super::Loading;
use crate::server_state::ServerState;
use dovetail_command::opaque::describe;
use dovetail_command::{CommandTable, module};
use dovetail_dataset::value::module::StoredType;
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::value_type::ModuleValue as _;

/// At most this many lines are logged for the values of one snapshot, and as many for its blocks.
const LINES_MAX: usize = 32;

/// Logs a line for each opaque type of values.
pub(super) fn log_carried(commands: &CommandTable, host: &mut dyn Host, loading: &Loading) {
    for (carried, keys) in loading.carried.iter().take(LINES_MAX) {
        let what = describe(commands.modules(), *carried);
        let line = format!(
            "Kept unchanged: values of {what}. Keys: {keys}. They can be saved, moved and deleted, but not used"
        );
        host.log(log_event::LOAD_CARRIED, &line);
    }
}

/// Lets the states of modules read the blocks and caches of the snapshot whose keys are now in place. Logs a line for each
/// block that none of them can read.
pub(super) fn install_blocks(server: &mut ServerState, loading: &mut Loading) {
    let blocks = std::mem::take(&mut loading.module_blocks);
    let ids: Vec<_> = blocks.iter().map(|block| block.data.id()).collect();
    server.keyspace.set_module_blocks(blocks);
    module::dataset_replaced(&mut server.ctx());
    for part in std::mem::take(&mut loading.module_caches) {
        for state in server.modules.iter() {
            state.borrow_mut().load_cache(&part);
        }
    }

    let fate = if server.config.persistence.rdb_save_module_data {
        "Snapshots contain them, and other servers need that module to load those (see rdb-save-module-data)"
    } else {
        "Snapshots leave them out, because rdb-save-module-data is no"
    };
    let carried = ids
        .into_iter()
        .filter(|id| !server.modules.reads_block(*id));
    for id in carried.take(LINES_MAX) {
        let what = describe(server.commands.modules(), StoredType::carried(id));
        let line = format!("Kept unchanged: data beside the keys, of {what}. {fate}");
        server.host.log(log_event::LOAD_CARRIED, &line);
    }
}
