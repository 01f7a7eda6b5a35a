//! Finds the keys and indexes that a server would keep but could not use, because it cannot read their format.

use super::modules::known_types;
use super::report::{Checked, Verdict};
use super::snapshot::Excerpt;
use super::text_report::excerpt_text;
use dovetail_command::module::ModuleStates;
use dovetail_command::opaque::has_unreadable_format;
use dovetail_dataset::rdb::{ModuleBlock, dump};
use dovetail_dataset::value::module::StoredType;
use dovetail_seam::value_type::ModuleValue as _;
use dovetail_server::Backends;

/// A line for each unusable key or index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unusable(Vec<String>);

impl Unusable {
    pub(crate) fn check_key(&mut self, db: u64, key: &[u8], stored: StoredType) {
        if stored.opaque_version.is_some()
            && has_unreadable_format(Backends::default().modules(), stored)
        {
            let key = excerpt_text(&Excerpt::of(key));
            self.add(&format!("the key {key} in database {db}"), stored);
        }
    }

    /// Checks the arguments of a RESTORE.
    pub(crate) fn check_payload(&mut self, db: u64, key: &[u8], payload: &[u8]) {
        if let Some(id) = dump::module_id(payload)
            && known_types().reader_of(id).is_none()
        {
            self.check_key(db, key, StoredType::carried(id));
        }
    }

    pub(crate) fn check_block(&mut self, block: &ModuleBlock) {
        for state in ModuleStates::open(Backends::default().modules(), &[], 0).iter() {
            for part in state.borrow().unreadable_parts(block) {
                self.add(&part, StoredType::carried(block.data.id()));
            }
        }
    }

    fn add(&mut self, what: &str, stored: StoredType) {
        let (name, version) = (stored.name, stored.opaque_version.unwrap_or_default());
        self.0
            .push(format!("unusable: {what} ({name}, version {version})"));
    }
}

/// Fails the files that have unusable data. This comes last, so that it hides no damage and no refusal.
pub(crate) fn judge(checked: &mut Checked) {
    for file in &mut checked.files {
        if let Some(snapshot) = &mut file.snapshot {
            file.problems.append(&mut snapshot.unusable.0);
        }
        if let Some(log) = &mut file.log {
            file.problems.append(&mut log.unusable.0);
        }
        if matches!(file.verdict, Verdict::Whole) && !file.problems.is_empty() {
            file.verdict = Verdict::Unusable;
        }
    }
}
