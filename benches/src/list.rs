//! `dovetail-bench list`: prints the available benchmarks and their parameters.

use anyhow::Result;

use crate::benchmarks::BENCHMARKS;
use crate::compare::suite::{self, PLANS, REPORT};
use crate::load::workload;
use crate::parameters::{Words, texts_of, values_of};
use crate::plugins;
use crate::report::print_text;
use crate::server::Programs;
use crate::server::variants;

/// Prints the plans, subjects, workloads, pollers and servers.
pub(crate) fn everything(programs: &Programs) -> Result<()> {
    let line = |kind: &str, name: &str, text: &str| {
        print_text(format!("{kind:<10} {name:<16} {text}").trim_end())
    };
    let about = "the most important results of most subjects, in ten minutes";
    line("plan", REPORT, about);
    for (name, commands) in PLANS {
        line("plan", name, &commands.join("; "));
    }
    for subject in BENCHMARKS {
        line("subject", subject.name, subject.title);
    }
    line("workloads", &workload::names().join(" "), "");
    let pollers: Vec<&str> = plugins::backends()
        .pollers()
        .iter()
        .map(|row| row.name)
        .collect();
    line("pollers", &pollers.join(" "), "");
    for system in variants::combine(programs.find_systems()?, &[])? {
        line("server", &system.name, &system.words.join(" "));
    }
    print_text("\n`dovetail-bench list NAME` shows the words of a subject or plan.");
    Ok(())
}

/// Prints the words (parameters) of subjects or plans, with their default values.
pub(crate) fn words(names: &[String]) -> Result<()> {
    for name in names {
        for question in suite::questions(suite::named(name)?, &Words::new())? {
            let subject = question.subject;
            let title = subject.title;
            let rounds = subject.rounds;
            let text = subject.text;
            let name = subject.name;
            print_text(&format!("{name}: {title}; rounds: {rounds}\n{text}\n"));
            for word in subject.words {
                let values = values_of(&question.words, word.name).join(",");
                let usual = format!("{}={values}", word.name);
                let allowed = word.allowed_names().join(", ");
                let allowed = if allowed.is_empty() || word.usual == "all" {
                    String::new()
                } else {
                    format!(" ({allowed})")
                };
                print_text(&format!("  {usual:<24} {}{allowed}", word.help));
            }
            for text in texts_of(&question.server_words()) {
                print_text(&format!("  {text}"));
            }
            if subject.has_servers {
                print_text(&format!("  {}", variants::help()));
            }
            print_text("");
        }
    }
    Ok(())
}
