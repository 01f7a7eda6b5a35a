//! The conversation with the node that gets hash slots.

use super::super::Engine;
use super::super::outbound::ConnectionEvent;
use super::export::{Export, Settling};
use super::write_sync;
use dovetail_aof::write;
use dovetail_base::Now;
use dovetail_cluster::NodeId;
use dovetail_context::slot_migration::Stage;
use dovetail_resp::Value;
use dovetail_seam::machine::ConnectTicket;

/// What the target says.
fn word_of(value: Value) -> Option<Vec<u8>> {
    let Value::Array(words) = value else {
        return None;
    };
    match <[Value; 3]>::try_from(words).ok()? {
        [Value::Bulk(name), Value::Bulk(sub), Value::Bulk(word)]
            if name.eq_ignore_ascii_case(b"cluster") && sub.eq_ignore_ascii_case(b"syncslots") =>
        {
            Some(word.to_ascii_uppercase())
        }
        _ => None,
    }
}

impl Engine {
    /// Handles an event of the connection to a target.
    pub(in super::super) fn on_slot_target_event(
        &mut self,
        now: Now,
        link: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let mut exports = self.slot_moves.exports.iter_mut();
        let Some(export) = exports.find(|export| export.link == link) else {
            return;
        };
        export.heard_at = now.monotonic;
        let name = export.name;
        match event {
            ConnectionEvent::Open => self.greet_target(name),
            ConnectionEvent::Drained => {}
            // It has probably taken over. Some servers tell that to all nodes only with the next heartbeat.
            ConnectionEvent::Ended(_) if export.granted_at.is_some() => {
                let target = export.target;
                if let Some(bus) = self.cluster.as_deref_mut() {
                    bus.ask(target);
                }
            }
            ConnectionEvent::Ended(error) => {
                let why = error.map_or_else(String::new, |error| format!(": {error}"));
                self.fail_move(now, name, &format!("the connection was lost{why}"));
            }
            ConnectionEvent::Received(bytes) => {
                export.reader.push(bytes);
                let mut values = Vec::new();
                let is_valid = loop {
                    match export.reader.pull() {
                        Ok(Some(value)) => values.push(value),
                        Ok(None) => break true,
                        Err(_) => break false,
                    }
                };
                for value in values {
                    self.on_target_value(now, name, value);
                }
                if !is_valid {
                    self.fail_move(now, name, "the target has sent something that is no reply");
                }
            }
        }
    }

    /// Logs in, and says what will come.
    fn greet_target(&mut self, name: NodeId) {
        let login = self.node_login();
        let Some(job) = self.migrations.find(name) else {
            return;
        };
        let (source, id) = (job.source.digits(), job.name.digits());
        let ranges = job.slots.ranges().into_iter().flat_map(<[u16; 2]>::from);
        let ranges: Vec<String> = ranges.map(|slot| slot.to_string()).collect();
        let Some(export) = self.export(name) else {
            return;
        };
        if !login.is_empty() {
            let words = [b"AUTH".to_vec()].into_iter().chain(login);
            let words: Vec<Vec<u8>> = words.collect();
            write::command(&mut export.queue, words.iter().map(Vec::as_slice));
            export.missing_replies += 1;
        }
        let mut words: Vec<&[u8]> = vec![b"ESTABLISH", b"SOURCE", &source, b"NAME", &id];
        words.push(b"SLOTSRANGE");
        words.extend(ranges.iter().map(String::as_bytes));
        write_sync(&mut export.queue, &words);
        export.missing_replies += 1;
    }

    fn export(&mut self, name: NodeId) -> Option<&mut Export> {
        let mut exports = self.slot_moves.exports.iter_mut();
        exports.find(|export| export.name == name)
    }

    fn on_target_value(&mut self, now: Now, name: NodeId, value: Value) {
        let Some(export) = self.export(name) else {
            return;
        };
        if export.missing_replies > 0 {
            if let Value::Error(line) = value {
                let line = String::from_utf8_lossy(&line);
                return self.fail_move(now, name, &format!("the target has refused them: {line}"));
            }
            export.missing_replies -= 1;
            if export.missing_replies == 0 {
                export.send(b"ACK");
                self.enter_stage(now, name, Stage::Copying);
            }
            return;
        }
        match word_of(value).as_deref() {
            Some(b"ACK") => {
                if matches!(export.settling, Settling::Asked(_)) {
                    export.settling = Settling::Done;
                }
                self.note_ack(now, name);
            }
            Some(b"REQUEST-PAUSE") => export.pause_asked_at = Some(now.monotonic),
            Some(b"REQUEST-FAILOVER") if export.is_final() && export.granted_at.is_none() => {
                export.granted_at = Some(now.monotonic);
                export.send(b"FAILOVER-GRANTED");
                self.enter_stage(now, name, Stage::Granted);
            }
            _ => self.fail_move(now, name, "the target has sent an unexpected message"),
        }
    }
}
