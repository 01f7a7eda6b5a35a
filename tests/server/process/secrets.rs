//! Passwords stay out of command lines, logs and rewritten files, and text from others forges no lines.

use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_tests::process::free_port;
use dovetail_tests::{Setup, one_poller};

const PASSWORD: &str = "open \"sesame\"";

fn the_server_takes_the_password_from_the_environment(setup: &Setup) -> Result<()> {
    let launch = setup.launch().env("DOVETAIL_REQUIREPASS", PASSWORD);
    let server = launch.config("requirepass older\n").start()?;
    let mut client = server.client()?;
    ensure!(client.say("AUTH older")?.is_error());
    ensure!(client.call(&["AUTH", PASSWORD])?.text() == "OK");

    // A health check needs no password to learn that this replica has no data.
    client.expect("REPLICAOF 127.0.0.1 1", "+OK\r\n")?;
    client.expect("CONFIG SET replica-serve-stale-data no", "+OK\r\n")?;
    let checked = Command::new(&setup.program)
        .args(["--check-ready", "--port", &server.port().to_string()])
        .output()?;
    let why = String::from_utf8_lossy(&checked.stderr);
    ensure!(why.contains("not ready: connecting"), "{checked:?}");
    Ok(())
}

fn config_rewrite_skips_values_that_still_come_from_the_environment(setup: &Setup) -> Result<()> {
    let launch = setup.launch().config("requirepass older\n");
    let server = launch
        .env("DOVETAIL_REQUIREPASS", "first-secret")
        .env("DOVETAIL_MASTERAUTH", "second-secret")
        .start()?;
    let mut client = server.client()?;
    client.expect("AUTH first-secret", "+OK\r\n")?;
    let mut rewritten_after = |command: &str| -> Result<String> {
        client.expect(command, "+OK\r\n")?;
        client.expect("CONFIG REWRITE", "+OK\r\n")?;
        Ok(std::fs::read_to_string(server.dir().join("server.conf"))?)
    };

    for command in ["CONFIG SET hz 20", "CONFIG SET masterauth second-secret"] {
        let file = rewritten_after(command)?;
        ensure!(!file.contains("-secret"), "{file}");
        ensure!(file.contains("requirepass older\n"), "{file}");
        ensure!(
            !file.contains("masterauth") && !file.contains("user "),
            "{file}"
        );
    }

    let file = rewritten_after("CONFIG SET masterauth newer")?;
    ensure!(file.contains("masterauth \"newer\"\n"), "{file}");
    Ok(())
}

fn the_line_of_the_default_user_gets_its_password_from_the_environment(
    setup: &Setup,
) -> Result<()> {
    // Redis writes this line into every file that it rewrites.
    let mut text = "user default on nopass ~* &* +@all\n".to_owned();
    let mut earlier = "anything";
    for password in ["first-secret", "second-secret"] {
        let launch = setup.launch().config(&text);
        let server = launch.env("DOVETAIL_REQUIREPASS", password).start()?;
        let mut client = server.client()?;
        ensure!(client.say("DBSIZE")?.is_error());
        ensure!(client.call(&["AUTH", "default", earlier])?.is_error());
        client.expect(&format!("AUTH {password}"), "+OK\r\n")?;

        client.expect("ACL SETUSER default -keys", "+OK\r\n")?;
        client.expect("CONFIG REWRITE", "+OK\r\n")?;
        let file = std::fs::read_to_string(server.dir().join("server.conf"))?;
        text = Vec::from_iter(file.lines().filter(|line| line.starts_with("user "))).concat();
        ensure!(
            text == "user default on sanitize-payload ~* &* +@all -keys",
            "{file}"
        );
        earlier = password;
    }
    Ok(())
}

fn a_second_password_does_not_keep_that_from_the_environment_in_the_file(
    setup: &Setup,
) -> Result<()> {
    let launch = |text: &str, password| {
        let launch = setup.launch().config(text);
        launch.env("DOVETAIL_REQUIREPASS", password)
    };
    let server = launch("", "old").start()?;
    let mut client = server.client()?;
    for command in ["AUTH old", "ACL SETUSER default >other", "CONFIG REWRITE"] {
        client.expect(command, "+OK\r\n")?;
    }

    let file = std::fs::read_to_string(server.dir().join("server.conf"))?;
    let line = file.lines().find(|line| line.starts_with("user "));
    ensure!(file.matches(" #").count() == 1, "{file}");
    let server = launch(line.unwrap_or_default(), "new").start()?;
    let mut client = server.client()?;
    ensure!(client.say("AUTH old")?.is_error());
    ensure!(client.say("AUTH other")?.is_error());
    client.expect("AUTH new", "+OK\r\n")
}

fn acl_save_keeps_the_hash_of_a_password_from_the_environment(setup: &Setup) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("users.acl");
    std::fs::write(&path, "user default on nopass ~* &* +@all\n")?;
    let launch = setup.launch().option("aclfile", &path.to_string_lossy());
    let server = launch.env("DOVETAIL_REQUIREPASS", "secret").start()?;

    let mut client = server.client()?;
    for command in ["AUTH secret", "ACL LOAD", "ACL SAVE"] {
        client.expect(command, "+OK\r\n")?;
    }
    let file = std::fs::read_to_string(path)?;
    ensure!(file.contains(" #2bb80d537b1da3e3"), "{file}");
    Ok(())
}

fn a_line_break_stays_in_a_password_and_gets_a_warning(setup: &Setup) -> Result<()> {
    let launch = setup.launch().env("DOVETAIL_REQUIREPASS", "sesame\n");
    let server = launch.env("DOVETAIL_MASTERAUTH", PASSWORD).start()?;
    let mut client = server.client()?;
    ensure!(client.say("AUTH sesame")?.is_error());
    ensure!(client.call(&["AUTH", "sesame\n"])?.text() == "OK");
    let log = server.log();
    ensure!(log.contains("requirepass ends with a line break"), "{log}");
    ensure!(
        !log.contains("sesame") && !log.contains("masterauth"),
        "{log}"
    );
    Ok(())
}

fn an_empty_variable_does_not_remove_the_password(setup: &Setup) -> Result<()> {
    let launch = setup.launch().env("DOVETAIL_REQUIREPASS", "");
    let server = launch.config("requirepass older\n").start()?;
    server.client()?.expect("AUTH older", "+OK\r\n")
}

fn a_password_that_the_primary_repeats_is_not_logged(setup: &Setup) -> Result<()> {
    let primary = setup
        .launch()
        .config("rename-command AUTH \"\"\n")
        .start()?;
    let lines = format!(
        "masterauth sesame\nreplicaof 127.0.0.1 {}\n",
        primary.port()
    );
    let mut replica = setup.launch().config(&lines).spawn(free_port()?)?;
    replica.wait_log("unknown command")?;

    let shown = replica.log() + &replica.client()?.say("INFO everything")?.text();
    ensure!(!shown.contains("sesame"), "{shown}");
    Ok(())
}

fn a_line_break_in_an_address_forges_no_line(setup: &Setup) -> Result<()> {
    const ADDRESS: &str = "host\r\nforged:1";
    let server = setup.launch().config("hz 10\n").start()?;
    let mut client = server.client()?;
    for address in [ADDRESS, "host,port=1"] {
        ensure!(
            client
                .call(&["REPLCONF", "ip-address", address])?
                .is_error()
        );
    }

    ensure!(client.call(&["REPLICAOF", ADDRESS, "1"])?.text() == "OK");
    client.expect("CONFIG REWRITE", "+OK\r\n")?;
    for text in [
        server.log(),
        client.say("INFO replication")?.text(),
        std::fs::read_to_string(server.dir().join("server.conf"))?,
    ] {
        let is_escaped = text.contains("host\\r\\nforged:1") && !text.contains("\nforged");
        ensure!(is_escaped, "{text}");
    }
    Ok(())
}

one_poller!(
    the_server_takes_the_password_from_the_environment,
    config_rewrite_skips_values_that_still_come_from_the_environment,
    the_line_of_the_default_user_gets_its_password_from_the_environment,
    a_second_password_does_not_keep_that_from_the_environment_in_the_file,
    acl_save_keeps_the_hash_of_a_password_from_the_environment,
    a_line_break_stays_in_a_password_and_gets_a_warning,
    an_empty_variable_does_not_remove_the_password,
    a_password_that_the_primary_repeats_is_not_logged,
    a_line_break_in_an_address_forges_no_line,
);
