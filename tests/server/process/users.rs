//! Tests of users in the configuration file and in an ACL file.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::{Client, Launch, Server, Setup, each_poller};

const WRONG: &str = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";

/// Starts a server in a folder with an ACL file.
fn with_file(setup: &Setup, text: &str) -> Result<Server> {
    let dir = TempDir::new()?;
    fs::write(dir.path().join("users.acl"), text)?;
    let launch = setup.launch().option("aclfile", "users.acl");
    launch.spawn_in(dir, free_port()?)
}

fn line_of(client: &mut Client, user: &str) -> Result<Option<String>> {
    let lines = client.say("ACL LIST")?.items().context("a list")?;
    let mut lines = lines.iter().map(|line| line.text());
    Ok(lines.find(|line| line.starts_with(&format!("user {user} "))))
}

fn users_in_the_configuration_survive_a_rewrite(setup: &Setup) -> Result<()> {
    let file =
        "# users\nuser bob on >open-sesame ~a* +get (+set ~b)\nuser eve on nopass +@all\n# end\n";
    let server = setup.launch().config(file).start()?;
    let mut client = server.client()?;
    client.expect("ACL SETUSER bob ~c\"d", "+OK\r\n")?;
    client.expect("ACL SETUSER new on nopass", "+OK\r\n")?;
    client.expect("ACL DELUSER eve", ":1\r\n")?;
    let before = line_of(&mut client, "bob")?;
    client.expect("CONFIG REWRITE", "+OK\r\n")?;
    drop(client);
    let text = fs::read_to_string(server.dir().join("server.conf"))?;
    ensure!(text.starts_with("# users\nuser bob "), "{text}");
    // Shorter words could occur in the random name of the directory.
    for absent in ["user eve", "open-sesame"] {
        ensure!(!text.contains(absent), "{text}");
    }
    let launch = setup.launch().reuse("server.conf");
    let mut again = launch.spawn_in(server.into_dir(), free_port()?)?;
    again.wait_ready()?;
    let mut client = again.client()?;
    ensure!(
        line_of(&mut client, "bob")? == before,
        "bob has other rules"
    );
    ensure!(line_of(&mut client, "new")?.is_some(), "a user is missing");
    client.expect("AUTH bob open-sesame", "+OK\r\n")?;
    client.expect("GET abc", "$-1\r\n")
}

fn a_wrong_user_line_stops_the_start_and_shows_no_password(setup: &Setup) -> Result<()> {
    for (lines, parts) in [
        (
            "user bob on >secret +get foo\n",
            ["at line 1", "user bob", "Syntax error"],
        ),
        (
            "user a on\nuser a off\n",
            ["at line 2", "user a", "Duplicate user"],
        ),
        (
            "user a on\naclfile users.acl\n",
            ["FATAL", "aclfile", "user"],
        ),
    ] {
        if !setup.is_dovetail() {
            return Ok(());
        }
        let mut server = setup.launch().config(lines).spawn(free_port()?)?;
        let code = server.wait_exit()?;
        let log = server.log();
        ensure!(code == 1, "{lines:?}: exit code {code}\n{log}");
        for part in parts {
            ensure!(log.contains(part), "{lines:?}: no {part:?} in\n{log}");
        }
        ensure!(!log.contains("secret"), "a password is shown:\n{log}");
    }
    Ok(())
}

fn users_are_loaded_from_a_file_and_saved_to_it(setup: &Setup) -> Result<()> {
    let mut server = with_file(setup, "user bob on >pw +@all ~*\n\nuser eve on >pw +ping\n")?;
    server.wait_ready()?;
    let path = server.dir().join("users.acl");
    let mut admin = server.client()?;
    let mut bob = server.client()?;
    let mut eve = server.client()?;
    bob.expect("AUTH bob pw", "+OK\r\n")?;
    eve.expect("AUTH eve pw", "+OK\r\n")?;
    admin.expect("ACL SETUSER new on nopass +get", "+OK\r\n")?;
    admin.expect("ACL SAVE", "+OK\r\n")?;
    let saved = fs::read_to_string(&path)?;
    ensure!(
        saved.contains("\nuser new on nopass ") && !saved.contains("pw"),
        "{saved}"
    );

    fs::write(&path, "user bob on >other +get\nuser new foo\n")?;
    let refused = admin.say("ACL LOAD")?.text();
    for part in [
        "users.acl:2",
        "Syntax error",
        "no change to the previously active ACL rules",
    ] {
        ensure!(refused.contains(part), "{refused}");
    }
    bob.expect("SET k v", "+OK\r\n")?;

    fs::write(&path, "user bob on >other ~* +get\n")?;
    admin.expect("ACL LOAD", "+OK\r\n")?;
    bob.expect("GET k", "$1\r\nv\r\n")?;
    ensure!(
        bob.say("SET k w")?.text().starts_with("NOPERM"),
        "the old rules"
    );
    bob.expect("AUTH bob pw", WRONG)?;
    ensure!(
        eve.read_to_close()?.is_empty(),
        "a client of a removed user"
    );
    admin.expect("ACL USERS", "*2\r\n$3\r\nbob\r\n$7\r\ndefault\r\n")
}

fn a_file_may_have_comments_and_permissions_without_a_pattern(setup: &Setup) -> Result<()> {
    let text = "# the shop\nuser shop on >secret %RW +@all\n  #user old on\n";
    let mut server = with_file(setup, text)?;
    server.wait_ready()?;

    let mut client = server.client()?;
    client.expect("ACL USERS", "*2\r\n$7\r\ndefault\r\n$4\r\nshop\r\n")?;
    client.expect("AUTH shop secret", "+OK\r\n")?;
    let reply = client.say("GET cart")?.text();
    ensure!(reply.starts_with("NOPERM"), "{reply}");
    Ok(())
}

fn a_file_with_errors_stops_the_start(setup: &Setup) -> Result<()> {
    for (text, part) in [
        ("users\n", "users.acl:1 should start with user keyword"),
        ("user a on\nuser b on foo\n", "users.acl:2"),
        ("user a on\nuser a on\n", "Duplicate user 'a'"),
    ] {
        let mut server = with_file(setup, text)?;
        let code = server.wait_exit()?;
        let log = server.log();
        ensure!(code == 1, "{text:?}: exit code {code}\n{log}");
        ensure!(log.contains(part), "{text:?}: no {part:?} in\n{log}");
    }
    let launch = setup.launch().option("aclfile", "nosuch.acl");
    let mut server = launch.spawn(free_port()?)?;
    ensure!(server.wait_exit()? == 1, "{}", server.log());
    let part = "opening file 'nosuch.acl': No such file or directory";
    ensure!(server.log().contains(part), "{}", server.log());
    Ok(())
}

/// Redis forgets `requirepass` then, and lets everyone in.
fn requirepass_protects_the_default_user_beside_an_acl_file(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let dir = TempDir::new()?;
    fs::write(dir.path().join("users.acl"), "user bob on nopass +@all\n")?;
    let launch: Launch = setup.launch().option("aclfile", "users.acl");
    let launch = launch.option("requirepass", "secret");
    let mut server = launch.spawn_in(dir, free_port()?)?;
    server.wait_ready()?;
    let mut client = server.client()?;
    client.expect("PING", "-NOAUTH Authentication required.\r\n")?;
    client.expect("AUTH secret", "+OK\r\n")?;
    client.expect("ACL LOAD", "+OK\r\n")?;
    server
        .client()?
        .expect("PING", "-NOAUTH Authentication required.\r\n")
}

each_poller!(
    users_in_the_configuration_survive_a_rewrite,
    a_wrong_user_line_stops_the_start_and_shows_no_password,
    users_are_loaded_from_a_file_and_saved_to_it,
    a_file_may_have_comments_and_permissions_without_a_pattern,
    a_file_with_errors_stops_the_start,
    requirepass_protects_the_default_user_beside_an_acl_file,
);
