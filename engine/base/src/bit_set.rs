//! A macro for sets of flags, with a named constant for each bit.

/// Defines a set of flags: the type, a constant and a name for each bit, and the usual operations.
#[macro_export]
macro_rules! bit_set {
    ($(#[$doc:meta])* $name:ident : $int:ty { $($(#[$bit_doc:meta])* $bit:ident = $at:expr, $text:expr;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name(pub $int);

        impl $name {
            $($(#[$bit_doc])* pub const $bit: Self = Self(1 << $at);)*
            /// All flags with their names, in the order in which COMMAND reports them.
            pub const NAMES: &[(Self, &'static str)] = &[$((Self::$bit, $text)),*];

            /// No bit.
            #[must_use]
            pub const fn none() -> Self { Self(0) }

            /// Both sets together.
            #[must_use]
            pub const fn union(self, other: Self) -> Self { Self(self.0 | other.0) }

            /// The bits that are in both sets.
            #[must_use]
            pub const fn common(self, other: Self) -> Self { Self(self.0 & other.0) }

            /// This set without `other`.
            #[must_use]
            pub const fn without(self, other: Self) -> Self { Self(self.0 & !other.0) }

            /// Whether any bit of `other` is in this set.
            #[must_use]
            #[inline]
            pub const fn intersects(self, other: Self) -> bool { self.0 & other.0 != 0 }

            /// Names of the bits that are set.
            pub fn names(self) -> impl Iterator<Item = &'static str> {
                Self::NAMES.iter().filter(move |(bit, _)| self.intersects(*bit)).map(|(_, name)| *name)
            }
        }

        impl std::ops::BitOr for $name {
            type Output = Self;
            fn bitor(self, other: Self) -> Self { self.union(other) }
        }
    };
}

pub use bit_set;
