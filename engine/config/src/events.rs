//! The event classes of keyspace notifications and their letters in `notify-keyspace-events`.

use super::error::ConfigError;
use super::setting::{Kind, Setting, Source, single};
use super::text::quote;
use bitflags::bitflags;

const UNKNOWN_CLASS: ConfigError =
    ConfigError::Syntax("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.");

bitflags! {
    /// A set of event classes, together with the kinds of channels (`K`, `E`) to publish them on. The letters are in
    /// the order in which CONFIG GET prints them.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct EventClasses: u32 {
        /// Commands for values of any type, such as DEL and RENAME.
        #[bitflags(flag_name = "g")]
        const GENERIC = 1 << 2;
        /// String commands.
        #[bitflags(flag_name = "$")]
        const STRING = 1 << 3;
        /// List commands.
        #[bitflags(flag_name = "l")]
        const LIST = 1 << 4;
        /// Set commands.
        #[bitflags(flag_name = "s")]
        const SET = 1 << 5;
        /// Hash commands.
        #[bitflags(flag_name = "h")]
        const HASH = 1 << 6;
        /// Sorted set commands.
        #[bitflags(flag_name = "z")]
        const ZSET = 1 << 7;
        /// A key has expired.
        #[bitflags(flag_name = "x")]
        const EXPIRED = 1 << 8;
        /// The server evicted a key because of `maxmemory`.
        #[bitflags(flag_name = "e")]
        const EVICTED = 1 << 9;
        /// Stream commands.
        #[bitflags(flag_name = "t")]
        const STREAM = 1 << 10;
        /// Events of modules.
        #[bitflags(flag_name = "d")]
        const MODULE = 1 << 12;
        /// Commands for arrays.
        #[bitflags(flag_name = "a")]
        const ARRAY = 1 << 16;
        /// A command created a key. Not part of `A`.
        #[bitflags(flag_name = "n")]
        const NEW = 1 << 13;
        /// A command has replaced the whole value of a key. Not part of `A`.
        #[bitflags(flag_name = "o")]
        const OVERWRITTEN = 1 << 14;
        /// A command has changed the type of a key. Not part of `A`.
        #[bitflags(flag_name = "c")]
        const TYPE_CHANGED = 1 << 15;
        /// Publish on `__keyspace@<db>__:<key>`.
        #[bitflags(flag_name = "K")]
        const KEYSPACE = 1 << 0;
        /// Publish on `__keyevent@<db>__:<event>`.
        #[bitflags(flag_name = "E")]
        const KEYEVENT = 1 << 1;
        /// A command tried to read a key that does not exist. Not part of `A`.
        #[bitflags(flag_name = "m")]
        const KEY_MISS = 1 << 11;
        /// Commands for path hashes, a type that only Valkey has.
        #[bitflags(flag_name = "p")]
        const PATH_HASH = 1 << 17;
        /// Publish the fields of hashes on `__subkeyspace@<db>__:<key>`.
        #[bitflags(flag_name = "S")]
        const SUBKEYSPACE = 1 << 18;
        /// Publish the fields of hashes on `__subkeyevent@<db>__:<event>`.
        #[bitflags(flag_name = "T")]
        const SUBKEYEVENT = 1 << 19;
        /// Publish the events of each field on `__subkeyspaceitem@<db>__:<key>`, a newline, and the field.
        #[bitflags(flag_name = "I")]
        const SUBKEYSPACE_ITEM = 1 << 20;
        /// Publish the fields of hashes on `__subkeyspaceevent@<db>__:<event>|<key>`.
        #[bitflags(flag_name = "V")]
        const SUBKEYSPACE_EVENT = 1 << 21;
    }
}

const _: () = assert!(
    EventClasses::all().bits().count_ones() as usize
        == <EventClasses as bitflags::Flags>::FLAGS.len(),
    "a class has one letter"
);

impl EventClasses {
    /// `A`: an alias for the classes `g`, `$`, `l`, `s`, `h`, `z`, `x`, `e`, `t`, `d` and `a`.
    pub const ALL: Self = Self::GENERIC
        .union(Self::STRING)
        .union(Self::LIST)
        .union(Self::SET)
        .union(Self::HASH)
        .union(Self::ZSET)
        .union(Self::EXPIRED)
        .union(Self::EVICTED)
        .union(Self::STREAM)
        .union(Self::MODULE)
        .union(Self::ARRAY);

    /// The classes for `letters`; `None` if a letter is unknown.
    #[must_use]
    fn from_letters(letters: &[u8]) -> Option<Self> {
        letters.iter().try_fold(Self::empty(), |classes, letter| {
            let mut names = Self::all().iter_names().chain([("A", Self::ALL)]);
            let (_, class) = names.find(|(name, _)| name.as_bytes() == [*letter])?;
            Some(classes | class)
        })
    }

    /// Whether the events of `class` name the hash fields that they concern (`S`, `T`, `I` or `V`).
    #[must_use]
    #[inline]
    pub const fn names_fields(self, class: Self) -> bool {
        let channels = Self::SUBKEYSPACE
            .union(Self::SUBKEYEVENT)
            .union(Self::SUBKEYSPACE_ITEM)
            .union(Self::SUBKEYSPACE_EVENT);
        self.intersects(channels) && self.intersection(class).bits() == Self::HASH.bits()
    }

    /// The letters for this set. Parsing them gives the same set.
    #[must_use]
    pub fn letters(self) -> String {
        let (mut letters, others) = if self.contains(Self::ALL) {
            ("A".to_owned(), self.difference(Self::ALL))
        } else {
            (String::new(), self)
        };
        letters.extend(others.iter_names().map(|(letter, _)| letter));
        debug_assert_eq!(
            Self::from_letters(letters.as_bytes()),
            Some(self),
            "the letters name all classes"
        );
        letters
    }
}

impl Setting for EventClasses {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        Self::from_letters(single(argv)?).ok_or(UNKNOWN_CLASS)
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
            ("g$lshzxetda", "A"),
            ("Aa", "A"),
            ("VITSaocmnEKhg", "ghanocKEmSTIV"),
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
