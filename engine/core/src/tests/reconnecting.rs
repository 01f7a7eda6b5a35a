//! When a replica gives up a silent connection to its primary.

use super::replication::{follow_primary, rig_with};
use super::*;
use dovetail_seam::host::{
    AllocatorHost, ConfigHost, ForkHost, HostError, LogHost, NetworkHost, ProcessHost,
};
use dovetail_seam::log_event::LogEvent;

/// A host on which names resolve to another address than in [`rig_with`].
struct AfterMove;

impl LogHost for AfterMove {
    fn log(&mut self, _event: LogEvent, _line: &str) {}
}

impl ProcessHost for AfterMove {}

impl AllocatorHost for AfterMove {}

impl ForkHost for AfterMove {}

impl ConfigHost for AfterMove {}

impl NetworkHost for AfterMove {
    fn parse_endpoint(&mut self, _name: &str, port: u16) -> Result<Endpoint, HostError> {
        Ok(Endpoint::Ip(([127, 0, 0, 2], port).into()))
    }
}

/// Asserts that the replica keeps the connection to `primary` for `secs`, and then replaces it.
fn assert_replaced_after(rig: &mut Rig, primary: usize, secs: u64) {
    rig.advance_ms(secs * 1000 - 100);
    assert!(!rig.is_closed(primary), "closed before {secs} s");
    rig.advance_ms(200);
    assert!(rig.is_closed(primary), "open after {secs} s");
    rig.advance_ms(1000);
    assert_ne!(rig.last_outbound_peer(), primary);
}

#[test]
fn attempts_to_connect_get_more_time_until_the_name_moves() {
    let (mut rig, client) = rig_with(&[]);
    rig.run(client, &["REPLICAOF primary 7000"]);
    for secs in [3, 6, 12, 24, 48, 60, 3] {
        let attempt = rig.last_outbound_peer();
        assert_replaced_after(&mut rig, attempt, secs);
    }

    rig.engine.server.host = Box::new(AfterMove);
    let attempt = rig.last_outbound_peer();
    assert_replaced_after(&mut rig, attempt, 2);
}

#[test]
fn a_silent_primary_is_left_early_only_if_its_name_has_moved() {
    for (has_moved, secs) in [(false, 60), (true, 12)] {
        let (mut rig, client) = rig_with(&[]);
        let primary = follow_primary(&mut rig, client);
        if has_moved {
            rig.engine.server.host = Box::new(AfterMove);
        }
        assert_replaced_after(&mut rig, primary, secs);
    }
}
