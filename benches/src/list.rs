//! `dovetail-bench list`: prints the available benchmarks and their parameters.

use anyhow::Result;

use crate::benchmarks::eviction::sweep;
use crate::benchmarks::{CATALOG, INTERNAL, Listed};
use crate::compare::suite::{self, REPORT, SUITES};
use crate::load::workload;
use crate::notes::NOTES;
use crate::parameters::{Parameters, texts_of, values_of};
use crate::plugins;
use crate::report::print_text;
use crate::round::Benchmark;
use crate::server::Programs;
use crate::server::variants;

/// Prints the suites, benchmarks, workloads, pollers and servers. `all` adds those for work on Dovetail itself.
pub(crate) fn everything(programs: &Programs, all: bool) -> Result<()> {
    let line = |kind: &str, name: &str, text: &str| {
        print_text(format!("{kind:<10} {name:<16} {text}").trim_end())
    };

    line("suite", NOTES, "Eleven experiments on how Redis works");
    line("suite", REPORT, "Dovetail beside Redis and Valkey");
    for listed in CATALOG {
        match listed {
            Listed::Single(benchmark) => line("benchmark", benchmark.name, benchmark.title),
            Listed::Group(name, tests) => {
                line("benchmark", name, "");
                for test in *tests {
                    line("", &format!("  {}", test.name), test.title);
                }
            }
        }
    }

    if all {
        for benchmark in INTERNAL {
            line("internal", benchmark.name, benchmark.title);
        }
        for (name, commands) in SUITES {
            line("internal", name, &commands.join("; "));
        }
    }

    line("workloads", &workload::names().join(" "), "");
    let pollers: Vec<&str> = plugins::backends()
        .pollers()
        .iter()
        .map(|row| row.name)
        .collect();
    line("pollers", &pollers.join(" "), "");
    for system in variants::combine(programs.find_systems()?, &[])? {
        line("server", &system.name, &system.command.join(" "));
    }

    print_text("\n`dovetail-bench list NAME` shows the parameters of a benchmark or suite.");
    Ok(())
}

/// Prints the parameters of benchmarks or suites, with their default values.
pub(crate) fn parameters(names: &[String]) -> Result<()> {
    for name in names {
        for invocation in suite::invocations(suite::named(name)?, &Parameters::new())? {
            let benchmark = invocation.benchmark;
            let title = benchmark.title;
            let rounds = benchmark.rounds;
            let text = benchmark.text;
            let name = benchmark.name;
            print_text(&format!("{name}: {title}; rounds: {rounds}\n{text}\n"));

            for param in benchmark.params {
                let values = values_of(&invocation.params, param.name).join(",");
                let default = format!("{}={values}", param.name);
                let allowed = param.allowed_names().join(", ");
                let allowed = if allowed.is_empty() || param.default == "all" {
                    String::new()
                } else {
                    format!(" ({allowed})")
                };
                print_text(&format!("  {default:<24} {}{allowed}", param.help));
            }

            for text in texts_of(&invocation.server_parameters()) {
                print_text(&format!("  {text}"));
            }
            if benchmark.has_servers {
                print_text(&format!("  {}", variants::help()));
            }
            policy_parameters(benchmark);
            print_text("");
        }
    }
    Ok(())
}

/// Prints the parameters of the eviction policies, if the benchmark can sweep them.
fn policy_parameters(benchmark: &Benchmark) {
    let all = sweep::available(benchmark);
    if !all.is_empty() {
        print_text(
            "\nParameters of policies. Give several values to compare them; the name of the policy is optional.",
        );
    }
    for (name, parameter) in all {
        let default = format!("{name}={}", parameter.default);
        let (help, min, max) = (parameter.help, parameter.min, parameter.max);
        print_text(&format!("  {default:<24} {help} ({min} to {max})"));
    }
}
