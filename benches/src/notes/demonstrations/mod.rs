//! Demonstrations: short sessions with real servers that show a claim of a lesson, and check it.
//!
//! A demonstration measures nothing, so it runs once, and at the same time as the others of its lesson. It writes what
//! it sends and receives into a [`Transcript`], and the page shows that.

pub(super) mod aof;
pub(super) mod expiry;
pub(super) mod failover;
pub(super) mod partition;

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use dovetail_testkit::Value;

use super::peers::system_name;
use crate::load::{Client, Endpoint, wait_until};
use crate::parameters::Scenario;
use crate::record::Transcript;
use crate::round::Trial;
use crate::server::{Originals, Pinning, System, Testbed};

/// How long a demonstration waits for an event.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A claim of a lesson, and the steps that show it.
#[derive(Debug)]
pub(crate) struct Demonstration {
    /// Identifies its transcripts in the record.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// Paragraphs on the claim, and on what to look for in the transcript.
    pub(crate) text: &'static [&'static str],
    run: fn(Trial<'_>, &mut Transcript) -> Result<()>,
}

impl Demonstration {
    /// Runs the steps with servers of `system`, whose directories are below `parent`.
    fn perform(&self, system: &System, parent: &Path) -> Transcript {
        let mut transcript = Transcript {
            demonstration: self.name.to_owned(),
            server: system_name(system),
            ..Transcript::default()
        };
        let trial = Trial {
            system,
            scenario: &Scenario::default(),
            testbed: &Testbed::new(Pinning::default(), parent.to_owned(), Originals::default()),
            seed: 0,
            is_first: true,
        };
        let ended = (self.run)(trial, &mut transcript);
        transcript.error = ended.err().map(|error| format!("{error:#}"));
        transcript
    }
}

/// Runs each demonstration on each system. They mostly wait, so all run at the same time.
pub(crate) fn perform_all(
    demonstrations: &[&Demonstration],
    systems: &[System],
    parent: &Path,
) -> Vec<Transcript> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for demonstration in demonstrations {
            for system in systems {
                threads.push(scope.spawn(move || demonstration.perform(system, parent)));
            }
        }
        let ended = threads.into_iter().map(|thread| thread.join());
        ended
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

/// A client of one server, with the prompt that it has in a transcript.
#[derive(Debug)]
struct Console {
    prompt: &'static str,
    endpoint: Endpoint,
    client: Option<Client>,
}

impl Console {
    fn of(prompt: &'static str, server: impl Into<Endpoint>) -> Self {
        Self {
            prompt,
            endpoint: server.into(),
            client: None,
        }
    }

    /// Sends a command without recording it.
    fn ask(&mut self, command: &str) -> Result<Value> {
        let open = self.client.take();
        let mut client = open.map_or_else(|| Client::connect(&self.endpoint), Ok)?;
        let reply = client.ask(&Vec::from_iter(command.split(' ')))?;
        // A primary without a majority disconnects a client that it refuses.
        if !reply.is_error() {
            self.client = Some(client);
        }
        Ok(reply)
    }
}

impl Transcript {
    /// Records a step that is not a command.
    fn remark(&mut self, text: &str) {
        self.lines.push(format!("# {text}"));
    }

    /// Sends a command, and records it with its reply. Returns the reply as it is shown.
    fn ask(&mut self, console: &mut Console, command: &str) -> Result<String> {
        self.ask_until(console, command, |_| true)
    }

    /// Repeats a command until its reply is the awaited one or the time is up, and records only the last reply.
    fn ask_until(
        &mut self,
        console: &mut Console,
        command: &str,
        is_awaited: impl Fn(&str) -> bool,
    ) -> Result<String> {
        // A reply that never comes contradicts a claim, so it belongs in the transcript and is no error.
        let deadline = Instant::now() + TIMEOUT;
        let mut reply = String::new();
        wait_until(2 * TIMEOUT, command, || {
            reply = shown(&console.ask(command)?);
            Ok(is_awaited(&reply) || Instant::now() > deadline)
        })?;

        self.lines.push(format!("{}> {command}", console.prompt));
        self.lines.push(reply.clone());
        Ok(reply)
    }

    /// Records the lines of a section of `INFO` that contain `field`, and returns them.
    fn info(&mut self, console: &mut Console, section: &str, field: &str) -> Result<String> {
        let command = format!("INFO {section}");
        let info = console.ask(&command)?.text();
        let found = Vec::from_iter(info.lines().filter(|line| line.contains(field)));

        let prompt = console.prompt;
        self.lines
            .push(format!("{prompt}> {command} | grep {field}"));
        self.lines.extend(found.iter().map(|&line| line.to_owned()));
        Ok(found.join("\n"))
    }

    /// Notes a claim, which is a short clause, if the replies contradict it.
    fn check(&mut self, claim: &str, holds: bool) {
        if !holds {
            self.contradicted.push(claim.to_owned());
        }
    }
}

/// A reply in the style of `redis-cli`, but on one line.
fn shown(reply: &Value) -> String {
    match reply {
        Value::Integer(number) => format!("(integer) {number}"),
        Value::Bulk(_) => format!("\"{}\"", reply.text()),
        Value::Array(items) => Vec::from_iter(items.iter().map(shown)).join(" "),
        _ if reply.is_null() => "(nil)".to_owned(),
        _ if reply.is_error() => format!("(error) {}", reply.text()),
        _ => reply.text(),
    }
}

fn is_error(reply: &str) -> bool {
    reply.starts_with("(error)")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Kind;

    #[test]
    fn transcript_keeps_its_steps_its_contradictions_and_its_error() {
        let demonstration = Demonstration {
            name: "test",
            title: "",
            text: &[],
            run: |_, transcript| {
                transcript.remark("A step.");
                transcript.check("this holds", true);
                transcript.check("this fails", false);
                anyhow::bail!("no server")
            },
        };
        let system = System::new("valkey-9.1.0", Kind::Peer, []);
        let expected = Transcript {
            demonstration: "test".to_owned(),
            server: "Valkey 9.1".to_owned(),
            lines: vec!["# A step.".to_owned()],
            contradicted: vec!["this fails".to_owned()],
            error: Some("no server".to_owned()),
        };
        let transcripts = perform_all(&[&demonstration], &[system], Path::new(""));
        assert_eq!(transcripts, [expected]);
    }
}
