//! The rules of users hold for the commands of modules.

use anyhow::{Result, ensure};
use dovetail_tests::durable::seed;
use dovetail_tests::generate::Family::ModuleExtras;
use dovetail_tests::generate::{Command, MODULE_TAG};
use dovetail_tests::setup::by_depth;
use dovetail_tests::value::shown;
use dovetail_tests::{Client, Server, Setup, one_poller};

use crate::workload::{digests, ensure_has, launch, plan, run};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_user_who_may_only_read_changes_nothing,
    a_user_neither_sees_nor_changes_the_keys_of_others,
}

/// A server with values of all types, and a client whose user has these rules.
fn limited(setup: &Setup, rules: &str) -> Result<(Server, Client)> {
    let server = launch(setup).start()?;
    run(&server, &plan(seed()?, 1_500, &[]))?;
    let mut client = server.client()?;
    client.expect(&format!("ACL SETUSER limited on nopass {rules}"), "+OK\r\n")?;
    client.expect("AUTH limited any", "+OK\r\n")?;
    Ok((server, client))
}

/// Commands of all types, without the RESET that would change the user.
fn commands() -> Result<Vec<Command>> {
    let mut commands = plan(seed()? + 1, by_depth(800, 3_000), &[ModuleExtras]).commands();
    commands.retain(|command| command[0] != b"RESET");
    Ok(commands)
}

fn a_user_who_may_only_read_changes_nothing(setup: &Setup) -> Result<()> {
    for rules in [
        "+@read +eval ~*",
        "+@all -@write ~*",
        "+@all -@dangerous %R~*",
    ] {
        let (server, mut client) = limited(setup, rules)?;
        let before = digests(&mut server.client()?)?;
        for batch in commands()?.chunks(50) {
            client.pipeline(batch)?;
        }
        ensure_has(&server, &before)?;
        for read in [
            "JSON.GET",
            "BF.INFO",
            "CF.INFO",
            "CMS.INFO",
            "TOPK.INFO",
            "TDIGEST.MAX",
            "TS.GET",
            "VCARD",
        ] {
            let reply = client.say(&format!("{read} missing"))?;
            ensure!(!reply.text().contains("NOPERM"), "{rules}: {reply}");
        }
    }
    Ok(())
}

fn a_user_neither_sees_nor_changes_the_keys_of_others(setup: &Setup) -> Result<()> {
    let (server, mut client) = limited(setup, "+@all -@dangerous -scan ~*[^4]")?;
    let is_foreign = |word: &[u8]| word.starts_with(MODULE_TAG.as_bytes()) && word.ends_with(b"4");
    let mut admin = server.client()?;
    admin.say(&format!("DEL {MODULE_TAG}series4"))?;
    admin.say(&format!(
        "TS.ADD {MODULE_TAG}series4 1 1 LABELS room a kind x"
    ))?;
    let mut foreign_keys = || -> Result<_> {
        let mut keys = digests(&mut admin)?;
        keys.retain(|(_, key), _| is_foreign(key));
        Ok(keys)
    };
    let before = foreign_keys()?;
    for command in commands()? {
        let reply = client.call(&command)?;
        let names_foreign_key = command.iter().any(|word| is_foreign(word));
        let shows_foreign_key = String::from_utf8_lossy(&reply.encode()).contains("series4");
        ensure!(
            reply.is_error() || !(names_foreign_key || shows_foreign_key),
            "{}: {reply}",
            shown(&command)
        );
    }
    ensure!(
        foreign_keys()? == before,
        "a key of another user has changed"
    );
    Ok(())
}
