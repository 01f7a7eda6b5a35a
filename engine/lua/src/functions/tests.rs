//! Tests of libraries without an engine.

use super::*;
use dovetail_resp::Protocol;

fn library(name: &str, functions: &[&str]) -> String {
    let register = |function: &&str| {
        format!(
            "redis.register_function('{function}', function() calls = calls + 1 return calls end)\n"
        )
    };
    let functions: String = functions.iter().map(register).collect();
    format!("#!lua name={name}\nlocal calls = 0\n{functions}")
}

/// Loads a library and returns the error.
fn load(functions: &mut Functions, source: &str, replaces: bool) -> String {
    let mut loader = Loader {
        is_replay: false,
        budget_bytes: None,
        spare_bytes: None,
        settings: ApiSettings::default(),
        log: &mut |_, _| {},
    };
    let done = functions.load(source.as_bytes(), replaces, &mut loader);
    functions.check();
    done.err()
        .map_or_else(String::new, |error| String::from_utf8(error).unwrap())
}

fn restore(functions: &mut Functions, sources: &[String], policy: RestorePolicy) -> String {
    let mut loader = Loader {
        is_replay: false,
        budget_bytes: None,
        spare_bytes: None,
        settings: ApiSettings::default(),
        log: &mut |_, _| {},
    };
    let sources: Vec<Vec<u8>> = sources
        .iter()
        .map(|source| source.clone().into_bytes())
        .collect();
    let done = functions.restore(&sources, policy, &mut loader);
    functions.check();
    done.err()
        .map_or_else(String::new, |error| String::from_utf8(error).unwrap())
}

/// Calls a function without arguments.
fn call(functions: &mut Functions, name: &str) -> String {
    functions.revive(ApiSettings::default()).unwrap();
    let id = functions.find(name.as_bytes()).unwrap().id;
    let vm = functions.vm.as_mut().unwrap();
    vm.buffers().argv.borrow_mut().clear();
    let with = Resume::Run {
        id,
        keys: 0,
        protocol: Protocol::Resp2,
        restarts_random: false,
    };
    assert_eq!(
        vm.resume(with),
        Some(Yield::Finished(ScriptOutcome::Replied))
    );
    String::from_utf8(vm.buffers().result.take().to_vec()).unwrap()
}

#[test]
fn a_payload_is_restored_as_a_whole_or_not_at_all() {
    let mut functions = Functions::new(1);
    assert_eq!(load(&mut functions, &library("a", &["f"]), false), "");
    assert_eq!(call(&mut functions, "f"), ":1\r\n");
    for (sources, policy, error) in [
        (
            [library("b", &["g"]), library("a", &["h"])],
            RestorePolicy::Append,
            "ERR Library a already exists",
        ),
        (
            [library("b", &["g"]), library("c", &["F"])],
            RestorePolicy::Replace,
            "ERR Function F already exists",
        ),
        (
            [library("b", &["g"]), library("c", &["G"])],
            RestorePolicy::Flush,
            "ERR Function G already exists",
        ),
        (
            [library("b", &["g"]), library("b", &["h"])],
            RestorePolicy::Flush,
            "ERR Library 'b' already exists",
        ),
        (
            [library("b", &["g"]), library("c", &[])],
            RestorePolicy::Flush,
            "ERR No functions registered",
        ),
    ] {
        assert_eq!(restore(&mut functions, &sources, policy), error);
        assert_eq!(functions.libraries().len(), 1, "{error}");
    }
    assert_eq!(call(&mut functions, "f"), ":2\r\n");
    let swapped = [library("a", &["g"]), library("b", &["f"])];
    assert_eq!(
        restore(&mut functions, &swapped, RestorePolicy::Replace),
        ""
    );
    assert_eq!(call(&mut functions, "f"), ":1\r\n");
    // `f` moves to a library that comes before its old one.
    let moved = [library("a", &["f"]), library("b", &["h"])];
    assert_eq!(restore(&mut functions, &moved, RestorePolicy::Replace), "");
    assert_eq!(call(&mut functions, "f"), ":1\r\n");
    let other = [library("c", &["h"])];
    assert_eq!(restore(&mut functions, &other, RestorePolicy::Flush), "");
    assert!(functions.find(b"f").is_none());
}

#[test]
fn a_library_that_cannot_be_loaded_leaves_the_old_one_with_its_variables() {
    let mut functions = Functions::new(1);
    assert_eq!(load(&mut functions, &library("a", &["f"]), false), "");
    assert_eq!(call(&mut functions, "f"), ":1\r\n");
    let endless = format!("{} while true do end", library("a", &["g"]));
    assert_eq!(
        load(&mut functions, &endless, true),
        "ERR Error registering functions: ERR FUNCTION LOAD timeout"
    );
    assert_eq!(call(&mut functions, "f"), ":2\r\n");
    assert_eq!(load(&mut functions, &library("a", &["f"]), true), "");
    assert_eq!(call(&mut functions, "f"), ":1\r\n");
}

/// Redis accepts such a library, so snapshots may have one.
#[test]
fn names_in_one_library_may_differ_only_in_case() {
    let mut functions = Functions::new(1);
    assert_eq!(load(&mut functions, &library("a", &["F", "f"]), false), "");
    assert_eq!(&functions.find(b"f").unwrap().name[..], b"F");
    assert_eq!(functions.count(), 2);
    assert!(functions.delete(b"a"));
    assert_eq!(load(&mut functions, &library("b", &["f"]), false), "");
}

#[test]
fn functions_are_loaded_again_after_the_vm_has_ended() {
    let mut functions = Functions::new(1);
    for name in ["a", "b", "c"] {
        let source = library(name, &[&format!("{name}1"), &format!("{name}2")]);
        assert_eq!(load(&mut functions, &source, false), "");
    }
    assert!(functions.delete(b"a"));
    let vm = functions.vm.as_mut().unwrap();
    while vm.resume(Resume::Quit).is_some() {}
    assert_eq!(load(&mut functions, &library("d", &["d1"]), false), "");
    for name in ["b1", "c2", "d1"] {
        assert_eq!(call(&mut functions, name), ":1\r\n");
    }
}
