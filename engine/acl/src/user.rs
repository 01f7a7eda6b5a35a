//! A user: passwords, and the selectors that say what the user may do.

use super::catalog::Catalog;
use super::rules::{self, RuleError, UserError, join_selectors};
use super::selector::{KeyAccess, Selector, is_space_or_nul};
use dovetail_base::DbIndex;
use dovetail_config::PubsubDefault;
use sha2::{Digest, Sha256};

/// The name of the user of every client that has not logged in.
pub const DEFAULT_USER: &[u8] = b"default";

/// The SHA-256 digest of a password.
pub(super) type Hash = [u8; 32];

/// An ACL user. It is immutable: a change creates a new `User` with the same name, which the clients then get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    name: Box<[u8]>,
    is_on: bool,
    /// The flag `nopass`: any password is accepted.
    has_no_password: bool,
    /// The flag `sanitize-payload`. It is only displayed: this server always checks the payloads of RESTORE.
    checks_payloads: bool,
    passwords: Vec<Hash>,
    /// The root selector (the rules outside of parentheses), then one selector for each pair of parentheses.
    selectors: Vec<Selector>,
    is_unrestricted: bool,
}

impl User {
    /// A new user, who may do nothing and cannot log in.
    pub(super) fn new(name: &[u8], catalog: &Catalog, channels: PubsubDefault) -> Self {
        Self {
            name: name.into(),
            is_on: false,
            has_no_password: false,
            checks_payloads: true,
            passwords: Vec::new(),
            selectors: vec![Selector::new(catalog, channels)],
            is_unrestricted: false,
        }
    }

    /// Creates the default user of a server without rules, who may do everything. An empty `password` means that
    /// none is needed.
    pub(super) fn open(catalog: &Catalog, password: &[u8]) -> Self {
        let mut user = Self::new(DEFAULT_USER, catalog, PubsubDefault::AllChannels);
        user.selectors = vec![Selector::unrestricted(catalog)];
        user.is_on = true;
        user.is_unrestricted = true;
        user.set_only_password(password);
        user
    }

    /// Replaces all passwords by `password`. If `password` is empty, the user needs none.
    pub(super) fn set_only_password(&mut self, password: &[u8]) {
        self.passwords.clear();
        self.has_no_password = password.is_empty();
        if !password.is_empty() {
            self.passwords.push(hash(password));
        }
    }

    /// Whether this user is enabled, and either needs no password or lacks `requirepass`. False if that is empty.
    #[must_use]
    pub fn contradicts(&self, requirepass: &[u8]) -> bool {
        self.is_on && !requirepass.is_empty() && !self.passwords.contains(&hash(requirepass))
    }

    pub(super) fn without_password(&self, password: &[u8]) -> Self {
        let mut user = self.clone();
        user.passwords.retain(|known| *known != hash(password));
        user
    }

    /// The name with which clients log in.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Whether clients can log in as this user.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether the user has the flag `nopass`, so that any password is accepted.
    #[must_use]
    pub const fn has_no_password(&self) -> bool {
        self.has_no_password
    }

    /// Whether a new connection must send AUTH to act as this user. False only if the user is `on` and has `nopass`.
    #[must_use]
    pub const fn needs_login(&self) -> bool {
        !self.is_on || !self.has_no_password
    }

    /// Whether the user may do everything, so that requests need no check.
    #[must_use]
    pub const fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// The selectors: a request is allowed if one of them allows it.
    #[must_use]
    #[inline]
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Whether this user may subscribe to all the given channels and patterns.
    pub fn may_listen(
        &self,
        mut channels: impl Iterator<Item = impl AsRef<[u8]>>,
        mut patterns: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> bool {
        let allowed = |test: &dyn Fn(&Selector) -> bool| self.selectors.iter().any(test);
        channels.all(|name| allowed(&|selector| selector.allows_channel(name.as_ref())))
            && patterns
                .all(|name| allowed(&|selector| selector.allows_channel_pattern(name.as_ref())))
    }

    /// Whether this user may read `key` in `db`, and so may be told about changes to it.
    #[must_use]
    pub fn may_read(&self, db: DbIndex, key: &[u8]) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| {
            selector.allows_database(db) && selector.allows_key(key, KeyAccess::READ)
        })
    }

    /// Whether this user may write some keys, and may not read others. If its values shared memory with those, it could test
    /// guesses about them by the memory that its own take.
    #[must_use]
    pub fn is_tenant(&self) -> bool {
        let reads_all =
            |selector: &Selector| selector.reads_all_keys() && selector.allows_all_databases();
        self.selectors.iter().any(Selector::writes_any_key) && !self.selectors.iter().any(reads_all)
    }

    /// The selectors that allow `command` in `db`.
    pub fn selectors_for(&self, command: u16, db: DbIndex) -> impl Iterator<Item = &Selector> {
        let selectors = self.selectors.iter();
        selectors.filter(move |selector| {
            selector.allows_command(command, None) && selector.allows_database(db)
        })
    }

    /// Whether the user may run a command, whatever its arguments are.
    #[must_use]
    pub fn may_run(&self, command: u16) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|selector| selector.allows_command(command, None))
    }

    /// Whether `given` is the digest of one of the user's passwords. The comparison takes constant time.
    pub(super) fn accepts(&self, given: &Hash) -> bool {
        let is_same = |known: &Hash| {
            let bytes = known.iter().zip(given);
            bytes.fold(0, |different, (one, other)| different | (one ^ other)) == 0
        };
        let known = self.passwords.iter();
        let is_right = known.fold(false, |found, known| found | is_same(known));
        self.is_on && (self.has_no_password || is_right)
    }

    /// Applies rules in order.
    ///
    /// # Errors
    /// At the first invalid rule. The caller must then discard the partly changed user.
    pub(super) fn apply(
        &mut self,
        argv: &[&[u8]],
        catalog: &Catalog,
        channels: PubsubDefault,
    ) -> Result<(), UserError> {
        for rule in join_selectors(argv)? {
            self.apply_one(&rule, catalog, channels)
                .map_err(|why| UserError::Rule(rule.as_ref().into(), why))?;
        }
        let mut selectors = self.selectors.iter();
        self.is_unrestricted = selectors.any(|selector| selector.is_unrestricted(catalog));
        Ok(())
    }

    /// Applies one rule of ACL SETUSER. Rules for commands, keys and channels go to the root selector.
    fn apply_one(
        &mut self,
        rule: &[u8],
        catalog: &Catalog,
        channels: PubsubDefault,
    ) -> Result<(), RuleError> {
        match rule {
            [b'>', password @ ..] => self.add_password(hash(password)),
            [b'#', digits @ ..] => self.add_password(parse_hash(digits)?),
            [b'<', password @ ..] => self.remove_password(&hash(password))?,
            [b'!', digits @ ..] => self.remove_password(&parse_hash(digits)?)?,
            [b'(', inner @ .., b')'] => {
                let mut selector = Selector::new(catalog, channels);
                for rule in inner.split(|byte| is_space_or_nul(*byte)) {
                    // Refuse a rule that ends with `)`: in an ACL file, that would be read as the end of the
                    // selector.
                    if rule.ends_with(b")") {
                        return Err(rules::SYNTAX);
                    }
                    selector.apply(rule, catalog)?;
                }
                self.selectors.push(selector);
            }
            [b'+' | b'-' | b'~' | b'%' | b'&', ..] => self.selectors[0].apply(rule, catalog)?,
            _ => match rule.to_ascii_lowercase().as_slice() {
                b"on" => self.is_on = true,
                b"off" => self.is_on = false,
                // An empty password means that the user needs none.
                b"nopass" => self.set_only_password(b""),
                b"resetpass" => {
                    self.passwords.clear();
                    self.has_no_password = false;
                }
                b"sanitize-payload" => self.checks_payloads = true,
                b"skip-sanitize-payload" => self.checks_payloads = false,
                b"clearselectors" => self.selectors.truncate(1),
                [b'r', b'o', b'l', b'e', b'=', ..] => return Err(rules::ROLE),
                b"reset" => *self = Self::new(&self.name, catalog, channels),
                _ => self.selectors[0].apply(rule, catalog)?,
            },
        }
        Ok(())
    }

    fn add_password(&mut self, password: Hash) {
        self.has_no_password = false;
        if !self.passwords.contains(&password) {
            self.passwords.push(password);
        }
    }

    fn remove_password(&mut self, password: &Hash) -> Result<(), RuleError> {
        let at = self.passwords.iter().position(|known| known == password);
        self.passwords.remove(at.ok_or(rules::NO_SUCH_PASSWORD)?);
        Ok(())
    }

    /// The flags, as ACL GETUSER shows them.
    #[must_use]
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        if self.has_no_password {
            flags.push("nopass");
        }
        flags.push(if self.checks_payloads {
            "sanitize-payload"
        } else {
            "skip-sanitize-payload"
        });
        flags
    }

    pub(super) fn password_digests(&self) -> &[Hash] {
        &self.passwords
    }

    /// The digests of the passwords, in hexadecimal digits.
    pub(super) fn password_hashes(&self) -> impl ExactSizeIterator<Item = String> {
        self.passwords.iter().map(|hash| hex(hash))
    }

    /// The name and all rules as one line, from which the same user can be parsed again.
    #[must_use]
    pub fn line(&self) -> Vec<u8> {
        let mut parts = vec![self.name.to_vec(), self.flags().join(" ").into_bytes()];
        let hashes = self.password_hashes();
        parts.extend(hashes.map(|hash| [b"#", hash.as_bytes()].concat()));
        let mut selectors = self.selectors.iter().map(Selector::text);
        parts.extend(selectors.next());
        parts.extend(selectors.map(|text| [b"(".as_slice(), &text, b")"].concat()));
        parts.join(&b' ')
    }
}

/// Two lower-case hexadecimal digits for each byte.
pub(super) fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";

    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        text.push(char::from(DIGITS[usize::from(byte >> 4)]));
        text.push(char::from(DIGITS[usize::from(byte & 0xf)]));
    }
    text
}

/// The digest of a password.
pub(super) fn hash(password: &[u8]) -> Hash {
    Sha256::digest(password).into()
}

/// A digest from 64 lower-case hexadecimal digits.
fn parse_hash(digits: &[u8]) -> Result<Hash, RuleError> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let mut hash = Hash::default();
    if digits.len() != 2 * hash.len() {
        return Err(rules::BAD_HASH);
    }
    for (byte, pair) in hash.iter_mut().zip(digits.as_chunks::<2>().0) {
        let halves = digit(pair[0]).zip(digit(pair[1]));
        let (high, low) = halves.ok_or(rules::BAD_HASH)?;
        *byte = high << 4 | low;
    }
    Ok(hash)
}
