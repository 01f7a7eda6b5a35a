//! Directives for passwords, users and permissions.

use super::LONG;
use crate::choice::{Permission, PubsubDefault, choice};
use crate::directive::group;
use crate::directives::startup::{Declarations, Renames};
use crate::setting::{Kind, Secret, Text};
use sha2::{Digest, Sha256};

/// Why a line or a rule for a role is refused, and what helps.
pub const NO_ROLES: &str = "The ACL roles of Valkey 9.2 are not supported. In each user, replace 'role=NAME' by the rules \
    of that role in parentheses, and remove the lines that begin with 'role'";

impl Security {
    /// The first setting that defines users, as an error message may show it: without rules and passwords. Redis
    /// writes a line that gives the default user all permissions into every file that CONFIG REWRITE updates. Such a
    /// line does not count, even if it has the hash of `requirepass`.
    #[must_use]
    pub(crate) fn first_user(&self) -> Option<String> {
        let Declarations(lines) = &self.users;
        let hash = Sha256::digest(self.requirepass.expose());
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        let rule = format!("#{hash}");
        let is_repeated = |arg: &[u8]| !self.requirepass.is_empty() && arg == rule.as_bytes();
        let mut restricting = lines.iter().filter(|argv| {
            let rules = argv.iter().map(|arg| match arg.as_bytes() {
                arg if is_repeated(arg) => b"nopass".as_slice(),
                arg => arg,
            });
            !is_unrestricted_default_user(&rules.collect::<Vec<_>>())
        });
        let line = restricting
            .next()
            .map(|argv| format!("user {} ...", argv[0]));
        let file = format!("aclfile {}", self.aclfile);
        line.or((!self.aclfile.is_empty()).then_some(file))
    }
}

/// Whether the line gives the default user all permissions without a password.
fn is_unrestricted_default_user(argv: &[&[u8]]) -> bool {
    // A new user has no rights, so the line must grant each of these.
    const NEEDED: &[&[&str]] = &[
        &["on"],
        &["nopass"],
        &["~*", "allkeys"],
        &["+@all", "allcommands"],
    ];
    // Redis 6.0 had no rules for channels, and wrote none.
    const HARMLESS: &[&str] = &[
        "&*",
        "allchannels",
        "sanitize-payload",
        "skip-sanitize-payload",
        "alldbs",
    ];

    let [b"default", rules @ ..] = argv else {
        return false;
    };

    let is_one_of = |rule: &[u8], spellings: &[&str]| {
        spellings
            .iter()
            .any(|spelling| rule.eq_ignore_ascii_case(spelling.as_bytes()))
    };
    let is_granted = |right: &&[&str]| rules.iter().any(|rule| is_one_of(rule, right));
    let restricts_nothing = |rule: &&[u8]| {
        is_one_of(rule, HARMLESS) || NEEDED.iter().any(|right| is_one_of(rule, right))
    };

    NEEDED.iter().all(is_granted) && rules.iter().all(restricts_nothing)
}

group! {
    /// Passwords, users and permissions.
    Security at security {
        /// Password that clients must send with AUTH before running other commands. If empty, no password is
        /// required. If a line `user default` enables that user with `nopass` or without this password, the server
        /// does not start. A password from the command line or from `DOVETAIL_REQUIREPASS` replaces those of
        /// such a line instead, unless the line is in the `aclfile` and has passwords of its own.
        requirepass: Secret = Secret::default(),
        "requirepass", Kind::Secret, Mutable(DefaultUser), Live;

        /// Whether CONFIG SET can change protected directives such as `dir`: `no`, `yes`, or `local` to allow
        /// it for local clients only.
        enable_protected_configs: Permission = Permission::No,
        "enable-protected-configs", choice::<Permission>(), StartOnly, Live;

        /// Whether clients can run DEBUG: `no`, `yes`, or `local` to allow it for local clients only.
        enable_debug_command: Permission = Permission::No,
        "enable-debug-command", choice::<Permission>(), StartOnly, Live;

        /// Whether clients can run TEST.CLOCK, TEST.FAULT and TEST.RESET, which move the clock, inject faults and
        /// delete all data: `no`, `yes`, or `local` to allow it for local clients only. Never set it in production.
        enable_test_commands: Permission = Permission::No,
        "enable-test-commands", choice::<Permission>(), StartOnly, Live;

        /// Whether clients can load modules with the MODULE command. Dovetail's modules are compiled in.
        enable_module_command: Permission = Permission::No,
        "enable-module-command", choice::<Permission>(), StartOnly,
        Ignored("MODULE cannot load anything");

        /// Renames a command. To disable a command, rename it to `""`.
        rename_command: Renames = Renames::default(),
        "rename-command", Kind::Checked { shape: "name and new name", check: |_| Ok(()) },
        StartOnly, Live, FileOnly;

        /// Defines a user, given as a name followed by rules in ACL SETUSER syntax. CONFIG REWRITE keeps
        /// these lines up to date.
        users: Declarations = Declarations::default(),
        "user", Kind::Checked { shape: "name and rules", check: |_| Ok(()) },
        StartOnly, Live, FileOnly;

        /// File that defines the users, with one `user` line each. Lines that start with `#` are comments.
        /// ACL LOAD reloads the file, and ACL SAVE rewrites it without the comments. Do not combine it with
        /// `user` lines in the configuration.
        aclfile: Text = Text::default(),
        "aclfile", Kind::PlainText, StartOnly, Live;

        /// Maximum number of entries in the ACL LOG. If you lower it, the log is trimmed when the next entry
        /// is added.
        acllog_max_len: u64 = 128,
        "acllog-max-len", LONG, Mutable, Live;

        /// Whether new users can access all pub/sub channels (allchannels) or none (resetchannels).
        acl_pubsub_default: PubsubDefault = PubsubDefault::ResetChannels,
        "acl-pubsub-default", choice::<PubsubDefault>(), Mutable, Live;
    }
}
