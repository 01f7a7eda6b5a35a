//! `dovetail-bench list`: prints the available benchmarks and their parameters. It also makes the help of each.

use anyhow::Result;

use crate::benchmarks::{CATALOG, INTERNAL, MAIN};
use crate::compare::suite::{self, BUILT_IN, Invocation};
use crate::load::workload;
use crate::parameters::{Parameter, Parameters, texts_of, values_of};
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
    for suite in BUILT_IN {
        line("suite", suite.name, suite.title);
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
        "\n`dovetail-bench NAME` runs a benchmark or suite, and `list NAME` shows all its parameters.\n\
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

/// The part of the help of a benchmark or suite that stands between its usage and the options.
pub(crate) fn help(name: &str) -> Result<String> {
    let invocations = invocations_of(name)?;
    let (examples, text, details) = match BUILT_IN.iter().find(|suite| suite.name == name) {
        Some(suite) => (suite.examples, suite.text, sections(&invocations)),
        None => {
            let benchmark = invocations[0].benchmark;
            let parameters = own_parameters(&invocations[0]);
            (benchmark.examples, benchmark.text, parameters)
        }
    };

    let example = |arguments: &str| {
        format!(
            "  {}",
            format!("dovetail-bench {name} {arguments}").trim_end()
        )
    };
    Ok(format!(
        "Examples:\n{}\n\n{text}\n\n{details}\n\n`dovetail-bench list {name}` shows all parameters, also those that choose servers and \
         backends.",
        examples.map(example).join("\n")
    ))
}

fn invocations_of(name: &str) -> Result<Vec<Invocation>> {
    suite::invocations(suite::named(name)?, &Parameters::new())
}

fn sections(invocations: &[Invocation]) -> String {
    let mut lines = vec!["Sections. Name some to run only those:".to_owned()];
    for invocation in invocations {
        let title = invocation.entry.title.as_deref().unwrap_or_default();
        lines.push(parameter_line(&invocation.section_name(), title));
    }
    lines.join("\n")
}

fn own_parameters(invocation: &Invocation) -> String {
    let heading =
        "Parameters, with their defaults. Separate several values with commas to measure each:";
    let mut lines = vec![heading.to_owned()];
    lines.extend(server_lines(invocation));
    let own = invocation.benchmark.params.iter();
    lines.extend(own.map(|param| declared_line(invocation, param)));
    lines.join("\n")
}

/// Describes a benchmark, or each section of a suite, with all its parameters and their default values.
fn description(name: &str) -> Result<String> {
    Ok(Vec::from_iter(invocations_of(name)?.iter().map(describe)).join("\n\n"))
}

fn describe(invocation: &Invocation) -> String {
    let benchmark = invocation.benchmark;
    let (name, title, text) = (invocation.section_name(), benchmark.title, benchmark.text);
    let rounds = invocation.default_rounds();
    let mut lines = vec![format!(
        "{name}: {title}; rounds: {rounds}\n{text}\n\nParameters, with their defaults:"
    )];

    let declared = benchmark.parameters().into_iter();
    lines.extend(declared.map(|param| declared_line(invocation, param)));
    lines.extend(server_lines(invocation));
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

fn declared_line(invocation: &Invocation, param: &Parameter) -> String {
    let values = values_of(&invocation.params, param.name).join(",");
    let allowed = param.allowed_names();
    let help = if allowed.is_empty() || allowed.join(",") == values {
        param.help.to_owned()
    } else {
        format!("{} ({})", param.help, allowed.join(", "))
    };
    parameter_line(&format!("{}={values}", param.name), &help)
}

/// The default values of the parameters that choose servers.
fn server_lines(invocation: &Invocation) -> Vec<String> {
    let texts = texts_of(&invocation.server_parameters());
    texts.iter().map(|text| format!("  {text}")).collect()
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
