//! Chooses the RDB format that fits the dataset and the servers that will read it.

use super::{Db, Entry, Keyspace};
use crate::rdb::{Format, Origin, Target};
use crate::value::expiring::earliest;
use crate::value::{Kind, kind_of};
use dovetail_config::RdbFormat;

/// The earliest expire time of a member, if the value is a set.
fn earliest_of_set(entry: Entry<'_>) -> Option<u64> {
    if kind_of(entry) == Kind::Set {
        earliest(entry)
    } else {
        None
    }
}

/// The earliest expire time of a field, if the value is a hash.
fn earliest_of_hash(entry: Entry<'_>) -> Option<u64> {
    if kind_of(entry) == Kind::Hash {
        earliest(entry)
    } else {
        None
    }
}

impl Keyspace {
    /// Notes the `origin` of the snapshot that was just loaded.
    pub const fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
        self.depends_on_listpack_form |= origin.listpacks.is_some();
    }

    /// The servers for which snapshots and payloads are written, if `rdb-format` has the `configured` value.
    #[must_use]
    pub fn target(&self, configured: RdbFormat) -> Target {
        self.origin.target(configured)
    }

    /// Like [`Self::target`], for snapshots only. A payload with idempotent ids gets a newer format by itself.
    #[must_use]
    pub fn snapshot_target(&self, configured: RdbFormat) -> Target {
        let mut target = self.target(configured);
        // The server that the data came from must find the ids after a swap back. It cannot read their auxiliary field.
        if let Some(format) = self.origin.format_with_ids
            && configured == RdbFormat::Auto
            && self.has_idempotent_ids()
        {
            target.format = format;
        }
        target
    }

    /// Whether streams remember idempotent ids, or did so in the last snapshot that was loaded.
    #[must_use]
    pub fn has_idempotent_ids(&self) -> bool {
        self.origin.has_idempotent_ids || self.dbs.iter().any(Db::has_idempotent_ids)
    }

    /// `preferred` if it can store the types of all keys, else the oldest Redis format that can.
    #[must_use]
    pub fn format_for_types(&self, preferred: Format) -> Format {
        let has_arrays = self.dbs.iter().any(|db| db.store().with_counted_tag() > 0);
        if has_arrays && !preferred.has_arrays() {
            Format::Redis88
        } else {
            preferred
        }
    }

    /// The format for a snapshot of all databases: `preferred` if it can store all keys and the expire times of all
    /// elements, else the oldest Redis format that can.
    #[must_use]
    pub fn snapshot_format(&self, preferred: Format) -> Format {
        let preferred = self.format_for_types(preferred);
        let has = |expire_times: fn(Entry<'_>) -> Option<u64>| {
            let mut stores = self.dbs.iter().map(Db::store);
            stores.any(|store| store.has_ttls_inside(expire_times))
        };
        if !has(earliest) {
            return preferred;
        }
        let of_fields = has(earliest_of_hash);
        let of_members = has(earliest_of_set);
        let is_complete = (!of_fields || preferred.has_ttls(Kind::Hash))
            && (!of_members || preferred.has_ttls(Kind::Set));
        if is_complete {
            preferred
        } else {
            Format::oldest_for(of_fields, of_members)
        }
    }
}
