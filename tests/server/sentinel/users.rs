//! Users of a sentinel, whose rules name the commands of sentinels.

use crate::group::{Make, NAME, field, start_sentinel};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::process::free_port;
use dovetail_tests::{Client, Launch, Node, until};
use std::fs;

const MONITOR: &str = "bind 127.0.0.1\nsentinel monitor db 127.0.0.1 1 1\n";

/// A client that has logged in.
fn login(sentinel: &Node, user: &str, password: &str) -> Result<Client> {
    let mut client = sentinel.client()?;
    client.expect(&format!("AUTH {user} {password}"), "+OK\r\n")?;
    Ok(client)
}

#[test]
fn users_may_do_what_their_rules_allow() -> Result<()> {
    let file = format!(
        "{MONITOR}requirepass admin\n\
         user app on >pw resetchannels &+switch-master +subscribe +psubscribe +sentinel|get-master-addr-by-name\n\
         user old off >pw +@all\n"
    );
    let sentinel = start_sentinel(Make::Dovetail, &file)?;
    let mut stranger = sentinel.client()?;
    stranger.expect("SENTINEL MASTERS", "-NOAUTH Authentication required.\r\n")?;
    let refusal = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";
    for login in ["AUTH pw", "AUTH app admin", "AUTH old pw", "AUTH nobody pw"] {
        stranger.expect(login, refusal)?;
    }
    let mut app = login(&sentinel, "app", "pw")?;
    let denied =
        |what: &str| format!("-NOPERM User app has no permissions to run the '{what}' command\r\n");
    let address = "*2\r\n$9\r\n127.0.0.1\r\n$1\r\n1\r\n";
    app.expect("SENTINEL GET-MASTER-ADDR-BY-NAME db", address)?;
    app.expect("SENTINEL FAILOVER db", &denied("sentinel|failover"))?;
    app.expect("PING", &denied("ping"))?;
    app.expect("ACL WHOAMI", &denied("acl|whoami"))?;
    let channel = "-NOPERM No permissions to access a channel\r\n";
    app.expect("SUBSCRIBE +switch-master +sdown", channel)?;
    app.expect("PSUBSCRIBE *", channel)?;
    app.expect(
        "SUBSCRIBE +switch-master",
        "*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n",
    )?;

    let mut admin = login(&sentinel, "default", "admin")?;
    let clients = admin.say("CLIENT LIST")?.text();
    ensure!(clients.contains("cmd=subscribe user=app "), "{clients}");
    let dryrun = "+OK\r\n";
    admin.expect("ACL DRYRUN app SUBSCRIBE +switch-master", dryrun)?;
    let log = admin.say("ACL LOG")?.items().context("entries")?;
    let seen = log.iter().map(|entry| {
        let field = |name| field(entry, name).unwrap_or_default();
        format!(
            "{} {} {}",
            field("reason"),
            field("object"),
            field("username")
        )
    });
    let wanted = [
        "channel * app",
        "channel +sdown app",
        "command acl|whoami app",
        "command ping app",
        "command sentinel|failover app",
        "auth AUTH nobody",
        "auth AUTH old",
        "auth AUTH app",
        "auth AUTH default",
    ];
    let seen: Vec<String> = seen.collect();
    ensure!(seen == wanted, "{seen:#?}");
    Ok(())
}

#[test]
fn new_rules_apply_at_once_and_survive_a_restart() -> Result<()> {
    let mut sentinel = start_sentinel(Make::Dovetail, MONITOR)?;
    let mut admin = sentinel.client()?;
    admin.expect(
        "ACL SETUSER app on >secret allchannels +subscribe +ping",
        "+OK\r\n",
    )?;
    let (mut app, mut listener) = (
        login(&sentinel, "app", "secret")?,
        login(&sentinel, "app", "secret")?,
    );
    app.expect("PING", "+PONG\r\n")?;
    listener.say("SUBSCRIBE +sdown")?;
    admin.expect("ACL SETUSER app -ping", "+OK\r\n")?;
    ensure!(app.say("PING")?.text().starts_with("NOPERM "));
    admin.expect("ACL SETUSER app resetchannels", "+OK\r\n")?;
    listener.read_to_close()?;
    let rules = admin.say("ACL LIST")?;

    let path = sentinel.dir().join("server.conf");
    let file = fs::read_to_string(path)?;
    ensure!(
        file.contains("\nuser app on ") && !file.contains("secret"),
        "{file}"
    );
    sentinel.restart()?;
    let mut admin = sentinel.client()?;
    ensure!(admin.say("ACL LIST")? == rules, "the rules are unchanged");
    let mut app = login(&sentinel, "app", "secret")?;
    admin.expect("ACL DELUSER app nobody", ":1\r\n")?;
    app.read_to_close()?;
    admin.expect("SENTINEL FLUSHCONFIG", "+OK\r\n")?;
    let file = fs::read_to_string(sentinel.dir().join("server.conf"))?;
    ensure!(!file.contains("\nuser app"), "{file}");
    Ok(())
}

#[test]
fn an_acl_file_is_read_and_written() -> Result<()> {
    let dir = dovetail_tests::process::TempDir::new()?;
    let path = dir.path().join("users.acl");
    fs::write(&path, "user app on nopass +ping\n")?;
    let file = format!("{MONITOR}aclfile {}\n", path.display());
    let sentinel = start_sentinel(Make::Dovetail, &file)?;
    let mut admin = sentinel.client()?;
    login(&sentinel, "app", "any")?.expect("PING", "+PONG\r\n")?;
    admin.expect("ACL SETUSER app +info", "+OK\r\n")?;
    admin.expect("ACL SAVE", "+OK\r\n")?;
    let saved = fs::read_to_string(&path)?;
    ensure!(
        saved.contains("user app on nopass ") && saved.contains(" +ping +info\n"),
        "{saved}"
    );
    fs::write(&path, "user other on nopass +ping\n")?;
    admin.expect("ACL LOAD", "+OK\r\n")?;
    admin.expect("ACL USERS", "*2\r\n$7\r\ndefault\r\n$5\r\nother\r\n")?;

    // A sentinel has no command GET, so the rule would have no effect.
    fs::write(&path, "user other on nopass +get\n")?;
    ensure!(admin.say("ACL LOAD")?.text().contains("Unknown command"));
    admin.expect("ACL USERS", "*2\r\n$7\r\ndefault\r\n$5\r\nother\r\n")?;
    let by_line = format!("{MONITOR}user other on nopass +get\n");
    for file in [file, by_line] {
        let launch = Launch::bare(&Make::Dovetail.program()?).config(&file);
        let mut refused = launch.flag("sentinel").spawn(free_port()?)?;
        ensure!(refused.wait_exit()? == 1, "{}", refused.log());
        ensure!(
            refused.log().contains("Unknown command"),
            "{}",
            refused.log()
        );
    }
    Ok(())
}

/// Nobody can use the default user, so the sentinels log in to each other as another one.
#[test]
fn sentinels_log_in_to_each_other_as_users() -> Result<()> {
    let server = Launch::new(&Make::Dovetail.program()?).start()?;
    let port = server.port();
    let file = format!(
        "bind 127.0.0.1\nuser default off\nuser admin on >pw allchannels +@all\n\
         user peer on >pw2 allchannels +ping +publish +client|setname +sentinel|is-master-down-by-addr\n\
         sentinel sentinel-user peer\nsentinel sentinel-pass pw2\n\
         sentinel monitor {NAME} 127.0.0.1 {port} 2\n"
    );
    let sentinels = [Make::Dovetail, Make::Redis].map(|make| start_sentinel(make, &file));
    let sentinels = sentinels.into_iter().collect::<Result<Vec<_>>>()?;
    // Both must run until the end: the second one may find the first one late.
    for sentinel in &sentinels {
        let mut admin = login(sentinel, "admin", "pw")?;
        until("the other sentinel to answer", || {
            let reply = admin.say(&format!("SENTINEL CKQUORUM {NAME}"))?;
            Ok(reply.text().starts_with("OK 2 usable").then_some(()))
        })?;
    }
    Ok(())
}

/// Waits until a sentinel has `count` connections to `node`, all as `user` and none among `former`. Returns their IDs.
fn await_connections(
    node: &Node,
    count: usize,
    user: &str,
    former: &[String],
) -> Result<Vec<String>> {
    let mut client = node.client()?;
    let user = format!(" user={user} ");
    until("new connections of the sentinel", || {
        let list = client.say("CLIENT LIST")?.text();
        let lines = || list.lines().filter(|line| line.contains(" name=sentinel-"));
        let ids = lines().filter_map(|line| line.split(' ').next().map(str::to_owned));
        let ids: Vec<String> = ids.collect();

        let are_new = ids.iter().all(|id| !former.contains(id));
        let are_logged_in = lines().all(|line| line.contains(&user));
        Ok((ids.len() == count && are_new && are_logged_in).then_some(ids))
    })
}

#[test]
fn setting_credentials_replaces_the_connections_to_the_servers() -> Result<()> {
    let launch = Launch::new(&Make::Dovetail.program()?);
    let servers = [Node::start(&launch)?, Node::start(&launch)?];
    let [primary, replica] = servers.each_ref().map(Node::port);
    servers[1].follow(servers[0].public_address())?;
    let file = format!(
        "bind 127.0.0.1\nsentinel monitor db 127.0.0.1 {primary} 2\nsentinel known-replica db 127.0.0.1 {replica}\n"
    );
    let sentinel = start_sentinel(Make::Dovetail, &file)?;

    let mut connections = Vec::new();
    for server in &servers {
        let rules = "ACL SETUSER watcher on >pw allchannels +@all";
        server.client()?.expect(rules, "+OK\r\n")?;
        connections.push(await_connections(server, 2, "default", &[])?);
    }
    for options in [
        "auth-user watcher auth-pass pw",
        "auth-user watcher",
        "AUTH-PASS pw",
    ] {
        sentinel
            .client()?
            .expect(&format!("SENTINEL SET db {options}"), "+OK\r\n")?;
        for (server, ids) in servers.iter().zip(&mut connections) {
            *ids = await_connections(server, 2, "watcher", ids)?;
        }
    }
    Ok(())
}

#[test]
fn setting_credentials_replaces_the_connections_to_other_sentinels() -> Result<()> {
    let other = start_sentinel(
        Make::Dovetail,
        "bind 127.0.0.1\nuser peer on >pw allchannels +@all\n",
    )?;
    let id = other.client()?.say("SENTINEL MYID")?.text();
    let file = format!(
        "{MONITOR}sentinel known-sentinel db 127.0.0.1 {} {id}\n",
        other.port()
    );
    let sentinel = start_sentinel(Make::Dovetail, &file)?;

    let mut ids = await_connections(&other, 1, "default", &[])?;
    for options in [
        "sentinel-user peer sentinel-pass pw",
        "sentinel-user peer",
        "sentinel-pass pw",
    ] {
        sentinel
            .client()?
            .expect(&format!("SENTINEL CONFIG SET {options}"), "+OK\r\n")?;
        ids = await_connections(&other, 1, "peer", &ids)?;
    }
    Ok(())
}

/// The rest of such a request is chosen by the web page, and may contain commands.
#[test]
fn a_web_page_cannot_send_commands() -> Result<()> {
    let sentinel = start_sentinel(Make::Dovetail, MONITOR)?;
    for head in ["POST / HTTP/1.1", "GET / HTTP/1.1\r\nHost: localhost"] {
        let mut browser = sentinel.client()?;
        browser.send_raw(format!("{head}\r\n\r\nSENTINEL REMOVE db\r\n").as_bytes())?;
        browser.read_to_close()?;
        let known = sentinel.client()?.say("SENTINEL MASTER db")?;
        ensure!(!known.is_error(), "{head}: {known}");
    }
    ensure!(sentinel.log().contains("Possible SECURITY ATTACK detected"));
    Ok(())
}
