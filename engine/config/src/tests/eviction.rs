//! The syntax of `maxmemory-policy-db` and `backend-parameters`.

use super::files::load;
use super::rewriting::rewritten;
use super::*;

const BY_DB: &str = "maxmemory-policy-db";
const PARAMETERS: &str = "backend-parameters";

#[test]
fn lines_add_up_until_an_empty_one_and_config_set_replaces_all() {
    for (name, lines, expected) in [
        (
            BY_DB,
            ["2 allkeys-lru 1 x", "0 NoEviction 1 y"],
            "0 noeviction 1 y 2 allkeys-lru",
        ),
        (BY_DB, ["2 allkeys-lru", "\"\""], ""),
        (
            PARAMETERS,
            ["\"kin=0.1  2Q.kout=1\"", "kin=2.5e-1"],
            "2q.kout=1 kin=2.5e-1",
        ),
        (PARAMETERS, ["a.b.c=1 a.c=2", "A.b.c=3"], "a.c=2 a.b.c=3"),
    ] {
        let text = lines.map(|line| format!("{name} {line}")).join("\n");
        assert_eq!(value_of(&load(&text).unwrap(), name), expected);
    }

    let mut config = load("maxmemory-policy-db 0 noeviction").unwrap();
    set(&mut config, BY_DB, "1 allkeys-lru").unwrap();
    assert_eq!(value_of(&config, BY_DB), "1 allkeys-lru");
}

#[test]
fn malformed_values_are_refused() {
    for (name, value, reason) in [
        (BY_DB, "0", "must be pairs"),
        (BY_DB, "noeviction 0", "must be pairs"),
        (BY_DB, "-1 noeviction", "must be pairs"),
        (
            BY_DB,
            "1 noeviction 1 allkeys-lru",
            "database 1 is named twice",
        ),
        (PARAMETERS, "kin", "must be name=value"),
        (PARAMETERS, "2q.=1", "must be name=value"),
        (PARAMETERS, "address=it's", "without quotes"),
        (PARAMETERS, "address=a\0b", "must be name=value"),
    ] {
        let error = set(&mut Config::default(), name, value).unwrap_err();
        assert!(error.to_string().contains(reason), "{value}: {error}");
    }
}

#[test]
fn text_of_a_parameter_survives_config_rewrite() {
    let settings = r"log.address=tcp://a.b:1/c?d=007#e\n log.name=";
    let new = rewritten("", &[(PARAMETERS, settings)]);
    assert_eq!(value_of(&load(&new).unwrap(), PARAMETERS), settings);
}

#[test]
fn config_rewrite_keeps_both_directives() {
    let old = "maxmemory-policy-db 0 noeviction\nmaxmemory-policy-db 1 allkeys-lru\n";
    let new = rewritten(
        old,
        &[(BY_DB, "3 volatile-ttl"), (PARAMETERS, "2q.kin=0.1")],
    );
    assert!(
        new.starts_with("maxmemory-policy-db 3 volatile-ttl\n"),
        "{new}"
    );
    assert!(new.ends_with("backend-parameters 2q.kin=0.1\n"), "{new}");
    assert!(!rewritten(old, &[(BY_DB, "")]).contains("noeviction"));
}
