//! Tests of the whole table of directives, and of CONFIG GET and SET.

use super::*;
use std::collections::BTreeMap;

mod eviction;
mod files;
mod forms;
mod rewriting;
mod values;

/// The names in the reply of redis-server 7.0.15 to CONFIG GET *.
const REDIS_7_0_NAMES: &str = include_str!("redis-7.0-names.txt");

fn set(config: &mut Config, name: &str, value: &str) -> Result<Changes, SetError> {
    config.set(&[(name.as_bytes(), value.as_bytes())], Locality::Local)
}

fn value_of(config: &Config, name: &str) -> String {
    let found = config.get(&[name.as_bytes()]);
    assert_eq!(found.len(), 1, "{name}");
    String::from_utf8(found[0].1.clone()).unwrap()
}

#[test]
fn names_are_unique_and_in_lower_case() {
    let mut names: Vec<_> = all().flat_map(Directive::names).collect();
    names.sort_unstable();
    let count = names.len();
    names.dedup();
    assert_eq!(names.len(), count);
    assert!(names.iter().all(|name| name.to_ascii_lowercase() == **name));
}

#[test]
fn names_are_found_in_upper_and_lower_case() {
    for row in all() {
        for name in row.names() {
            let (known, found) = find(name.to_uppercase().as_bytes()).unwrap();
            assert_eq!((known, found.name), (name, row.name));
        }
    }
}

#[test]
fn every_directive_is_documented_in_sentences() {
    for row in all() {
        let doc = row.doc.concat();
        assert!(doc.ends_with('.') && doc.len() > 15, "{}", row.name);
        assert!(
            row.doc
                .iter()
                .all(|line| line.starts_with(' ') && line.is_ascii()),
            "{doc}"
        );
    }
}

#[test]
fn every_directive_of_redis_7_0_exists() {
    let config = Config::default();
    let found = config.get(&[b"*"]);
    let names: Vec<_> = found
        .iter()
        .map(|(name, _)| str::from_utf8(name).unwrap())
        .collect();
    for name in REDIS_7_0_NAMES.lines() {
        assert!(names.contains(&name), "{name}");
    }
    assert!(names.is_sorted() && names.len() > 240);
}

#[test]
fn defaults_can_be_set_from_config_get_and_from_rewritten_lines() {
    let default = Config::default();
    for row in all().filter(|row| row.visibility != Visibility::FileOnly) {
        let value = row.value(&default);
        if row.name != "replicaof" {
            let mut config = Config::default();
            row.set(&mut config, &[&value], Source::Client).unwrap();
            assert!(row.has_same_value(&config, &default), "{}", row.name);
        }
        let mut config = Config::default();
        for (index, line) in row.lines(&default, &default).iter().enumerate() {
            let argv = text::split(&line.value).unwrap();
            let argv: Vec<_> = argv.iter().map(Vec::as_slice).collect();
            let source = if index == 0 {
                Source::FirstLine
            } else {
                Source::LaterLine
            };
            row.set(&mut config, &argv, source).unwrap();
        }
        assert!(row.has_same_value(&config, &default), "{}", row.name);
    }
}

#[test]
fn numbers_accept_both_bounds_of_their_range() {
    for row in all() {
        let ends = match row.kind {
            Kind::Int { low, high } => [low.to_string(), high.to_string()],
            Kind::Memory { low, high } => [low.to_string(), high.to_string()],
            Kind::SignedMemory => ["-1".to_owned(), i64::MAX.to_string()],
            _ => continue,
        };
        for end in ends {
            let mut config = Config::default();
            row.set(&mut config, &[end.as_bytes()], Source::Client)
                .unwrap();
            assert_eq!(row.value(&config), end.as_bytes(), "{}", row.name);
        }
    }
}

#[test]
fn every_choice_accepts_all_of_its_words() {
    for row in all() {
        let (Kind::Choice(argv) | Kind::Choices(argv)) = row.kind else {
            continue;
        };
        for arg in argv {
            let mut config = Config::default();
            row.set(&mut config, &[arg.as_bytes()], Source::Client)
                .unwrap();
            assert_eq!(row.value(&config), arg.as_bytes(), "{}", row.name);
        }
    }
}

#[test]
fn aliases_set_and_show_the_same_value() {
    for (alias, name, value) in [
        ("slave-read-only", "replica-read-only", "no"),
        ("lua-time-limit", "busy-reply-threshold", "7"),
        ("hash-max-ziplist-entries", "hash-max-listpack-entries", "8"),
        (
            "commandlog-execution-slower-than",
            "slowlog-log-slower-than",
            "9",
        ),
        ("primaryauth", "masterauth", "p"),
    ] {
        let mut config = Config::default();
        set(&mut config, alias, value).unwrap();
        assert_eq!(value_of(&config, name), value);
        assert_eq!(value_of(&config, alias), value);
    }
}

#[test]
fn get_repeats_names_as_the_client_spelled_them_and_each_once() {
    let config = Config::default();
    let names = |patterns: &[&str]| {
        let patterns: Vec<_> = patterns.iter().map(|pattern| pattern.as_bytes()).collect();
        let found = config.get(&patterns).into_iter();
        found
            .map(|(name, _)| String::from_utf8(name).unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(names(&["MAXMEMORY", "maxmemory"]), ["MAXMEMORY"]);
    assert_eq!(
        names(&["*-read-only"]),
        ["replica-read-only", "slave-read-only"]
    );
    assert_eq!(names(&["save", "port"]), ["port", "save"]);
    assert_eq!(names(&["Max[m-n]emory-Pol?cy"]), ["maxmemory-policy"]);
    assert_eq!(names(&["maxmemor\\y"]), Vec::<String>::new());
    assert_eq!(names(&["user", "include", "nosuch"]), Vec::<String>::new());
}

#[test]
fn get_finds_hidden_directives_by_exact_name_only() {
    let config = Config::default();
    assert_eq!(config.get(&[b"watchdog*"]), []);
    assert_eq!(
        config.get(&[b"watchdog-period"]),
        [(b"watchdog-period".to_vec(), b"0".to_vec())]
    );
}

#[test]
fn set_changes_nothing_if_one_value_is_invalid() {
    let mut config = Config::default();
    let pairs: [(&[u8], &[u8]); 2] = [(b"timeout", b"5"), (b"HZ", b"abc")];
    let error = config.set(&pairs, Locality::Local).unwrap_err();
    assert_eq!(
        error.to_string(),
        "CONFIG SET failed (possibly related to argument 'hz') - argument couldn't be parsed \
         into an integer (CONFIG INFO hz describes it)"
    );
    assert_eq!(config, Config::default());
}

#[test]
fn set_checks_all_names_in_order_before_any_value() {
    let fail = |pairs: &[(&str, &str)]| {
        let pairs: Vec<_> = pairs
            .iter()
            .map(|(n, v)| (n.as_bytes(), v.as_bytes()))
            .collect();
        Config::default()
            .set(&pairs, Locality::Local)
            .unwrap_err()
            .to_string()
    };
    let failed = |name, reason| {
        format!("CONFIG SET failed (possibly related to argument '{name}') - {reason}")
    };
    let unknown = "Unknown option or number of arguments for CONFIG SET - 'NoSuch' (CONFIG INFO * describes all \
                   directives)";
    assert_eq!(fail(&[("maxmemory", "x"), ("NoSuch", "1")]), unknown);
    assert_eq!(fail(&[("NoSuch", "1"), ("daemonize", "yes")]), unknown);
    assert_eq!(
        fail(&[("maxmemory", "x"), ("daemonize", "yes"), ("NoSuch", "1")]),
        failed("daemonize", "can't set immutable config")
    );
    assert_eq!(
        fail(&[("dir", "/")]),
        failed("dir", "can't set protected config")
    );
    assert_eq!(
        fail(&[("hz", "x"), ("hz", "y")]),
        failed("hz", "duplicate parameter")
    );
    assert_eq!(
        fail(&[("rename-command", "a")]),
        unknown.replace("NoSuch", "rename-command")
    );
}

#[test]
fn set_accepts_a_name_and_its_alias_and_the_last_value_applies() {
    let mut config = Config::default();
    let pairs: [(&[u8], &[u8]); 2] = [(b"slave-read-only", b"yes"), (b"replica-read-only", b"no")];
    config.set(&pairs, Locality::Local).unwrap();
    assert!(!config.replication.replica_read_only);
}

#[test]
fn enable_protected_configs_decides_who_can_set_protected_directives() {
    for (permission, locality, open) in [
        (Permission::No, Locality::Local, false),
        (Permission::Local, Locality::Local, true),
        (Permission::Local, Locality::Remote, false),
        (Permission::Yes, Locality::Remote, true),
    ] {
        let mut config = Config::default();
        config.security.enable_protected_configs = permission;
        assert_eq!(config.set(&[(b"dir", b"/tmp")], locality).is_ok(), open);

        for (value, is_lower) in [
            ("7d 1gb", false),
            ("8d 2gb", false),
            ("9d 1gb", true),
            ("1d 9gb", true),
            ("off", true),
        ] {
            let result = config.set(&[(b"history-retention", value.as_bytes())], locality);
            assert_eq!(result.is_ok(), open || !is_lower, "{value}");
        }
    }
}

#[test]
fn changes_list_the_changed_directives_and_can_be_reverted() {
    let mut config = Config::default();
    let pairs: [(&[u8], &[u8]); 2] = [(b"timeout", b"5"), (b"hz", b"10")];
    let changes = config.set(&pairs, Locality::Local).unwrap();
    assert!(changes.is_given("hz") && !changes.is_empty());
    assert_eq!(
        changes.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        ["timeout"]
    );
    assert_eq!(
        (
            config.network.timeout_secs,
            changes.before().network.timeout_secs
        ),
        (5, 0)
    );
    changes.revert(&mut config);
    assert_eq!(config, Config::default());
}

#[test]
fn debug_output_does_not_contain_secrets() {
    let mut config = Config::default();
    set(&mut config, "requirepass", "open sesame").unwrap();
    assert_eq!(config.security.requirepass.expose(), b"open sesame");
    assert!(!format!("{config:?}").contains("sesame"));
}

#[test]
fn settings_without_effect_are_reported() {
    let mut config = Config::default();
    assert!(config.ignored_directives().is_empty());
    set(&mut config, "crash-memcheck-enabled", "no").unwrap();
    set(&mut config, "timeout", "5").unwrap();
    assert_eq!(config.ignored_directives(), ["crash-memcheck-enabled"]);
}

#[test]
fn ignored_directives_of_a_group_are_reported_by_their_own_names() {
    let text = "maxmemory-scripts 1mb\nJSON.max-path-limit 9\nforkless-x 1\nforkless-x 2";
    assert_eq!(
        files::load(text).unwrap().ignored_directives(),
        ["forkless-x", "json.max-path-limit", "maxmemory-scripts"]
    );
}

#[test]
fn set_refuses_values_that_need_a_missing_feature() {
    let mut config = Config::default();
    for (name, on, off, reason) in [
        ("rdb-del-sync-files", "yes", "no", "does not delete"),
        ("rdma-port", "6380", "0", "does not support RDMA"),
        ("client-default-resp", "3", "2", "HELLO 3"),
        ("locale-collate", "de_DE.UTF-8", "", "byte by byte"),
    ] {
        let error = set(&mut config, name, on).unwrap_err().to_string();
        let start = format!("CONFIG SET failed (possibly related to argument '{name}') - ");
        assert!(
            error.starts_with(&start) && error.contains(reason),
            "{error}"
        );
        assert!(set(&mut config, name, off).unwrap().is_empty());
    }
    let pairs: [(&[u8], &[u8]); 2] = [(b"timeout", b"5"), (b"rdb-del-sync-files", b"yes")];
    config.set(&pairs, Locality::Local).unwrap_err();
    assert_eq!(config, Config::default());
}

#[test]
fn a_row_names_what_must_be_applied_and_gets_the_blame() {
    let mut config = Config::default();
    let pairs: [(&[u8], &[u8]); 3] = [(b"hz", b"20"), (b"port", b"1"), (b"tls-cert-file", b"")];
    let changes = config.set(&pairs, Locality::Local).unwrap();
    assert!(changes.affect(Apply::Listeners) && !changes.affect(Apply::Poller));
    assert!(changes.mention(Apply::Certificates) && !changes.affect(Apply::Certificates));
    for (apply, name) in [
        (Apply::Listeners, "port"),
        (Apply::Certificates, "tls-cert-file"),
        (Apply::Process, "hz"),
    ] {
        let failure = changes.failure(apply, String::new());
        assert_eq!(failure, SetError::refused(name, String::new()));
    }
}
