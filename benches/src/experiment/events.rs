//! The parameter `events`: what happens to the servers at given times, such as `1 BGSAVE ; 3 kill ; 4 restart`.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_testkit::Value;

use super::parameters::REQUESTS;
use super::phases::{SEPARATOR, split_seconds};
use crate::load::{Client, Load};
use crate::parameters::{Choice as _, Parameter, Scenario};
use crate::server::replicas::NO_SYNC_DELAY;
use crate::server::{Action, Deployment, System, missing_replica};

pub(crate) const EVENTS: Parameter<Option<&str>> = Parameter::new(
    "events",
    "",
    "what happens when, such as '1 BGSAVE ; 3 kill': the second, and a command or kill, pause, resume, restart, \
     add-replica or promote",
)
.checked_by(|text| parse(text).map(|_| text.to_owned()))
.only_without(REQUESTS);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Event {
    /// The time since the end of the warm-up.
    pub(super) time: Duration,
    /// Its mark in a figure.
    pub(super) name: String,
    /// The number of the server, if the user has named one. See [`crate::server::Control`].
    pub(super) server: Option<usize>,
    pub(super) deed: Deed,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Deed {
    Command(Vec<String>),
    Process(Action),
}

/// The events of a scenario, in the order of their times.
pub(super) fn of(scenario: &Scenario) -> Result<Vec<Event>> {
    scenario.get(EVENTS).map_or(Ok(Vec::new()), parse)
}

fn parse(text: &str) -> Result<Vec<Event>> {
    let event =
        |text: &str| Event::parse(text.trim()).with_context(|| format!("in the event '{text}'"));
    let mut events = split_outside_quotes(text)
        .into_iter()
        .map(event)
        .collect::<Result<Vec<_>>>()?;
    events.sort_by_key(|event| event.time);
    Ok(events)
}

fn split_outside_quotes(mut text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let end_of_first = |text: &str| {
        let mut ends = text.match_indices(SEPARATOR).map(|(at, _)| at);
        ends.find(|&at| shlex::split(&text[..at]).is_some())
    };
    while let Some(end) = end_of_first(text) {
        parts.push(&text[..end]);
        text = &text[end + SEPARATOR.len()..];
    }
    parts.push(text);
    parts
}

impl Event {
    fn parse(text: &str) -> Result<Self> {
        let (time, name) = split_seconds(text)?;
        let words = shlex::split(name).context("a quote is not closed")?;
        let server = words.first().and_then(|first| server_named(first));
        let deed = match &words[usize::from(server.is_some())..] {
            [] => bail!(
                "add a command such as BGSAVE, or one of {}",
                Action::names().join(", ")
            ),
            words @ [first, rest @ ..] => match Action::named(first) {
                Some(action) => {
                    ensure!(
                        rest.is_empty(),
                        "name the server before the action, as in '2 replica1 {first}'"
                    );
                    Deed::Process(action)
                }
                None => Deed::Command(words.to_vec()),
            },
        };
        Ok(Self {
            time,
            name: name.to_owned(),
            server,
            deed,
        })
    }

    /// The start of a message about its failure.
    pub(super) fn context(&self) -> String {
        format!("the event '{}' has failed", self.name)
    }

    /// The error for an event after the end of the load.
    pub(super) fn too_late(&self) -> String {
        format!(
            "the load ends before the event '{}': make it longer with seconds= or phases=",
            self.name
        )
    }

    pub(super) fn sends(&self, command: &str) -> bool {
        matches!(&self.deed, Deed::Command(words) if words[0].eq_ignore_ascii_case(command))
    }

    pub(super) fn ends_a_server(&self) -> bool {
        self.sends("SHUTDOWN") || self.does(Action::Kill) || self.does(Action::Restart)
    }

    pub(super) fn does(&self, action: Action) -> bool {
        self.deed == Deed::Process(action)
    }
}

fn server_named(word: &str) -> Option<usize> {
    match word {
        "primary" => Some(0),
        _ => word.strip_prefix("replica")?.parse().ok(),
    }
}

/// The system with the options that its servers need for the `events`.
pub(super) fn prepared(system: &System, events: &[Event]) -> Result<System> {
    let mut system = system.clone();
    if events
        .iter()
        .any(|event| matches!(event.deed, Deed::Process(_)))
    {
        system
            .ensure_killable()
            .context("only commands are possible as events")?;
    }
    ensure!(
        !events.iter().any(|event| event.does(Action::Promote)) || system == system.plain(),
        "replicas have no port for TLS, so promote needs tls=no"
    );

    if system.remote.is_none() && !system.is_kvrocks() {
        if events.iter().any(|event| event.sends("DEBUG")) {
            system = system.with_defaults(["--enable-debug-command", "local"]);
        }
        if events.iter().any(|event| event.does(Action::AddReplica)) {
            system = system.with_defaults(NO_SYNC_DELAY);
        }
    }
    Ok(system)
}

/// Fails if one of the `events` cannot happen. This comes before the data are written, which can take minutes.
pub(super) fn check(events: &[Event], deployment: &Deployment, load: &Load) -> Result<()> {
    if let Some((last, phase)) = events.last().zip(load.phases.last()) {
        ensure!(last.time < phase.time.end, last.too_late());
    }

    let mut replicas = deployment.replicas().map_or(0, |all| all.nodes.len());
    for event in events {
        replicas += usize::from(event.does(Action::AddReplica));
        if let Some(number) = event.server {
            ensure!(number <= replicas, missing_replica(number));
        }
        if let Deed::Command(words) = &event.deed {
            let known = ensure_known(&mut deployment.client()?, words);
            known.with_context(|| format!("in the event '{}'", event.name))?;
        }
    }
    Ok(())
}

/// Fails if the server says that it lacks a command or subcommand. Only it can tell, because a peer has commands of its own.
fn ensure_known(client: &mut Client, words: &[String]) -> Result<()> {
    /// The position of the subcommands in the description of a command.
    const SUBCOMMANDS: usize = 9;

    let name = &words[0];
    let reply = client.ask(&["COMMAND", "INFO", name])?;
    let [description] = reply.elements() else {
        return Ok(());
    };
    ensure!(
        !description.is_null(),
        "'{name}' is neither a command of the server nor one of {}",
        Action::names().join(", ")
    );

    let subcommands = description.elements().get(SUBCOMMANDS);
    if let (Some(all @ [_, ..]), Some(word)) = (subcommands.map(Value::elements), words.get(1)) {
        let whole = format!("{name}|{word}");
        let mut names = all.iter().filter_map(|one| one.elements().first());
        ensure!(
            names.any(|known| known.text().eq_ignore_ascii_case(&whole)),
            "{name} has no subcommand '{word}'"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::owned;

    #[test]
    fn a_separator_in_quotes_belongs_to_its_command() {
        let events = parse("1 EVAL 'local a = 1 ; return a' 0 ; 2 kill").unwrap();
        let script = Deed::Command(owned(&["EVAL", "local a = 1 ; return a", "0"]));
        assert_eq!((events.len(), &events[0].deed), (2, &script));
    }

    #[test]
    fn events_are_sorted_and_may_name_their_server() {
        let events =
            parse("2 replica1 kill ; 0.5 CONFIG SET save '' ; 2 replicaof no one").unwrap();
        let parts = Vec::from_iter(events.into_iter().map(|event| (event.server, event.deed)));
        let expected = [
            (None, Deed::Command(owned(&["CONFIG", "SET", "save", ""]))),
            (Some(1), Deed::Process(Action::Kill)),
            (None, Deed::Command(owned(&["replicaof", "no", "one"]))),
        ];
        assert_eq!(parts, expected);
        for wrong in [
            "BGSAVE",
            "1",
            "1 replica1",
            "1 kill replica1",
            "1 BGSAVE; 2 kill",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
