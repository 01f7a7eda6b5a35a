//! Module aux data, which belong to no key, and the list of the module types that keys have had.

use crate::rdb::ModuleBlock;
use crate::value::Value;
use crate::value::module::{ModuleTypes, StoredType};
use dovetail_memory::NewBody;
use std::rc::Rc;

/// At most this many types are listed as stored. RESTORE accepts any type, so a client could make the list endless.
const STORED_TYPES_MAX: usize = 64;

/// The state that all databases share about modules.
#[derive(Debug, Default)]
pub(super) struct Modules {
    /// The types whose values this server can read.
    pub(super) types: ModuleTypes,
    /// See [`super::Keyspace::stored_module_types`].
    pub(super) stored: Vec<StoredType>,
    /// See [`super::Keyspace::module_blocks`].
    pub(super) blocks: Rc<[ModuleBlock]>,
}

impl Modules {
    /// Notes that a record with `tag` and `body` is stored. Returns its type if it is a module value.
    pub(super) fn note_value(&mut self, tag: u8, body: &NewBody<'_, Value>) -> Option<StoredType> {
        let found = self.types.type_of(tag, body)?;
        if !self.stored.contains(&found) && self.stored.len() < STORED_TYPES_MAX {
            self.stored.push(found);
        }
        Some(found)
    }
}
