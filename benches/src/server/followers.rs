//! Servers that follow a link: starts them beside their primary, and promotes one.
//!
//! Sentinel cannot find such servers, so a benchmark replaces their primary itself, as an operator would.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dovetail_seam::replication::{LINK_HOST, LinkStatus};
use dovetail_testkit::process::TempDir;
use dovetail_testkit::{Node, Replicated, eventually};

use super::ack::{self, REPLICAS};
use super::replicas::offset;
use super::systems::{Kind, System};
use super::testbed::Testbed;
use crate::load::{Client, wait_until};
use crate::record::Row;
use crate::report::print_aside;
use crate::sweep;

/// The note of each row in which an outside link has failed over.
const NO_PROMISE: &str =
    "promoted by the benchmark, without sentinels; no result shows that a link is safe";

/// How long a link may take to reach its broker.
const LINK_TIMEOUT: Duration = Duration::from_secs(60);

/// A follower that takes longer than this to find a new log probably looks in the wrong place.
const USUAL_WAIT: Duration = Duration::from_secs(3);
const UNSHARED_LOG: &str =
    "if the link keeps its log in a folder, declare that with Parameter::shared_folder";

/// Starts a primary with the outside link of `system`, and its followers. Also returns the folder that they share.
pub(crate) fn start_for_failover(
    system: &System,
    testbed: &Testbed,
    row: &mut Row,
) -> Result<(Replicated, TempDir)> {
    ensure!(
        matches!(system.kind, Kind::Dovetail(_)),
        "not supported: only Dovetail has links"
    );
    let system = &ack::with_link(system);
    let mut primary = testbed.stopped_primary(system)?;
    let mut followers = testbed.replicas(system, REPLICAS)?;
    let folder = share_folder(system, testbed, &mut primary, &mut followers)?;

    let group = start(primary, followers)?;
    testbed.note(system, &group.primary)?;
    ensure!(
        !group.replicas.is_empty(),
        "not supported: no server can follow this link. See docs/writing-a-link.md"
    );
    row.note(NO_PROMISE);
    Ok((group, folder))
}

/// Creates a folder, and gives it to the nodes for each parameter of their outside link that asks for one.
pub(super) fn share_folder(
    system: &System,
    testbed: &Testbed,
    primary: &mut Node,
    followers: &mut [Node],
) -> Result<TempDir> {
    let (link, _) = ack::link_and_mode(system).context("the system has no outside link")?;
    let folder = testbed.scratch()?;
    // The servers' folders are beside it. Its whole path may have spaces, which a parameter cannot.
    let name = folder.path().file_name().unwrap_or_default().display();

    let settings: Vec<_> = (link.parameters.iter())
        .filter(|parameter| parameter.is_shared_folder())
        .map(|parameter| format!("{}.{}=../{name}", link.name, parameter.name))
        .collect();
    // An empty list would clear the values of a sweep.
    if !settings.is_empty() {
        for node in followers.iter_mut().chain([primary]) {
            node.set_option(sweep::DIRECTIVE, &settings.join(" "));
        }
    }
    Ok(folder)
}

/// Starts a primary that writes to a link, and servers that follow it, if the link allows that.
pub(super) fn start(mut primary: Node, mut replicas: Vec<Node>) -> Result<Replicated> {
    primary.restart()?;
    await_publishing(&primary)?;

    for replica in &mut replicas {
        restart_as_follower(replica)?;
        // Unlike the directive, the command says if the link has no upstream.
        if replica.client()?.say(&replicaof())?.is_error() {
            let replicas = Vec::new();
            return Ok(Replicated { primary, replicas });
        }
    }
    for replica in &replicas {
        await_following(replica)?;
    }
    Ok(Replicated { primary, replicas })
}

/// Waits until a follower has found the log of its primary. The user learns early what is wrong if it does not.
fn await_following(follower: &Node) -> Result<()> {
    let mut client = Client::connect(follower)?;
    let mut problem = String::new();
    let mut wait = |timeout| {
        let waited = wait_until(
            timeout,
            "a follower has not found the log of its primary",
            || {
                let info = client.info("replication")?;
                let reported = info
                    .field("replication_log_problem")
                    .filter(|text| !text.is_empty());
                reported.unwrap_or(UNSHARED_LOG).clone_into(&mut problem);
                Ok(info.field("master_link_status") == Some("up"))
            },
        );
        waited.map_err(|error| anyhow!("{error:#}: {problem}"))
    };
    wait(USUAL_WAIT).or_else(|error| {
        print_aside(&format!("Still waiting, because {error}"));
        wait(LINK_TIMEOUT)
    })
}

/// A follower that started as a primary would compete for the link.
pub(crate) fn restart_as_follower(node: &mut Node) -> Result<()> {
    node.set_option("replicaof", &format!("{LINK_HOST} 0"));
    node.restart()
}

/// The command that makes a server follow its link.
pub(crate) fn replicaof() -> String {
    format!("REPLICAOF {LINK_HOST} 0")
}

/// Waits until the link of a primary takes its changes.
pub(super) fn await_publishing(primary: &Node) -> Result<()> {
    let mut client = Client::connect(primary)?;
    let mut problem = String::new();
    let waited = wait_until(
        LINK_TIMEOUT,
        "the state of its link is not 'publishing'",
        || {
            let info = client.info("replication")?;
            info.field("replication_log_problem")
                .unwrap_or("the primary is not ready")
                .clone_into(&mut problem);
            Ok(info.field("replication_log_state") == Some(LinkStatus::PUBLISHING))
        },
    );
    waited.context(problem)
}

/// The offset of a follower. Fails while it has not caught up with the log.
pub(super) fn settled_offset(follower: &mut Client) -> Result<u64> {
    let info = follower.info("replication")?;
    // Between two connections, a follower has neither of the states.
    ensure!(
        info.field("master_link_status") == Some("up")
            && info.field("replication_log_state") != Some(LinkStatus::CATCHING_UP),
        "a follower still reads the log"
    );
    offset(follower)
}

/// Promotes the follower with the highest offset. The others go on following the link.
pub(crate) fn promote(followers: &[Node]) -> Result<&Node> {
    let mut offsets = Vec::new();
    for follower in followers {
        let mut client = Client::connect(follower)?;
        let offset = eventually([follower], || settled_offset(&mut client))?;
        offsets.push((offset, follower));
    }

    let highest = offsets.into_iter().max_by_key(|(offset, _)| *offset);
    let (_, successor) = highest.context("the link has no followers")?;
    successor.run("REPLICAOF NO ONE")?;
    Ok(successor)
}
