//! Checks that hold for every command in the table.

use dovetail_command::keys::legacy_range;
use dovetail_command::spec::{Find, Flags};
use dovetail_command::table::Row;
use dovetail_command::{CommandTable, is_not_yet_here};
use dovetail_commands::FAMILIES;
use dovetail_core::commands::SERVER_FAMILIES;

#[test]
fn every_command_is_found_in_any_case() {
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    for (id, row) in table.rows() {
        assert_eq!(table.find_full(row.full_name.as_bytes()), Some(id));
        assert_eq!(
            table.find_full(row.full_name.to_uppercase().as_bytes()),
            Some(id)
        );
    }
    assert_eq!(table.find(b"nosuch"), None);
}

#[test]
fn every_public_command_is_here_or_known_to_be_missing() {
    const PUBLIC: &str = include_str!("../../../xtask/data/commands.txt");
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    for line in PUBLIC.lines().filter(|line| !line.starts_with('#')) {
        let end = line.find(['|', ' ']).unwrap();
        let name = &line.as_bytes()[..end];
        let is_here = table.find(name).is_some();
        assert_eq!(is_here, !is_not_yet_here(name), "{line}");
    }
}

#[test]
fn commands_that_are_left_out_on_purpose_are_known() {
    const LATER: &str = include_str!("../../../xtask/data/later_commands.txt");
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    for line in LATER.lines().filter(|line| !line.starts_with('#')) {
        let argv: Vec<&str> = line.split(' ').collect();
        let end = argv[0].find('|').unwrap_or(argv[0].len());
        let name = &argv[0].as_bytes()[..end];
        // A fourth word is the reason why the command is left out.
        let is_here = table.find(name).is_some();
        assert_ne!(is_here, is_not_yet_here(name), "{line}");
        assert!(!is_here || argv.len() == 3, "{line}");
    }
}

#[test]
fn rules_may_name_all_commands_of_redis_and_valkey() {
    let catalog = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]).catalog();
    let public = include_str!("../../../xtask/data/commands.txt").lines();
    let later = include_str!("../../../xtask/data/later_commands.txt").lines();
    let lines = public.chain(later).filter(|line| !line.starts_with('#'));
    let names = lines.map(|line| line.split(' ').next().unwrap());
    let is_accepted = |name: &&str| {
        let allow = format!("+{name}");
        let deny = format!("-{name}");
        let argv = ["user", &allow, &deny].map(str::as_bytes);
        dovetail_acl::check_user(&argv, &catalog).is_ok()
    };
    let names = names.chain(["module|load", "@array"]);
    let refused: Vec<_> = names.filter(|name| !is_accepted(name)).collect();
    assert_eq!(refused, [""; 0]);
    for typo in ["@arrays", "@array|x", "module|lode", "trimslot"] {
        assert!(!is_accepted(&typo), "{typo}");
    }
}

/// A file may forbid commands that this server does not have yet. A mistyped name forbids nothing.
#[test]
fn missing_commands_can_be_forbidden_and_mistyped_ones_cannot() {
    let mut table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    table.rename("BACKUP", "").unwrap();
    table.rename("FLUSHAL", "").unwrap_err();
}

#[test]
fn every_row_is_complete() {
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    for (_, row) in table.rows() {
        let name = &row.full_name;
        let spec = row.spec;
        assert_eq!(spec.name, spec.name.to_lowercase(), "{name}");
        assert!(!spec.summary.is_empty(), "{name} has no summary");
        assert!(!spec.since.is_empty(), "{name} has no version");
        assert!(!spec.cost.is_empty(), "{name} has no cost");
        assert_ne!(spec.arity, 0, "{name} has no arity");
        let writes_nowhere = spec.flags.intersects(Flags::WRITE) && spec.keys.is_empty();
        let on_all_keys = [
            "flushall",
            "flushdb",
            "swapdb",
            "restore-asking",
            "function",
            "cluster|flushslot",
            "trimslots",
        ];
        let is_excused = on_all_keys.iter().any(|excused| name.starts_with(excused));
        assert!(
            !writes_nowhere || is_excused,
            "{name} writes, and names no keys"
        );
        let both = spec.flags.intersects(Flags::WRITE) && spec.flags.intersects(Flags::READONLY);
        assert!(!both, "{name} reads only and writes");
    }
}

#[test]
fn a_renamed_command_is_found_by_its_new_name_only() {
    let mut table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    let id = table.find(b"get");
    table.rename("GET", "fetch").unwrap();
    assert_eq!((table.find(b"get"), table.find(b"FETCH")), (None, id));
    table.rename("set", "").unwrap();
    assert_eq!(table.find(b"set"), None);
    assert!(table.rename("nosuch", "x").is_err());
    assert!(table.rename("incr", "fetch").is_err());
}

#[test]
fn counted_keys_start_after_their_count() {
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    for (_, row) in table.rows() {
        for keys in row.spec.keys {
            if let Find::KeyNum { count, first, .. } = keys.find {
                assert!(first > count, "{}", row.full_name);
            }
        }
    }
}

/// The replies of Redis to COMMAND INFO: name; arity; flags; first key, last key, step; categories;
/// tips. The flag `loading` of MEMORY PURGE and MEMORY MALLOC-STATS is that of Valkey.
const FACTS: &str = include_str!("facts.txt");

/// Flags that differ between Redis and Valkey, or that COMMAND INFO does not show.
const NOT_COMPARED: Flags = Flags::ALLOW_BUSY
    .union(Flags::NO_MULTI)
    .union(Flags::MAY_REPLICATE);

/// Commands that have options of Valkey 9.2 or of Dovetail after the arguments that Redis knows.
const WITH_MORE_OPTIONS: &[&str] = &[
    "bgrewriteaof",
    "cluster|replicate",
    "exec",
    "move",
    "sismember",
];

/// A command in the format of [`FACTS`].
fn facts_of(row: &Row) -> String {
    let sorted = |mut argv: Vec<&str>| {
        argv.sort_unstable();
        argv.join(" ")
    };
    let (first, last, step) = legacy_range(row.spec).unwrap_or_default();
    let flags = row.flags.difference(NOT_COMPARED).iter_names();
    let flags = sorted(flags.map(|(name, _)| name).collect());
    let categories = row.spec.all_categories().iter_names();
    let categories = sorted(categories.map(|(name, _)| name).collect());
    let tips = sorted(row.spec.tips.to_vec());
    let name = &row.full_name;
    let arity = row.spec.arity;
    format!("{name};{arity};{flags};{first},{last},{step};{categories};{tips}")
}

/// Proxies and ACLs depend on these properties.
#[test]
fn command_properties_match_those_of_redis() {
    let without = |line: &str| {
        let mut fields: Vec<String> = line.split(';').map(str::to_owned).collect();
        let shown = |flag: &&str| !NOT_COMPARED.iter_names().any(|(name, _)| name == *flag);
        if WITH_MORE_OPTIONS.contains(&&*fields[0]) {
            fields[1].insert(0, '-');
        }
        fields[2] = fields[2]
            .split(' ')
            .filter(shown)
            .collect::<Vec<_>>()
            .join(" ");
        fields.join(";")
    };
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, &[]);
    let mut differences = Vec::new();
    for line in FACTS.lines().map(without) {
        let name = line.split(';').next().unwrap_or_default();
        if let Some(id) = table.find_full(name.as_bytes()) {
            let ours = facts_of(table.row(id));
            if ours != line {
                differences.push(format!("theirs {line}\n  ours {ours}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
