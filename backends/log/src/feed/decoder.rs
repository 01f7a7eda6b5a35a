//! Turns the messages of the log into lines of JSON, and notices gaps.

use super::{Gap, Migrations};
use crate::message::{Changes, Message, Part, Position};
use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dovetail_aof::{AofItem, Reader};
use dovetail_base::number::parse_u64;
use dovetail_command::CommandTable;
use dovetail_command::keys::keys_of;
use dovetail_resp::Args;
use dovetail_seam::replication::MIGRATION_TAG;
use serde_json::{Value, json};
use std::io::Write as _;

/// Whole changes, or the beginning of a long one.
struct Joined {
    start: Position,
    db: u32,
    bytes: Vec<u8>,
}

impl Joined {
    fn end(&self) -> Position {
        Position {
            id: self.start.id,
            offset: self.start.offset + self.bytes.len() as u64,
        }
    }
}

/// What a command is a part of.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Within {
    Nothing,
    /// A transaction, whose MULTI is at this byte of the output.
    Transaction {
        line: usize,
    },
    /// A transaction that belongs to a slot migration.
    Migration,
}

/// Decodes the messages of one log, in order.
pub(super) struct Decoder<'a> {
    /// The consumer has all commands before this position.
    position: Position,
    commands: &'a CommandTable,
    migrations: Migrations,
    /// A long change waits for its last part, because a new primary may continue the log without it.
    unfinished: Option<Joined>,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(
        position: Position,
        commands: &'a CommandTable,
        migrations: Migrations,
    ) -> Self {
        Self {
            position,
            commands,
            migrations,
            unfinished: None,
        }
    }

    /// Takes the next message of the log, and returns the lines of its new commands.
    pub(super) fn add(&mut self, sequence: u64, message: Message) -> Result<Vec<u8>> {
        let after = self.position;
        let gap = |why| Err(Gap { after, why }.into());
        let joined = match message {
            // An announcement whose `begin` is its own sequence starts the log over.
            Message::Snapshot(announcement)
                if announcement.begin == sequence && announcement.snapshot != after =>
            {
                return gap("it starts over from a snapshot");
            }
            Message::Snapshot(_) => None,
            // A long change spans several messages: `join` returns `None` until it is complete.
            Message::Changes(changes) => self.join(&changes),
        };
        let Some(joined) = joined else {
            return Ok(Vec::new());
        };

        if joined.start.offset > after.offset {
            return gap("a message is missing");
        }
        // A new primary continues exactly where the former one has ended.
        if joined.start.id != after.id && joined.start.offset != after.offset {
            return gap("another primary has written other changes");
        }
        if joined.end().offset <= after.offset {
            return Ok(Vec::new());
        }

        let lines = self.lines(&joined)?;
        self.position = joined.end();
        Ok(lines)
    }

    /// Returns whole changes. Drops a change that lacks a part: the next whole one shows whether that is a gap.
    fn join(&mut self, changes: &Changes) -> Option<Joined> {
        let mut joined = match changes.part {
            Part::Whole | Part::First => {
                self.unfinished = None;
                Joined {
                    start: changes.start,
                    db: changes.db,
                    bytes: Vec::new(),
                }
            }
            Part::Middle | Part::Last => self
                .unfinished
                .take_if(|unfinished| unfinished.end() == changes.start)?,
        };
        joined.bytes.extend_from_slice(&changes.bytes);
        if changes.part.is_unfinished() {
            self.unfinished = Some(joined);
            return None;
        }
        Some(joined)
    }

    /// Returns a line of JSON for each command in `joined` that the consumer does not have yet. SELECT only sets the `db`
    /// of later lines. The commands with which servers talk to their replicas are left out, except for the heartbeat.
    fn lines(&self, joined: &Joined) -> Result<Vec<u8>> {
        let mut reader = Reader::for_stream(joined.start.offset).with_arg_limit(u64::MAX);
        reader.push(&joined.bytes);
        let mut db = u64::from(joined.db);
        let mut within = Within::Nothing;
        let mut out = Vec::new();

        while let Some(item) = reader
            .next_item()
            .context("the log has something that is no command")?
        {
            let AofItem::Command { args, end, .. } = item else {
                continue;
            };
            let command = String::from_utf8_lossy(args.get(0)).to_ascii_uppercase();
            let is_shown = match (command.as_str(), args.try_get(1), within) {
                ("SELECT", number, _) => {
                    let number = number.and_then(parse_u64);
                    db = number.context("SELECT names no database")?;
                    false
                }
                ("MULTI", ..) => {
                    within = Within::Transaction { line: out.len() };
                    true
                }
                ("PING", Some(MIGRATION_TAG), Within::Transaction { line }) => {
                    // This transaction only carries the tag, so take its MULTI back.
                    out.truncate(line);
                    within = Within::Migration;
                    false
                }
                ("EXEC", ..) => {
                    std::mem::replace(&mut within, Within::Nothing) != Within::Migration
                }
                ("REPLCONF" | "CLUSTER", ..) | ("PING", Some(_), _) => false,
                (.., Within::Migration) => self.migrations == Migrations::Shown,
                _ => true,
            };
            if !is_shown || end <= self.position.offset {
                continue;
            }

            let position = Position {
                id: joined.start.id,
                offset: end,
            };
            let (command, keys) = (Value::from(command), json!(self.keys(&args)));
            let args: Value = args.iter_from(1).map(string).collect();
            let tag = match within {
                Within::Migration => r#","migration":true"#,
                _ => "",
            };
            writeln!(
                out,
                r#"{{"position":"{position}","db":{db},"command":{command},"keys":{keys},"args":{args}{tag}}}"#
            )?;
        }
        Ok(out)
    }

    /// The keys among `args`. `None` if this program does not know the command, or cannot find its keys.
    fn keys(&self, args: &Args<'_>) -> Option<Vec<Value>> {
        let spec = self
            .commands
            .row(self.commands.resolve_record(args).ok()?)
            .spec;
        if !spec.accepts(args) {
            return None;
        }
        let keys = keys_of(spec, args).ok()?;
        Some(keys.iter().map(|key| string(args.get(key.index))).collect())
    }
}

/// Text stays readable. Other bytes become an object, so that no consumer takes them for text.
fn string(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| json!({ "base64": STANDARD.encode(bytes) }), Value::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Announcement;
    use bytes::Bytes;
    use dovetail_base::rng::Rng;
    use dovetail_core::commands::SERVER_FAMILIES;
    use dovetail_core::psync::ReplicationId;

    /// Each has 14 bytes.
    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
    const SAVE: &[u8] = b"*1\r\n$4\r\nSAVE\r\n";

    fn at(primary: u64, offset: u64) -> Position {
        Position {
            id: ReplicationId::draw(&mut Rng::new(primary)),
            offset,
        }
    }

    fn message(start: Position, part: Part, bytes: &[u8]) -> Message {
        Message::Changes(Changes {
            start,
            db: 0,
            next_db: 0,
            part,
            bytes: Bytes::copy_from_slice(bytes),
            epoch: None,
        })
    }

    /// The commands and offsets of the lines, or the reason of the gap.
    fn decode(after: Position, messages: &[Message]) -> Result<String, &'static str> {
        let commands = CommandTable::new(SERVER_FAMILIES, &[], &[]);
        let mut decoder = Decoder::new(after, &commands, Migrations::Hidden);
        let mut found = Vec::new();
        for (sequence, message) in (1..).zip(messages) {
            let lines = decoder.add(sequence, message.clone());
            let lines = lines.map_err(|error| error.downcast::<Gap>().unwrap().why)?;
            for line in str::from_utf8(&lines).unwrap().lines() {
                let line: Value = serde_json::from_str(line).unwrap();
                let text = |name: &str| line[name].as_str().unwrap();
                found.push(format!("{}{}", text("command"), &text("position")[40..]));
            }
        }
        Ok(found.join(" "))
    }

    #[test]
    fn known_commands_are_skipped_and_a_new_primary_continues() {
        let two = message(at(1, 0), Part::Whole, &[PING, SAVE].concat());
        let messages = [two.clone(), two, message(at(2, 28), Part::Whole, PING)];
        assert_eq!(decode(at(1, 14), &messages).unwrap(), "SAVE:28 PING:42");
    }

    #[test]
    fn a_long_change_that_is_never_finished_has_no_line() {
        let messages = [
            message(at(1, 0), Part::First, &[PING, &PING[..3]].concat()),
            message(at(2, 0), Part::First, &SAVE[..3]),
            message(at(2, 3), Part::Middle, &SAVE[3..9]),
            message(at(2, 9), Part::Last, &SAVE[9..]),
        ];
        assert_eq!(decode(at(1, 0), &messages).unwrap(), "SAVE:14");
    }

    #[test]
    fn markers_and_migrations_are_no_changes() {
        let mut bytes = Vec::new();
        let stream = "PING quorum:1@a+2,CLUSTER SYNCSLOTS FINISH,PING slot-migration,DEL a,\
            MULTI,SELECT 0,PING slot-migration,DEL moved,EXEC,MULTI,DEL b,EXEC,PING";
        for command in stream.split(',') {
            dovetail_aof::write::command(&mut bytes, command.split(' ').collect::<Vec<_>>());
        }

        let commands = CommandTable::new(SERVER_FAMILIES, &[], &[]);
        let shown = |migrations| {
            let mut decoder = Decoder::new(at(1, 0), &commands, migrations);
            let lines = decoder.add(1, message(at(1, 0), Part::Whole, &bytes));
            let lines = String::from_utf8(lines.unwrap()).unwrap();
            let describe = |line| {
                let line: Value = serde_json::from_str(line).unwrap();
                let words = [&line["command"], &line["args"][0]].map(Value::as_str);
                let tag = line.get("migration").map(|_| "(migration)");
                let words: Vec<_> = words.into_iter().chain([tag]).flatten().collect();
                words.join(" ")
            };
            lines.lines().map(describe).collect::<Vec<_>>().join(",")
        };
        assert_eq!(shown(Migrations::Hidden), "DEL a,MULTI,DEL b,EXEC,PING");
        assert_eq!(
            shown(Migrations::Shown),
            "DEL a,DEL moved (migration),MULTI,DEL b,EXEC,PING"
        );
    }

    #[test]
    fn each_kind_of_gap_is_an_error() {
        let without_middle = [
            message(at(1, 0), Part::First, &SAVE[..3]),
            message(at(1, 9), Part::Last, &SAVE[9..]),
            message(at(1, 14), Part::Whole, PING),
        ];
        assert_eq!(
            decode(at(1, 0), &without_middle),
            Err("a message is missing")
        );
        let other = [message(at(2, 0), Part::Whole, &[PING, PING].concat())];
        assert_eq!(
            decode(at(1, 14), &other),
            Err("another primary has written other changes")
        );
        let anew = [Message::Snapshot(Announcement {
            at: at(2, 14),
            object: "x".to_owned(),
            snapshot: at(2, 14),
            next_sequence: 2,
            begin: 1,
            epoch: None,
        })];
        assert_eq!(
            decode(at(1, 14), &anew),
            Err("it starts over from a snapshot")
        );
    }
}
