//! Fingerprints of what the results of a job depend on. A sweep is resumed only as far as they are unchanged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use super::Job;
use crate::args::CompareArgs;
use crate::load::{Client, Endpoint};
use crate::measure::Machine;
use crate::record::distinct;
use crate::round::Round;
use crate::server::variants::SERVER;
use crate::server::{OWN_CHECKSUM, System, checksum_of_file};
use crate::trace::Stamp;

impl Job {
    /// The inputs on which all rows depend.
    pub(super) fn common_inputs(
        &self,
        args: &CompareArgs,
        machine: &Machine,
    ) -> BTreeMap<String, String> {
        let benchmark = self.invocation.benchmark;
        // A simulation gives the same results on any machine, apart from its timings.
        let machine = (!benchmark.is_sweep).then(|| machine.facts());
        let options = (args.seed, args.cpu_server, args.cpu_client, &args.dir);
        let all = (benchmark.name, *OWN_CHECKSUM, machine, options);
        BTreeMap::from([("all".to_owned(), fingerprint(&all))])
    }
}

/// Tells the notebook the state of each server program, and of each file that a parameter names.
pub(super) fn note(round: &mut Round) {
    let servers = distinct(round.systems.iter().map(|system| system.server.clone()));
    for server in servers {
        let system = round.systems.iter().find(|system| system.server == server);
        let stamp = fingerprint(&system.map(programs_of));
        round.notebook.note_input(SERVER, &server, &stamp);
    }

    for (param, values) in round.params.clone() {
        for value in values {
            if let Some(stamp) = Stamp::of(Path::new(&value)) {
                round.note_file(&param, &value, stamp);
            }
        }
    }
}

/// The command of a server, with the checksum of each file in it. A remote server has its address and its version instead.
fn programs_of(system: &System) -> Vec<String> {
    if let Some(remote) = &system.remote {
        let describe = |endpoint: Endpoint| {
            let addresses = endpoint.nodes.iter().map(|node| node.addr.to_string());
            let version = Client::connect(&endpoint)
                .ok()
                .map(|mut client| client.product_version());
            addresses.chain(version).collect()
        };
        // The measurement reports a server that cannot be reached.
        return remote.endpoint().map(describe).unwrap_or_default();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let describe = |(index, word): (usize, &String)| {
        let folders = std::env::split_paths(&path).filter(|_| index == 0);
        let mut places = [PathBuf::new()]
            .into_iter()
            .chain(folders)
            .map(|folder| folder.join(word));
        let checksum = places
            .find(|place| place.is_file())
            .and_then(|file| checksum_of_file(&file).ok());
        checksum.map_or_else(|| word.clone(), |checksum| checksum.to_string())
    };
    system.command.iter().enumerate().map(describe).collect()
}

/// It reveals no path or address, because users share their results.
fn fingerprint(facts: &impl std::fmt::Debug) -> String {
    format!("{:016x}", xxh3_64(format!("{facts:?}").as_bytes()))
}
