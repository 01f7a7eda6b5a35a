//! The iterations in which a script or a transaction is suspended.
//!
//! The dataset has only a part of its changes, so nothing else may change, save or show it. These steps keep the server alive
//! meanwhile: clients get BUSY or can kill the script, earlier writes are confirmed, and other servers get their heartbeats.

use super::{at_once_if, earliest};
use crate::client::{end_turns, has_clients_to_close};
use crate::cluster::next_bus_tick;
use crate::dispatch::track_unsynced_keys;
use crate::persistence::next_aof_flush;
use crate::replication::next_election_step;
use crate::scripting::is_script_ready;
use crate::tracking::send_broadcasts;
use crate::{Engine, NEVER, alerts};
use dovetail_base::Micros;

impl Engine {
    /// Runs the rest of an iteration in which the suspended unit has had its slice and has not ended.
    #[cold]
    pub(super) fn serve_during_suspension(&mut self) {
        // A transaction or a script can be suspended for its own MIGRATE.
        if self.server.migrate.holds_unit() {
            self.continue_migrate();
        }
        self.wake_readers();
        self.run_woken_clients();
        self.end_suspended_iteration();
    }

    /// Ends an iteration whose requests have left a unit suspended.
    #[cold]
    pub(super) fn end_suspended_iteration(&mut self) {
        // The replies to earlier requests must not wait for the unit.
        if self.server.keyspace.has_changes() {
            send_broadcasts(&mut self.server.ctx());
        }
        self.log_changes();

        let server = &mut self.server;
        self.replicator.send_during_script(server);
        track_unsynced_keys(server);
        if server.cluster.is_some() {
            self.node.run_bus_during_script(server);
        }

        self.store_driver.drive_store(server);
        alerts::check_during_suspension(server);
        self.serve_other_clients();
        self.close_clients();
        end_turns(&mut self.server);
    }

    /// Like [`Self::next_step_due`], while a unit is suspended.
    #[cold]
    pub(crate) fn next_suspended_step_due(&self) -> Micros {
        let server = &self.server;
        let migrate_due = if server.migrate.holds_unit() {
            self.migrate_due()
        } else {
            NEVER
        };
        earliest([
            self.links.due(server).at,
            at_once_if(is_script_ready(server)),
            migrate_due,
            server.clients.next_turn_due(),
            next_aof_flush(&server.persistence).at,
            next_election_step(server),
            next_bus_tick(server),
            self.store_driver.due(server).at,
            self.other_clients_due().at,
            at_once_if(has_clients_to_close(server)),
        ])
    }
}
