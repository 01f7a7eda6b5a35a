//! Tests of rules, users and files, with a few commands.

use super::*;
use dovetail_base::rng::Rng;
use dovetail_base::{DbIndex, Micros, Now};
use dovetail_config::{Config, Text};

const READ: Categories = Categories::READ;
const ADMIN: Categories = Categories::ADMIN;
const SLOW: Categories = Categories::SLOW;
const NONE: Categories = Categories::empty();

/// The commands: a container with two subcommands, and some without.
fn catalog() -> Catalog {
    let row = |name, container, categories, needs_no_login| CommandFacts {
        name,
        container,
        categories,
        needs_no_login,
    };
    let commands = [
        row("auth", None, NONE, true),
        row("config", None, SLOW, false),
        row("config|get", Some(1), ADMIN.union(SLOW), false),
        row("config|help", Some(1), SLOW, false),
        row("get", None, READ, false),
        row("mget", None, READ, false),
        row("select", None, NONE, false),
        row("set", None, NONE, false),
    ];
    Catalog::new(&commands, |name| name == b"cluster")
}

const CONFIG_GET: u16 = 2;
const CONFIG_HELP: u16 = 3;
const GET: u16 = 4;
const SELECT: u16 = 6;

fn acl() -> Acl {
    Acl::new(catalog(), &Security::default()).unwrap()
}

fn set(acl: &mut Acl, rules: &str) -> Result<(), UserError> {
    let rules: Vec<&[u8]> = rules.split(' ').map(str::as_bytes).collect();
    acl.set_user(b"u", &rules, PubsubDefault::ResetChannels)
}

/// The rules of a user that is made with `rules`, without what every new user has.
fn shown(rules: &str) -> String {
    let mut acl = acl();
    set(&mut acl, rules).unwrap();
    let line = String::from_utf8(acl.find(b"u").unwrap().line()).unwrap();
    let rest = line.strip_prefix("u off sanitize-payload ");
    rest.unwrap_or(&line).to_owned()
}

fn error(rules: &str) -> String {
    match set(&mut acl(), rules).unwrap_err() {
        UserError::Rule(rule, why) => format!("{}: {why}", rule.escape_ascii()),
        other => format!("{other:?}"),
    }
}

/// The expected texts are those of Redis 8.
#[test]
fn a_later_rule_for_a_command_replaces_the_earlier_ones() {
    for (rules, expected) in [
        ("+get +get", "+get"),
        ("+get +set +get", "+set +get"),
        ("+get -get", "-get"),
        ("+@read -get +get", "+@read +get"),
        ("+@read -get +@read", "-get +@read"),
        ("+CONFIG|Get +config", "+config"),
        ("-config +config|get", "-config +config|get"),
        ("+config -config|get -config", "-config"),
        ("+select|0 +select|1", "+select|0 +select|1"),
        ("+select|0 -select", "-select"),
        ("+select +select|0 +select|0", "+select +select|0"),
        ("+get +@all -get -@all", ""),
        ("+get nocommands +set", "+set"),
        ("+cluster|slots -cluster", "-cluster"),
    ] {
        let expected = format!("resetchannels -@all {expected}");
        assert_eq!(shown(rules), expected.trim_end(), "{rules}");
    }
    assert_eq!(
        shown("+@all -@read +get"),
        "resetchannels +@all -@read +get"
    );
}

#[test]
fn other_rules_have_one_form() {
    for (rules, expected) in [
        ("%R~a %W~b %rw~c ~d", "%R~a %W~b ~c ~d resetchannels -@all"),
        ("%RW", "~ resetchannels -@all"),
        ("%R", "%R~ resetchannels -@all"),
        ("%R~a %W~a", "~a resetchannels -@all"),
        ("~a allkeys", "~* resetchannels -@all"),
        ("%R~* %W~*", "~* resetchannels -@all"),
        ("%R~* ~a", "%R~* ~a resetchannels -@all"),
        ("&a &b &a", "resetchannels &a &b -@all"),
        ("&a allchannels", "&* -@all"),
        ("db=2,0,2", "resetchannels db=0,2 -@all"),
        ("db=1 db=3 alldbs", "resetchannels -@all"),
        ("db=1 resetdbs", "resetchannels resetdbs -@all"),
        (
            "(+get ~a)",
            "resetchannels -@all (~a resetchannels -@all +get)",
        ),
        (
            "( +get ~a ) +set",
            "resetchannels -@all +set (~a resetchannels -@all +get)",
        ),
        ("(+get) clearselectors", "resetchannels -@all"),
        ("on >p ~a &a +get (+get) reset", "resetchannels -@all"),
    ] {
        assert_eq!(shown(rules), expected, "{rules}");
    }
    let hash = "148de9c5a7a44d19e56cd9ae1a554bf67847afb0c58f6e12fa29ac7ddfca9940";
    assert_eq!(
        shown("ON nopass >p skip-sanitize-payload"),
        format!("u on skip-sanitize-payload #{hash} resetchannels -@all")
    );
    assert_eq!(
        shown(&format!("on #{hash} <p nopass")),
        "u on nopass sanitize-payload resetchannels -@all"
    );
}

#[test]
fn what_a_line_says_makes_the_same_user_again() {
    for rules in [
        "on >p >q %R~a ~b&c resetchannels &x db=0,3 +@all -@read +get +select|0 (+get ~*) (&* %W~z)",
        "off nopass allkeys allchannels allcommands",
    ] {
        let mut acl = acl();
        set(&mut acl, rules).unwrap();
        let user = Rc::clone(acl.find(b"u").unwrap());
        let line = user.line();
        let argv: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let again = parse_user(&argv, &acl.catalog, PubsubDefault::ResetChannels);
        assert_eq!(again.as_ref(), Ok(&*user));
        let text = acl.file_text();
        acl.load(&text, "file", &Security::default()).unwrap();
        assert_eq!(acl.find(b"u"), Some(&user));
    }
}

#[test]
fn wrong_rules_are_refused_with_the_reason() {
    for (rules, expected) in [
        ("foo", "foo: Syntax error"),
        (
            "+nosuch",
            "+nosuch: Unknown command or category name in ACL",
        ),
        (
            "+@nosuch",
            "+@nosuch: Unknown command or category name in ACL",
        ),
        (
            "-select|0",
            "-select|0: Unknown command or category name in ACL",
        ),
        (
            "+config|no",
            "+config|no: Unknown command or category name in ACL",
        ),
        ("+get|", "+get|: Syntax error"),
        (
            "+config|get|x",
            "+config|get|x: Allowing first-arg of a subcommand is not supported",
        ),
        ("%~a", "%~a: Syntax error"),
        ("%RR~a", "%RR~a: Syntax error"),
        ("(on)", "(on): Syntax error"),
        (
            "<p",
            "<p: The password you are trying to remove from the user does not exist",
        ),
        ("db=x", "db=x: Syntax error"),
        ("db=-1", "db=-1: The provided database ID is out of range"),
        ("(+get ~a", "Unmatched([40, 43, 103, 101, 116])"),
    ] {
        assert_eq!(error(rules), expected, "{rules}");
    }
    assert!(error("~* ~a").contains("Try 'resetkeys'"));
    assert!(error("~* %X~a").contains("Try 'resetkeys'"));
    assert!(error("&* &a").contains("Try 'resetchannels'"));
    assert!(error("#12").contains("exactly 64 characters"));
    let names = ["a b", "", "a\0", "a\n"];
    for name in names {
        let refused = acl().set_user(name.as_bytes(), &[], PubsubDefault::ResetChannels);
        assert_eq!(refused, Err(UserError::Name), "{name:?}");
    }
}

#[test]
fn an_error_hides_a_password_inside_a_selector() {
    for rules in ["(+get >hunter2)", "(>hunter2 +get", "<hunter2"] {
        let error = set(&mut acl(), rules).unwrap_err().to_string();
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_wrong_rule_changes_nothing() {
    let mut acl = acl();
    set(&mut acl, "on +get").unwrap();
    let before = acl.find(b"u").cloned();
    set(&mut acl, "off -get foo").unwrap_err();
    assert_eq!(acl.find(b"u").cloned(), before);
}

fn selector(rules: &str) -> Selector {
    let mut acl = acl();
    set(&mut acl, rules).unwrap();
    acl.find(b"u").unwrap().selectors()[0].clone()
}

#[test]
fn categories_and_subcommands_are_allowed_as_written() {
    let allowed = |rules: &str| {
        let selector = selector(rules);
        [CONFIG_GET, CONFIG_HELP, GET].map(|command| selector.allows_command(command, None))
    };
    assert_eq!(allowed("+@admin"), [true, false, false]);
    assert_eq!(allowed("+@all -@admin"), [false, true, true]);
    assert_eq!(allowed("+config"), [true, true, false]);
    assert_eq!(allowed("+config -config|get"), [false, true, false]);
    assert_eq!(allowed("+get -@read"), [false, false, false]);
    assert!(selector("+@all -auth").allows_command(0, None));
}

#[test]
fn a_command_can_be_allowed_for_single_arguments() {
    let select = |rules: &str, argument: &str| {
        selector(rules).allows_command(SELECT, Some(argument.as_bytes()))
    };
    assert!(select("+select|0", "0") && !select("+select|0", "1"));
    assert!(select("+select|Ab", "aB"));
    assert!(!select("+select|0 -select", "0") && !select("+select|0 -@all", "0"));
    assert!(!selector("+select|0").allows_command(SELECT, None));
}

#[test]
fn one_pattern_must_allow_all_that_is_done_with_a_key() {
    let access = |reads, writes| KeyAccess { reads, writes };
    let selector = selector("%R~a* %W~ab ~c");
    for (key, needed, is_allowed) in [
        ("ab", access(true, false), true),
        ("ab", access(false, true), true),
        ("ab", access(true, true), false),
        ("a", access(false, true), false),
        ("a", access(false, false), true),
        ("c", access(true, true), true),
        ("d", access(false, false), false),
    ] {
        let allowed = selector.allows_key(key.as_bytes(), needed);
        assert_eq!(allowed, is_allowed, "{key} {needed:?}");
    }
    assert!(!selector.reads_all_keys());
}

#[test]
fn channels_databases_and_the_default_for_channels() {
    let limited = selector("&a* db=1");
    assert!(limited.allows_channel(b"ab") && !limited.allows_channel(b"b"));
    assert!(limited.allows_channel_pattern(b"a*") && !limited.allows_channel_pattern(b"ab"));
    assert!(limited.allows_database(DbIndex(1)) && !limited.allows_database(DbIndex(0)));
    let mut acl = acl();
    acl.set_user(b"u", &[b"(+get)"], PubsubDefault::AllChannels)
        .unwrap();
    let selectors = acl.find(b"u").unwrap().selectors();
    assert!(selectors.iter().all(|one| one.allows_channel(b"x")));
}

#[test]
fn a_user_that_may_do_everything_needs_no_check() {
    let is_unrestricted = |rules: &str| {
        let mut acl = acl();
        set(&mut acl, rules).unwrap();
        acl.find(b"u").unwrap().is_unrestricted()
    };
    assert!(acl().default_user().is_unrestricted());
    assert!(is_unrestricted("~* &* +@all"));
    assert!(is_unrestricted("~* &* +get +@all"));
    assert!(is_unrestricted("-@all (~* &* +@all)"));
    for rules in [
        "~* +@all",
        "%R~* &* +@all",
        "~* &* +@all -get",
        "~* &* +@all db=0",
    ] {
        assert!(!is_unrestricted(rules), "{rules}");
    }
}

#[test]
fn only_the_right_password_of_an_enabled_user_is_accepted() {
    let mut acl = acl();
    let can = |acl: &Acl, password: &str| acl.authenticate(b"u", password.as_bytes()).is_some();
    set(&mut acl, "on >a >b").unwrap();
    assert!(can(&acl, "a") && can(&acl, "b") && !can(&acl, "c") && !can(&acl, ""));
    set(&mut acl, "off").unwrap();
    assert!(!can(&acl, "a"));
    set(&mut acl, "on nopass").unwrap();
    assert!(can(&acl, "c"));
    set(&mut acl, "resetpass").unwrap();
    assert!(!can(&acl, "c"));
    assert!(acl.authenticate(b"nosuch", b"").is_none());
}

#[test]
fn requirepass_is_the_only_password_of_the_default_user() {
    let mut config = Config::default();
    config.security.requirepass = b"a".to_vec().into();
    let mut acl = Acl::new(catalog(), &config.security).unwrap();
    assert!(acl.default_user().needs_login());
    assert!(acl.authenticate(b"default", b"a").is_some());
    assert_eq!(acl.config_lines(&config), Vec::<Vec<u8>>::new());
    acl.set_default_password(b"b");
    assert!(acl.authenticate(b"default", b"a").is_none());
    acl.set_default_password(b"");
    assert!(!acl.default_user().needs_login());
    assert_eq!(acl.prepare_rewrite(&mut config), Vec::<Vec<u8>>::new());
    assert!(config.security.requirepass.is_empty());
}

/// Without this rule, a password in the configuration would protect nothing.
#[test]
fn a_file_without_the_default_user_leaves_it_its_password() {
    let mut config = Config::default();
    config.security.requirepass = b"a".to_vec().into();
    let mut acl = acl();
    acl.load(b"user a on\n\n", "f", &config.security).unwrap();
    assert!(acl.default_user().needs_login());
    assert!(acl.find(b"a").is_some_and(|user| user.is_on()));
}

#[test]
fn the_roles_of_valkey_are_named_with_what_replaces_them() {
    let mut acl = acl();
    let with_role = b"role reader ~* +get\nuser a on role=reader\n";
    let error = acl.load(with_role, "f", &Security::default()).unwrap_err();
    assert_eq!(error.to_string().matches("ACL roles of Valkey").count(), 2);
    acl.load(b"user a on (~* +get)\n", "f", &Security::default())
        .unwrap();
}

#[test]
fn all_wrong_lines_of_a_file_are_named_without_passwords() {
    let mut acl = acl();
    set(&mut acl, "on").unwrap();
    let text =
        b"user a >secret1 foo\nb # c\nuser c on\r\nuser c\nuser\nuser d <secret2\nuser e (+get";
    let error = acl
        .load(text, "f", &Security::default())
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "f:1: user 'a', rule 'foo': Syntax error. \
         f:2 should start with user keyword followed by the username. \
         f:4: Duplicate user 'c' found. \
         f:5 should start with user keyword followed by the username. \
         f:6: user 'd', rule '<...': The password you are trying to remove from the user does not exist. \
         f:7: user 'e', the selector that begins with '(+get' has no closing parenthesis. \
         WARNING: ACL errors detected, no change to the previously active ACL rules was performed"
    );
    assert!(acl.find(b"u").is_some() && acl.find(b"c").is_none());
}

#[test]
fn the_form_of_a_file_never_changes_its_users() {
    let users_of = |text: &str| -> Vec<Vec<u8>> {
        let mut acl = acl();
        acl.load(text.as_bytes(), "f", &Security::default())
            .unwrap();
        acl.users().map(|user| user.line()).collect()
    };
    let lines = ["user a on >secret ~a* +get", "# mine", "user b off"];
    let clean = users_of(&lines.join("\n"));
    assert_eq!(clean.len(), 3);

    let mut rng = Rng::new(1);
    let mut pick = |choices: [&'static str; 3]| choices[usize::try_from(rng.below(3)).unwrap()];
    for _ in 0..100 {
        let mut text = String::new();
        for line in lines {
            text += pick(["", "\u{feff}", "  "]);
            text += &line.replace(' ', pick([" ", "  ", "\t"]));
            text += pick(["\n", "\r\n", " \n\n"]);
        }
        assert_eq!(users_of(&text), clean, "{text:?}");
    }
}

#[test]
fn a_wrong_line_names_the_character_that_nobody_sees() {
    let utf16 = "\u{feff}user a on >secret".encode_utf16();
    for (text, cause) in [
        (utf16.flat_map(u16::to_le_bytes).collect(), "UTF-16"),
        (Vec::from("user a on\u{a0}>secret"), "a no-break space"),
    ] {
        let error = acl().load(&text, "f", &Security::default()).unwrap_err();
        let error = error.to_string();
        assert!(
            error.starts_with("f:1: ") && error.contains(cause),
            "{error}"
        );
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn lines_of_the_configuration_define_users() {
    let mut config = Config::default();
    let line = |text: &str| text.split(' ').map(Text::from).collect();
    config.security.users.0 = vec![line("default on >p ~a +get"), line("b on nopass")];
    let acl = Acl::new(catalog(), &config.security).unwrap();
    let names: Vec<&[u8]> = acl.users().map(|user| user.name()).collect();
    assert_eq!(names, [b"b".as_slice(), b"default"]);
    assert!(acl.default_user().needs_login() && !acl.default_user().is_unrestricted());
    config.security.users.0.push(line("c on foo"));
    let error = Acl::new(catalog(), &config.security)
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "Error in user declaration 'c': rule 'foo': Syntax error"
    );
}

#[test]
fn words_are_quoted_in_lines_of_the_configuration() {
    let mut acl = acl();
    set(&mut acl, "~a\"b").unwrap();
    let lines = acl.config_lines(&Config::default());
    let expected = b"u off sanitize-payload \"~a\\\"b\" resetchannels -@all".to_vec();
    assert_eq!(lines, [expected]);
}

fn at(secs: u64) -> Now {
    Now {
        monotonic: Micros::from_secs(secs),
        unix_us: secs * 1_000_000,
    }
}

#[test]
fn equal_denials_within_a_minute_are_one_entry() {
    let mut log = AclLog::default();
    let mut note = |object: &str, secs| {
        let denied = Denied {
            reason: DeniedFor::Key,
            context: DeniedIn::Request,
            object: object.as_bytes().into(),
            user: b"u".as_slice().into(),
        };
        log.note(denied, String::new(), at(secs), 3);
    };
    for (object, secs) in [
        ("a", 0),
        ("b", 1),
        ("a", 60),
        ("b", 62),
        ("a", 100),
        ("c", 101),
    ] {
        note(object, secs);
    }
    let entries = log.iter().map(|entry| {
        let object = String::from_utf8_lossy(&entry.denied.object).into_owned();
        (entry.id, object, entry.count)
    });
    let expected = [(3, "c", 1), (0, "a", 3), (2, "b", 1)];
    assert_eq!(
        entries.collect::<Vec<_>>(),
        expected.map(|(id, object, count)| (id, object.to_owned(), count))
    );
}

const CHALLENGE: Challenge<'static> = Challenge {
    user: b"u",
    initiator: b"one",
    responder: b"other",
    address: b"10.0.0.2:7000",
    nonce: b"nonce",
};

#[test]
fn a_proof_is_answered_only_for_a_password_of_a_user_who_is_on() {
    for (rules, own, is_answered) in [
        ("on >old >pw", "", true),
        ("on >old", "pw", false),
        ("off >pw", "pw", false),
        ("on", "pw", false),
        ("on nopass", "pw", true),
        ("on nopass", "", false),
    ] {
        let mut acl = acl();
        set(&mut acl, rules).unwrap();
        let user = acl.find(b"u").map(Rc::as_ref);
        let response =
            CHALLENGE.respond(&CHALLENGE.prove(&ProofKey::of(b"pw")), user, own.as_bytes());
        assert_eq!(response.is_some(), is_answered, "{rules}, {own}");
        assert!(response.is_none_or(|it| CHALLENGE.is_answered_by(&it, &ProofKey::of(b"pw"))));
    }
}

#[test]
fn a_proof_is_bound_to_its_role_its_password_and_each_field() {
    let mut acl = acl();
    set(&mut acl, "on >pw").unwrap();
    let user = acl.find(b"u").map(Rc::as_ref);
    let proof = CHALLENGE.prove(&ProofKey::of(b"pw"));
    let response = CHALLENGE.respond(&proof, user, b"").unwrap();
    assert!(!CHALLENGE.is_answered_by(&proof, &ProofKey::of(b"pw")));
    assert!(!CHALLENGE.is_answered_by(&response, &ProofKey::of(b"new")));
    assert_eq!(CHALLENGE.respond(&response, user, b""), None);
    let changes: [fn(&mut Challenge<'_>); 6] = [
        |it| it.user = b"v",
        |it| it.initiator = b"third",
        |it| it.responder = b"third",
        |it| it.address = b"10.0.0.2:7001",
        |it| it.nonce = b"next",
        |it| (it.initiator, it.responder) = (b"oneo", b"ther"),
    ];
    for change in changes {
        let mut other = CHALLENGE;
        change(&mut other);
        assert_eq!(other.respond(&proof, user, b""), None, "{other:?}");
        assert!(
            !other.is_answered_by(&response, &ProofKey::of(b"pw")),
            "{other:?}"
        );
    }
}

#[test]
fn delegated_rules_have_the_keys_of_the_selectors_that_allow_the_command() {
    let mut acl = acl();
    set(
        &mut acl,
        "+get ~a* %R~b* (+set ~*) (+get %W~c) (+get db=1 ~*)",
    )
    .unwrap();
    let text_in = |db| acl.find(b"u").unwrap().delegated_rules(GET, DbIndex(db));
    assert_eq!(text_in(1), None);
    let rules = acl.parse_delegated(&text_in(0).unwrap()).unwrap();
    let keys: Vec<_> = rules.selectors().iter().map(Selector::keys_text).collect();
    assert_eq!(keys, [b"~a* %R~b*".as_slice(), b"%W~c"]);
    assert!(acl.parse_delegated(b"%X~a").is_none());
}
