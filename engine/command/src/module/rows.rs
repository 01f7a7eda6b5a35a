//! A short form for the most common row of a module: that of a command with one key, at argument 1.

use crate::rows::{CHANGE, CREATE, DELETE, FAST_READ, GROW, INSERT, READ, UPDATE};
use crate::spec::Handler;
use crate::{Flags, Group, Keys, Spec};

/// How a command accesses its only key: the flags of the command, and the specification of the key.
#[derive(Clone, Copy, Debug)]
pub struct Access(Flags, &'static [Keys]);

/// The command only reads the key.
pub const READS: Access = Access(Flags::READONLY, &[Keys::first(READ)]);
/// The command only reads the key, and has the flag `fast`.
pub const READS_FAST: Access = Access(FAST_READ, &[Keys::first(READ)]);
/// The command creates the key, which must not exist.
pub const CREATES: Access = Access(GROW, &[Keys::first(CREATE)]);
/// The command adds data to the key.
pub const INSERTS: Access = Access(GROW, &[Keys::first(INSERT)]);
/// The command changes data of the key, and may need more memory.
pub const UPDATES: Access = Access(GROW, &[Keys::first(UPDATE)]);
/// The command changes and returns data of the key, and may need more memory.
pub const CHANGES: Access = Access(GROW, &[Keys::first(CHANGE)]);
/// The command changes and returns data of the key, and also runs when `maxmemory` is reached.
pub const CHANGES_IN_PLACE: Access = Access(Flags::WRITE, &[Keys::first(CHANGE)]);
/// The command removes data from the key.
pub const DELETES: Access = Access(Flags::WRITE, &[Keys::first(DELETE)]);

/// A group of commands, and the version of the module that introduced them.
#[derive(Clone, Copy, Debug)]
pub struct Family(pub Group, pub &'static str);

impl Family {
    /// The same group, for a command that another `version` introduced.
    #[must_use]
    pub const fn since(self, version: &'static str) -> Self {
        Self(self.0, version)
    }

    /// The row of a command of this group. `cost` is its time complexity.
    #[must_use]
    pub const fn row(
        self,
        name: &'static str,
        arity: i16,
        run: Handler,
        access: Access,
        cost: &'static str,
    ) -> Spec {
        let spec = Spec::new(name, arity, run).of(self.0, self.1, cost);
        spec.flags(access.0).keys(access.1)
    }
}
