//! The password that the operator has set is the one that works, whatever a line `user default` says.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::{Client, Launch, Node, Setup, one_poller, until};

const OK: &str = "+OK\r\n";
/// What every rewrite by Redis leaves behind, without a password and with `leaked`.
const OPEN: &str = "user default on nopass sanitize-payload ~* &* +@all\n";
const LEAKED: &str = "user default on sanitize-payload \
    #60cb0264f067b82086bf37362f4341ee232a83909f6afdbccea57e32323c16a0 ~* &* +@all\n";
const ACL_FILE: &str = "aclfile users.acl\n";

/// Where a test gives the password.
#[derive(Clone, Copy, Debug)]
enum Source {
    File,
    CommandLine,
    Environment,
}

const SOURCES: [Source; 3] = [Source::File, Source::CommandLine, Source::Environment];

/// A server with the lines `text`, and with `password` from `source`.
fn launch(setup: &Setup, text: &str, source: Source, password: &str) -> Launch {
    let plain = setup.launch().config(text);
    match source {
        Source::File => setup
            .launch()
            .config(&format!("requirepass {password}\n{text}")),
        Source::CommandLine => plain.option("requirepass", password),
        Source::Environment => plain.env("DOVETAIL_REQUIREPASS", password),
    }
}

/// A node that has not started yet, with `users` in the file `users.acl`.
fn prepare(launch: &Launch, users: &str) -> Result<Node> {
    let node = Node::new(launch)?;
    fs::write(node.dir().join("users.acl"), users)?;
    Ok(node)
}

/// Starts the server again, and returns the logins that it accepts.
fn ways_in(node: &mut Node) -> Result<String> {
    // The kit would try to log in with the password of the launch.
    node.spawn()?;
    until("the server to answer", || {
        node.server_mut()?.assert_alive()?;
        let reply = Client::connect(&node.address()).and_then(|mut client| client.say("PING"));
        Ok(reply.ok().filter(|reply| !reply.text().contains("LOADING")))
    })?;

    let mut accepted = Vec::new();
    for (name, request) in [
        ("none", "DBSIZE"),
        ("leaked", "AUTH leaked"),
        ("fresh", "AUTH fresh"),
    ] {
        if !Client::connect(&node.address())?.say(request)?.is_error() {
            accepted.push(name);
        }
    }
    Ok(accepted.join(" "))
}

/// The log of a start that must fail.
fn refusal(node: &mut Node) -> Result<String> {
    node.spawn()?;
    ensure!(node.server_mut()?.wait_exit()? == 1);
    let log = node.log();
    ensure!(!log.contains("fresh"), "{log}");
    Ok(log)
}

fn run_with_leaked(node: &Node, commands: &[&str]) -> Result<()> {
    let mut client = Client::connect(&node.address())?;
    client.expect("AUTH leaked", OK)?;
    commands.iter().try_for_each(|it| client.expect(it, OK))
}

fn a_line_that_contradicts_requirepass_stops_the_start(setup: &Setup) -> Result<()> {
    for (line, fault) in [(OPEN, "has 'nopass'"), (LEAKED, "does not have it")] {
        let log = refusal(&mut Node::new(&launch(setup, line, Source::File, "fresh"))?)?;
        for part in [
            "requirepass in line 1 of /",
            "default' in line 2 of /",
            fault,
        ] {
            ensure!(log.contains(part), "{log}");
        }

        let mut node = prepare(&launch(setup, ACL_FILE, Source::File, "fresh"), line)?;
        let log = refusal(&mut node)?;
        ensure!(log.contains("in line 1 of users.acl"), "{log}");
    }
    Ok(())
}

fn each_advice_of_the_refusal_works(setup: &Setup) -> Result<()> {
    for (text, expected) in [
        ("requirepass fresh\n", "fresh"),
        ("requirepass fresh\nuser default on >fresh +@all", "fresh"),
        (LEAKED, "leaked"),
    ] {
        let found = ways_in(&mut Node::new(&setup.launch().config(text))?)?;
        ensure!(found == expected, "{text}: {found}");
    }
    Ok(())
}

fn a_password_from_outside_replaces_those_of_the_file(setup: &Setup) -> Result<()> {
    for source in [Source::CommandLine, Source::Environment] {
        for line in [OPEN, LEAKED] {
            let text = format!("requirepass leaked\n{line}");
            let found = ways_in(&mut Node::new(&launch(setup, &text, source, "fresh"))?)?;
            ensure!(found == "fresh", "{source:?}, {line}: {found}");
        }

        let launch = launch(setup, ACL_FILE, source, "fresh");
        ensure!(ways_in(&mut prepare(&launch, OPEN)?)? == "fresh");
        let log = refusal(&mut prepare(&launch, LEAKED)?)?;
        let names_it = log.contains("on the command line") || log.contains("DOVETAIL_REQUIREPASS");
        ensure!(names_it && log.contains("line 1 of users.acl"), "{log}");
    }
    Ok(())
}

fn an_empty_option_removes_no_password(setup: &Setup) -> Result<()> {
    for launch in [
        setup.launch().config(LEAKED),
        launch(setup, "", Source::File, "leaked"),
        launch(setup, "", Source::Environment, "leaked"),
    ] {
        let launch = launch.option("requirepass", "");
        ensure!(ways_in(&mut Node::new(&launch)?)? == "leaked");
    }
    Ok(())
}

fn no_password_enables_a_disabled_user(setup: &Setup) -> Result<()> {
    for source in SOURCES {
        let launch = launch(setup, "user default off nopass +@all\n", source, "fresh");
        ensure!(ways_in(&mut Node::new(&launch)?)?.is_empty(), "{source:?}");
    }
    Ok(())
}

const SET_USER: &str = "ACL SETUSER default resetpass >fresh";
const SET_PASSWORD: &str = "CONFIG SET requirepass fresh";
const REMOVE_PASSWORD: &str = "ACL SETUSER default nopass";

fn a_rewrite_keeps_the_new_password(setup: &Setup) -> Result<()> {
    for (change, expected) in [
        (SET_USER, "fresh"),
        (SET_PASSWORD, "fresh"),
        (REMOVE_PASSWORD, "none"),
    ] {
        // The file `users.acl` is only an included file here.
        for text in [
            format!("requirepass leaked\n{LEAKED}"),
            "include users.acl\n".to_owned(),
        ] {
            let mut node = prepare(&setup.launch().config(&text), "requirepass leaked\n")?;
            node.restart()?;
            run_with_leaked(&node, &[change, "CONFIG REWRITE"])?;
            let found = ways_in(&mut node).context(change)?;
            ensure!(found == expected, "{text}{change}: {found}");
            let file = fs::read_to_string(node.dir().join("server.conf"))?;
            ensure!(!file.contains("leaked"), "{file}");
        }
    }
    Ok(())
}

fn a_saved_acl_file_keeps_the_new_password(setup: &Setup) -> Result<()> {
    let changes: [&[&str]; 5] = [
        &[SET_USER, "ACL SAVE"],
        &[SET_USER, "ACL SAVE", "CONFIG REWRITE", "ACL SAVE"],
        &[SET_USER, "CONFIG REWRITE", "ACL SAVE"],
        &[SET_PASSWORD, "ACL SAVE"],
        &[SET_PASSWORD, "CONFIG REWRITE"],
    ];
    for source in SOURCES {
        for commands in changes {
            let users = format!("{LEAKED}user app on\n");
            let mut node = prepare(&launch(setup, ACL_FILE, source, "leaked"), &users)?;
            node.restart()?;
            run_with_leaked(&node, commands)?;
            let found = ways_in(&mut node).with_context(|| format!("{source:?} {commands:?}"))?;
            ensure!(found == "fresh", "{source:?} {commands:?}: {found}");
            let file = fs::read_to_string(node.dir().join("users.acl"))?;
            ensure!(file.contains("user app on"), "{file}");
        }
    }
    Ok(())
}

fn a_rewrite_does_not_open_a_server_whose_users_are_unsaved(setup: &Setup) -> Result<()> {
    let mut node = prepare(&launch(setup, ACL_FILE, Source::File, "leaked"), "")?;
    node.restart()?;
    run_with_leaked(&node, &[SET_USER, "CONFIG REWRITE"])?;
    ensure!(ways_in(&mut node)? == "leaked");
    Ok(())
}

fn a_rewrite_says_if_an_included_line_keeps_the_old_password(setup: &Setup) -> Result<()> {
    let launch = launch(setup, "include users.acl\n", Source::File, "leaked");
    let mut node = prepare(&launch, LEAKED)?;
    node.restart()?;
    run_with_leaked(&node, &[SET_PASSWORD, "CONFIG REWRITE"])?;
    node.await_log("has not saved the password")?;
    node.restart()
}

fn a_rewrite_does_not_repeat_the_users_of_an_included_file(setup: &Setup) -> Result<()> {
    let launch = launch(setup, "include users.acl\n", Source::File, "leaked");
    let users = "user default on >leaked ~* +@all -keys\nuser shop on >tea ~shop:* +@all\n";
    let mut node = prepare(&launch, users)?;
    node.restart()?;
    run_with_leaked(&node, &["ACL SETUSER shop -get", "CONFIG REWRITE"])?;
    node.await_log("rules of the user 'shop'")?;
    ensure!(!node.log().contains("rules of the user 'default'"));

    ensure!(ways_in(&mut node)? == "leaked");
    Client::connect(&node.address())?.expect("AUTH shop tea", OK)
}

fn a_sentinel_starts_again_after_a_change_of_its_password(setup: &Setup) -> Result<()> {
    let text = "bind 127.0.0.1\nrequirepass leaked\nsentinel monitor db 127.0.0.1 1 1\n";
    let mut node = Node::new(&Launch::bare(&setup.program).config(text).flag("sentinel"))?;
    node.restart()?;
    run_with_leaked(&node, &[SET_USER, "SENTINEL FLUSHCONFIG"])?;
    ensure!(ways_in(&mut node)? == "fresh");
    node.await_log("lets no client in")
}

one_poller!(
    a_line_that_contradicts_requirepass_stops_the_start,
    each_advice_of_the_refusal_works,
    a_password_from_outside_replaces_those_of_the_file,
    an_empty_option_removes_no_password,
    no_password_enables_a_disabled_user,
    a_rewrite_keeps_the_new_password,
    a_saved_acl_file_keeps_the_new_password,
    a_rewrite_does_not_open_a_server_whose_users_are_unsaved,
    a_rewrite_says_if_an_included_line_keeps_the_old_password,
    a_rewrite_does_not_repeat_the_users_of_an_included_file,
    a_sentinel_starts_again_after_a_change_of_its_password,
);
