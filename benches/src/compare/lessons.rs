//! What a lesson of the notes does once, before its rounds: it sizes its experiment, and runs its demonstrations.

use anyhow::Result;

use super::Job;
use super::suite::{self, Invocation};
use crate::args::CompareArgs;
use crate::notes::{self, Lesson, Peers, Sizing, perform_all};
use crate::parameters::{Parameters, parse_parameters, values_of};
use crate::record::{Notebook, Record, Section, Transcript};
use crate::report::print_text;
use crate::server::System;
use crate::server::variants::SERVER;

/// The parameter that a [`Sizing`] raises.
const KEYS: &str = "keys";

fn lesson_of(invocation: &Invocation) -> Option<&'static Lesson> {
    let lesson = notes::lesson(&invocation.section_name());
    lesson.filter(|_| invocation.entry.is_lesson)
}

/// Gives a lesson more keys if this machine is too fast for it to show its effect, unless the user has chosen a size.
pub(super) fn fit_to_machine(
    args: &CompareArgs,
    invocation: &mut Invocation,
    servers: &[System],
) -> Result<()> {
    let Some(lesson) = lesson_of(invocation) else {
        return Ok(());
    };
    let is_chosen = !values_of(&of_user(args)?, KEYS).is_empty()
        || values_of(&invocation.given, KEYS).is_empty();
    let Some(sizing) = lesson.sizing.filter(|_| !is_chosen) else {
        return Ok(());
    };
    // If the trial run fails, so will the rounds, and they report why.
    let Some(keys) = needed_keys(args, lesson, sizing, servers)? else {
        return Ok(());
    };

    for (param, values) in invocation.given.iter_mut().chain(&mut invocation.params) {
        if param == KEYS {
            *values = vec![keys.clone()];
        }
    }
    Ok(())
}

/// Measures one case of the lesson once. Returns the value of `keys` that follows from it.
fn needed_keys(
    args: &CompareArgs,
    lesson: &Lesson,
    sizing: Sizing,
    servers: &[System],
) -> Result<Option<String>> {
    let case = parse_parameters(sizing.case.split(' '))?;
    let invocation = suite::invocations(vec![suite::entry(lesson.command)], &case)?.remove(0);
    let mut notebook = Notebook::new(Record {
        sections: vec![Section::default()],
        ..Record::default()
    });
    let ended = Job::new(args, invocation, servers)?.run_round(args, 0, None, &mut notebook)?;

    let row = ended.ok().and(notebook.section().rows.first());
    Ok(row.and_then(|row| {
        let measured = row.get(sizing.metric)?;
        sizing.keys_for(row.scenario.number(KEYS)?, measured)
    }))
}

/// Runs the demonstrations of a lesson, on the servers that the user has named, or else on Dovetail and the peers.
pub(super) fn demonstrate(
    args: &CompareArgs,
    invocation: &Invocation,
    servers: &[System],
) -> Result<Vec<Transcript>> {
    let lesson = lesson_of(invocation).filter(|lesson| !lesson.demonstrations.is_empty());
    let Some(lesson) = lesson else {
        return Ok(Vec::new());
    };

    let mut names = values_of(&of_user(args)?, SERVER).to_vec();
    if names.is_empty() {
        names.push("dovetail".to_owned());
        names.extend(Peers::Newest.among(servers));
    }
    let mut systems = servers.to_vec();
    // A name can be the start of a server's name, or name a variant such as `dovetail-poll`.
    systems.retain(|system| {
        let is_meant =
            |name: &String| system.name.starts_with(name) || name.starts_with(&system.name);
        !system.kind.is_null() && names.iter().any(is_meant)
    });

    print_text(&format!("== {} (demonstrations)", lesson.title));
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    Ok(perform_all(lesson.demonstrations, &systems, &parent))
}

/// The parameters on the command line.
fn of_user(args: &CompareArgs) -> Result<Parameters> {
    let texts = args.params.iter().map(String::as_str);
    parse_parameters(texts.filter(|text| text.contains('=')))
}
