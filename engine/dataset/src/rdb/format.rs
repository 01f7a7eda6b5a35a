//! The RDB versions: which servers can load them, and what each cannot store.

use super::write::{idle_consumers, producers_to_save};
use super::{ListpackForm, VALKEY_VERSION, VERSION};
use crate::value::expiring::{Expired, each, is_expiring_tag, len_and_earliest};
use crate::value::{Kind, Value, kind_of};
use dovetail_config::RdbFormat;
use dovetail_memory::{Body, EntryRef};

/// A snapshot format, named after the Redis or Valkey release that it is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Redis 5.0 to 6.2: no functions, and streams without counters.
    Redis6,
    /// Redis 7.0 and later, Valkey 7.2 and later.
    Redis7,
    /// Redis 7.4 and later: fields of hashes can have TTLs.
    Redis8,
    /// Redis 8.6 and later: streams can store the ids of idempotent XADDs.
    Redis86,
    /// Redis 8.8 and later: pending entries of streams can be released (XNACK), and there are arrays.
    Redis88,
    /// Redis 8.12 and later: members of sets can have TTLs, too.
    Redis812,
    /// Valkey 9.0 and later: fields of hashes can have TTLs, in a form of its own.
    Valkey9,
}

/// The servers for which snapshots and payloads are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The format to use, unless it cannot store the data.
    pub format: Format,
    /// The form of listpacks, unless the data needs a format whose readers all have the current form.
    pub listpacks: ListpackForm,
}

impl Target {
    /// The oldest format that is in use, with the listpacks of current servers.
    pub const DEFAULT: Self = Self {
        format: Format::Redis7,
        listpacks: ListpackForm::Current,
    };

    /// The server that `format` is named after.
    #[must_use]
    pub const fn named(format: Format) -> Self {
        let listpacks = match format {
            Format::Redis6 | Format::Redis7 | Format::Redis8 | Format::Redis86 => ListpackForm::Old,
            Format::Redis88 | Format::Redis812 | Format::Valkey9 => ListpackForm::Current,
        };
        Self { format, listpacks }
    }
}

/// What a snapshot shows of the server that wrote it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Whether it has a format of Valkey.
    pub is_valkey: bool,
    /// The newest format with idempotent ids that the server reads, if there is one.
    pub format_with_ids: Option<Format>,
    /// Whether a stream in the snapshot has idempotent ids, or settings for them.
    pub has_idempotent_ids: bool,
    /// The form of its listpacks. `None` if they are the same in both forms.
    pub listpacks: Option<ListpackForm>,
}

impl Origin {
    /// The servers that the `configured` value of `rdb-format` stands for, after such a snapshot was loaded.
    #[must_use]
    pub fn target(self, configured: RdbFormat) -> Target {
        match configured {
            RdbFormat::Auto => Target {
                format: if self.is_valkey {
                    Format::Valkey9
                } else {
                    Format::Redis7
                },
                listpacks: self.listpacks.unwrap_or(ListpackForm::Current),
            },
            RdbFormat::Redis7 => Target::named(Format::Redis7),
            RdbFormat::Redis8 => Target::named(Format::Redis8),
            RdbFormat::Redis88 => Target::named(Format::Redis88),
            RdbFormat::Valkey9 => Target::named(Format::Valkey9),
        }
    }
}

impl Format {
    /// The oldest Redis format that can store TTLs of hash fields (if `of_fields`) and of set members (if
    /// `of_members`).
    #[must_use]
    pub(crate) const fn oldest_for(of_fields: bool, of_members: bool) -> Self {
        match (of_fields, of_members) {
            (_, true) => Self::Redis812,
            (true, false) => Self::Redis8,
            (false, false) => Self::Redis7,
        }
    }

    /// The format of a DUMP payload for the readers of this format: the oldest one of their family that can store the
    /// value of `entry`, or else the oldest Redis format that can.
    pub(super) fn for_payload(self, entry: EntryRef<'_, Value>) -> Self {
        match (self, Self::for_value(entry)) {
            (Self::Valkey9, Self::Redis8) => Self::Valkey9,
            (_, oldest) => oldest,
        }
    }

    /// The oldest Redis format that can store the whole value of `entry`, ignoring data that has expired.
    fn for_value(entry: EntryRef<'_, Value>) -> Self {
        if let Body::Object(Value::Stream(stream)) = entry.body()
            && stream
                .groups()
                .iter()
                .any(|(_, group)| group.released() > 0)
        {
            return Self::Redis88;
        }
        if producers_to_save(entry).is_some() {
            return Self::Redis86;
        }
        if kind_of(entry) == Kind::Array {
            return Self::Redis88;
        }

        let has_ttls =
            is_expiring_tag(entry.tag()) && len_and_earliest(entry, entry.now_ms()).1.is_some();
        let is_hash = kind_of(entry) == Kind::Hash;
        Self::oldest_for(has_ttls && is_hash, has_ttls && !is_hash)
    }

    /// The RDB version of this format, as written in the header of a file and at the end of a DUMP payload.
    #[must_use]
    pub const fn version(self) -> u16 {
        match self {
            Self::Redis6 => 9,
            Self::Redis7 => VERSION,
            Self::Redis8 => 12,
            Self::Redis86 => 13,
            Self::Redis88 => 14,
            Self::Redis812 => 17,
            Self::Valkey9 => VALKEY_VERSION,
        }
    }

    /// The first nine bytes of a file, such as `REDIS0010`.
    #[must_use]
    pub fn magic(self) -> String {
        match self {
            Self::Valkey9 => format!("VALKEY{:03}", self.version()),
            _ => format!("REDIS{:04}", self.version()),
        }
    }

    /// Whether this format can store TTLs for the fields or members of a value of type `kind`.
    #[must_use]
    pub(crate) const fn has_ttls(self, kind: Kind) -> bool {
        match self {
            Self::Redis6 | Self::Redis7 => false,
            Self::Redis8 | Self::Redis86 | Self::Redis88 | Self::Valkey9 => {
                matches!(kind, Kind::Hash)
            }
            Self::Redis812 => true,
        }
    }

    /// Whether some of the servers that load this format have the old form of listpacks.
    pub(super) const fn may_have_old_listpacks(self) -> bool {
        !matches!(self, Self::Redis88 | Self::Redis812)
    }

    /// Whether this format can store arrays.
    #[must_use]
    pub const fn has_arrays(self) -> bool {
        matches!(self, Self::Redis88 | Self::Redis812)
    }

    /// Whether this format stores when a stream consumer last got an entry (its active time).
    pub(super) const fn has_consumer_activity(self) -> bool {
        !matches!(self, Self::Redis6 | Self::Redis7)
    }

    /// Whether this format stores the ids with which a stream detects repeated XADDs (idempotent ids).
    #[must_use]
    pub const fn has_idempotent_ids(self) -> bool {
        matches!(self, Self::Redis86 | Self::Redis88 | Self::Redis812)
    }

    /// Whether this format stores pending entries without a consumer, as XNACK leaves them.
    pub(super) const fn has_released_entries(self) -> bool {
        matches!(self, Self::Redis88 | Self::Redis812)
    }

    /// Whether this format stores how many stream entries were added, deleted and read.
    pub(super) const fn has_stream_counters(self) -> bool {
        !matches!(self, Self::Redis6)
    }

    /// Whether a snapshot can contain function libraries.
    #[must_use]
    pub const fn has_functions(self) -> bool {
        !matches!(self, Self::Redis6)
    }

    /// Reports the data of `entry` that would be lost in this format, and how many elements are affected. `None` if
    /// nothing is lost.
    #[must_use]
    pub fn omission(self, entry: EntryRef<'_, Value>) -> Option<(Omission, u64)> {
        if let Body::Object(Value::Stream(stream)) = entry.body() {
            if producers_to_save(entry).is_some() && !self.has_idempotent_ids() {
                return Some((Omission::IdempotentIds, 1));
            }
            if !self.has_stream_counters() {
                return Some((Omission::StreamCounters, 1));
            }
            let groups = stream.groups().iter();
            let changed = groups.flat_map(|(_, group)| idle_consumers(group)).count() as u64;
            let is_left_out = changed > 0 && !self.has_consumer_activity();
            return is_left_out.then_some((Omission::ConsumerActivity, changed));
        }

        let kind = kind_of(entry);
        if kind == Kind::Array && !self.has_arrays() {
            return Some((Omission::Arrays, 1));
        }
        if !is_expiring_tag(entry.tag()) || self.has_ttls(kind) {
            return None;
        }

        let mut elements = 0;
        each(entry, Expired::Skipped, |_, _, expire_time| {
            elements += u64::from(expire_time > 0);
        });
        let what = match kind {
            Kind::Hash => Omission::FieldExpireTimes,
            _ => Omission::MemberExpireTimes,
        };
        (elements > 0).then_some((what, elements))
    }
}

/// A part of a dataset that a format cannot store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// The expire times of hash fields. Without them, the fields never expire.
    FieldExpireTimes,
    /// The expire times of set members. Without them, the members never expire.
    MemberExpireTimes,
    /// Keys that hold an array.
    Arrays,
    /// Function libraries.
    Functions,
    /// The ids with which a stream detects repeated XADDs. Only Dovetail reads them from a snapshot of an older format.
    IdempotentIds,
    /// The times when consumers of streams last got an entry. Only Dovetail reads them from a snapshot of an older format.
    ConsumerActivity,
    /// How many entries were added to a stream, deleted from it, and read by its groups.
    StreamCounters,
}
