//! Works out from the commands that MONITOR shows which keys are used, how large they are, and when they expire.

use std::collections::HashMap;

use dovetail_base::DbIndex;
use dovetail_base::number::parse_i64;
use dovetail_engine::command::keys::keys_of;
use dovetail_engine::command::options::is;
use dovetail_engine::command::spec::KeyFlags;
use dovetail_engine::command::table::CommandTable;
use dovetail_engine::commands::FAMILIES;
use dovetail_engine::core::commands::SERVER_FAMILIES;
use dovetail_engine::core::{KeyAccess, KeyUse};
use dovetail_resp::{Args, OwnedArgs};
use xxhash_rust::xxh3::xxh3_64;

use super::Line;

/// The bytes that Redis 8.8 needs for a small string beyond its name and value, including the hash table.
const TYPICAL_OVERHEAD: f64 = 56.0;

/// What a command does to the expire time of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    Keep,
    Clear,
    /// A Unix time in milliseconds.
    At(u64),
}

/// A key in a command.
#[derive(Debug)]
pub(crate) struct Mention {
    pub(crate) id: u64,
    pub(crate) db: u32,
    pub(crate) name: Vec<u8>,
    pub(crate) kind: KeyUse,
    /// Whether the command replaces or deletes the whole value.
    pub(crate) is_whole: bool,
    /// The Unix time of the command.
    pub(crate) micros: u64,
    /// The length of the name and of the arguments that belong to the key.
    written_bytes: usize,
    pub(crate) expiry: Expiry,
}

/// The size and the expire time of a key. The decoder tracks them, because MONITOR shows no replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyState {
    /// Its memory; 0 if it does not exist.
    pub(crate) bytes: u32,
    /// The Unix time in milliseconds at which it expires.
    pub(crate) expire_time: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Mean {
    sum: f64,
    count: f64,
}

impl Mean {
    fn add(&mut self, value: f64) {
        self.sum += value;
        self.count += 1.0;
    }

    fn or(self, default: f64) -> f64 {
        if self.count > 0.0 {
            self.sum / self.count
        } else {
            default
        }
    }
}

/// Follows the commands of a server. It remembers keys by their IDs, and never keeps a name or a value.
#[derive(Debug)]
pub(crate) struct Decoder {
    commands: CommandTable,
    keys: HashMap<u64, KeyState>,
    /// The size of the keys that were written, and by how much a measured size exceeds the written bytes.
    size: Mean,
    overhead: Mean,
    /// The reads of all keys, whether they are in the sample or not.
    pub(crate) reads: u64,
    /// The commands whose effect on the keys is not followed: FLUSHALL, FLUSHDB, SWAPDB, and unknown ones.
    pub(crate) ignored: u64,
}

impl Default for Decoder {
    fn default() -> Self {
        Self::new()
    }
}

impl Decoder {
    pub(crate) fn new() -> Self {
        Self {
            commands: CommandTable::new(SERVER_FAMILIES, FAMILIES, dovetail_engine::MODULES),
            keys: HashMap::new(),
            size: Mean::default(),
            overhead: Mean::default(),
            reads: 0,
            ignored: 0,
        }
    }

    /// Whether an earlier access has shown the state of this key.
    pub(crate) fn knows(&self, id: u64) -> bool {
        self.keys.contains_key(&id)
    }

    /// The mean memory of the keys that were written so far; `None` if there were none.
    pub(crate) fn mean_bytes(&self) -> Option<f64> {
        (self.size.count > 0.0).then(|| self.size.or(0.0))
    }

    /// The uses of those keys in `line` whose IDs are at most `highest_id`.
    pub(crate) fn mentions(&mut self, line: &Line, highest_id: u64) -> Vec<Mention> {
        let owned = OwnedArgs::from_argv(&Vec::from_iter(line.args.iter().map(Vec::as_slice)));
        let args = owned.args();
        let row = self.commands.resolve(&args).map(|id| self.commands.row(id));
        let Some(row) = row.ok().filter(|row| row.spec.accepts(&args)) else {
            self.ignored += 1;
            return Vec::new();
        };
        self.ignored += u64::from(matches!(row.spec.name, "flushall" | "flushdb" | "swapdb"));

        let micros = u64::try_from(line.time.as_micros()).unwrap_or(u64::MAX);
        let keys = keys_of(row.spec, &args).unwrap_or_default();
        let mut mentions = Vec::new();
        for (position, key) in keys.iter().enumerate() {
            let uses = KeyUse::of(row, key.flags);
            self.reads += u64::from(uses.contains(&KeyUse::Read));
            let name = args.get(key.index);
            let id = KeyAccess::id_of(DbIndex(line.db), xxh3_64(name));
            if id > highest_id {
                continue;
            }

            let end = keys.get(position + 1).map_or(args.len(), |next| next.index);
            let own_args = (key.index..end).map(|index| args.get(index).len());
            let is_whole = key.flags.intersects(KeyFlags::OW.union(KeyFlags::RM))
                || matches!(row.spec.name, "set" | "getset" | "getdel");
            let is_destination =
                position == 1 && matches!(row.spec.name, "rename" | "renamenx" | "copy");
            let otherwise = if is_destination {
                self.expiry_of_key(line.db, args.get(1))
            } else if is_whole {
                Expiry::Clear
            } else {
                Expiry::Keep
            };
            mentions.extend(uses.iter().map(|&kind| Mention {
                id,
                db: line.db,
                name: name.to_vec(),
                kind,
                is_whole,
                micros,
                written_bytes: own_args.clone().sum(),
                expiry: expiry_of(row.spec.name, &args, micros / 1000).unwrap_or(otherwise),
            }));
        }
        mentions
    }

    fn expiry_of_key(&self, db: u32, name: &[u8]) -> Expiry {
        let state = self.keys.get(&KeyAccess::id_of(DbIndex(db), xxh3_64(name)));
        let expire_time = state.and_then(|state| state.expire_time);
        expire_time.map_or(Expiry::Clear, Expiry::At)
    }

    /// Applies a mention to its key. `measured` is what the server has reported about the key shortly afterwards.
    ///
    /// Without it, sizes come from the arguments: a collection counts as its largest write. A key that is read before it
    /// is written is assumed to exist, with the mean size.
    pub(crate) fn access(&mut self, mention: &Mention, measured: Option<KeyState>) -> KeyAccess {
        let now_ms = mention.micros / 1000;
        let assumed = KeyState {
            bytes: whole_bytes(self.size.or(TYPICAL_OVERHEAD + mention.name.len() as f64)),
            expire_time: None,
        };
        let known = self.keys.get(&mention.id).copied();
        let mut state = known.or(measured).unwrap_or(assumed);
        if state.expire_time.is_some_and(|time| time <= now_ms) {
            state = KeyState::default();
        }

        let measured_bytes = measured.map(|measured| measured.bytes);
        state.bytes = match (mention.kind, measured_bytes) {
            (KeyUse::Read, _) => state.bytes,
            (KeyUse::Write, _) => self.bytes_after_write(mention, known, measured_bytes),
            (KeyUse::Remove, _) if mention.is_whole => 0,
            (KeyUse::Change | KeyUse::Remove, measured) => measured.unwrap_or(state.bytes),
        };
        state.expire_time = match mention.expiry {
            _ if state.bytes == 0 => None,
            _ if mention.kind == KeyUse::Read => state.expire_time,
            Expiry::Keep => state.expire_time,
            Expiry::Clear => None,
            Expiry::At(time) => Some(time),
        };
        self.keys.insert(mention.id, state);

        let ttl_ms = state
            .expire_time
            .map(|time| time.saturating_sub(now_ms).max(1));
        KeyAccess {
            id: mention.id,
            micros: mention.micros,
            bytes: state.bytes,
            ttl_ms: u32::try_from(ttl_ms.unwrap_or(0)).unwrap_or(u32::MAX),
            kind: mention.kind,
        }
    }

    fn bytes_after_write(
        &mut self,
        write: &Mention,
        before: Option<KeyState>,
        measured: Option<u32>,
    ) -> u32 {
        let written = write.written_bytes as f64;
        // A measured size of 0 means that the key was evicted or deleted before it could be measured.
        let bytes = if let Some(bytes @ 1..) = measured {
            if write.is_whole {
                self.overhead.add(f64::from(bytes) - written);
            }
            bytes
        } else {
            let kept = before.filter(|_| !write.is_whole).unwrap_or_default();
            whole_bytes(written + self.overhead.or(TYPICAL_OVERHEAD)).max(kept.bytes)
        };
        self.size.add(bytes.into());
        bytes
    }
}

fn whole_bytes(bytes: f64) -> u32 {
    crate::parameters::rounded_down(bytes).max(1)
}

/// What the arguments of a command say about the expire time of its key. `None` if they say nothing.
fn expiry_of(command: &str, args: &Args<'_>, now_ms: u64) -> Option<Expiry> {
    // Each unit is given by the origin of the time and by its length, both in milliseconds.
    let unit_of = |word: &[u8]| {
        let units = [
            ("ex", now_ms, 1000),
            ("px", now_ms, 1),
            ("exat", 0, 1000),
            ("pxat", 0, 1),
        ];
        units.into_iter().find(|(name, ..)| is(word, name))
    };
    let at = |unit: &[u8], index: usize| {
        let (_, origin, length) = unit_of(unit)?;
        let amount = u64::try_from(parse_i64(args.try_get(index)?)?).unwrap_or(0);
        Some(Expiry::At(
            origin.saturating_add(amount.saturating_mul(length)),
        ))
    };
    let option_from = |first: usize| {
        (first..args.len()).find_map(|index| match args.get(index) {
            word if is(word, "keepttl") => Some(Expiry::Keep),
            word if is(word, "persist") => Some(Expiry::Clear),
            word => at(word, index + 1),
        })
    };

    match command {
        "setex" | "expire" => at(b"ex", 2),
        "expireat" => at(b"exat", 2),
        "pexpireat" => at(b"pxat", 2),
        "restore" if args.get(2) == b"0" => Some(Expiry::Clear),
        "restore" if (4..args.len()).any(|index| is(args.get(index), "absttl")) => at(b"pxat", 2),
        "psetex" | "pexpire" | "restore" => at(b"px", 2),
        "persist" => Some(Expiry::Clear),
        "set" => option_from(3),
        "getex" => option_from(2),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KeyUse::{Change, Read, Remove, Write};

    /// The kind, the size and the TTL of the accesses of `command`, which runs at `second`.
    fn decode(
        decoder: &mut Decoder,
        second: u32,
        command: &str,
        measured: Option<KeyState>,
    ) -> Vec<(KeyUse, u32, u32)> {
        let args = command.replace(' ', "\" \"");
        let line = Line::parse(format!("{second}.000000 [0 lua] \"{args}\"").as_bytes()).unwrap();
        let mentions = decoder.mentions(&line, u64::MAX);
        let accesses = mentions
            .iter()
            .map(|mention| decoder.access(mention, measured));
        accesses
            .map(|one| (one.kind, one.bytes, one.ttl_ms))
            .collect()
    }

    #[test]
    fn sizes_and_ttls_follow_the_arguments() {
        let mut decoder = Decoder::new();
        for (second, command, expected) in [
            (1, "MSET a 1234 b 12", &[(Write, 61, 0), (Write, 59, 0)][..]),
            (1, "MGET a unseen", &[(Read, 61, 0), (Read, 60, 0)]),
            (1, "expire a 10", &[(Change, 61, 10_000)]),
            (
                4,
                "GETEX a PXAT 6000",
                &[(Read, 61, 7000), (Change, 61, 2000)],
            ),
            (5, "SET a ex KEEPTTL", &[(Write, 66, 1000)]),
            (6, "GET a", &[(Read, 0, 0)]),
            (6, "SETEX a 5 x", &[(Write, 59, 5000)]),
            (6, "SET a x", &[(Write, 58, 0)]),
            (6, "HSET h field value", &[(Write, 67, 0)]),
            (6, "HSET h f v", &[(Write, 67, 0)]),
            (6, "HDEL h f", &[(Remove, 67, 0)]),
            (6, "UNLINK h", &[(Remove, 0, 0)]),
            (6, "EVAL script 1 a", &[]),
            (6, "MEMORY USAGE a", &[]),
            (6, "NO.SUCH a", &[]),
            (6, "FLUSHALL", &[]),
        ] {
            assert_eq!(
                decode(&mut decoder, second, command, None),
                expected,
                "{command}"
            );
        }
        assert_eq!((decoder.reads, decoder.ignored), (4, 2));
    }

    #[test]
    fn measured_sizes_win_and_correct_later_estimates() {
        let mut decoder = Decoder::new();
        let state = |bytes, expire_time| Some(KeyState { bytes, expire_time });
        assert_eq!(
            decode(&mut decoder, 1, "GET old", state(900, Some(3000))),
            [(Read, 900, 2000)]
        );
        assert_eq!(
            decode(&mut decoder, 1, "GET none", state(0, None)),
            [(Read, 0, 0)]
        );
        assert_eq!(
            decode(&mut decoder, 1, "SET a 1", state(32, None)),
            [(Write, 32, 0)]
        );
        assert_eq!(
            decode(&mut decoder, 1, "SET evicted 1", state(0, None)),
            [(Write, 38, 0)]
        );
    }
}
