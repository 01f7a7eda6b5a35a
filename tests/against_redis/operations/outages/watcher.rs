//! The part in which Sentinel and Cluster differ: the processes that notice a failed primary, and whom they promote.

use anyhow::Result;
use dovetail_tests::Node;

use crate::script::Program;

/// How long a server must be silent to count as down. On a busy machine, a running one can be silent for a second.
pub(super) const DOWN_AFTER_MS: u64 = 3000;

/// A sentinel, or the other primaries of a cluster. It begins no failover unless it is armed.
///
/// `servers` are always those of the script that are running.
pub(super) trait Watcher {
    /// Adds its directives to the configuration of a server.
    fn configure(&self, server: &mut Node) -> Result<()>;

    /// Starts its processes, and tells them of the primary.
    fn start(&mut self, primary: &Node) -> Result<()>;

    /// Kills its processes.
    fn crash(&mut self) -> Result<()>;

    /// Starts its processes again, with the state that they have saved.
    fn restart(&mut self) -> Result<()>;

    /// Makes `replica` follow `primary`, also after a restart.
    fn attach(&self, replica: &Node, primary: &Node) -> Result<()>;

    /// Fails unless it takes all `servers` for healthy, and knows their present roles.
    fn check_view(&self, servers: &[&Node]) -> Result<()>;

    /// Fails unless it has noticed that no server answers at `port`, as far as it can while it is not armed.
    fn check_gone(&self, port: u16) -> Result<()>;

    /// Whether it should promote a replica that has restarted since the primary failed, and runs `program`.
    fn accepts_restarted(&self, program: Program, has_keys: bool) -> bool;

    /// Lets it replace a primary that is down.
    fn arm(&self, servers: &[&Node]) -> Result<()>;

    /// Whether it has had its chance to promote one of `servers`.
    fn has_tried(&self, servers: &[&Node]) -> Result<bool>;

    /// Keeps a busy machine from causing a second failover.
    fn disarm(&self, servers: &[&Node]) -> Result<()>;

    /// The ends of its logs.
    fn logs(&self) -> String;
}
