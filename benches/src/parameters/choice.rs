//! Parameters whose values are the variants of an enum, so that the compiler checks each use of a value.

use std::fmt::Debug;

/// Declares an enum that a [`super::Parameter`] can have as its type. Each variant has its spelling, which results store.
macro_rules! choice {
    ($(#[$docs:meta])* $visibility:vis enum $name:ident { $($(#[$own:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$docs])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        $visibility enum $name { $($(#[$own])* $variant,)* }

        impl $crate::parameters::Choice for $name {
            const ALL: &[Self] = &[$(Self::$variant),*];

            fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }
    };
}
pub(crate) use choice;

/// A type with a fixed list of values, each of which has a name on the command line.
pub(crate) trait Choice: Copy + Debug + Sync + 'static {
    const ALL: &[Self];

    fn name(self) -> &'static str;

    fn names() -> Vec<&'static str> {
        Self::ALL.iter().map(|choice| choice.name()).collect()
    }

    fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|one| one.name() == name)
    }
}

/// Some values of a parameter, for a condition: variants of its enum, or the names of backends and files.
pub(crate) trait Names: Debug + Sync {
    fn names(&self) -> Vec<&'static str>;
}

impl<T: Choice, const N: usize> Names for [T; N] {
    fn names(&self) -> Vec<&'static str> {
        self.map(T::name).into()
    }
}

impl<const N: usize> Names for [&'static str; N] {
    fn names(&self) -> Vec<&'static str> {
        self.to_vec()
    }
}
