//! Counts the data of modules in a snapshot, by type: values, and blocks beside the keys.

use super::counts::Count;
use dovetail_command::module::types_of;
use dovetail_command::opaque::module_name;
use dovetail_dataset::rdb::{BlockPosition, ModuleBlock};
use dovetail_dataset::value::module::{ModuleTypes, StoredType};
use dovetail_seam::value_type::ModuleValue as _;
use dovetail_server::Backends;
use std::collections::BTreeMap;

/// The maximum number of entries in [`ModuleCounts`]. Without a limit, a hostile file could use up the memory by giving
/// every key a different type.
const ROWS_MAX: usize = 1024;

/// The types whose values this program reads and checks.
pub(crate) fn known_types() -> ModuleTypes {
    types_of(Backends::default().modules())
        .expect("the modules that come with Dovetail have different types")
}

/// The values of one type, or the blocks of one type at one place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ModuleData {
    pub(crate) of: StoredType,
    /// The place of the blocks; `None` for values.
    pub(crate) position: Option<BlockPosition>,
}

impl ModuleData {
    /// The kind of data that `block` is.
    pub(crate) fn of_block(block: &ModuleBlock) -> Self {
        Self {
            of: StoredType::carried(block.data.id()),
            position: Some(block.position),
        }
    }

    /// The name of the module, if it is known.
    pub(crate) fn module(self) -> Option<&'static str> {
        module_name(Backends::default().modules(), self.of.name)
    }

    /// The place of the data in the file, as the reports name it.
    pub(crate) fn position_name(self) -> &'static str {
        self.position.map_or("in_keys", BlockPosition::name)
    }
}

/// The number and size of the values or blocks, for each kind of data.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModuleCounts(pub(crate) BTreeMap<ModuleData, Count>);

impl ModuleCounts {
    /// Counts one value or block that takes `bytes` in the file.
    pub(crate) fn add(&mut self, data: ModuleData, bytes: u64) {
        if self.0.len() < ROWS_MAX || self.0.contains_key(&data) {
            self.0.entry(data).or_default().add(bytes);
        }
    }
}
