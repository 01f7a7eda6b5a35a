//! An engine in this process that holds the value of a sample.

use super::Sample;
use dovetail_base::{DbIndex, Micros, Now};
use dovetail_config::Permission;
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value;
use dovetail_engine::embed::Embedded;
use dovetail_tests::Value;
use dovetail_tests::generate::{Command, words};
use dovetail_tests::value::shown;

/// The key of a sample's value.
pub(super) const KEY: &str = "k";

/// The time stands still.
const NOW: Now = Now {
    monotonic: Micros(1),
    unix_us: 1_700_000_000_000_000,
};

/// An engine with the modules of a sample.
pub(super) struct Fixture(Embedded);

impl Fixture {
    /// An engine without keys. Engines with different seeds have different hash tables and random numbers.
    pub(super) fn empty(sample: &Sample, seed: u64) -> Self {
        let mut options = dovetail_engine::options(seed);
        options.modules = sample.modules;
        options.config.security.enable_debug_command = Permission::Yes;
        Self(Embedded::new(options, NOW).unwrap())
    }

    /// An engine with the value of `sample` at [`KEY`].
    pub(super) fn with(sample: &Sample) -> Self {
        let mut fixture = Self::empty(sample, 1);
        for command in &sample.build {
            fixture.must(command);
        }
        assert_eq!(fixture.say("TYPE k").text(), sample.type_name);
        fixture.check(KEY);
        fixture
    }

    /// Runs a command, which may fail.
    pub(super) fn call(&mut self, command: &[Vec<u8>]) -> Value {
        let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        let reply = self.0.call(NOW, &args);
        Value::decode(&reply).unwrap().expect("a whole reply").0
    }

    /// Runs a command that must not fail.
    pub(super) fn must(&mut self, command: &[Vec<u8>]) -> Value {
        let reply = self.call(command);
        assert!(!reply.is_error(), "{}: {reply}", shown(command));
        reply
    }

    /// Like [`Self::must`], for arguments that are separated by spaces.
    pub(super) fn say(&mut self, line: &str) -> Value {
        self.must(&words(line))
    }

    pub(super) fn digest(&mut self, key: &str) -> Value {
        self.say(&format!("DEBUG DIGEST-VALUE {key}"))
    }

    pub(super) fn dump(&mut self) -> Vec<u8> {
        self.say("DUMP k").bytes().expect("the key exists").to_vec()
    }

    pub(super) fn entry(&self, key: &str) -> Option<Entry<'_>> {
        let keyspace = self.0.keyspace();
        keyspace
            .peek_db(DbIndex(0))
            .peek(&keyspace.key(key.as_bytes()))
    }

    /// Lets the value of `key` check itself, if the key exists.
    pub(super) fn check(&self, key: &str) {
        self.entry(key).into_iter().for_each(value::check);
    }
}

/// The command that stores the value in `payload` at [`KEY`].
pub(super) fn restore(payload: Vec<u8>) -> Command {
    [words("RESTORE k 0"), vec![payload], words("REPLACE")].concat()
}
