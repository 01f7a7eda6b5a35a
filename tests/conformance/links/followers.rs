//! The cases for a link that servers can follow. Each server has a link of its own, and all share one log.

use super::{Links, Rig, Witness};
use dovetail_base::Micros;
use dovetail_seam::replication::{LinkEntry, LinkStatus};
use dovetail_tests::sim::cluster::{CrashKind, NodeId};

/// A heartbeat after a `SAVE` would leave the log ahead of a primary that restarts. So only one case has heartbeats.
const NO_HEARTBEATS: &str = "repl-ping-replica-period 3600";
const FOLLOW: &str = "replicaof replication-log 0";

impl Rig {
    /// Starts a primary and a follower, and waits until that has the first writes.
    pub fn with_follower(entry: LinkEntry) -> Self {
        let mut rig = Self::start(Links::of_entry(entry), &[NO_HEARTBEATS]);
        // Before that, a write would not be in the stream, and nothing would show when the snapshot is stored.
        let what = "the link asks for the data (rule 2 of `ReplicationLink`)";
        rig.await_that(what, |rig| rig.field("sync_full") == "1");
        rig.write();
        rig.await_acknowledged();
        rig.add_witness();
        rig.assert_copied();
        rig
    }

    fn witness(&self) -> NodeId {
        match self.witness {
            Some(Witness::Follower(follower)) => follower,
            _ => panic!("this case needs a follower"),
        }
    }

    /// Starts an empty follower, which [`Self::assert_copied`] checks from now on.
    fn add_witness(&mut self) {
        self.followers += 1;
        let name = format!("follower{}", self.followers);
        let directives = [NO_HEARTBEATS, FOLLOW];
        let program = self.links.program(10 + self.followers, &name, &directives);
        self.witness = Some(Witness::Follower(self.cluster.add(&name, program)));
    }

    /// Makes the follower the server of this rig, and starts another. Returns the former primary.
    fn promote(&mut self) -> NodeId {
        let successor = self.witness();
        self.add_witness();
        self.assert_copied();

        self.run_on(successor, &["REPLICAOF NO ONE"]);
        std::mem::replace(&mut self.server, successor)
    }

    pub(super) fn assert_follows(&mut self, follower: NodeId) {
        let offset = self.field("master_repl_offset");
        let digest = self.run(&["DEBUG DIGEST"]);
        self.assert_reaches(follower, &offset, &digest);
    }

    fn assert_reaches(&mut self, follower: NodeId, offset: &str, digest: &str) {
        let is_online =
            |rig: &mut Self| rig.info_of(follower).get("master_link_status") == Some("up");
        self.await_that(
            "the follower has synced (rules 1 and 2 of `Upstream`)",
            is_online,
        );

        // The offset alone proves nothing, because the follower may still be in the stream of an earlier primary.
        let what = "the follower has the offset and the data that the link has acknowledged \
            (rule 4 of `ReplicationLink`, or rules 3 and 4 of `Upstream`)";
        self.await_that(what, |rig| {
            is_online(rig)
                && rig.info_of(follower).get("master_repl_offset") == Some(offset)
                && rig.run_on(follower, &["DEBUG DIGEST"]) == digest
        });
    }

    /// Fails if a follower has got a snapshot since the last crash.
    fn assert_no_snapshot_since_crash(&self) {
        let log = self.cluster.event_log();
        let (_, since) = log.rsplit_once(" crashes").expect("a server has crashed");
        assert!(
            !since.contains("Full resync from master"),
            "a follower has got a snapshot, although the log has all that it lacked\n{log}"
        );
    }
}

pub fn a_new_follower_gets_the_last_snapshot_and_the_changes_after_it(mut rig: Rig) {
    rig.run(&["DEBUG CHANGE-REPL-ID"]);
    rig.disconnect();
    rig.write();
    rig.await_field("sync_full", Some("2"));
    rig.write();
    rig.assert_copied();

    rig.add_witness();
    rig.assert_copied();
}

pub fn heartbeats_move_the_offset_of_a_follower(mut rig: Rig) {
    let before = rig.field("master_repl_offset");
    rig.run(&["CONFIG SET repl-ping-replica-period 1"]);
    rig.cluster.run_for(Micros::from_secs(3));
    rig.run(&[&format!("CONFIG SET {NO_HEARTBEATS}")]);
    assert_ne!(rig.field("master_repl_offset"), before);
    rig.assert_copied();

    rig.run(&["INCR count", "WAIT 1 1"]);
    rig.assert_copied();
}

pub fn a_restarted_follower_continues_without_a_snapshot(mut rig: Rig) {
    let follower = rig.witness();
    rig.run_on(follower, &["SAVE"]);
    rig.write();
    rig.assert_copied();

    rig.cluster.kill(follower, CrashKind::Process);
    rig.write();
    rig.cluster.start(follower);
    rig.assert_copied();
    rig.assert_no_snapshot_since_crash();
}

pub fn a_promoted_follower_continues_the_log(mut rig: Rig) {
    let former = rig.promote();
    rig.cluster.kill(former, CrashKind::Process);
    rig.write();

    rig.assert_copied();
    rig.assert_no_snapshot_since_crash();
}

pub fn a_replaced_primary_does_not_write_to_the_log(mut rig: Rig) {
    let former = rig.promote();
    rig.write();
    rig.assert_copied();

    rig.run_on(former, &["SET stale 1"]);
    let what = "the link of the replaced primary reports a problem (rule 5 of `Upstream`)";
    rig.await_that(what, |rig| {
        rig.info_of(former).get("replication_log_problem").is_some()
    });
    rig.write();
    rig.assert_copied();

    rig.run_on(former, &[FOLLOW]);
    rig.assert_follows(former);
}

pub fn a_primary_that_restarts_without_data_leaves_the_log_as_it_is(mut rig: Rig) {
    let offset = rig.field("master_repl_offset");
    let digest = rig.run(&["DEBUG DIGEST"]);
    rig.cluster.kill(rig.server, CrashKind::Process);
    rig.cluster.start(rig.server);

    let what = "the link reports a problem, or gives the data back (rule 5 of `Upstream`)";
    rig.await_that(what, |rig| {
        let info = rig.info();
        info.get("replication_log_problem").is_some()
            || info.get("master_repl_offset") == Some(&offset)
    });
    rig.add_witness();
    rig.assert_reaches(rig.witness(), &offset, &digest);

    rig.run(&[FOLLOW]);
    rig.assert_reaches(rig.server, &offset, &digest);
    rig.run(&["REPLICAOF NO ONE"]);
    rig.write();
    rig.assert_copied();
}

pub fn a_former_primary_that_is_promoted_too_early_leaves_the_log_as_it_is(mut rig: Rig) {
    // With so many pieces after the snapshot, the promotion comes before the last one.
    for _ in 0..30 {
        rig.write();
        rig.await_acknowledged();
    }
    let offset = rig.field("master_repl_offset");
    let digest = rig.run(&["DEBUG DIGEST"]);

    // The log does not know the new ID, so the server goes back to the snapshot.
    rig.run(&["DEBUG CHANGE-REPL-ID", FOLLOW]);
    rig.await_field("master_link_status", Some("up"));
    rig.run(&["REPLICAOF NO ONE"]);

    let what = "the link reports a problem, or continues the log (rule 5 of `Upstream`)";
    rig.await_that(what, |rig| {
        let info = rig.info();
        info.get("replication_log_problem").is_some()
            || info.get("replication_log_state") == Some(LinkStatus::PUBLISHING)
    });
    rig.add_witness();
    rig.assert_reaches(rig.witness(), &offset, &digest);
}
