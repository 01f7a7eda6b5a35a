//! What one server did in a demonstration of the notes.

use serde::{Deserialize, Serialize};

/// The steps and replies of a demonstration, and how they compare with its claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Transcript {
    /// The name of the demonstration.
    pub(crate) demonstration: String,
    /// The server as the reader knows it, such as `Redis 8.8`.
    pub(crate) server: String,
    /// The commands and replies, as in a terminal.
    pub(crate) lines: Vec<String>,
    /// The claims that the replies contradict, each as a clause.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) contradicted: Vec<String>,
    /// Why the demonstration did not reach its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}
