//! The names of value types, and the 64-bit ids with which snapshots name the types of modules.

use std::fmt;

/// The characters that the name of a module's type may have; an id stores their indexes.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// The number of characters in the name of a module's type.
const NAME_LEN: usize = 9;
/// The number of bits at the low end of an id that hold the version.
const VERSION_BITS: u32 = 10;

/// The reply of the command TYPE: at most nine ASCII characters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeName([u8; NAME_LEN]);

impl TypeName {
    /// Makes a name from its text.
    ///
    /// # Panics
    /// When `name` is not ASCII, or has more than nine characters.
    #[must_use]
    pub const fn new(name: &str) -> Self {
        assert!(name.is_ascii(), "the name of a type is ASCII");
        let mut bytes = [0; NAME_LEN];
        let (used, _) = bytes.split_at_mut(name.len());
        used.copy_from_slice(name.as_bytes());
        Self(bytes)
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let text = std::str::from_utf8(&self.0).unwrap_or_default();
        text.trim_end_matches('\0')
    }
}

impl fmt::Display for TypeName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.as_str())
    }
}

impl fmt::Debug for TypeName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), out)
    }
}

/// The name of a module's type and a version, as a snapshot stores them: nine characters of six bits, then ten bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModuleId(pub u64);

impl ModuleId {
    /// The id of the type `name` in the format `version`.
    ///
    /// # Panics
    /// Unless `name` has exactly nine letters, digits, `-` or `_`, and `version` is below 1024.
    #[must_use]
    pub const fn new(name: TypeName, version: u16) -> Self {
        assert!(version < 1 << VERSION_BITS, "a version is below 1024");
        let mut id = 0;
        let mut position = 0;
        while position < NAME_LEN {
            let mut letter = 0;
            while LETTERS[letter] != name.0[position] {
                letter += 1;
                assert!(
                    letter < LETTERS.len(),
                    "the name of a module's type has exactly nine letters, digits, - or _"
                );
            }
            id = id << 6 | letter as u64;
            position += 1;
        }
        Self(id << VERSION_BITS | version as u64)
    }

    /// The name of the type.
    #[must_use]
    pub fn name(self) -> TypeName {
        let letters = self.0 >> VERSION_BITS;
        TypeName(std::array::from_fn(|position| {
            LETTERS[(letters >> (6 * (NAME_LEN - 1 - position)) & 0x3f) as usize]
        }))
    }

    /// The version of the format in which the items are written.
    #[must_use]
    pub const fn version(self) -> u16 {
        (self.0 & ((1 << VERSION_BITS) - 1)) as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_the_one_in_files_of_redis() {
        let id = ModuleId::new(TypeName::new("ReJSON-RL"), 3);
        assert_eq!(id, ModuleId(0x45E2_5238_DF91_2C03));
        assert_eq!((id.name().as_str(), id.version()), ("ReJSON-RL", 3));
        assert_eq!(TypeName::new("set").as_str(), "set");
    }
}
