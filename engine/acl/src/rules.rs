//! The errors of ACL rules, and a helper that joins the arguments of a selector in parentheses into one rule.

use std::borrow::Cow;
use std::fmt;

/// Why a rule cannot be applied. The texts are those of Redis.
pub(super) type RuleError = &'static str;

pub(super) const SYNTAX: RuleError = "Syntax error";
pub(super) const UNKNOWN_COMMAND: RuleError = "Unknown command or category name in ACL";
/// For a rule such as `+config|get|x`.
pub(super) const ARGUMENT_OF_SUBCOMMAND: RuleError =
    "Allowing first-arg of a subcommand is not supported";
pub(super) const AFTER_ALL_KEYS: RuleError = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not \
    valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns";
pub(super) const AFTER_ALL_CHANNELS: RuleError = "Adding a pattern after the * pattern (or the 'allchannels' flag) is \
    not valid and does not have any effect. Try 'resetchannels' to start with an empty list of channels";
pub(super) const NO_SUCH_PASSWORD: RuleError =
    "The password you are trying to remove from the user does not exist";
pub(super) const BAD_HASH: RuleError = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";
pub(super) const ROLE: RuleError = dovetail_config::NO_ROLES;
pub(super) const DATABASE_OUT_OF_RANGE: RuleError = "The provided database ID is out of range";

/// Why a user cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserError {
    /// The user name is empty, or contains a separator such as a space.
    Name,
    /// A selector that begins with this argument has no closing parenthesis.
    Unmatched(Box<[u8]>),
    /// This rule is wrong, for this reason.
    Rule(Box<[u8]>, &'static str),
}

/// Hides passwords and their hashes, because the text goes to the server's log.
impl fmt::Display for UserError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |rule: &[u8]| {
            // A password may also be inside a selector, after its parenthesis or a space.
            let begins_word = |at: usize| at == 0 || b" (".contains(&rule[at - 1]);
            let is_sign = |at: &usize| b"><#!".contains(&rule[*at]) && begins_word(*at);
            match (0..rule.len().saturating_sub(1)).find(is_sign) {
                Some(sign) => format!("{}...", String::from_utf8_lossy(&rule[..=sign])),
                None => String::from_utf8_lossy(rule).into_owned(),
            }
        };
        match self {
            Self::Name => out.write_str("a name can't be empty or contain spaces"),
            Self::Unmatched(arg) => {
                let arg = shown(arg);
                write!(
                    out,
                    "the selector that begins with '{arg}' has no closing parenthesis"
                )
            }
            Self::Rule(rule, why) => write!(out, "rule '{}': {why}", shown(rule)),
        }
    }
}

impl std::error::Error for UserError {}

/// Joins the arguments of each selector in parentheses: `(+get` and `~a)` become one rule.
///
/// # Errors
/// When the last selector has no closing parenthesis.
pub(super) fn join_selectors<'w>(argv: &[&'w [u8]]) -> Result<Vec<Cow<'w, [u8]>>, UserError> {
    let mut rules = Vec::with_capacity(argv.len());
    let mut rest = argv.iter();
    while let Some(arg) = rest.next() {
        let mut rule = Cow::Borrowed(*arg);
        if arg.first() == Some(&b'(') {
            while rule.last() != Some(&b')') {
                let next = rest.next();
                let next = next.ok_or_else(|| UserError::Unmatched((*arg).into()))?;
                let joined = rule.to_mut();
                joined.push(b' ');
                joined.extend_from_slice(next);
            }
        }
        rules.push(rule);
    }
    Ok(rules)
}
