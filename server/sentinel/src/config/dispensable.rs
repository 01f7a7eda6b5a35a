//! The lines that remember which replicas are dispensable. They are comments, because redis-sentinel refuses unknown directives.
//!
//! Format: `# dispensable-replica NAME HOST PORT REASON`.

use super::{Config, PrimaryConfig};
use crate::address::Address;

const PREFIX: &str = "# dispensable-replica ";

/// Why a group need not wait for the data of a server that stays silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dispensable {
    /// It would restart empty.
    NoPersistence,
    /// A primary has served since it went down.
    LeftBehind,
}

impl Dispensable {
    const fn as_str(self) -> &'static str {
        match self {
            Self::NoPersistence => "no-persistence",
            Self::LeftBehind => "left-behind",
        }
    }
}

impl Config {
    /// Whether a line of the file is one of the comments in which a sentinel keeps state.
    #[must_use]
    pub fn is_our_comment(line: &[u8]) -> bool {
        line.starts_with(PREFIX.as_bytes())
    }

    /// Applies such a comment. `None` if it is malformed or outdated, which only makes the sentinel wait for that replica.
    pub(super) fn read_comment(&mut self, line: &[u8]) -> Option<()> {
        let text = str::from_utf8(line).ok()?.strip_prefix(PREFIX)?;
        let words: Vec<&str> = text.split(' ').collect();
        let &[name, host, port, word] = &words[..] else {
            return None;
        };
        let address = Address::read(host.as_bytes(), port.as_bytes()).ok()?;
        let reason = [Dispensable::NoPersistence, Dispensable::LeftBehind]
            .into_iter()
            .find(|reason| reason.as_str() == word)?;

        let primary = self.watched.iter_mut().find(|it| it.name == name)?;
        primary.dispensable.insert(address, reason);
        Some(())
    }
}

impl PrimaryConfig {
    /// The comments about this primary's replicas.
    pub(super) fn comments(&self) -> impl Iterator<Item = String> {
        self.dispensable
            .iter()
            .map(|(address, reason)| format!("{PREFIX}{} {address} {}", self.name, reason.as_str()))
    }
}
