//! The reasons for which a slot migration fails.

use std::fmt;

/// Why a slot migration has failed. The text appears in the log and in CLUSTER GETSLOTMIGRATIONS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A connection to the other node has ended, with the error of the socket if there was one.
    ConnectionLost(Option<String>),
    /// The target has sent nothing for `repl-timeout`.
    TargetSilent,
    /// The target has sent a message that is unknown, or that does not fit the phase.
    UnexpectedFromTarget,
    /// The target has not asked for the grant while the source paused writes.
    PauseTimedOut,
    /// The source has lost slots before the grant.
    SlotsLost,
    /// After the grant, the source has lost slots to a node outside the target's shard.
    SlotsLostToThirdNode,
    /// The target has not used its grant, and no longer can.
    GrantUnused,
    /// An operator has given up on the target, and the source has outbid any claim of it.
    GrantRevoked,
    /// The source has sent a message that does not fit the phase.
    UnexpectedFromSource,
    /// These replicas of the target have not acknowledged the last change in time.
    ReplicasLag(String),
    /// The grant has arrived after the lease of the target.
    LeaseExpired,
    /// Any other reason. No code decides by this text.
    Other(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ConnectionLost(None) => "the connection was lost",
            Self::ConnectionLost(Some(error)) => {
                return write!(f, "the connection was lost: {error}");
            }
            Self::TargetSilent => "the target does not answer",
            Self::UnexpectedFromTarget => "the target has sent an unexpected message",
            Self::PauseTimedOut => "the target did not take over in time",
            Self::SlotsLost => "this node does not own all of them any more",
            Self::SlotsLostToThirdNode => "neither this node nor the target owns them now",
            Self::GrantUnused => "the target has not taken over",
            Self::GrantRevoked => {
                "the target was forgotten before it said whether it has taken over"
            }
            Self::UnexpectedFromSource => "the source has sent an unexpected message",
            Self::ReplicasLag(replicas) => {
                return write!(f, "{replicas} of this node has not got all keys in time");
            }
            Self::LeaseExpired => "the permission of the source has come too late",
            Self::Other(text) => text,
        })
    }
}

impl std::error::Error for Failure {}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Other(text)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Self::Other(text.to_owned())
    }
}
