//! `dovetail-bench list`: prints the available benchmarks and their parameters.

use anyhow::Result;

use crate::benchmarks::{CATALOG, INTERNAL, MAIN};
use crate::compare::suite::{self, BUILT_IN, Invocation};
use crate::load::workload;
use crate::parameters::{Parameters, texts_of, values_of};
use crate::plugins;
use crate::report::print_text;
use crate::server::Programs;
use crate::server::variants;
use crate::sweep;

/// Prints the benchmarks, suites, workloads, pollers and servers. `all` adds those for work on Dovetail itself.
pub(crate) fn everything(programs: &Programs, all: bool) -> Result<()> {
    let line = |kind: &str, name: &str, text: &str| {
        print_text(format!("{kind:<10} {name:<16} {text}").trim_end())
    };

    let internal = if all { INTERNAL } else { &[] };
    for (kind, benchmarks) in [
        ("start here", MAIN),
        ("benchmark", CATALOG),
        ("internal", internal),
    ] {
        for benchmark in benchmarks {
            line(kind, benchmark.name, benchmark.title);
        }
    }
    for (name, title) in BUILT_IN {
        line("suite", name, title);
    }

    line("workloads", &workload::names().join(" "), "");
    let pollers: Vec<&str> = plugins::backends()
        .pollers()
        .iter()
        .map(|row| row.name)
        .collect();
    line("pollers", &pollers.join(" "), "");
    for system in variants::combine(programs.find_systems()?, &Vec::new(), &std::env::temp_dir())? {
        line("server", &system.name, &system.command.join(" "));
    }

    print_text(
        "\n`dovetail-bench NAME` runs a benchmark or suite, and `NAME --help` shows its parameters.\n\
        `dovetail-bench record` records the traffic of your application, for workload=FILE.",
    );
    Ok(())
}

/// Prints the parameters of benchmarks or suites, with their default values.
pub(crate) fn parameters(names: &[String]) -> Result<()> {
    for name in names {
        print_text(&(description(name)? + "\n"));
    }
    Ok(())
}

/// Describes a benchmark, or each section of a suite, with its parameters and their default values.
pub(crate) fn description(name: &str) -> Result<String> {
    let invocations = suite::invocations(suite::named(name)?, &Parameters::new())?;
    Ok(Vec::from_iter(invocations.iter().map(describe)).join("\n\n"))
}

fn describe(invocation: &Invocation) -> String {
    let benchmark = invocation.benchmark;
    let (name, title, text) = (invocation.section_name(), benchmark.title, benchmark.text);
    let rounds = invocation.default_rounds();
    let mut lines = vec![format!(
        "{name}: {title}; rounds: {rounds}\n{text}\n\nParameters, with their defaults:"
    )];

    for param in benchmark.parameters() {
        let values = values_of(&invocation.params, param.name).join(",");
        let allowed = param.allowed_names();
        let help = if allowed.is_empty() || allowed.join(",") == values {
            param.help.to_owned()
        } else {
            format!("{} ({})", param.help, allowed.join(", "))
        };
        lines.push(parameter_line(&format!("{}={values}", param.name), &help));
    }

    let of_servers = texts_of(&invocation.server_parameters());
    lines.extend(of_servers.iter().map(|text| format!("  {text}")));
    if benchmark.has_servers() {
        lines.push(format!("\n{}", variants::help()));
    }

    let of_backends = sweep::listed(benchmark);
    if !of_backends.is_empty() {
        let heading = "\nParameters of backends. Give several values to compare them; the name of the backend is optional.";
        lines.push(heading.to_owned());
    }
    for (name, parameter) in of_backends {
        let default = format!("{name}={}", parameter.default_text());
        let help = format!("{} ({})", parameter.help, parameter.range_text());
        lines.push(parameter_line(&default, &help));
    }
    lines.join("\n")
}

/// Puts `help` into the second column, or below the parameter if either is too long for that.
fn parameter_line(default: &str, help: &str) -> String {
    const FIRST_COLUMN: usize = 24;
    const SECOND_COLUMN: usize = 72;

    if default.len() > FIRST_COLUMN || help.len() > SECOND_COLUMN {
        format!("  {default}\n  {:FIRST_COLUMN$} {help}", "")
    } else {
        format!("  {default:FIRST_COLUMN$} {help}")
    }
}
