//! Each reason to wait, crossed with a long pipeline, a disconnect, CLIENT KILL and a change of role.

mod scenes;

use super::wire;
use crate::client::Awaited;
use scenes::Scene;

const INCR: &[u8] = b"INCR count\r\n";

#[test]
fn a_long_pipeline_is_read_no_faster_than_it_runs() {
    const REQUESTS: usize = 60;
    let request = wire(&[b"APPEND", b"log", &[b'x'; 10_000]]);

    for mut scene in Scene::all() {
        let (awaited, client) = (scene.awaited, scene.client);
        scene
            .rig
            .engine
            .server
            .config
            .limits
            .client_query_buffer_limit = 1 << 20;
        let mut sent = 0;
        while sent < REQUESTS && !scene.rig.peers[client].is_input_paused {
            scene.rig.send(client, &request);
            sent += 1;
        }
        assert_eq!(
            sent < REQUESTS / 3,
            awaited != Awaited::Drain,
            "{awaited:?}"
        );

        scene.finish();
        assert!(!scene.rig.peers[client].is_input_paused, "{awaited:?}");
        let length = format!(":{}\r\n", sent * 10_000);
        assert!(scene.rig.received(client).ends_with(&length), "{awaited:?}");
    }
}

#[test]
fn received_writes_run_after_a_disconnect_unless_a_pause_holds_them_back() {
    for mut scene in Scene::all() {
        scene.rig.send(scene.client, INCR);
        scene.rig.closed(scene.client);
        scene.finish();

        let expected = match scene.awaited {
            Awaited::EndOfPause => "$-1\r\n",
            _ => "$1\r\n1\r\n",
        };
        assert_eq!(scene.ask("GET count"), expected, "{:?}", scene.awaited);
        assert!(scene.is_client_gone(), "{:?}", scene.awaited);
    }
}

#[test]
fn a_client_that_half_closes_gets_its_replies_unless_a_pause_holds_it_back() {
    for mut scene in Scene::all() {
        scene.rig.send(scene.client, b"ECHO last\r\n");
        scene.rig.finish(scene.client);
        scene.finish();

        let replies = scene.rig.received(scene.client);
        let is_served = scene.awaited != Awaited::EndOfPause;
        assert_eq!(
            replies.ends_with("last\r\n"),
            is_served,
            "{:?}",
            scene.awaited
        );
        assert!(scene.is_client_gone(), "{:?}", scene.awaited);
    }
}

#[test]
fn a_killed_client_runs_no_further_request() {
    for mut scene in Scene::all() {
        scene.rig.send(scene.client, INCR);
        let kill = format!("CLIENT KILL 127.0.0.1:{}", 1000 + scene.client);
        assert_eq!(scene.ask(&kill), "+OK\r\n");
        scene.finish();

        assert_eq!(scene.ask("GET count"), "$-1\r\n", "{:?}", scene.awaited);
        assert!(scene.is_client_gone(), "{:?}", scene.awaited);
    }
}

#[test]
fn a_waiting_write_is_checked_against_the_new_role() {
    for mut scene in Scene::all() {
        let was_replica = scene.rig.engine.server.replication.is_replica();
        scene.rig.send(scene.client, INCR);
        scene.ask("REPLICAOF 127.0.0.1 7001");
        scene.finish();

        // The client that has waited on a replica promotes it first.
        let expected = if was_replica {
            ":1\r\n"
        } else {
            "read only replica.\r\n"
        };
        let replies = scene.rig.received(scene.client);
        assert!(replies.ends_with(expected), "{:?}", scene.awaited);
    }
}

#[test]
fn a_long_wait_hides_no_disconnect_behind_a_pipeline_that_fits_into_the_socket() {
    let pipeline = wire(&[b"SET", b"k", &[b'x'; 10_000]]).repeat(300);
    for awaited in [Awaited::EndOfPause, Awaited::Output, Awaited::Keys] {
        let mut scene = Scene::new(awaited);
        scene.rig.send(scene.client, &pipeline);
        assert!(
            !scene.rig.peers[scene.client].is_input_paused,
            "{awaited:?}"
        );
    }
}
