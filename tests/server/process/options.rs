//! Tests of the command line and the configuration file.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::{free_port, tail};
use dovetail_tests::{Setup, each_poller};

fn run(setup: &Setup, args: &[&str]) -> Result<Output> {
    Command::new(&setup.program)
        .args(args)
        .output()
        .context("running the server")
}

fn version_and_help_are_printed_and_nothing_starts(setup: &Setup) -> Result<()> {
    for flag in ["--version", "-v"] {
        let output = run(setup, &[flag])?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success() && !text.is_empty(),
            "{flag}: {output:?}"
        );
        if setup.is_dovetail() {
            ensure!(text.to_lowercase().contains("dovetail"), "{flag}: {text}");
        }
    }
    if !setup.is_dovetail() {
        return Ok(());
    }
    for flag in ["--help", "-h"] {
        let output = run(setup, &[flag])?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{flag}: {output:?}");
        for word in ["--version", "--help", "poller", "port"] {
            ensure!(text.contains(word), "{flag} doesn't say {word}:\n{text}");
        }

        let output = run(setup, &[flag, "io-threads"])?;
        let is_described = output.stdout.starts_with(b"--io-threads\n");
        ensure!(output.status.success() && is_described, "{output:?}");
    }
    Ok(())
}

fn a_configuration_error_names_the_same_version_as_the_option(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let printed = String::from_utf8(run(setup, &["--version"])?.stdout)?;
    let version = printed
        .split(' ')
        .find_map(|word| word.trim().strip_prefix("dovetail="));
    let version = version.with_context(|| format!("no version in {printed}"))?;
    let headline = format!("*** FATAL CONFIG FILE ERROR (Dovetail {version}) ***");
    for wrong in [["--maxclients", "abc"], ["--logfile", "no/such/folder/log"]] {
        let said = String::from_utf8(run(setup, &wrong)?.stderr)?;
        ensure!(said.contains(&headline), "no {headline:?} in\n{said}");
    }
    Ok(())
}

/// Bad configurations, with the number of the bad line and the expected reason.
const BAD: &[(&str, u32, &str)] = &[
    (
        "port 0\nnosuch 1\n",
        2,
        "Bad directive or wrong number of arguments",
    ),
    (
        "# c\n\nmaxclients abc\n",
        3,
        "argument couldn't be parsed into an integer",
    ),
    (
        "maxclients 0\n",
        1,
        "argument must be between 1 and 4294967295 inclusive",
    ),
    (
        "port 99999\n",
        1,
        "argument must be between 0 and 65535 inclusive",
    ),
    ("maxmemory 1tb\n", 1, "argument must be a memory value"),
    ("appendonly maybe\n", 1, "argument must be 'yes' or 'no'"),
    ("timeout\n", 1, "wrong number of arguments"),
    ("timeout 1 2\n", 1, "wrong number of arguments"),
    (
        "maxmemory-policy nosuch\n",
        1,
        "argument(s) must be one of the following",
    ),
    (
        "rename-command NOSUCH x\n",
        1,
        "No such command in rename-command",
    ),
    (
        "dbfilename a/b\n",
        1,
        "dbfilename can't be a path, just a filename",
    ),
    ("save 1\n", 1, "Invalid save parameters"),
    (
        "dbfilename \"unbalanced\n",
        1,
        "Unbalanced quotes in configuration line",
    ),
];

fn a_bad_configuration_stops_the_start_with_line_and_reason(setup: &Setup) -> Result<()> {
    for (text, line, reason) in BAD {
        let mut server = setup.launch().config(text).spawn(free_port()?)?;
        let code = server.wait_exit().with_context(|| format!("{text:?}"))?;
        let log = server.log();
        ensure!(code == 1, "{text:?}: exit code {code}\n{log}");
        let bad_line = text
            .lines()
            .nth(*line as usize - 1)
            .context("the line is there")?;
        let at = format!("at line {line}");
        let quoted = match bad_line.split_once(' ') {
            // The value of an unknown directive may be a password.
            Some((name, _)) if setup.is_dovetail() && reason.starts_with("Bad directive") => {
                format!(">>> '{name} ...'")
            }
            // The new name of a command is used like a password.
            Some(("rename-command", _)) if setup.is_dovetail() => {
                let words: Vec<&str> = bad_line.split(' ').take(2).collect();
                format!(">>> '{}", words.join(" "))
            }
            _ => format!(">>> '{bad_line}'"),
        };
        for part in ["FATAL CONFIG FILE ERROR", &at, &quoted, reason] {
            ensure!(log.contains(part), "{text:?}: no {part:?} in\n{log}");
        }
        if setup.is_dovetail() {
            ensure!(
                log.contains("server.conf"),
                "{text:?}: the file isn't named in\n{log}"
            );
        }
    }
    Ok(())
}

fn only_an_unoptimized_server_says_so(setup: &Setup) -> Result<()> {
    // A server from elsewhere may have been built with another profile than this test.
    if std::env::var_os("DOVETAIL_SERVER").is_some() {
        return Ok(());
    }

    let server = setup.launch().start()?;
    let log = server.log();
    let has_warning = log.contains(dovetail_server::UNOPTIMIZED_WARNING);
    ensure!(has_warning == dovetail_backends::IS_UNOPTIMIZED, "{log}");
    Ok(())
}

fn a_bad_option_stops_the_start(setup: &Setup) -> Result<()> {
    for (name, value) in [("nosuch", "1"), ("maxclients", "many"), ("hz", "")] {
        let mut server = setup.launch().option(name, value).spawn(free_port()?)?;
        let code = server
            .wait_exit()
            .with_context(|| format!("--{name} {value}"))?;
        ensure!(code != 0, "--{name} {value}: {}", server.log());
        ensure!(
            !server.log().trim().is_empty(),
            "--{name} {value} prints no error"
        );
    }
    Ok(())
}

/// Settings that ask for a feature that Dovetail does not have yet, and a word of the advice for each.
const MISSING: &[(&str, &str, &str)] = &[
    ("loadmodule", "/lib/search.so", "cannot load modules"),
    ("rdb-del-sync-files", "yes", "repl-diskless-sync"),
    ("socket-mark-id", "7", "firewall"),
];

fn a_missing_protection_stops_the_start_wherever_it_is_asked_for(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    for (name, value, advice) in MISSING {
        let line = format!("{name} {value}\n");
        let launch = setup.launch();
        for (place, launch) in [
            ("a file", launch.clone().config(&line)),
            (
                "a sentinel's file",
                launch.clone().config(&line).flag("sentinel"),
            ),
            ("an option", launch.clone().option(name, value)),
            ("standard input", launch.stdin(line.as_bytes())),
        ] {
            let mut server = launch.spawn(free_port()?)?;
            let code = server
                .wait_exit()
                .with_context(|| format!("{line:?} in {place}"))?;
            let log = server.log();
            ensure!(code == 1, "{line:?} in {place}: exit code {code}\n{log}");
            let quoted = format!(">>> '{name} ");
            for part in ["*** FATAL CONFIG FILE ERROR", &quoted, advice] {
                ensure!(
                    log.contains(part),
                    "{line:?} in {place}: no {part:?} in\n{log}"
                );
            }
            ensure!(!log.contains("secret"), "a password is shown:\n{log}");
        }
    }
    Ok(())
}

fn a_missing_protection_is_refused_at_run_time_too(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.start()?;
    let mut client = server.client()?;
    let reply = client.say("CONFIG SET rdb-del-sync-files yes")?;
    ensure!(reply.text().contains("repl-diskless-sync"), "{reply}");
    client.expect("CONFIG SET activerehashing no", "+OK\r\n")?;
    let line = "CONFIG SET activerehashing has no effect in this version";
    ensure!(server.log().contains(line), "{}", server.log());
    Ok(())
}

fn an_option_may_have_name_and_value_in_one_argument(setup: &Setup) -> Result<()> {
    let launch = setup.launch().config("timeout 7\n");
    let launch = launch
        .flag("maxmemory 700mb")
        .flag("maxmemory-policy volatile-lru")
        .flag("requirepass \"a b\"");
    let server = launch.option("maxclients", "500").start()?;
    let mut client = server.client()?;
    let login = client.call(&["AUTH", "a b"])?;
    ensure!(!login.is_error(), "{login}");
    for (name, value) in [
        ("maxmemory", "734003200"),
        ("maxmemory-policy", "volatile-lru"),
        ("maxclients", "500"),
    ] {
        let reply = client.say(&format!("CONFIG GET {name}"))?;
        let found = reply.items().context("a list")?[1].text();
        ensure!(found == value, "{name} is {found}");
    }
    Ok(())
}

fn a_mistyped_name_is_answered_with_the_nearest_one(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let mut server = setup
        .launch()
        .config("maxmemry 1gb\n")
        .spawn(free_port()?)?;
    ensure!(server.wait_exit()? == 1, "{}", server.log());
    let hint = "Did you mean 'maxmemory'?";
    ensure!(server.log().contains(hint), "{}", server.log());
    let server = setup.start()?;
    let mut client = server.client()?;
    let reply = client.say("CONFIG SET maxmemry 1gb")?.text();
    ensure!(reply.ends_with(hint), "{reply}");
    Ok(())
}

fn each_line_of_a_json_log_names_its_event(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("log-format", "json").start()?;
    let mut client = server.client()?;
    client.expect("DEBUG LOG text", "+OK\r\n")?;
    let log = server.log();
    for line in log.lines() {
        let is_complete = line.starts_with("{\"pid\":") && line.ends_with("\"}");
        ensure!(is_complete && line.contains(",\"event\":\""), "{line}");
    }
    for event in ["starting", "initialized", "ready", "debug-log"] {
        ensure!(log.contains(&format!("\"event\":\"{event}\"")), "{log}");
    }
    Ok(())
}

fn a_file_that_redis_has_rewritten_is_accepted(setup: &Setup) -> Result<()> {
    let text = "cluster-enabled no\n# Generated by CONFIG REWRITE\n\
        user default on nopass sanitize-payload ~* &* +@all\n";
    let server = setup.launch().config(text).start()?;
    let mut client = server.client()?;
    client.expect("CONFIG REWRITE", "+OK\r\n")?;
    client.expect("PING", "+PONG\r\n")
}

fn an_unknown_poller_is_a_clear_error(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let mut server = setup
        .launch()
        .option("poller", "kqueue")
        .spawn(free_port()?)?;
    ensure!(
        server.wait_exit()? != 0,
        "it starts with a poller that doesn't exist"
    );
    for name in ["select", "poll", "epoll", "io_uring"] {
        ensure!(
            server.log().contains(name),
            "{name} isn't offered: {}",
            tail(&server.log())
        );
    }
    Ok(())
}

fn poller_auto_logs_the_chosen_poller(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.launch().option("poller", "auto").start()?;
    let mut client = server.client()?;
    let chosen = client.info()?.text("multiplexing_api")?.to_owned();
    ensure!(
        ["select", "poll", "epoll", "io_uring"].contains(&chosen.as_str()),
        "{chosen:?}"
    );
    ensure!(
        server.log().contains(&chosen),
        "the log doesn't say {chosen}: {}",
        server.log()
    );
    Ok(())
}

/// Directives that common test suites write into every configuration.
const RIG: &str = "always-show-logo yes\nnotify-keyspace-events KEA\ndaemonize no\n\
    timeout 0\nloglevel verbose\nlogfile ''\ndatabases 16\nlatency-monitor-threshold 1\n\
    repl-diskless-sync-delay 0\nsave ''\nrdbcompression yes\ndbfilename dump.rdb\n\
    slave-serve-stale-data yes\nappendonly no\nappendfsync everysec\n\
    no-appendfsync-on-rewrite no\nactiverehashing yes\nenable-protected-configs yes\n\
    enable-debug-command yes\nenable-module-command yes\n\
    propagation-error-behavior panic\nshutdown-on-sigterm force\n";

fn directives_of_common_test_tools_are_accepted(setup: &Setup) -> Result<()> {
    let launch = setup
        .launch()
        .without("save")
        .without("enable-debug-command");
    let server = launch
        .without("enable-protected-configs")
        .config(RIG)
        .start()?;
    let mut client = server.client()?;
    for (name, value) in [
        ("notify-keyspace-events", "AKE"),
        ("slave-serve-stale-data", "yes"),
        ("replica-serve-stale-data", "yes"),
        ("latency-monitor-threshold", "1"),
        ("save", ""),
        ("shutdown-on-sigterm", "force"),
    ] {
        let reply = client
            .say(&format!("CONFIG GET {name}"))?
            .items()
            .context("a list")?;
        ensure!(
            reply.len() == 2 && reply[1].text() == value,
            "{name}: {reply:?}"
        );
    }
    Ok(())
}

fn a_file_from_standard_input_is_read(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .stdin(b"maxclients 123\ntimeout 7\n")
        .start()?;
    let mut client = server.client()?;
    client.expect(
        "CONFIG GET maxclients",
        "*2\r\n$10\r\nmaxclients\r\n$3\r\n123\r\n",
    )?;
    client.expect("CONFIG GET timeout", "*2\r\n$7\r\ntimeout\r\n$1\r\n7\r\n")
}

fn command_line_options_override_the_file(setup: &Setup) -> Result<()> {
    let launch = setup
        .launch()
        .config("timeout 7\nhz 20\n")
        .option("timeout", "9");
    let server = launch.start()?;
    let mut client = server.client()?;
    client.expect("CONFIG GET timeout", "*2\r\n$7\r\ntimeout\r\n$1\r\n9\r\n")?;
    client.expect("CONFIG GET hz", "*2\r\n$2\r\nhz\r\n$2\r\n20\r\n")
}

fn the_syntax_of_the_configuration_file_is_that_of_redis(setup: &Setup) -> Result<()> {
    let text = "  # an indented comment\n\n\tTimeOut   5  \nrequirepass \"pass \\x41\\n\"\n\
        client-output-buffer-limit normal 1mb 2mb 3 pubsub 4mb 5mb 6\n\
        maxmemory 1gb\nmaxmemory 100MB\nbind 127.0.0.1\n";
    let server = setup.launch().config(text).start()?;
    let mut client = server.client()?;
    let login = client.call(&["AUTH", "pass A\n"])?;
    ensure!(!login.is_error(), "{login}");
    client.expect("CONFIG GET timeout", "*2\r\n$7\r\ntimeout\r\n$1\r\n5\r\n")?;
    client.expect(
        "CONFIG GET maxmemory",
        "*2\r\n$9\r\nmaxmemory\r\n$9\r\n104857600\r\n",
    )?;
    let limits = client.say("CONFIG GET client-output-buffer-limit")?;
    let limits = limits
        .items()
        .and_then(|pair| pair.get(1).map(|v| v.text()))
        .context("limits")?;
    let wanted = "normal 1048576 2097152 3 slave 268435456 67108864 60 pubsub 4194304 5242880 6";
    ensure!(limits == wanted, "{limits}");
    Ok(())
}

fn the_title_of_the_process_shows_where_it_listens(setup: &Setup) -> Result<()> {
    let server = setup.launch().start()?;
    let title = || {
        let words = std::fs::read(format!("/proc/{}/cmdline", server.pid()))?;
        Ok::<_, anyhow::Error>(String::from_utf8_lossy(&words).into_owned())
    };
    let port = server.port();
    let now = title()?;
    ensure!(now.contains(&format!(" 127.0.0.1:{port}\0")), "{now}");
    let mut client = server.client()?;
    let set = client.call(&["CONFIG", "SET", "proc-title-template", "{title}: {port}!"])?;
    ensure!(!set.is_error(), "{set}");
    let now = title()?;
    ensure!(now.contains(&format!(": {port}!\0")), "{now}");
    Ok(())
}

each_poller!(
    the_title_of_the_process_shows_where_it_listens,
    version_and_help_are_printed_and_nothing_starts,
    a_configuration_error_names_the_same_version_as_the_option,
    a_bad_configuration_stops_the_start_with_line_and_reason,
    a_bad_option_stops_the_start,
    only_an_unoptimized_server_says_so,
    a_missing_protection_stops_the_start_wherever_it_is_asked_for,
    a_missing_protection_is_refused_at_run_time_too,
    an_option_may_have_name_and_value_in_one_argument,
    a_mistyped_name_is_answered_with_the_nearest_one,
    each_line_of_a_json_log_names_its_event,
    a_file_that_redis_has_rewritten_is_accepted,
    an_unknown_poller_is_a_clear_error,
    poller_auto_logs_the_chosen_poller,
    directives_of_common_test_tools_are_accepted,
    a_file_from_standard_input_is_read,
    command_line_options_override_the_file,
    the_syntax_of_the_configuration_file_is_that_of_redis,
);
