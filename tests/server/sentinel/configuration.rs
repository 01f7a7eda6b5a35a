//! Tests of the configuration file of Sentinel, of scripts and of hostnames.

use crate::group::{Make, field, start_sentinel};
use anyhow::{Context as _, Result, ensure};
use dovetail_tests::oracle::redis7;
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::programs::write_script;
use dovetail_tests::{Launch, Node, Server, until};
use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

const MONITOR: &str = "sentinel monitor a 127.0.0.1 1 1";

#[test]
fn an_address_from_a_newer_epoch_raises_the_epoch_of_the_sentinel() -> Result<()> {
    let sentinel = start_sentinel(Make::Dovetail, MONITOR)?;
    let mut client = sentinel.client()?;
    let other = "0123456789".repeat(4);
    let hello = format!("127.0.0.1,2,{other},1,a,127.0.0.1,3,5");
    client.expect(&format!("PUBLISH __sentinel__:hello {hello}"), ":1\r\n")?;
    client.expect("SENTINEL FLUSHCONFIG", "+OK\r\n")?;
    let file = fs::read_to_string(sentinel.dir().join("server.conf"))?;
    for line in [
        "monitor a 127.0.0.1 3 1",
        "config-epoch a 5",
        "current-epoch 5",
    ] {
        ensure!(
            file.contains(&format!("\nsentinel {line}\n"))
                || file.starts_with(&format!("sentinel {line}\n")),
            "no {line:?} in:\n{file}"
        );
    }
    Ok(())
}

#[test]
fn a_sentinel_announces_the_address_from_which_it_connects() -> Result<()> {
    let primary = Node::start(&Make::Dovetail.launch()?)?;
    let mut listener = primary.client()?;
    listener.run("SUBSCRIBE __sentinel__:hello")?;

    // Only the system's resolver understands this form of 127.0.0.2, so it counts as a host name.
    let port = primary.port();
    let file = format!("bind-source-addr 127.2\nsentinel monitor a 127.0.0.1 {port} 1");
    let _sentinel = start_sentinel(Make::Dovetail, &file)?;
    let hello = listener.read()?.elements()[2].text();
    ensure!(hello.starts_with("127.0.0.2,"), "{hello}");
    Ok(())
}

#[test]
fn a_bad_line_in_the_file_stops_the_start_with_its_number_and_the_reason() -> Result<()> {
    for (text, number, line, why) in [
        (
            "sentinel foo",
            1,
            "sentinel foo",
            "Unrecognized sentinel configuration statement.",
        ),
        (
            "\nfoo",
            2,
            "foo",
            "Bad directive or wrong number of arguments",
        ),
        (
            "sentinel monitor a 127.0.0.1 1 0",
            1,
            "sentinel monitor a 127.0.0.1 1 0",
            "Quorum must be 1 or greater.",
        ),
        (
            &format!("{MONITOR}\nsentinel notification-script a /none"),
            2,
            "sentinel notification-script a /none",
            "Notification script seems non existing or non executable.",
        ),
    ] {
        for make in [Make::Dovetail, Make::Redis] {
            let launch = Launch::bare(&make.program()?).config(text).flag("sentinel");
            let mut sentinel = launch.spawn(free_port()?)?;
            let code = sentinel.wait_exit()?;
            let log = sentinel.log();
            ensure!(code == 1, "{make:?}, {text:?}: exit code {code}");
            let wanted = [
                "*** FATAL CONFIG FILE ERROR (",
                &format!("Reading the configuration file, at line {number}\n>>> '{line}'\n{why}"),
            ];
            for part in wanted {
                ensure!(
                    log.contains(part),
                    "{make:?}, {text:?}: no {part:?} in:\n{log}"
                );
            }
        }
    }
    Ok(())
}

#[test]
fn included_lines_are_not_copied_and_changes_outrank_them() -> Result<()> {
    let folder = TempDir::new()?;
    let local = folder.path().join("local.conf");
    let write_local = |timeout: u32| {
        let settings =
            format!("sentinel auth-pass a sesame\nsentinel failover-timeout a {timeout}");
        fs::write(
            &local,
            format!("{MONITOR}\n{settings}\nsentinel parallel-syncs a 2\n"),
        )
    };
    write_local(1000)?;
    let main = format!("sentinel parallel-syncs a 9\ninclude {}\n", local.display());
    let mut sentinel = start_sentinel(Make::Dovetail, &main)?;
    let settings = |sentinel: &Node| -> Result<[String; 3]> {
        let primary = sentinel.client()?.say("SENTINEL MASTER a")?;
        let names = ["quorum", "parallel-syncs", "failover-timeout"];
        Ok(names.map(|name| field(&primary, name).unwrap_or_default()))
    };
    sentinel.restart()?;
    ensure!(settings(&sentinel)? == ["1", "2", "1000"]);

    let change = "SENTINEL SET a quorum 3 parallel-syncs 4";
    sentinel.client()?.expect(change, "+OK\r\n")?;
    write_local(2000)?;
    sentinel.restart()?;
    ensure!(settings(&sentinel)? == ["3", "4", "2000"]);
    let file = fs::read_to_string(sentinel.dir().join("server.conf"))?;
    ensure!(!file.contains("sesame"), "{file}");
    Ok(())
}

#[test]
fn a_bad_line_of_an_included_file_is_named_with_its_file_and_its_cause() -> Result<()> {
    let folder = TempDir::new()?;
    let local = folder.path().join("local.conf");
    fs::write(&local, "\n\nsentinel auth-pass a\u{a0}sesame\n")?;
    let main = format!("{MONITOR}\ninclude {}\n", local.display());
    let launch = Launch::bare(&Make::Dovetail.program()?).config(&main);
    let mut sentinel = launch.flag("sentinel").spawn(free_port()?)?;
    ensure!(sentinel.wait_exit()? == 1);
    let log = sentinel.log();
    for part in ["at line 3\n", "local.conf)", "a no-break space"] {
        ensure!(log.contains(part) && !log.contains("sesame"), "{log}");
    }
    Ok(())
}

#[test]
fn a_file_with_a_byte_order_mark_survives_its_rewrite() -> Result<()> {
    let mut sentinel = start_sentinel(Make::Dovetail, &format!("\u{feff}{MONITOR}\r\n"))?;
    sentinel.restart()?;
    let primary = sentinel.client()?.say("SENTINEL MASTER a")?;
    ensure!(
        field(&primary, "port").as_deref() == Some("1"),
        "{primary:?}"
    );
    Ok(())
}

#[test]
fn a_sentinel_does_not_start_without_a_configuration_file() -> Result<()> {
    let launch = Launch::bare(&Make::Dovetail.program()?).flag("sentinel");
    let mut sentinel = launch.spawn(free_port()?)?;
    ensure!(sentinel.wait_exit()? == 1, "it ends");
    let log = sentinel.log();
    ensure!(
        log.contains("Sentinel needs config file on disk to save state"),
        "{log}"
    );
    Ok(())
}

#[test]
fn sentinel_directives_work_as_options() -> Result<()> {
    let (folder, port) = (TempDir::new()?, free_port()?);
    fs::write(folder.path().join("sentinel.conf"), "bind 127.0.0.1\n")?;
    let arguments = format!(
        "sentinel.conf --sentinel monitor a 127.0.0.1 1 2 --sentinel --port {port} --sentinel announce-ip 192.0.2.1"
    );
    let mut command = Command::new(Make::Dovetail.program()?);
    command.args(arguments.split(' '));
    let mut sentinel = Server::spawn(command, folder, port)?;
    let mut client = until("the sentinel to listen", || {
        sentinel.assert_alive()?;
        Ok(sentinel.client().ok())
    })?;

    client.expect(
        "SENTINEL GET-MASTER-ADDR-BY-NAME a",
        "*2\r\n$9\r\n127.0.0.1\r\n$1\r\n1\r\n",
    )?;
    client.expect(
        "SENTINEL CONFIG GET announce-ip",
        "*2\r\n$11\r\nannounce-ip\r\n$9\r\n192.0.2.1\r\n",
    )
}

#[test]
fn directives_about_a_dataset_have_no_effect() -> Result<()> {
    let lines = "replicaof 127.0.0.1 1\nreplica-serve-stale-data no\nappendonly yes\nmaxmemory 1\n\
                 rename-command flushall \"\"";
    let mut sentinel = start_sentinel(Make::Dovetail, &format!("{MONITOR}\n{lines}\n"))?;
    let mut client = sentinel.client()?;
    client.expect("PING", "+PONG\r\n")?;
    client.expect("SENTINEL FLUSHCONFIG", "+OK\r\n")?;
    client.send_raw(b"SHUTDOWN SAVE\r\n")?;
    sentinel.await_stop()?;
    for name in ["dump.rdb", "appendonlydir"] {
        ensure!(!sentinel.dir().join(name).exists(), "{name}");
    }
    Ok(())
}

#[test]
fn an_operator_can_reach_a_sentinel_that_is_full() -> Result<()> {
    let lines = "maxclients 1\nmaxclients-reserved 16";
    let sentinel = start_sentinel(Make::Dovetail, &format!("{MONITOR}\n{lines}\n"))?;
    let mut first = sentinel.client()?;
    first.expect("PING", "+PONG\r\n")?;

    let mut operator = sentinel.client()?;
    ensure!(!operator.say("SENTINEL MASTERS")?.is_error());
    Ok(())
}

#[test]
fn the_commands_of_a_sentinel_can_be_renamed() -> Result<()> {
    let lines = "rename-command flushall \"\"\nrename-command role part";
    let sentinel = start_sentinel(Make::Dovetail, &format!("{MONITOR}\n{lines}\n"))?;
    let mut client = sentinel.client()?;

    let reply = client.say("ROLE")?.text();
    ensure!(reply.starts_with("ERR unknown command"), "{reply}");
    ensure!(!client.say("PART")?.is_error());
    Ok(())
}

/// Changes a setting again and again until the sentinel is killed. `taken` is the last confirmed value.
fn change(sentinel: &Node, first: u64, taken: &AtomicU64) -> Result<()> {
    let mut client = sentinel.client()?;
    for value in first.. {
        match client.say(&format!("SENTINEL SET a failover-timeout {value}")) {
            Ok(reply) => ensure!(reply.text() == "OK", "{reply}"),
            Err(_) => break,
        }
        taken.store(value, Ordering::SeqCst);
    }
    Ok(())
}

#[test]
fn confirmed_settings_survive_a_kill_while_the_file_is_written() -> Result<()> {
    let mut sentinel = start_sentinel(Make::Dovetail, MONITOR)?;
    let id = sentinel.client()?.say("SENTINEL MYID")?;
    let taken = AtomicU64::new(1);
    for round in 0..12 {
        let first = taken.load(Ordering::SeqCst) + 1;
        thread::scope(|scope| {
            let client = scope.spawn(|| change(&sentinel, first, &taken));
            until("some changes", || {
                let is_enough = taken.load(Ordering::SeqCst) >= first + round;
                Ok(is_enough.then_some(()))
            })?;
            sentinel.server()?.signal("KILL")?;
            client.join().expect("a client does not panic")
        })?;
        sentinel.restart()?;
        let mut client = sentinel.client()?;
        ensure!(client.say("SENTINEL MYID")? == id, "the id is unchanged");
        let about = client.say("SENTINEL MASTER a")?;
        let value: u64 = field(&about, "failover-timeout")
            .context("a setting")?
            .parse()?;
        // The last change may be in the file although it was not confirmed.
        let last = taken.load(Ordering::SeqCst);
        ensure!(value == last || value == last + 1, "{value}, not {last}");
    }
    Ok(())
}

#[test]
fn the_log_level_can_be_changed_and_survives_a_restart() -> Result<()> {
    let mut sentinel = start_sentinel(Make::Dovetail, MONITOR)?;
    let mut client = sentinel.client()?;
    client.expect("SENTINEL CONFIG SET loglevel debug", "+OK\r\n")?;
    let reply = "*2\r\n$8\r\nloglevel\r\n$5\r\ndebug\r\n";
    client.expect("SENTINEL CONFIG GET loglevel", reply)?;
    for (words, error) in [
        (
            "loglevel loud",
            "Invalid value 'loud' to SENTINEL CONFIG SET 'loglevel'",
        ),
        (
            "announce-port 7001 announce-port 7002",
            "Duplicate argument 'announce-port' to SENTINEL CONFIG SET",
        ),
        (
            "nosuch 1",
            "Invalid argument 'nosuch' to SENTINEL CONFIG SET",
        ),
    ] {
        let command = format!("SENTINEL CONFIG SET {words}");
        client.expect(&command, &format!("-ERR {error}\r\n"))?;
    }
    drop(client);
    sentinel.restart()?;
    sentinel
        .client()?
        .expect("SENTINEL CONFIG GET loglevel", reply)
}

#[test]
fn the_notification_script_runs_for_every_event() -> Result<()> {
    let sentinel = start_sentinel(Make::Dovetail, "sentinel deny-scripts-reconfig no\n")?;
    let script = sentinel.dir().join("tell.sh");
    let events = sentinel.dir().join("told");
    write_script(&script, &format!("echo \"$@\" >> {}", events.display()))?;
    let mut client = sentinel.client()?;
    let port = free_port()?;
    client.expect(
        &format!("SENTINEL MONITOR gone 127.0.0.1 {port} 1"),
        "+OK\r\n",
    )?;
    let set = format!(
        "SENTINEL SET gone notification-script {} down-after-milliseconds 100",
        script.display()
    );
    client.expect(&set, "+OK\r\n")?;
    let wanted = format!("+sdown master gone 127.0.0.1 {port}\n");
    until("the script to receive the event of a dead primary", || {
        let text = fs::read_to_string(&events).unwrap_or_default();
        Ok(text.contains(&wanted).then_some(()))
    })?;
    Ok(())
}

#[test]
fn hostnames_stay_in_the_file_and_an_unknown_one_counts_as_down() -> Result<()> {
    let server = redis7()?;
    let file = format!(
        "sentinel resolve-hostnames yes\n\
         sentinel announce-hostnames yes\n\
         sentinel monitor here localhost {} 1\n\
         sentinel monitor nowhere no.such.host.invalid 6379 1\n\
         sentinel down-after-milliseconds nowhere 200\n",
        server.port()
    );
    let sentinel = start_sentinel(Make::Dovetail, &file)?;
    let mut client = sentinel.client()?;
    until("one primary that is up and one that is down", || {
        let info = client.info_of("sentinel")?.to_string();
        let here = format!("name=here,status=ok,address=localhost:{}", server.port());
        let nowhere = "name=nowhere,status=odown,address=no.such.host.invalid:6379";
        Ok((info.contains(&here) && info.contains(nowhere)).then_some(()))
    })?;
    client.expect("SENTINEL FLUSHCONFIG", "+OK\r\n")?;
    let text = fs::read_to_string(sentinel.dir().join("server.conf")).context("its file")?;
    ensure!(text.contains("sentinel monitor here localhost "), "{text}");
    Ok(())
}

#[test]
fn the_path_of_a_script_refers_to_dir() -> Result<()> {
    let dir = TempDir::new()?;
    write_script(&dir.path().join("notify.sh"), "exit 0")?;
    let file = format!(
        "dir {}\n{MONITOR}\nsentinel notification-script a notify.sh",
        dir.path().display()
    );
    let launch = Launch::bare(&Make::Dovetail.program()?)
        .config(&file)
        .flag("sentinel");
    let launch = launch.option("dir", &dir.path().to_string_lossy());
    launch.spawn(free_port()?)?.wait_log("+monitor")
}

#[test]
fn a_server_that_wants_another_password_is_disconnected() -> Result<()> {
    let server = Make::Dovetail
        .launch()?
        .option("requirepass", "secret")
        .start()?;
    let file = format!("sentinel monitor a 127.0.0.1 {} 1", server.port());
    let sentinel = start_sentinel(Make::Dovetail, &file)?;
    let mut client = sentinel.client()?;
    let mut watched = server.client()?;
    watched.expect("AUTH secret", "+OK\r\n")?;
    until("the sentinel is refused", || {
        let is_refused = watched.info()?.get("errorstat_NOAUTH").is_some();
        let flags = field(&client.say("SENTINEL MASTER a")?, "flags").unwrap_or_default();
        Ok((is_refused && flags.contains("disconnected")).then_some(()))
    })?;
    ensure!(client.info_of("clients")?.number("maxclients")? > 0);
    Ok(())
}
