//! The event classes of keyspace notifications and their letters in `notify-keyspace-events`.

use super::error::ConfigError;
use super::setting::{Kind, Setting, Source, single};
use super::text::quote;
use std::fmt;
use std::ops::{BitOr, BitOrAssign};

const UNKNOWN_CLASS: ConfigError =
    ConfigError::Syntax("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.");

/// A set of event classes, together with the kinds of channels (`K`, `E`) to publish them on.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct EventClasses(u32);

/// The first bit for the letters `S`, `T`, `I` and `V`: events of hash fields, which only Redis 8.8 and newer send.
const FIRST_SUBKEY: u32 = 1 << 18;

/// The event letters in the order in which CONFIG GET prints them; those that `A` includes come first.
const LETTERS: [(u8, EventClasses); 22] = [
    (b'g', EventClasses::GENERIC),
    (b'$', EventClasses::STRING),
    (b'l', EventClasses::LIST),
    (b's', EventClasses::SET),
    (b'h', EventClasses::HASH),
    (b'z', EventClasses::ZSET),
    (b'x', EventClasses::EXPIRED),
    (b'e', EventClasses::EVICTED),
    (b't', EventClasses::STREAM),
    (b'd', EventClasses::MODULE),
    (b'n', EventClasses::NEW),
    (b'K', EventClasses::KEYSPACE),
    (b'E', EventClasses::KEYEVENT),
    (b'm', EventClasses::KEY_MISS),
    (b'o', EventClasses::OVERWRITTEN),
    (b'c', EventClasses::TYPE_CHANGED),
    (b'a', EventClasses::ARRAY),
    (b'p', EventClasses::PATH_HASH),
    (b'S', EventClasses(FIRST_SUBKEY)),
    (b'T', EventClasses(FIRST_SUBKEY << 1)),
    (b'I', EventClasses(FIRST_SUBKEY << 2)),
    (b'V', EventClasses(FIRST_SUBKEY << 3)),
];

const _: () = {
    let (mut named, mut index) = (0_u32, 0);
    while index < LETTERS.len() {
        let class = LETTERS[index].1.0;
        assert!(class.is_power_of_two(), "a letter stands for one class");
        assert!(named & class == 0, "a class has one letter");
        named |= class;
        index += 1;
    }
    assert!(
        named & EventClasses::ALL.0 == EventClasses::ALL.0,
        "a class of `A` has no letter of its own"
    );
};

impl EventClasses {
    /// No class at all.
    pub const NONE: Self = Self(0);
    /// `K`: publish on `__keyspace@<db>__:<key>`.
    pub const KEYSPACE: Self = Self(1);
    /// `E`: publish on `__keyevent@<db>__:<event>`.
    pub const KEYEVENT: Self = Self(1 << 1);
    /// `g`: commands for values of any type, such as DEL and RENAME.
    pub const GENERIC: Self = Self(1 << 2);
    /// `$`: string commands.
    pub const STRING: Self = Self(1 << 3);
    /// `l`: list commands.
    pub const LIST: Self = Self(1 << 4);
    /// `s`: set commands.
    pub const SET: Self = Self(1 << 5);
    /// `h`: hash commands.
    pub const HASH: Self = Self(1 << 6);
    /// `z`: sorted set commands.
    pub const ZSET: Self = Self(1 << 7);
    /// `x`: a key has expired.
    pub const EXPIRED: Self = Self(1 << 8);
    /// `e`: the server evicted a key because of `maxmemory`.
    pub const EVICTED: Self = Self(1 << 9);
    /// `t`: stream commands.
    pub const STREAM: Self = Self(1 << 10);
    /// `m`: a command tried to read a key that does not exist. Not part of `A`.
    pub const KEY_MISS: Self = Self(1 << 11);
    /// `d`: events of modules.
    pub const MODULE: Self = Self(1 << 12);
    /// `n`: a command created a key. Not part of `A`.
    pub const NEW: Self = Self(1 << 13);
    /// `o`: a command has replaced the whole value of a key. Not part of `A`.
    pub const OVERWRITTEN: Self = Self(1 << 14);
    /// `c`: a command has changed the type of a key. Not part of `A`.
    pub const TYPE_CHANGED: Self = Self(1 << 15);
    /// `a`: commands for arrays, a type that only Redis has.
    pub const ARRAY: Self = Self(1 << 16);
    /// `p`: commands for path hashes, a type that only Valkey has.
    pub const PATH_HASH: Self = Self(1 << 17);
    /// `A`: an alias for the classes `g`, `$`, `l`, `s`, `h`, `z`, `x`, `e`, `t` and `d`.
    pub const ALL: Self = Self(
        Self::GENERIC.0
            | Self::STRING.0
            | Self::LIST.0
            | Self::SET.0
            | Self::HASH.0
            | Self::ZSET.0
            | Self::EXPIRED.0
            | Self::EVICTED.0
            | Self::STREAM.0
            | Self::MODULE.0,
    );

    /// The classes for `letters`; `None` if a letter is unknown.
    #[must_use]
    pub fn from_letters(letters: &[u8]) -> Option<Self> {
        letters.iter().try_fold(Self::NONE, |classes, letter| {
            let class = match letter {
                b'A' => Self::ALL,
                _ => LETTERS.iter().find(|(known, _)| known == letter)?.1,
            };
            Some(classes | class)
        })
    }

    /// Whether all of `others` are in this set.
    #[must_use]
    #[inline]
    pub const fn contains(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }

    /// Whether notifications about hash fields (`S`, `T`, `I` or `V`) are requested. This server does not send them.
    #[must_use]
    pub const fn has_subkey_events(self) -> bool {
        self.0 >= FIRST_SUBKEY
    }

    /// Whether no class is set.
    #[must_use]
    #[inline]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The set as a bit mask, for storing it as a number.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// The letters for this set. [`Self::from_letters`] returns the same set for them.
    #[must_use]
    pub fn letters(self) -> String {
        let mut letters = String::new();
        if self.contains(Self::ALL) {
            letters.push('A');
        }
        for (letter, class) in LETTERS {
            let covered = self.contains(Self::ALL) && Self::ALL.contains(class);
            if self.contains(class) && !covered {
                letters.push(char::from(letter));
            }
        }
        debug_assert_eq!(
            Self::from_letters(letters.as_bytes()).map(Self::bits),
            Some(self.0),
            "the letters name all classes"
        );
        letters
    }
}

impl BitOr for EventClasses {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for EventClasses {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl fmt::Debug for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EventClasses({})", self.letters())
    }
}

impl Setting for EventClasses {
    fn parse(&self, _: &Kind, words: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        let classes = Self::from_letters(single(words)?);
        // This server sends no notifications about hash fields. CONFIG SET refuses their letters; in a file they
        // only cause a warning, so that the server starts.
        let is_known = |it: &Self| source != Source::Client || !it.has_subkey_events();
        classes.filter(is_known).ok_or(UNKNOWN_CLASS)
    }

    /// The letters as CONFIG GET shows them. Like Redis, omits `n` if `A` is set.
    fn render(&self, _: &Kind) -> Vec<u8> {
        let mut letters = self.letters();
        if self.contains(Self::ALL) {
            letters.retain(|letter| letter != 'n');
        }
        letters.into_bytes()
    }

    fn file_text(&self, _: &Kind) -> Vec<u8> {
        quote(self.letters().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_printed_in_the_order_of_redis_with_a_for_all_classes() {
        for (given, shown) in [
            ("KEA", "AKE"),
            ("KE", "KE"),
            ("AKEmn", "AKEm"),
            ("g$lshzxetd", "A"),
            ("g$lshzxet", "g$lshzxet"),
            ("nmKE", "nKEm"),
            ("tdeKxE", "xetdKE"),
            ("", ""),
        ] {
            let classes = EventClasses::from_letters(given.as_bytes()).unwrap();
            assert_eq!(classes.render(&Kind::Letters), shown.as_bytes(), "{given}");
            assert_eq!(
                EventClasses::from_letters(classes.letters().as_bytes()),
                Some(classes)
            );
        }
    }

    #[test]
    fn only_files_may_ask_for_subkey_events() {
        let parse = |source| EventClasses::NONE.parse(&Kind::Letters, &[b"KEhSTIV"], source);
        assert_eq!(parse(Source::FirstLine).unwrap().letters(), "hKESTIV");
        assert_eq!(parse(Source::Client), Err(UNKNOWN_CLASS));
    }

    #[test]
    fn unknown_letters_are_refused() {
        for letters in ["y", "K E", "Kb"] {
            assert_eq!(
                EventClasses::from_letters(letters.as_bytes()),
                None,
                "{letters}"
            );
        }
    }
}
