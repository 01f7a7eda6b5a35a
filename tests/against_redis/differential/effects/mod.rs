//! Compares all that a request causes: reply, data, keyspace events, aborted transactions, and counters.
//!
//! Shape: each line of `writes.txt` and `requests.txt` is varied systematically, so nothing is random. Each variant is a
//! probe that runs on fresh keys. `known` lists the intended differences.

mod known;
mod probe;
mod variants;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use dovetail_tests::compare::{mismatch, same_type};
use dovetail_tests::generate::{Command, words};
use dovetail_tests::server_pair::ServerPair;
use dovetail_tests::value::shown;
use dovetail_tests::{Setup, Value, one_poller};

use probe::{Context, Effects, Probe};
use variants::{Catalog, Request};

/// The number of probes that are sent at once.
const BATCH: usize = 100;

/// A part of the effects of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Aspect {
    Reply,
    Data,
    Events,
    /// Whether a transaction that watches the keys is aborted.
    Watch,
    /// `keyspace_hits` and `keyspace_misses`.
    Lookups,
    /// `expired_keys` and `expired_subkeys`.
    Expired,
    /// `rdb_changes_since_last_save`.
    Changes,
    /// The calls and errors in `commandstats` and `errorstats`.
    Calls,
}

/// A request with what it has caused on both servers.
struct Outcome<'a> {
    request: &'a Command,
    ours: &'a Effects,
    theirs: &'a Effects,
}

impl Outcome<'_> {
    fn name(&self) -> String {
        String::from_utf8_lossy(&self.request[0]).into_owned()
    }

    /// Whether the command is one of `names`, which are separated by spaces.
    fn is(&self, names: &str) -> bool {
        names
            .split_whitespace()
            .any(|name| name.as_bytes() == self.request[0])
    }

    fn has(&self, word: &str) -> bool {
        self.request.iter().any(|arg| arg == word.as_bytes())
    }

    /// Whether the stored data depend on the time or on chance.
    fn stores_unpredictably(&self) -> bool {
        self.is("SPOP") || (self.is("XADD") && self.has("*"))
    }

    fn has_same_reply(&self) -> bool {
        let (ours, theirs) = (&self.ours.reply, &self.theirs.reply);
        let is_unpredictable = self.stores_unpredictably()
            || self.is("TTL PTTL DUMP")
            || ["CLAIM", "CONSUMERS", "IDLETIME"]
                .iter()
                .any(|word| self.has(word));
        if is_unpredictable && !theirs.is_error() {
            return same_type(ours, theirs);
        }
        mismatch(self.request, ours, theirs).is_none()
    }

    /// The aspects that differ, each with both values. If the replies differ, the rest is only a consequence.
    fn differences(&self) -> Vec<(Aspect, String)> {
        let (ours, theirs) = (self.ours, self.theirs);
        if !self.has_same_reply() {
            return vec![(
                Aspect::Reply,
                format!(" got {}\nwant {}", ours.reply, theirs.reply),
            )];
        }

        let mut found = Vec::new();
        let mut compare = |aspect, got: String, want: String| {
            if got != want {
                found.push((aspect, format!(" got {got}\nwant {want}")));
            }
        };
        if !self.stores_unpredictably() {
            compare(Aspect::Data, ours.data.to_string(), theirs.data.to_string());
        }
        compare(
            Aspect::Events,
            ours.events.join(", "),
            theirs.events.join(", "),
        );
        compare(
            Aspect::Watch,
            ours.aborts.to_string(),
            theirs.aborts.to_string(),
        );
        compare(
            Aspect::Lookups,
            format!("{:?}", ours.lookups),
            format!("{:?}", theirs.lookups),
        );
        compare(
            Aspect::Expired,
            format!("{:?}", ours.expired),
            format!("{:?}", theirs.expired),
        );
        compare(
            Aspect::Changes,
            ours.changes.to_string(),
            theirs.changes.to_string(),
        );
        compare(Aspect::Calls, ours.calls.join(" "), theirs.calls.join(" "));
        found
    }
}

/// Runs the variants that `vary` makes of each request on both servers, in each of the `contexts`.
fn compare_variants(
    setup: &Setup,
    contexts: &[Context],
    vary: fn(&Catalog, &Request) -> Vec<Command>,
) -> Result<()> {
    let servers = ServerPair::start(setup, &[("notify-keyspace-events", "EAmnoc")])?;
    let mut senders = servers.pair()?;
    let mut listeners = servers.pair()?;
    listeners.expect_same(&words(probe::SUBSCRIBE))?;
    // MSETEX stores keys that have expired. A server that removed them in the middle of a probe would add events.
    senders.expect_same(&words("DEBUG SET-ACTIVE-EXPIRE 0"))?;
    let catalog = Catalog::load(&mut senders.oracle)?;

    let mut seen = BTreeSet::new();
    let mut probes = Vec::new();
    for request in &catalog.requests {
        for variant in vary(&catalog, request) {
            if seen.insert(variant.clone()) {
                let probe =
                    |context: &Context| Probe::new(&catalog, request, variant.clone(), *context);
                probes.extend(contexts.iter().map(probe));
            }
        }
    }

    // One example for each command and aspect keeps the report readable.
    let mut faults = BTreeMap::new();
    for batch in probes.chunks(BATCH) {
        let bytes: Vec<u8> = batch.iter().flat_map(Probe::encode).collect();
        senders.subject.send_raw(&bytes)?;
        senders.oracle.send_raw(&bytes)?;

        for probe in batch {
            let outcome = Outcome {
                request: &probe.request,
                ours: &probe.read(&mut senders.subject, &mut listeners.subject)?,
                theirs: &probe.read(&mut senders.oracle, &mut listeners.oracle)?,
            };
            for (aspect, values) in outcome.differences() {
                if !known::is_intended(aspect, &outcome) {
                    let request = shown(&probe.request);
                    let fault = format!("{aspect:?} of {request} ({:?})\n{values}", probe.context);
                    faults.entry((aspect, outcome.name())).or_insert(fault);
                }
            }
        }
    }

    let faults: Vec<String> = faults.into_values().collect();
    ensure!(
        faults.is_empty(),
        "differences in {} probes:\n{}",
        probes.len(),
        faults.join("\n")
    );
    Ok(())
}

fn requests_have_the_same_effects_alone_in_transactions_and_in_scripts(
    setup: &Setup,
) -> Result<()> {
    let contexts = [Context::Alone, Context::Transaction, Context::Script];
    compare_variants(setup, &contexts, |_, request| request.with_other_keys())
}

fn bad_arguments_have_the_same_effects_whatever_the_keys_hold(setup: &Setup) -> Result<()> {
    compare_variants(setup, &[Context::Alone], |_, request| {
        request.with_bad_arguments()
    })
}

fn repeated_swapped_and_combined_options_have_the_same_effects(setup: &Setup) -> Result<()> {
    compare_variants(setup, &[Context::Alone], Catalog::with_other_options)
}

/// Another test makes sure that `writes.txt` has all commands that write.
fn every_command_that_reads_keys_has_a_request(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut oracle = servers.pair()?.oracle;
    let catalog = Catalog::load(&mut oracle)?;

    let readers = oracle.call(&["ACL", "CAT", "read"])?;
    let mut missing: Vec<String> = readers
        .items()
        .unwrap_or_default()
        .iter()
        .map(Value::text)
        .collect();
    missing.retain(|name| {
        let name = name.split('|').next().unwrap_or_default();
        let is_named = |request: &Request| request.words[0].eq_ignore_ascii_case(name.as_bytes());
        // Vector sets are a module, which `tests/server/types` compares.
        let is_exempt = name == "lolwut" || name.starts_with(['v', 'V']);
        !is_exempt && !catalog.requests.iter().any(is_named)
    });
    ensure!(missing.is_empty(), "requests.txt lacks {missing:?}");
    Ok(())
}

one_poller!(
    requests_have_the_same_effects_alone_in_transactions_and_in_scripts,
    bad_arguments_have_the_same_effects_whatever_the_keys_hold,
    repeated_swapped_and_combined_options_have_the_same_effects,
    every_command_that_reads_keys_has_a_request,
);
