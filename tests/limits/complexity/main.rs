//! Runs each command at two sizes, and fails if its cost grows faster than its declared complexity.
//!
//! The cost is a count of instructions, so a busy machine gives the same result. README.md describes the declarations.

#![forbid(unsafe_code)]

mod meter;
mod scene;

use std::collections::BTreeSet;
use std::env;

use anyhow::{Context, Result, ensure};
use dovetail_engine::command::CommandTable;
use dovetail_engine::command::table::Row;
use dovetail_engine::commands::FAMILIES;
use dovetail_engine::core::commands::SERVER_FAMILIES;

use meter::Meter;
use scene::{Case, Growth, SCALE, Scene};

/// The commands that have no case, with the reason. HELP subcommands need none.
const UNMEASURED: &[(&str, &str)] = &[
    ("the meter uses it", "lolwut"),
    ("it ends the server", "shutdown"),
    (
        "it takes no input, and minutes under Valgrind",
        "pfselftest",
    ),
    (
        "the allocator does the work",
        "memory|malloc-stats memory|purge",
    ),
    (
        "a child process does the work",
        "bgsave bgrewriteaof hotbackup sync psync",
    ),
    ("it needs a running script", "script|kill function|kill"),
    (
        "it needs a file of the operator",
        "acl|load acl|save config|rewrite",
    ),
    ("it needs a payload from Valkey", "bf.load"),
    (
        "it needs a second server",
        "failover migrate presize nodeauth cluster|failover cluster|forget cluster|meet cluster|replicate cluster|migrateslots \
         cluster|cancelslotmigrations cluster|syncslots ft._shard ft._shardadd ft._shardcopy ft._sharddel ts._shard",
    ),
    (
        "it needs an empty node",
        "cluster|flushslots cluster|reset cluster|set-config-epoch",
    ),
];

fn command_table() -> CommandTable {
    CommandTable::new(SERVER_FAMILIES, FAMILIES, dovetail_engine::MODULES)
}

/// The command or subcommand that `case` measures. `None` if this build lacks its module.
fn row_of<'t>(table: &'t CommandTable, case: &Case) -> Option<&'t Row> {
    let request = case.measured.to_lowercase();
    let names: Vec<_> = request.split(' ').take(2).collect();
    let subcommand = table.find_full(names.join("|").as_bytes());
    let id = subcommand.or_else(|| table.find(names[0].as_bytes()))?;
    Some(table.row(id))
}

#[test]
fn each_command_declares_its_growth() -> Result<()> {
    let table = command_table();
    let scenes = scene::read_all()?;
    let cases = scenes.iter().flat_map(|scene| &scene.cases);
    let measured = cases.filter_map(|case| Some(&*row_of(&table, case)?.full_name));
    let unmeasured = UNMEASURED.iter().flat_map(|(_, names)| names.split(' '));
    let declared: BTreeSet<_> = measured.chain(unmeasured).collect();

    let missing: Vec<_> = table
        .rows()
        .filter(|(_, row)| !row.spec.is_container && row.spec.name != "help")
        .map(|(_, row)| &*row.full_name)
        .filter(|name| !declared.contains(name))
        .collect();
    ensure!(
        missing.is_empty(),
        "add cases to tests/limits/complexity/scenes for {missing:?}"
    );
    Ok(())
}

#[test]
fn no_case_may_grow_if_its_command_is_documented_as_constant() -> Result<()> {
    let table = command_table();
    let scenes = scene::read_all()?;

    let growing: Vec<_> = scenes
        .iter()
        .flat_map(|scene| &scene.cases)
        .filter(|case| case.growth != Growth::Constant)
        .filter(|case| row_of(&table, case).is_some_and(|row| row.spec.cost == "O(1)"))
        .map(|case| &case.measured)
        .collect();
    ensure!(
        growing.is_empty(),
        "COMMAND DOCS promises O(1) for {growing:?}"
    );
    Ok(())
}

#[test]
#[ignore = "needs Valgrind"]
fn with_valgrind_no_cost_grows_faster_than_declared() -> Result<()> {
    let mut scenes = scene::read_all()?;
    if let Ok(chosen) = env::var("DOVETAIL_SCENES") {
        scenes.retain(|scene| chosen.split(',').any(|name| name == scene.name));
    }
    ensure!(!scenes.is_empty(), "DOVETAIL_SCENES names no scene");

    let mut failures = Vec::new();
    for scene in &scenes {
        failures.extend(run(scene).with_context(|| format!("scene {}", scene.name))?);
    }
    ensure!(
        failures.is_empty(),
        "these cases have failed:\n{}",
        failures.join("\n")
    );
    Ok(())
}

/// Measures and prints the cases of a scene. Returns a line for each that fails.
#[expect(clippy::print_stdout, reason = "the counts of a run")]
fn run(scene: &Scene) -> Result<Vec<String>> {
    let mut small = Meter::start(scene, scene.size)?;
    let mut large = Meter::start(scene, scene.size * SCALE)?;

    let mut failures = Vec::new();
    for case in &scene.cases {
        let title = format!("{}: {}", scene.name, case.measured);
        match (small.cost(case), large.cost(case)) {
            (Ok(from), Ok(to)) => {
                let line = format!("{from:>10} -> {to:>10}  {title} ({:?})", case.growth);
                println!("{line}");
                if !case.growth.allows(from, to) {
                    failures.push(line);
                }
            }
            (Err(error), _) | (_, Err(error)) => failures.push(format!("{title}: {error:#}")),
        }
    }
    Ok(failures)
}
