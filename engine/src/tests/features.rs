//! An engine without a module, as it is built without the module's cargo feature.

use crate::embed::Embedded;
use crate::{EngineOptions, MODULES, options};
use dovetail_base::{Micros, Now};
use dovetail_command::CommandTable;
use dovetail_command::opaque::module_name;
use dovetail_core::commands::SERVER_FAMILIES;

const NOW: Now = Now {
    monotonic: Micros(1),
    unix_us: 1,
};

/// The name of each module, its feature, and a command that creates the key `k`.
const FEATURES: [(&str, &str, &str); 5] = [
    ("ReJSON", "json", "JSON.SET k $ [1]"),
    ("bf", "bloom", "BF.ADD k a"),
    ("timeseries", "timeseries", "TS.ADD k 1 2"),
    ("vectorset", "vectorset", "VADD k VALUES 2 1 2 a"),
    ("search", "search", "FT.SUGADD k a 1"),
];

fn engine(options: EngineOptions) -> Embedded {
    Embedded::new(options, NOW).expect("the default configuration is valid")
}

fn without_modules() -> Embedded {
    engine(EngineOptions {
        modules: &[],
        ..options(1)
    })
}

fn call(engine: &mut Embedded, request: &str) -> String {
    let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
    String::from_utf8_lossy(&engine.call(NOW, &args)).into_owned()
}

/// Copies the key `k` by DUMP and RESTORE.
fn copy(from: &mut Embedded, to: &mut Embedded) {
    let reply = from.call(NOW, &[b"DUMP", b"k"]);
    let mut lines = reply[..reply.len() - 2].splitn(2, |byte| *byte == b'\n');
    let payload = lines.nth(1).expect("the reply is a bulk string");
    let reply = to.call(NOW, &[b"RESTORE", b"k", b"0", payload]);
    assert_eq!(String::from_utf8_lossy(&reply), "+OK\r\n");
}

#[test]
fn each_command_that_is_left_out_names_its_feature() {
    let mut engine = without_modules();
    for module in MODULES {
        let (_, feature, _) = FEATURES.iter().find(|row| row.0 == module.name).unwrap();
        for spec in module.families.iter().copied().flatten() {
            let reply = call(&mut engine, spec.info.name);
            assert!(reply.starts_with("-ERR unknown command"), "{reply}");
            assert!(reply.contains(&format!("--features {feature}`")), "{reply}");
        }
        for value_type in module.types {
            assert_eq!(module_name(&[], value_type.name), Some(module.name));
        }
    }
}

#[test]
fn acl_rules_and_rename_command_may_name_what_is_left_out() {
    let mut engine = without_modules();
    let rules = "+@json -json.set +json.debug|memory -ft.search +vadd -@bloom";
    let reply = call(&mut engine, &format!("ACL SETUSER u {rules}"));
    assert_eq!(reply, "+OK\r\n");
    // The rules are kept, so ACL SAVE writes a file that means the same to a full build.
    assert!(call(&mut engine, "ACL LIST").contains(rules));
    assert!(call(&mut engine, "ACL SETUSER u +jsn.get").starts_with("-ERR"));

    let mut table = CommandTable::new(SERVER_FAMILIES, &[], &[]);
    assert!(table.rename("TS.ADD", "").is_ok());
    assert!(table.rename("TSX.ADD", "").is_err());
}

#[test]
#[cfg(feature = "json")]
fn a_mistyped_command_of_a_module_that_is_there_is_refused() {
    let reply = call(&mut engine(options(1)), "ACL SETUSER u -json.sett");
    assert!(reply.starts_with("-ERR"), "{reply}");
    let mut table = CommandTable::new(SERVER_FAMILIES, &[], MODULES);
    assert!(table.rename("JSON.SETT", "").is_err());
}

#[test]
fn values_of_a_module_that_is_left_out_are_kept_as_they_are() {
    for module in MODULES {
        let (_, feature, create) = FEATURES.iter().find(|row| row.0 == module.name).unwrap();
        let mut with = engine(options(1));
        let mut without = without_modules();
        assert!(!call(&mut with, create).starts_with('-'), "{create}");
        copy(&mut with, &mut without);
        let reply = call(&mut without, "GET k");
        assert!(reply.contains(&format!("--features {feature}`")), "{reply}");
        let mut with_again = engine(options(1));
        copy(&mut without, &mut with_again);
        assert_eq!(call(&mut with_again, "TYPE k"), call(&mut with, "TYPE k"));
    }
}
