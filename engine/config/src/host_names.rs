//! Which host names of other servers the operator has given. By default, TLS checks only those.
//!
//! After a failover, CONFIG REWRITE writes a name that Sentinel has chosen into `replicaof`. A comment says so, because Redis
//! must still be able to read the file. It repeats the name, so it ends with the operator's next change of that line.

use super::{Config, Text, text};
use std::net::IpAddr;

const SUPPLIED: &[u8] =
    b"# Sentinel or a failover has chosen this primary, so TLS does not check its name: ";

impl Config {
    /// Whether the operator has given `host`, which names the primary or another member.
    #[must_use]
    pub fn is_given_host(&self, host: &str) -> bool {
        let mut members = self.replication.quorum_members.0.iter();
        let supplied = self.supplied_primary.as_ref();
        if self.cluster.cluster_enabled || self.has_members() {
            members.any(|member| member.host == host)
        } else {
            supplied.is_none_or(|supplied| supplied.as_bytes() != host.as_bytes())
        }
    }

    /// The comment that a rewritten file needs, with its line break. Empty if it needs none.
    pub(super) fn supplied_primary_comment(&self) -> Vec<u8> {
        let Some((host, _)) = &self.replication.replicaof.0 else {
            return Vec::new();
        };
        let is_address = host.to_text().parse::<IpAddr>().is_ok();
        if is_address || self.supplied_primary.as_ref() != Some(host) {
            return Vec::new();
        }
        [SUPPLIED, &text::quote_if_needed(host.as_bytes()), b"\n"].concat()
    }
}

/// The name in `line`, if that is such a comment.
pub(super) fn supplied_primary_in(line: &[u8]) -> Option<Text> {
    let words = text::split(line.strip_prefix(SUPPLIED)?).ok()?;
    Some(Text::from(words.first()?.as_slice()))
}
