//! The event classes of keyspace notifications and their letters in `notify-keyspace-events`.

use super::error::ConfigError;
use super::setting::{Kind, Setting, Source, single};
use super::text::quote;
use dovetail_base::bit_set::bit_set;

const UNKNOWN_CLASS: ConfigError =
    ConfigError::Syntax("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.");

bit_set! {
    /// A set of event classes, together with the kinds of channels (`K`, `E`) to publish them on. The letters are in
    /// the order in which CONFIG GET prints them.
    EventClasses: u32 {
        /// Commands for values of any type, such as DEL and RENAME.
        GENERIC = 2, "g";
        /// String commands.
        STRING = 3, "$";
        /// List commands.
        LIST = 4, "l";
        /// Set commands.
        SET = 5, "s";
        /// Hash commands.
        HASH = 6, "h";
        /// Sorted set commands.
        ZSET = 7, "z";
        /// A key has expired.
        EXPIRED = 8, "x";
        /// The server evicted a key because of `maxmemory`.
        EVICTED = 9, "e";
        /// Stream commands.
        STREAM = 10, "t";
        /// Events of modules.
        MODULE = 12, "d";
        /// Commands for arrays.
        ARRAY = 16, "a";
        /// A command created a key. Not part of `A`.
        NEW = 13, "n";
        /// A command has replaced the whole value of a key. Not part of `A`.
        OVERWRITTEN = 14, "o";
        /// A command has changed the type of a key. Not part of `A`.
        TYPE_CHANGED = 15, "c";
        /// Publish on `__keyspace@<db>__:<key>`.
        KEYSPACE = 0, "K";
        /// Publish on `__keyevent@<db>__:<event>`.
        KEYEVENT = 1, "E";
        /// A command tried to read a key that does not exist. Not part of `A`.
        KEY_MISS = 11, "m";
        /// Commands for path hashes, a type that only Valkey has.
        PATH_HASH = 17, "p";
        /// Publish the fields of hashes on `__subkeyspace@<db>__:<key>`.
        SUBKEYSPACE = 18, "S";
        /// Publish the fields of hashes on `__subkeyevent@<db>__:<event>`.
        SUBKEYEVENT = 19, "T";
        /// Publish the events of each field on `__subkeyspaceitem@<db>__:<key>`, a newline, and the field.
        SUBKEYSPACE_ITEM = 20, "I";
        /// Publish the fields of hashes on `__subkeyspaceevent@<db>__:<event>|<key>`.
        SUBKEYSPACE_EVENT = 21, "V";
    }
}

const _: () = {
    let mut named = 0_u32;
    let mut index = 0;
    while index < EventClasses::NAMES.len() {
        let class = EventClasses::NAMES[index].0.0;
        assert!(named & class == 0, "a class has one letter");
        named |= class;
        index += 1;
    }
};

impl EventClasses {
    /// No class at all.
    pub const NONE: Self = Self(0);
    /// `A`: an alias for the classes `g`, `$`, `l`, `s`, `h`, `z`, `x`, `e`, `t`, `d` and `a`.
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
            | Self::MODULE.0
            | Self::ARRAY.0,
    );

    /// The classes for `letters`; `None` if a letter is unknown.
    #[must_use]
    fn from_letters(letters: &[u8]) -> Option<Self> {
        letters.iter().try_fold(Self::NONE, |classes, letter| {
            let mut names = Self::NAMES.iter().chain(&[(Self::ALL, "A")]);
            let (class, _) = names.find(|(_, name)| name.as_bytes() == [*letter])?;
            Some(classes | *class)
        })
    }

    /// Whether all of `others` are in this set.
    #[must_use]
    #[inline]
    pub const fn contains(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }

    /// Whether the events of `class` name the hash fields that they concern (`S`, `T`, `I` or `V`).
    #[must_use]
    #[inline]
    pub const fn names_fields(self, class: Self) -> bool {
        let channels = Self::SUBKEYSPACE.0
            | Self::SUBKEYEVENT.0
            | Self::SUBKEYSPACE_ITEM.0
            | Self::SUBKEYSPACE_EVENT.0;
        self.0 & channels != 0 && self.0 & class.0 == Self::HASH.0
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

    /// The letters for this set. Parsing them gives the same set.
    #[must_use]
    pub fn letters(self) -> String {
        let letters: String = if self.contains(Self::ALL) {
            ["A"]
                .into_iter()
                .chain(self.without(Self::ALL).names())
                .collect()
        } else {
            self.names().collect()
        };
        debug_assert_eq!(
            Self::from_letters(letters.as_bytes()).map(Self::bits),
            Some(self.0),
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
