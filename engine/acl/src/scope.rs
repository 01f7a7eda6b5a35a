//! The keys that a command may show or change although its request does not name them, as with SCAN and FLUSHDB.

use super::{KeyAccess, Selector, User};
use dovetail_base::DbIndex;
use std::rc::Rc;

/// The key patterns of a user that apply to one command without key arguments.
#[derive(Debug)]
pub struct KeyScope {
    /// `None` if the caller may use all keys.
    user: Option<Rc<User>>,
    /// The indexes of the selectors that count. Empty if the user has no pattern at all.
    selectors: Vec<usize>,
}

impl KeyScope {
    /// The scope of `user` in `command`. Without a user, the server itself runs it.
    #[must_use]
    pub fn new(user: Option<&Rc<User>>, command: u16) -> Self {
        let user = user.filter(|user| !user.is_unrestricted()).cloned();
        let all = user.as_ref().map_or(&[][..], |user| user.selectors());
        let mut selectors = Vec::from_iter((0..all.len()).filter(|at| all[*at].has_key_patterns()));

        // As for named keys, one selector must allow both the command and the key. If the command is allowed only where
        // there are no patterns, as in `+scan (~shop:* +get)`, all patterns count.
        let allows_command = |at: &usize| all[*at].allows_command(command, None);
        if selectors.iter().any(allows_command) {
            selectors.retain(allows_command);
        }
        Self { user, selectors }
    }

    /// Whether no pattern can hide a key. That includes a user without any pattern, such as that of an exporter, who counts
    /// keys that it cannot read.
    #[must_use]
    #[inline]
    pub const fn shows_all(&self) -> bool {
        self.selectors.is_empty()
    }

    /// Whether the user may learn the name `key`. As for EXISTS, any pattern that matches is enough.
    #[must_use]
    #[inline]
    pub fn shows_name(&self, db: DbIndex, key: &[u8]) -> bool {
        self.shows_all() || self.any(Some(db), |it| it.allows_key(key, KeyAccess::default()))
    }

    /// Whether the user may see what other clients have sent to `key`. `db` is `None` if it is unknown.
    #[must_use]
    pub fn shows_value(&self, db: Option<DbIndex>, key: &[u8]) -> bool {
        self.shows_all() || self.any(db, |it| it.allows_key(key, KeyAccess::READ))
    }

    /// Whether the user may see what other clients have sent to any key. `db` is `None` if it is unknown.
    #[must_use]
    pub fn shows_all_values(&self, db: Option<DbIndex>) -> bool {
        self.shows_all() || self.any(db, Selector::reads_all_keys)
    }

    /// Whether the user may write every possible key of `db` that begins with `prefix`.
    #[must_use]
    pub fn writes_all(&self, db: DbIndex, prefix: &[u8]) -> bool {
        self.user.is_none() || self.any(Some(db), |it| it.allows_prefix(prefix, KeyAccess::WRITE))
    }

    /// Whether the user may write `key`.
    #[must_use]
    pub fn writes(&self, db: DbIndex, key: &[u8]) -> bool {
        self.user.is_none() || self.any(Some(db), |it| it.allows_key(key, KeyAccess::WRITE))
    }

    fn any(&self, db: Option<DbIndex>, allows: impl Fn(&Selector) -> bool) -> bool {
        let all = self.user.as_ref().map_or(&[][..], |user| user.selectors());
        let mut selectors = self.selectors.iter().map(|at| &all[*at]);
        selectors.any(|it| db.is_none_or(|db| it.allows_database(db)) && allows(it))
    }
}
