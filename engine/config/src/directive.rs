//! The type of a row in the table of directives, and the macro that defines a group of directives.

use super::Config;
use super::error::ConfigError;
use super::setting::{Kind, Line, Setting, Source};
use super::text::is_same;
use std::any::Any;

/// A row of the table: one directive with its name, syntax, description and accessors.
#[derive(Clone, Copy, Debug)]
pub struct Directive {
    /// The name of the directive, in lower case.
    pub name: &'static str,
    /// Other names of the directive.
    pub aliases: &'static [&'static str],
    /// The syntax of the value.
    pub kind: Kind,
    /// Says whether CONFIG SET may change the directive, or it can be set only at start.
    pub mutability: Mutability,
    /// The parts of the server to set up again after CONFIG SET has changed the directive; see
    /// [`Changes::affect`](crate::Changes::affect).
    pub(super) applies: &'static [Apply],
    /// Says whether CONFIG GET and the generated documents show the directive.
    pub visibility: Visibility,
    /// Says whether the server implements the directive, ignores it, or refuses all values but the default.
    pub effect: Effect,
    /// The description of the directive, line by line.
    pub doc: &'static [&'static str],
    pub(super) field: fn(&Config) -> &dyn Field,
    pub(super) field_mut: fn(&mut Config) -> &mut dyn Field,
}

/// The field of a directive in a [`Config`]: a [`Setting`] of any type. Each `other` and `default` must be the same
/// field of another configuration.
pub(super) trait Field: Any {
    /// See [`Setting::update`].
    fn assign(&mut self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<(), ConfigError>;
    /// See [`Setting::render`].
    fn shown(&self, kind: &Kind) -> Vec<u8>;
    fn equals(&self, other: &dyn Any) -> bool;
    /// See [`Setting::lines`].
    fn lines_beside(&self, kind: &Kind, default: &dyn Any) -> Vec<Line>;
    /// See [`Setting::replacing_lines`].
    fn lines_alone(&self, kind: &Kind) -> Vec<Vec<u8>>;
}

impl<T: Setting + Any> Field for T {
    fn assign(&mut self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<(), ConfigError> {
        self.update(kind, argv, source)
    }

    fn shown(&self, kind: &Kind) -> Vec<u8> {
        self.render(kind)
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref::<Self>() == Some(self)
    }

    fn lines_beside(&self, kind: &Kind, default: &dyn Any) -> Vec<Line> {
        self.lines(kind, default.downcast_ref().expect("it is the same field"))
    }

    fn lines_alone(&self, kind: &Kind) -> Vec<Vec<u8>> {
        self.replacing_lines(kind)
    }
}

/// Says whether CONFIG SET may change a directive, or it can be set only at start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutability {
    /// At start and by CONFIG SET.
    Mutable,
    /// Only at start.
    StartOnly,
    /// The directive can be set at start, and by CONFIG SET if `enable-protected-configs` allows it.
    Protected,
}

/// Something that was set up from directives, and must be set up again when CONFIG SET changes them (the `apply`
/// functions of Redis). Most directives need nothing: they are read on each use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Apply {
    /// The poller of the event loop.
    Poller,
    /// The listening sockets.
    Listeners,
    /// The options of the event loop and of new connections.
    SocketOptions,
    /// The number of I/O threads.
    IoThreads,
    /// The TLS certificates, which are read from their files again.
    Certificates,
    /// Settings of the process that the system may refuse, such as the limit of file descriptors.
    Process,
    /// Where the dataset is stored, and how it is loaded. That cannot change while the dataset is loaded.
    Storage,
    /// The persistence backend.
    PersistenceBackend,
    /// How far a replica may fall behind.
    ReplicaBuffers,
    /// The settings of the cluster bus, including those that it announces to other nodes.
    ClusterBus,
    /// The password of the default user.
    DefaultUser,
}

/// Says whether CONFIG GET and the generated documents show a directive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// CONFIG GET and the generated documents show the directive.
    Shown,
    /// CONFIG GET shows the directive only when asked for its exact name.
    Hidden,
    /// Only in configuration files; CONFIG GET and SET do not know the directive.
    FileOnly,
}

/// The support for a directive in this version: it works, is ignored, or accepts only its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The server implements the directive.
    Live,
    /// The server accepts the value, but it has no effect. The text says why, or what happens instead. Use this only for
    /// what tunes the internals of Redis, never for a value that asks for behaviour on which clients or operators rely.
    Ignored(&'static str),
    /// The server does not have the feature and accepts only the default value. Ignoring another value would
    /// be unsafe, because the operator relies on it, for example for encryption. The text tells the operator
    /// what is missing and what to do instead.
    Missing(&'static str),
}

impl Directive {
    /// Whether a value of this directive can contain a secret: a password, a login, or the new name of a command.
    #[must_use]
    pub fn may_hold_secret(&self) -> bool {
        matches!(self.kind, Kind::Secret)
            || matches!(
                self.name,
                "user" | "masteruser" | "sentinel" | "rename-command"
            )
    }

    /// Whether the row stands for several directives of other servers, all of which are ignored. Its names are no aliases then.
    pub(super) const fn is_ignored_group(&self) -> bool {
        matches!(
            (self.effect, self.visibility),
            (Effect::Ignored(_), Visibility::FileOnly)
        )
    }

    /// The name of the directive and its aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }

    /// The description of the directive, in one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let lines: Vec<_> = self.doc.iter().map(|line| line.trim()).collect();
        lines.join(" ")
    }

    /// The value in `config`, as CONFIG GET shows it.
    #[must_use]
    pub fn value(&self, config: &Config) -> Vec<u8> {
        (self.field)(config).shown(&self.kind)
    }

    /// Whether two configurations have the same value for this directive.
    #[must_use]
    pub fn has_same_value(&self, one: &Config, other: &Config) -> bool {
        (self.field)(one).equals((self.field)(other))
    }

    /// Sets the value in `config`. For a directive with several arguments, a single argument is split at spaces.
    ///
    /// # Errors
    /// When the value is invalid; `config` is unchanged then.
    pub fn set(
        &self,
        config: &mut Config,
        argv: &[&[u8]],
        source: Source,
    ) -> Result<(), ConfigError> {
        if let (Kind::Backend(selector), [name]) = (self.kind, argv) {
            let name = config.registered_name(selector, name)?;
            return (self.field_mut)(config).assign(&self.kind, &[&name], source);
        }

        let field = (self.field_mut)(config);
        match argv {
            [several] if self.kind.takes_many() => {
                let parts: Vec<_> = several.split(|byte| *byte == b' ').collect();
                let parts = if several.is_empty() { &[] } else { &parts[..] };
                field.assign(&self.kind, parts, source)
            }
            _ => field.assign(&self.kind, argv, source),
        }
    }

    /// Refuses the value in `config` if it needs a feature that this version does not have, or a facility that the program lacks.
    ///
    /// # Errors
    /// When the feature is missing. The error tells the operator what to do instead.
    pub(super) fn check_feature(&self, config: &Config) -> Result<(), ConfigError> {
        match self.effect {
            Effect::Missing(advice) if !self.has_same_value(config, &Config::default()) => {
                Err(ConfigError::Missing(advice))
            }
            _ => config.check_facilities(self),
        }
    }

    /// Returns configuration lines (without the directive's name) that set the value in `config`, whatever earlier
    /// lines of the file have set.
    pub(super) fn replacing_lines(&self, config: &Config) -> Vec<Vec<u8>> {
        let lines = (self.field)(config).lines_alone(&self.kind);
        debug_assert!(
            !lines.is_empty(),
            "an earlier line of {} would stay in effect",
            self.name
        );
        lines
    }

    /// The lines that CONFIG REWRITE may write for the value in `config`, without the directive's name.
    pub(super) fn lines(&self, config: &Config, default: &Config) -> Vec<Line> {
        (self.field)(config).lines_beside(&self.kind, (self.field)(default))
    }
}

/// Asserts at compile time that the definition of a directive is valid. `names` are its name and aliases.
pub(super) const fn assert_row(names: &[&str], kind: &Kind) {
    assert!(are_unique(names), "an alias repeats another name");
    match kind {
        Kind::Int { low, high } | Kind::Clamped { low, high } => {
            assert!(*low <= *high, "the range has no number");
        }
        Kind::Memory { low, high } => assert!(*low <= *high, "the range has no size"),
        Kind::Choice(keywords) | Kind::Choices(keywords) => {
            assert!(!keywords.is_empty(), "there is nothing to choose from");
            assert!(
                are_unique(keywords),
                "the second of two equal words has no effect"
            );
        }
        Kind::OrAuto(value) => assert!(
            !value.takes_many() && !matches!(value, Kind::OrAuto(_)),
            "the parser expects a single word that is not `auto`"
        ),
        _ => {}
    }
}

/// Whether no argument is in the list twice.
const fn are_unique(mut argv: &[&str]) -> bool {
    while let [first, rest @ ..] = argv {
        let mut at = 0;
        while at < rest.len() {
            if is_same(first, rest[at]) {
                return false;
            }
            at += 1;
        }
        argv = rest;
    }
    true
}

macro_rules! visibility {
    () => {
        crate::Visibility::Shown
    };
    ($visibility:ident) => {
        crate::Visibility::$visibility
    };
}

/// Defines the struct of a group, its `Default`, and its rows in the table.
///
/// Each directive is `field: type = default, "name" | "alias"..., kind, mutability, effect[, visibility];`.
/// Its doc comment documents the field and is also the description in the generated documents. The effect
/// `Missing` has its advice in parentheses, `Ignored` its reason. The mutability has in parentheses what CONFIG SET must
/// [`Apply`]: `Mutable(Listeners)`.
macro_rules! group {
    (
        $(#[doc = $group_doc:literal])+
        $Struct:ident at $member:ident {
            $(
                $(#[doc = $doc:literal])+
                $field:ident: $type:ty = $default:expr,
                $name:literal $(| $alias:literal)*,
                $kind:expr, $mutability:ident $(($($apply:ident),+))?, $effect:ident $(($advice:expr))?
                $(, $visibility:ident)?;
            )+
        }
    ) => {
        $(#[doc = $group_doc])+
        #[derive(Clone, Debug, PartialEq)]
        pub struct $Struct {
            $( $(#[doc = $doc])+ pub $field: $type, )+
        }

        impl Default for $Struct {
            fn default() -> Self {
                Self { $( $field: $default, )+ }
            }
        }

        $( const _: () =
            crate::directive::assert_row(&[$name, $($alias),*], &$kind); )+

        pub(super) static ROWS: &[crate::Directive] = &[
            $( crate::Directive {
                name: $name,
                aliases: &[$($alias),*],
                kind: $kind,
                mutability: crate::Mutability::$mutability,
                applies: &[$($(crate::Apply::$apply),+)?],
                visibility: crate::directive::visibility!($($visibility)?),
                effect: crate::Effect::$effect $(($advice))?,
                doc: &[$($doc),+],
                field: |config| &config.$member.$field,
                field_mut: |config| &mut config.$member.$field,
            } ),+
        ];
    };
}

pub(super) use {group, visibility};
