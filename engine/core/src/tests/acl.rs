//! ACL permissions: when they apply, and what happens to connected clients.

use super::replication::{attach_replica, rig_with};
use super::{Rig, parts_with};
use crate::client::SessionFlags;
use crate::{Engine, EngineOptions};
use dovetail_base::ids::PRIMARY;
use dovetail_commands::FAMILIES;
use dovetail_config::Text;

const NO_KEY: &str = "-NOPERM No permissions to access a key\r\n";

/// An administrator, and a client that has logged in as `u` with these rules.
fn with_user(rules: &str) -> (Rig, usize, usize) {
    let mut rig = Rig::new();
    let admin = rig.connect();
    let client = rig.connect();
    let line = format!("ACL SETUSER u on nopass {rules}");
    assert_eq!(rig.run(admin, &[&line]), "+OK\r\n");
    assert_eq!(rig.run(client, &["AUTH u x"]), "+OK\r\n");
    (rig, admin, client)
}

#[test]
fn memory_usage_does_not_tell_a_user_the_field_names_of_others() {
    let (mut rig, admin, client) = with_user("+@all ~own:*");
    for number in 0..50 {
        rig.run(
            admin,
            &[&format!(
                "HSET other:{number} name-of-the-patient 1 diagnosis-is-known 1"
            )],
        );
    }
    rig.run(
        client,
        &["HSET own:1 name-of-the-patient 1 diagnosis-is-known 1"],
    );
    rig.run(
        client,
        &["HSET own:2 name-of-the-student 1 professor-is-known 1"],
    );

    let mut usage =
        |peer| ["own:1", "own:2"].map(|key| rig.run(peer, &[&format!("MEMORY USAGE {key}")]));
    let [shared, unshared] = usage(admin);
    assert_ne!(shared, unshared);
    let [right, wrong] = usage(client);
    assert_eq!(right, wrong);
}

#[test]
fn new_rules_apply_to_the_next_request_of_a_connected_client() {
    let (mut rig, admin, client) = with_user("+@all ~a");
    assert_eq!(
        rig.run(client, &["GET a", "GET b"]),
        format!("$-1\r\n{NO_KEY}")
    );
    rig.run(admin, &["ACL SETUSER u allkeys -get"]);
    assert_eq!(
        rig.run(client, &["GET a", "TYPE b"]),
        "-NOPERM User u has no permissions to run the 'get' command\r\n+none\r\n"
    );
    rig.run(admin, &["ACL SETUSER u off +@all"]);
    assert_eq!(rig.run(client, &["GET a", "RESET"]), "$-1\r\n+RESET\r\n");
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";
    assert_eq!(rig.run(client, &["AUTH u x"]), wrong);
}

#[test]
fn the_clients_of_a_removed_user_are_closed_after_their_replies() {
    let (mut rig, admin, client) = with_user("+@all");
    let other = rig.connect();
    rig.run(other, &["AUTH u x"]);
    assert_eq!(rig.run(client, &["ACL DELUSER u nosuch", "PING"]), ":1\r\n");
    assert!(rig.is_closed(client) && rig.is_closed(other) && !rig.is_closed(admin));
}

#[test]
fn a_client_is_closed_when_it_may_no_longer_listen_to_a_channel() {
    for (listen, rules, stays) in [
        ("SUBSCRIBE a", "&a", true),
        ("SUBSCRIBE a", "&b", false),
        ("SUBSCRIBE a", "&a -subscribe", true),
        ("SSUBSCRIBE a", "&b", false),
        ("PSUBSCRIBE a*", "&a*", true),
        ("PSUBSCRIBE a*", "&a", false),
        ("SUBSCRIBE a", "-@all (&a)", true),
    ] {
        let (mut rig, admin, client) = with_user("+@all &*");
        rig.run(client, &[listen]);
        let change = format!("ACL SETUSER u resetchannels {rules}");
        assert_eq!(rig.run(admin, &[&change]), "+OK\r\n");
        assert_eq!(rig.is_closed(client), !stays, "{listen} {rules}");
    }
}

#[test]
fn a_client_that_may_no_longer_monitor_is_closed() {
    for (rules, stays) in [("-monitor", false), ("-@all +monitor", true)] {
        let (mut rig, admin, client) = with_user("+@all");
        rig.run(client, &["MONITOR"]);
        let change = format!("ACL SETUSER u {rules}");
        assert_eq!(rig.run(admin, &[&change]), "+OK\r\n");
        assert_eq!(rig.is_closed(client), !stays, "{rules}");
    }
}

#[test]
fn a_replica_that_may_no_longer_replicate_is_closed() {
    for (rules, stays) in [("-psync -sync", false), ("-sync", true)] {
        let (mut rig, admin) = rig_with(&[]);
        let replica = attach_replica(&mut rig, 7001);
        rig.run(admin, &[&format!("ACL SETUSER default {rules}")]);
        assert_eq!(rig.is_closed(replica), !stays, "{rules}");
    }
}

#[test]
fn a_client_does_not_listen_on_as_another_user_with_fewer_rights() {
    for (request, rules, stays) in [
        ("SUBSCRIBE a", "+ping &a", true),
        ("SUBSCRIBE a", "+@all &b", false),
        ("MONITOR", "+@all -monitor &*", false),
    ] {
        for login in ["AUTH v x", "HELLO 3 AUTH v x"] {
            let (mut rig, admin, client) = with_user("+@all &*");
            rig.run(admin, &[&format!("ACL SETUSER v on nopass {rules}")]);
            rig.run(client, &["HELLO 3", request]);
            assert_ne!(rig.run(client, &[login]), "", "the login has a reply");
            assert_eq!(rig.is_closed(client), !stays, "{request} {rules}");
        }
    }
}

#[test]
fn events_of_keys_reach_only_clients_that_may_read_the_key() {
    let (mut rig, admin, client) = with_user("+@all &* ~a %W~b db=0");
    rig.run(admin, &["CONFIG SET notify-keyspace-events KEA"]);
    rig.run(client, &["PSUBSCRIBE __key*"]);
    rig.run(admin, &["SET b 1", "SET c 1", "SELECT 1", "SET a 1"]);
    assert_eq!(rig.received(client), "");
    rig.run(admin, &["SELECT 0", "SET a 1"]);
    let heard = rig.received(client);
    assert_eq!(heard.matches("pmessage").count(), 2, "{heard}");
    rig.run(admin, &["ACL SETUSER u resetkeys", "SET a 1"]);
    assert_eq!(rig.received(client), "");
}

#[test]
fn a_blocked_command_that_is_forbidden_meanwhile_takes_nothing() {
    let (mut rig, admin, client) = with_user("+@all ~*");
    let other = rig.connect();
    assert_eq!(rig.run(client, &["BLPOP k 0"]), "");
    rig.run(other, &["BLPOP k 0"]);
    rig.run(admin, &["ACL SETUSER u resetkeys ~a"]);
    assert_eq!(rig.run(admin, &["RPUSH k 1", "LLEN k"]), ":1\r\n:0\r\n");
    assert_eq!(rig.received(client), NO_KEY);
    assert_eq!(rig.received(other), "*2\r\n$1\r\nk\r\n$1\r\n1\r\n");
    assert_eq!(rig.run(client, &["PING"]), "+PONG\r\n");
}

#[test]
fn exec_checks_the_rules_again() {
    let (mut rig, admin, client) = with_user("+@all ~*");
    rig.run(client, &["MULTI", "GET a", "GET b", "PING"]);
    rig.run(admin, &["ACL SETUSER u resetkeys ~b -ping"]);
    let changed = "-NOPERM ACLs rules changed between the moment the transaction was accumulated and \
        the EXEC call. This command is no longer allowed for the following reason: ";
    assert_eq!(
        rig.run(client, &["EXEC"]),
        format!(
            "*3\r\n{changed}no permission to touch the specified keys\r\n$-1\r\n{changed}no permission to execute the \
             command or subcommand\r\n"
        )
    );
}

#[test]
fn a_forbidden_command_makes_exec_fail() {
    let (mut rig, _, client) = with_user("+@all ~a");
    assert_eq!(
        rig.run(client, &["MULTI", "GET b", "EXEC"]),
        format!("+OK\r\n{NO_KEY}-EXECABORT Transaction discarded because of previous errors.\r\n")
    );
}

#[test]
fn a_queued_select_decides_which_database_the_next_commands_use() {
    let (mut rig, _, client) = with_user("+@all ~* db=1");
    let refused = "-NOPERM No permissions to access database\r\n";
    assert_eq!(
        rig.run(
            client,
            &["GET a", "PING", "MULTI", "SELECT 1", "GET a", "SELECT 0"]
        ),
        format!("{refused}+PONG\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n{refused}")
    );
    rig.run(client, &["DISCARD", "SELECT 1"]);
    for (request, is_allowed) in [
        ("GET a", true),
        ("MOVE a 0", false),
        ("COPY a b DB 0", false),
        ("COPY a b DB 1 REPLACE DB 0", false),
        ("COPY db b DB 0", false),
        ("SWAPDB 1 0", false),
        ("FLUSHALL", false),
        ("FLUSHDB", true),
    ] {
        assert_eq!(
            rig.run(client, &[request]) != refused,
            is_allowed,
            "{request}"
        );
    }
}

#[test]
fn conditions_of_exec_need_a_permission_for_the_database_that_they_read() {
    let (mut rig, admin, client) = with_user("+@all ~* db=1");
    rig.run(admin, &["SET secret 42"]);
    let refused =
        "-EXECABORT Transaction discarded because of: NOPERM No permissions to access database\r\n";
    for queued in ["PING", "SELECT 1"] {
        let replies = rig.run(client, &["MULTI", queued, "EXEC IFEQ secret 42"]);
        assert_eq!(replies, format!("+OK\r\n+QUEUED\r\n{refused}"), "{queued}");
    }
    // Without conditions, EXEC itself reads nothing.
    let replies = rig.run(client, &["MULTI", "SELECT 1", "EXEC", "MULTI", "EXEC NX a"]);
    assert_eq!(replies, "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n+OK\r\n*0\r\n");
}

#[test]
fn conditions_of_exec_and_patterns_of_sort_need_a_permission_to_read() {
    let (mut rig, _, client) = with_user("+@all ~a");
    let exec = |condition: &str| format!("EXEC {condition}");
    for condition in ["NX b", "IFEQ a x XX b", "IFNE b x", "NX a IFEQ a NX XX b"] {
        let replies = rig.run(client, &["MULTI", "PING", &exec(condition), "DISCARD"]);
        assert_eq!(
            replies,
            "+OK\r\n+QUEUED\r\n-EXECABORT Transaction discarded because of: NOPERM No permissions to access a key\r\n\
             -ERR DISCARD without MULTI\r\n",
            "{condition}"
        );
    }
    let allowed = rig.run(client, &["MULTI", "PING", &exec("NX a")]);
    assert_eq!(allowed, "+OK\r\n+QUEUED\r\n*1\r\n+PONG\r\n");
    let refused = |option: &str| {
        format!("-ERR {option} option of SORT denied due to insufficient ACL permissions.\r\n")
    };
    assert_eq!(rig.run(client, &["SORT a BY w*"]), refused("BY"));
    assert_eq!(rig.run(client, &["SORT a GET #"]), refused("GET"));
    assert_eq!(rig.run(client, &["SORT a BY nosort"]), "*0\r\n");
}

#[test]
fn a_script_has_the_rights_of_its_caller() {
    let (mut rig, _, client) = with_user("+@all -mget ~a");
    let run = |rig: &mut Rig, script: &str| rig.run(client, &[&format!("EVAL \"{script}\" 0")]);
    let reply = run(&mut rig, "return redis.pcall('get','b')");
    assert_eq!(
        reply,
        "-ERR ACL failure in script: No permissions to access a key\r\n"
    );
    let reply = run(&mut rig, "return redis.pcall('mget','a')");
    assert_eq!(
        reply,
        "-ERR ACL failure in script: User u has no permissions to run the 'mget' command\r\n"
    );
    for (command, allowed) in [("'get','a'", ":1\r\n"), ("'get','b'", "$-1\r\n")] {
        let reply = run(&mut rig, &format!("return redis.acl_check_cmd({command})"));
        assert_eq!(reply, allowed, "{command}");
    }
}

/// The primary and the AOF have no user: they repeat what was allowed when it ran.
#[test]
fn a_restricted_default_user_does_not_restrict_the_server() {
    let mut rig = Rig::new();
    let admin = rig.connect();
    let client = rig.connect();
    rig.run(
        admin,
        &["ACL SETUSER root on nopass ~* &* +@all", "AUTH root x"],
    );
    rig.run(
        admin,
        &["ACL SETUSER default -@all", "REPLICAOF 127.0.0.1 7000"],
    );
    let refused = "-NOPERM User default has no permissions to run the 'ping' command\r\n";
    assert_eq!(rig.run(client, &["PING"]), refused);
    let session = rig.engine.server.clients.session(PRIMARY).unwrap();
    assert!(session.user().is_none() && !session.has(SessionFlags::RESTRICTED));
}

#[test]
fn clients_must_log_in_if_the_default_user_is_off() {
    let mut rig = Rig::new();
    let admin = rig.connect();
    rig.run(admin, &["ACL SETUSER default off"]);
    let client = rig.connect();
    assert_eq!(
        rig.run(client, &["PING"]),
        "-NOAUTH Authentication required.\r\n"
    );
    assert_eq!(rig.run(admin, &["ACL SETUSER default on"]), "+OK\r\n");
    assert_eq!(rig.run(client, &["PING"]), "+PONG\r\n");
}

#[test]
fn denied_requests_are_counted_and_logged() {
    let (mut rig, admin, client) = with_user("+@all -ping ~a &a db=0");
    rig.run(
        client,
        &[
            "PING",
            "GET b",
            "GET b",
            "PUBLISH b m",
            "SELECT 1",
            "AUTH v x",
        ],
    );
    let info = rig.run(admin, &["INFO stats"]);
    let expected = "acl_access_denied_auth:1\r\nacl_access_denied_cmd:1\r\nacl_access_denied_key:2\r\n\
                    acl_access_denied_channel:1\r\nacl_access_denied_tls_cert:0\r\nacl_access_denied_db:1\r\n";
    assert!(info.contains(expected), "{info}");
    let log = rig.run(admin, &["ACL LOG"]);
    for (count, reason, object, user) in [
        (1, "auth", "AUTH", "v"),
        (1, "database", "1", "u"),
        (1, "channel", "b", "u"),
        (2, "key", "b", "u"),
        (1, "command", "ping", "u"),
    ] {
        let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
        let words = [
            "reason", reason, "context", "toplevel", "object", object, "username", user,
        ];
        let words: String = words.into_iter().map(bulk).collect();
        let entry = format!("$5\r\ncount\r\n:{count}\r\n{words}");
        assert!(log.contains(&entry), "{entry}\n{log}");
    }
    rig.run(admin, &["CONFIG SET acllog-max-len 1"]);
    assert_eq!(
        rig.run(admin, &["ACL LOG"]).matches("reason").count(),
        log.matches("reason").count()
    );
    rig.run(admin, &["AUTH nobody wrong"]);
    assert!(rig.run(admin, &["ACL LOG"]).starts_with("*1\r\n"));
}

#[test]
fn a_client_is_the_first_user_in_its_certificate_who_may_log_in() {
    let (mut rig, admin, _) = with_user("+@all");
    rig.run(admin, &["ACL SETUSER dave off nopass +@all"]);
    rig.run(admin, &["ACL SETUSER bob on >secret +acl"]);
    rig.run(admin, &["CONFIG SET requirepass pw"]);
    let noauth = "-NOAUTH Authentication required.\r\n";
    for (users, reply) in [
        (&["bob"][..], "$3\r\nbob\r\n"),
        (&["nosuch", "dave", "bob", "u"], "$3\r\nbob\r\n"),
        (&["default"], "$7\r\ndefault\r\n"),
        (&["BOB"], noauth),
        (&["nosuch", "dave"], noauth),
        (&[], noauth),
    ] {
        let client = rig.connect_as(users);
        assert_eq!(rig.run(client, &["ACL WHOAMI"]), reply, "{users:?}");
    }
    let info = rig.run(admin, &["INFO stats"]);
    assert!(info.contains("acl_access_denied_tls_cert:2\r\n"), "{info}");
    let entry = "$5\r\ncount\r\n:1\r\n$6\r\nreason\r\n$8\r\ntls-cert\r\n$7\r\ncontext\r\n$8\r\ntoplevel\r\n\
                 $6\r\nobject\r\n$0\r\n\r\n$8\r\nusername\r\n$4\r\ndave\r\n";
    let log = rig.run(admin, &["ACL LOG"]);
    assert!(log.contains(entry), "{log}");
    let client = rig.connect_as(&["bob"]);
    assert_eq!(
        rig.run(client, &["RESET", "PING"]),
        format!("+RESET\r\n{noauth}")
    );
}

#[test]
fn requirepass_changes_the_default_user() {
    let mut rig = Rig::with(parts_with(&[(b"requirepass", b"pw")]));
    let client = rig.connect();
    assert_eq!(
        rig.run(
            client,
            &["AUTH pw", "CONFIG SET requirepass \"\"", "AUTH x"]
        ),
        "+OK\r\n+OK\r\n-ERR AUTH <password> called without any password configured for the default user. Are you sure \
         your configuration is correct?\r\n"
    );
}

#[test]
fn an_acl_file_that_cannot_be_read_stops_the_start() {
    let mut options = EngineOptions::bare(FAMILIES, 1);
    options.config.security.aclfile = Text::from("users.acl");
    assert_eq!(
        Engine::new(options).unwrap_err().to_string(),
        "Aborting Redis startup because of ACL errors: Error loading ACLs, opening file 'users.acl': there are no \
         files here"
    );
}
