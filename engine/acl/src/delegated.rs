//! The key permissions of a user, as one node of a cluster sends them to another one that works for this user.
//!
//! Each node has its own users, so a name would not do: the other node may lack the user, or give it other rules.
//! Format: a line for each selector, with its rules for keys, which spaces separate.

use super::catalog::Catalog;
use super::selector::Selector;
use super::user::User;
use dovetail_base::DbIndex;
use dovetail_config::PubsubDefault;

/// The key permissions of a user of another node, for one command.
#[derive(Debug)]
pub struct DelegatedRules(Vec<Selector>);

impl DelegatedRules {
    pub(super) fn parse(text: &[u8], catalog: &Catalog) -> Option<Self> {
        let selector = |line: &[u8]| {
            let mut selector = Selector::new(catalog, PubsubDefault::ResetChannels);
            for rule in line.split(|byte| *byte == b' ') {
                selector.apply(rule, catalog).ok()?;
            }
            Some(selector)
        };
        let lines = text.split(|byte| *byte == b'\n');
        lines.map(selector).collect::<Option<_>>().map(Self)
    }

    /// The selectors. Only their rules for keys mean anything.
    #[must_use]
    pub fn selectors(&self) -> &[Selector] {
        &self.0
    }
}

impl User {
    /// The key permissions of this user for `command` in `db`, as text. `None` if it may use all keys.
    #[must_use]
    pub fn delegated_rules(&self, command: u16, db: DbIndex) -> Option<Vec<u8>> {
        let selectors = self.selectors_for(command, db);
        let lines =
            selectors.map(|selector| (!selector.allows_all_keys()).then(|| selector.keys_text()));
        Some(lines.collect::<Option<Vec<_>>>()?.join(&b'\n'))
    }
}
