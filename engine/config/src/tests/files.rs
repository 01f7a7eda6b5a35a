//! Tests of loading configuration files and command-line options.

use super::*;

/// Configuration files in memory, for a server whose only commands are `get` and `set`.
#[derive(Default)]
pub(super) struct TestSource {
    pub(super) files: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(super) directory: Vec<u8>,
}

impl ConfigSource for TestSource {
    fn read(&mut self, path: &[u8]) -> Result<Vec<u8>, String> {
        self.files
            .get(path)
            .cloned()
            .ok_or_else(|| "No such file or directory".to_owned())
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        use dovetail_base::glob::{CaseFold, matches};
        let names = self.files.keys();
        names
            .filter(|name| matches(pattern, name, CaseFold::Sensitive))
            .cloned()
            .collect()
    }

    fn change_directory(&mut self, path: &[u8]) -> Result<(), String> {
        if path == b"/nonexistent" {
            return Err("No such file or directory".to_owned());
        }
        self.directory = path.to_vec();
        Ok(())
    }

    fn has_command(&self, name: &[u8]) -> bool {
        name.eq_ignore_ascii_case(b"get") || name.eq_ignore_ascii_case(b"set")
    }

    fn check_user(&self, argv: &[&[u8]]) -> Result<(), String> {
        if argv.contains(&b"wrong".as_slice()) {
            Err("there is no rule 'wrong'".to_owned())
        } else {
            Ok(())
        }
    }
}

fn load_in(source: &mut TestSource, text: &str) -> Result<Config, LoadError> {
    let mut config = Config::default();
    config.load(text.as_bytes(), source)?;
    Ok(config)
}

pub(super) fn load(text: &str) -> Result<Config, LoadError> {
    load_in(&mut TestSource::default(), text)
}

fn loaded(text: &str, name: &str) -> String {
    value_of(&load(text).unwrap(), name)
}

fn reason(text: &str) -> String {
    match load(text) {
        Err(LoadError::Line { reason, .. }) => reason.to_string(),
        other => panic!("{text}: {other:?}"),
    }
}

#[test]
fn a_user_line_does_not_copy_the_earlier_ones() {
    let mut config = load("user first on").unwrap();
    let first_line = config.security.users.0[0].as_ptr();
    let source = &mut TestSource::default();

    config.load(b"user second on", source).unwrap();
    assert_eq!(config.security.users.0[0].as_ptr(), first_line);
    assert!(config.load(b"user first off", source).is_err());
    assert_eq!(config.security.users.0.len(), 2);
}

#[test]
fn lines_may_have_quotes_comments_and_upper_case_names() {
    let text = "# top\n\n  # x\nTIMEOUT 5\n\t\"hz\" '11'\t\r\nlogfile ''\nport \"1\\x32\"\n";
    let config = load(text).unwrap();
    assert_eq!(
        (
            config.network.timeout_secs,
            config.network.hz,
            config.network.port
        ),
        (5, 11, 12)
    );
}

#[test]
fn arguments_of_the_usual_modules_set_directives() {
    let text = "loadmodule /lib/redisbloom.so INITIAL_SIZE 7 cf_max_expansions 3\n\
        loadmodule redistimeseries.so OSS_GLOBAL_PASSWORD x DUPLICATE_POLICY LAST RETENTION_POLICY 5\n\
        loadmodule redisearch.so ENCODING other NOGC DEFAULT_DIALECT 2 MAXEXPANSIONS 9 minprefix 3 ON_TIMEOUT RETURN\n\
        ts-retention-policy 6\n";
    for (name, value) in [
        ("bf-initial-size", "7"),
        ("cf-initial-size", "1024"),
        ("cf-max-expansions", "3"),
        ("ts-duplicate-policy", "last"),
        ("ts-retention-policy", "6"),
        ("search-default-dialect", "2"),
        ("search-max-prefix-expansions", "9"),
        ("search-min-prefix", "3"),
        ("search-on-timeout", "fail"),
    ] {
        assert_eq!(loaded(text, name), value, "{name}");
    }
    assert!(load("loadmodule redisbloom.so ERROR_RATE 2").is_err());
}

#[test]
fn an_invalid_line_is_reported_in_the_format_of_redis() {
    let error = load("timeout 1\n\n  port abc \n").unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "{FATAL_HEADLINE}\nReading the configuration file, at line 3\n>>> 'port abc'\nargument couldn't be parsed \
             into an integer\nThe directive 'port' takes: integer 0 to 65535\n"
        )
    );
}

#[test]
fn invalid_lines_get_the_errors_of_redis() {
    let bad = "Bad directive or wrong number of arguments";
    let arity = "wrong number of arguments";
    for (line, argv) in [
        ("nosuch 1", bad),
        ("port", arity),
        ("port 1 2", arity),
        ("port 1 # x", arity),
        ("port 'a", "Unbalanced quotes in configuration line"),
        ("port \"1\"2", "Unbalanced quotes in configuration line"),
        ("maxmemory 1x", "argument must be a memory value"),
        ("appendfsync a b", arity),
        ("save 1 2 3", "Invalid save parameters"),
        ("notify-keyspace-events K E", arity),
        (
            "dbfilename a/b",
            "dbfilename can't be a path, just a filename",
        ),
        (
            "appenddirname a/b",
            "appenddirname can't be a path, just a dirname",
        ),
        ("appenddirname \"\"", "appenddirname can't be empty"),
        ("appendfilename \"\"", "appendfilename can't be empty"),
        ("dir /nonexistent", "No such file or directory"),
        ("replicaof a", arity),
        ("replicaof a b", "Invalid master port"),
        ("replicaof a 70000", "Invalid master port"),
        ("rename-command get", bad),
        (
            "rename-command nosuch x",
            "No such command in rename-command",
        ),
        (
            "rename-command get SET",
            "Target command name already exists",
        ),
        (
            "rename-command get a\nrename-command get b",
            "No such command in rename-command",
        ),
        ("user", bad),
        (
            "user a on\nuser a off",
            "Error in user declaration 'a': Duplicate user found. A user can only be defined once \
             in config files",
        ),
        ("include", bad),
        ("include a b", bad),
        ("loadmodule", bad),
        (
            "sentinel monitor a 1 2 3",
            "sentinel directive while not in sentinel mode",
        ),
        (
            "syslog-facility x",
            concat!(
                "argument(s) must be one of the following: user, local0, local1, local2, local3, ",
                "local4, local5, local6, local7"
            ),
        ),
    ] {
        assert_eq!(reason(line), argv, "{line}");
    }
}

#[test]
fn lines_that_redis_accepts_are_accepted() {
    for line in [
        "save",
        "bind",
        "client-output-buffer-limit",
        "latency-tracking-info-percentiles",
        "unixsocket \"\"",
        "unixsocketperm \"\"",
        "bind \"127.0.0.1 ::1\"",
        "client-output-buffer-limit \"normal 1 2 3\"",
        "rename-command get GET",
        "rename-command get x\nrename-command set get",
        "replicaof \"a 1\"",
        "list-max-ziplist-entries 4",
        "activedefrag yes",
        "key-load-delay -5",
        "include /nonexistent*",
        "slave-serve-stale-data yes",
        "crash-memcheck-enabled no",
        "use-exit-on-panic yes",
        "lua-replicate-commands yes",
    ] {
        assert!(load(line).is_ok(), "{line}");
    }
}

#[test]
fn directives_of_redis_8_8_and_valkey_9_1_are_accepted_and_shown() {
    for line in include_str!("newer-lines.txt").lines().skip(1) {
        let config = load(line).unwrap_or_else(|error| panic!("{error}"));
        let name = line.split(' ').next().unwrap();
        assert_eq!(config.get(&[name.as_bytes()]).len(), 1, "{line}");
    }
    let name = "cluster-slot-stats-enabled";
    assert_eq!(loaded(&format!("{name} \"cpu net\""), name), "cpu net");
    assert_eq!(loaded(&format!("{name} cpu\n{name} NO"), name), "no");
}

#[test]
fn the_first_save_line_replaces_the_default_and_later_ones_add_to_it() {
    for (text, points) in [
        ("", "3600 1 300 100 60 10000"),
        ("save 1 2\nsave 3 4", "1 2 3 4"),
        ("save \"\"", ""),
        ("save 1 2\nsave \"\"\nsave 3 4", "3 4"),
        ("save \"1 2 3 4\"", "1 2 3 4"),
        ("save", ""),
        ("save 1 2\nsave", "1 2"),
        ("save 1 2\nsave\nsave 3 4", "1 2 3 4"),
    ] {
        assert_eq!(loaded(text, "save"), points, "{text}");
    }
}

#[test]
fn later_lines_override_earlier_ones_except_for_other_classes_of_buffer_limits() {
    assert_eq!(loaded("timeout 1\ntimeout 2", "timeout"), "2");
    assert_eq!(
        loaded("bind 1.1.1.1 2.2.2.2\nbind 3.3.3.3", "bind"),
        "3.3.3.3"
    );
    assert_eq!(
        loaded(
            "client-output-buffer-limit normal 1 2 3\nclient-output-buffer-limit slave 4 5 6",
            "client-output-buffer-limit"
        ),
        "normal 1 2 3 slave 4 5 6 pubsub 33554432 8388608 60"
    );
}

#[test]
fn replicaof_no_one_makes_a_primary() {
    assert_eq!(loaded("replicaof a 1", "slaveof"), "a 1");
    assert_eq!(loaded("replicaof a 1\nreplicaof NO one", "replicaof"), "");
}

#[test]
fn options_override_the_file_and_have_line_numbers_after_it() {
    let options = |argv: &[&str]| {
        let argv: Vec<_> = argv.iter().map(|arg| arg.as_bytes().to_vec()).collect();
        load(str::from_utf8(&text::with_options(b"timeout 1\nport 0\n", &argv)).unwrap())
    };
    let config = options(&["--timeout", "2", "--save", "60", "1"]).unwrap();
    assert_eq!(
        (config.network.timeout_secs, value_of(&config, "save")),
        (2, "60 1".to_owned())
    );
    let LoadError::Line { number, line, .. } = options(&["--port", "x"]).unwrap_err() else {
        panic!("not a line")
    };
    assert_eq!((number, line.as_slice()), (4, &b"port \"x\""[..]));
}

#[test]
fn an_included_file_is_read_at_the_position_of_its_include_line() {
    let mut source = TestSource::default();
    source
        .files
        .insert(b"one.inc".to_vec(), b"timeout 1\nhz 21\n".to_vec());
    source
        .files
        .insert(b"two.inc".to_vec(), b"timeout 2\n".to_vec());
    let config = load_in(&mut source, "hz 20\ninclude *.inc\nport 7\n").unwrap();
    assert_eq!(
        (
            config.network.timeout_secs,
            config.network.hz,
            config.network.port
        ),
        (2, 21, 7)
    );
}

#[test]
fn missing_files_and_endless_includes_are_errors() {
    let mut source = TestSource::default();
    source
        .files
        .insert(b"loop".to_vec(), b"include loop\n".to_vec());
    assert!(matches!(
        load_in(&mut source, "include loop"),
        Err(LoadError::Line { .. })
    ));
    assert_eq!(
        load_in(&mut source, "include nosuch")
            .unwrap_err()
            .to_string(),
        "Fatal error, can't open config file 'nosuch': No such file or directory\n"
    );
}

#[test]
fn the_line_dir_changes_the_working_directory() {
    let mut source = TestSource::default();
    load_in(&mut source, "dir /data\n").unwrap();
    assert_eq!(source.directory, b"/data");
}

#[test]
fn a_cluster_node_cannot_have_replicaof_in_its_file() {
    let error = load("cluster-enabled yes\nreplicaof a 1").unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("{FATAL_HEADLINE}\nreplicaof directive not allowed in cluster mode\n")
    );
}

#[test]
fn a_cluster_node_needs_a_port_that_leaves_one_for_the_bus() {
    let refused = |text: &str| matches!(load(text), Err(LoadError::BusPort(_)));
    assert!(refused("cluster-enabled yes\nport 55536"));
    assert!(refused("port 0\ncluster-enabled yes"));
    assert!(!refused("cluster-enabled yes\nport 55536\ncluster-port 7"));
    assert!(!refused("port 55536"));
}

#[test]
fn a_line_that_needs_a_missing_feature_is_an_error_with_advice() {
    let error = load("hz 20\nRDB-DEL-SYNC-FILES yes\ntimeout 5").unwrap_err();
    let text = error.to_string();
    for part in [
        "at line 2\n>>> 'RDB-DEL-SYNC-FILES yes'\nDovetail ",
        "does not delete the snapshots",
        "repl-diskless-sync",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_directive_that_would_protect_data_is_never_ignored() {
    for (line, advice) in [
        ("loadmodule /modules/search.so a b", "cannot load modules"),
        ("rdb-del-sync-files yes", "repl-diskless-sync"),
        (
            "replica-ignore-disk-write-errors no",
            "rdb_last_bgsave_status",
        ),
        ("socket-mark-id 7", "firewall"),
    ] {
        let argv = reason(line);
        assert!(argv.contains(advice), "{line}: {argv}");
    }
    for row in all() {
        if let Effect::Ignored(why) = row.effect {
            assert!(why.len() > 10 && !why.ends_with('.'), "{}: {why}", row.name);
        }
    }
}

#[test]
fn a_refused_line_comes_with_what_to_change() {
    for (line, advice) in [
        ("maxmemry 1gb", "Did you mean 'maxmemory'?"),
        ("slave-off a 1", "Did you mean 'slaveof'?"),
        (
            "compression lz4",
            "Did you mean 'rdbcompression', 'value-compression' or 'tiered-compression'?",
        ),
        ("THREADS 4", "Did you mean 'io-threads'"),
        ("memory 1gb", "Did you mean 'maxmemory'"),
        ("io-batch-connections 8", "pipeline their requests"),
        ("io-batch-grace-us 15", "'busy-poll-us'"),
        ("io 4", "Remove the line, or correct the name."),
        ("frobnicate 1", "Remove the line, or correct the name."),
        ("timeout", "'timeout' takes: integer 0 to 2^31-1"),
        (
            "maxmemory 1tb",
            "takes: memory, or auto, such as 512, 100mb or 1gb",
        ),
        ("port 'a", "Close each quote"),
        ("dir /nonexistent", "Create this directory"),
        ("rename-command nosuch x", "Correct the name of the command"),
        ("sentinel myid a", "--sentinel"),
    ] {
        let text = load(line).unwrap_err().to_string();
        assert!(text.contains(advice), "{text}");
    }
}

/// Redis listens on all addresses and relies on the password. A primary in a container would be out of reach
/// for its replicas otherwise.
#[test]
fn a_server_with_a_password_listens_on_all_addresses_unless_told_otherwise() {
    for (text, bind) in [
        ("", "127.0.0.1 -::1"),
        ("requirepass a", "* -::*"),
        ("protected-mode no", "* -::*"),
        ("user a on", "* -::*"),
        ("aclfile users", "* -::*"),
        ("user default on nopass ~* &* +@all", "127.0.0.1 -::1"),
        ("requirepass \"\"", "127.0.0.1 -::1"),
        ("requirepass a\nbind 10.0.0.1", "10.0.0.1"),
        ("bind 127.0.0.1 -::1\nprotected-mode no", "127.0.0.1 -::1"),
    ] {
        assert_eq!(loaded(text, "bind"), bind, "{text}");
    }
}

#[test]
fn values_that_need_no_missing_feature_are_accepted() {
    for line in [
        "aclfile \"\"",
        "tls-port 0",
        "tls-replication no",
        "tls-cluster no",
        "cluster-enabled no",
    ] {
        assert_eq!(load(line), Ok(Config::default()), "{line}");
    }
}

/// Redis writes such a line into each file that CONFIG REWRITE updates, with the hash of the password if there is one.
#[test]
fn a_line_for_an_open_default_user_defines_no_users() {
    let hash = "5e884898da28047151d0e56f8dc6292773603d0d6aabbdd62a11ef721d1542d8";
    let with_password =
        format!("user default on sanitize-payload #{hash} ~* &* +@all\nrequirepass ");
    for line in [
        "user default on nopass ~* &* +@all",
        "user default on nopass sanitize-payload ~* &* +@all",
        "user default ON nopass allkeys allchannels allcommands",
        "user default on nopass ~* +@all",
        &format!("{with_password}password"),
    ] {
        assert_eq!(load(line).unwrap().security.first_user(), None, "{line}");
    }
    for (line, shown) in [
        ("user default on nopass ~* &*", "user default ..."),
        (
            "user default on nopass ~* resetchannels +@all",
            "user default ...",
        ),
        (
            "user default on nopass ~* &* +@all -debug",
            "user default ...",
        ),
        (
            "user default on nopass ~* &* +@all (~a +get)",
            "user default ...",
        ),
        ("user Default on nopass ~* &* +@all", "user Default ..."),
        (&format!("{with_password}another"), "user default ..."),
        ("aclfile users.acl", "aclfile users.acl"),
    ] {
        let found = load(line).unwrap().security.first_user();
        assert_eq!(found.as_deref(), Some(shown), "{line}");
    }
}

#[test]
fn a_wrong_rule_is_an_error_that_shows_no_password() {
    let error = load("hz 20\nuser alice on >secret wrong").unwrap_err();
    let text = error.to_string();
    let shown = "at line 2\n>>> 'user alice ...'\nthere is no rule 'wrong'\n";
    assert!(text.contains(shown) && !text.contains("secret"), "{text}");
}

#[test]
fn an_error_does_not_show_the_value_of_a_secret() {
    let line = "cdc-url kafka://a:1, kafka://b:1?sasl.password=hunter2";
    let text = load(line).unwrap_err().to_string();
    assert!(text.contains(">>> 'cdc-url ...'"), "{text}");
    assert!(!text.contains("hunter2"), "{text}");
}

#[test]
fn an_error_shows_no_password_of_a_mistyped_line() {
    for (line, shown) in [
        (
            "replication-logs nats://ann:hunter2@a",
            "replication-logs ...",
        ),
        ("requirpass hunter2", "requirpass ..."),
        ("requirepass=hunter2", "requirepass..."),
        ("\"requirepass\" hunter2 more", "\"requirepass\" ..."),
        ("nats://ann:hunter2@a", "nats..."),
        ("replicaof redis://:hunter2@a:1", "replicaof redis..."),
        ("replicaof ann:hunter2@a", "replicaof ann..."),
        ("rename-command a hunter2 b", "rename-command a ..."),
        ("port 1 requirepass hunter2", "port 1 requirepass ..."),
        ("masteruser ann hunter2", "masteruser ann ..."),
        ("sentinel auth-pass db hunter2", "sentinel auth-pass ..."),
    ] {
        let text = load(line).unwrap_err().to_string();
        assert!(text.contains(&format!(">>> '{shown}'\n")), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn users_are_defined_in_one_place_only() {
    let error = load("user a on\naclfile users").unwrap_err();
    assert!(matches!(error, LoadError::Conflict(_)), "{error}");
    assert!(load("user a on\naclfile users\naclfile \"\"").is_ok());
}

#[test]
fn a_later_line_can_reset_a_directive_that_needs_a_missing_feature() {
    assert!(load("socket-mark-id 7\nsocket-mark-id 0").is_ok());
    assert!(load("socket-mark-id 0\nsocket-mark-id 7").is_err());
}

#[test]
fn a_missing_feature_in_an_included_file_is_an_error() {
    let mut source = TestSource::default();
    let text = b"hz 20\n\nsocket-mark-id 7\n".to_vec();
    source.files.insert(b"part".to_vec(), text);
    let error = load_in(&mut source, "include part\nport 7").unwrap_err();
    let LoadError::Line { number, line, .. } = error else {
        panic!("not a line: {error}")
    };
    assert_eq!((number, line.as_slice()), (3, &b"socket-mark-id 7"[..]));
}

#[test]
fn renames_are_kept_in_order() {
    let config = load("rename-command GET \"\"\nrename-command set S").unwrap();
    let renames = config.security.rename_command.0.iter();
    let renames: Vec<_> = renames.map(|it| (&*it.from, &*it.to)).collect();
    assert_eq!(renames, [("GET", ""), ("set", "S")]);
}

#[test]
fn the_generated_file_sets_only_what_keeps_remote_clients_out() {
    let text = render_default_conf(&Config::default());
    let active: Vec<_> = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    assert_eq!(active, ["bind 127.0.0.1 -::1", "protected-mode yes"]);
}

#[test]
fn the_commented_lines_of_the_generated_file_give_the_defaults() {
    let mut defaults = Config::default();
    let text = render_default_conf(&defaults);

    // In the paragraph of a directive, its lines follow the syntax, which is in parentheses.
    let uncommented: Vec<_> = text
        .split("\n\n")
        .filter_map(|paragraph| paragraph.rsplit_once("\n# ("))
        .flat_map(|(_, rest)| rest.lines().skip(1))
        .map(|line| line.trim_start_matches("# "))
        .filter(|line| !line.ends_with(" ..."))
        .collect();
    assert!(uncommented.contains(&"save 300 100"));

    // The file has lines for them.
    defaults.set_derived("bind", false);
    defaults.set_derived("aof-checksum", false);
    defaults.set_derived("appenddirname", false);
    assert_eq!(load(&uncommented.join("\n")).unwrap(), defaults);
}

#[test]
fn one_save_line_replaces_all_default_save_points() {
    assert_eq!(loaded("save 900 1", "save"), "900 1");
}

#[test]
fn the_usual_configuration_of_redis_test_suites_is_accepted() {
    let text = "always-show-logo yes\nnotify-keyspace-events KEA\ndaemonize no\npidfile /x\n\
        port 21111\ntimeout 0\nbind 127.0.0.1\nloglevel verbose\nlogfile ''\ndatabases 16\n\
        latency-monitor-threshold 1\nrepl-diskless-sync-delay 0\nsave ''\nrdbcompression yes\n\
        dbfilename dump.rdb\ndir /data\nslave-serve-stale-data yes\nappendonly no\n\
        appendfsync everysec\nno-appendfsync-on-rewrite no\nactiverehashing yes\n\
        enable-protected-configs yes\nenable-debug-command yes\nenable-module-command yes\n\
        propagation-error-behavior panic\nshutdown-on-sigterm force\nunixsocket /y\n";
    let config = load(text).unwrap();
    assert!(config.process.shutdown_on_sigterm.force);
    assert_eq!(config.observe.notify_keyspace_events.letters(), "AKE");
}
