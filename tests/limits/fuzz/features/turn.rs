//! The requests for one command in one round. They go on until each of its options has succeeded.

use super::coverage::{Coverage, Outcome};
use super::manner::Manner;
use super::servers::Servers;
use super::{Round, values};
use crate::data::{self, Sizes};
use crate::requests::Request;
use anyhow::{Context, Result, anyhow};
use dovetail_engine::command::keys::keys_of;
use dovetail_engine::command::table::Row;
use dovetail_engine::command::{Flags, Group};
use dovetail_engine::resp::OwnedArgs;
use dovetail_tests::Client;
use dovetail_tests::dataset::library;
use dovetail_tests::setup::is_long;
use dovetail_tests::value::shown;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

/// The fewest requests for a command.
const ATTEMPTS_MIN: usize = 4;
/// The same in a long run, for a command that has keys or writes.
const ATTEMPTS_MIN_LONG: usize = 90;
/// After so many requests, a turn gives up on the options that have not succeeded.
const ATTEMPTS_MAX: usize = 120;
/// After so many requests, a turn gets new keys, because it may have emptied the old ones.
const ATTEMPTS_PER_LOAD: usize = 30;
/// How many requests are generated to find one with an option that has not succeeded yet.
const CANDIDATES: usize = 4;

const SMALL: Sizes = Sizes {
    many: 20,
    long: 1200,
};
/// With these sizes, tiering divides collections into pages.
const LARGE: Sizes = Sizes {
    many: 600,
    long: 20_000,
};

pub(super) struct Turn<'t> {
    round: &'t Round<'t>,
    row: &'t Row,
    servers: &'t mut Servers,
    client: Client,
    rng: SmallRng,
    coverage: Coverage,
    /// The hash tag at the end of the present keys, such as `{lpush:30}`.
    tag: String,
    /// The requests that have succeeded with the present keys, for the report of a failure.
    history: Vec<String>,
}

impl<'t> Turn<'t> {
    pub(super) fn new(
        round: &'t Round<'t>,
        row: &'t Row,
        servers: &'t mut Servers,
    ) -> Result<Self> {
        Ok(Self {
            round,
            row,
            client: servers.primary.client()?,
            servers,
            rng: round.rng_for(row),
            coverage: Coverage::of(row)?,
            tag: String::new(),
            history: Vec::new(),
        })
    }

    pub(super) fn run(mut self) -> Result<Coverage> {
        let neighbours = self.neighbours();
        let lacks_cluster = self.row.spec.group == Group::Cluster && !self.round.features.cluster;
        let (attempts_min, neighbour_chance) = if is_long() && uses_data(self.row) {
            (ATTEMPTS_MIN_LONG, 0.7)
        } else {
            (ATTEMPTS_MIN, 0.1)
        };

        for attempt in 0..ATTEMPTS_MAX {
            if attempt >= attempts_min && (lacks_cluster || self.coverage.is_complete()) {
                break;
            }
            if attempt % ATTEMPTS_PER_LOAD == 0 {
                self.tag = format!("{{{}:{attempt}}}", self.row.full_name);
                self.load().context("loading the data")?;
            }

            self.send_random(self.row)?;
            if self.rng.random_bool(neighbour_chance)
                && let Some(neighbour) = neighbours.choose(&mut self.rng)
            {
                self.send_random(neighbour)?;
            }
        }

        let whole = self.generate(self.row)?;
        for len in 1..whole.len() {
            self.send(self.row, &whole[..len], Manner::CACHING)?;
        }
        Ok(self.coverage)
    }

    /// The commands that run in between, to bring the keys into other states: those for the same type, and those for any key.
    fn neighbours(&self) -> Vec<&'t Row> {
        if !uses_data(self.row) || matches!(self.row.spec.group, Group::Server | Group::Cluster) {
            return Vec::new();
        }
        let is_neighbour = |row: &&Row| {
            let changes_any_key =
                row.spec.group == Group::Generic && row.flags.intersects(Flags::WRITE);
            changes_any_key || row.spec.group == self.row.spec.group && uses_data(row)
        };
        self.round
            .table
            .rows()
            .map(|(_, row)| row)
            .filter(is_neighbour)
            .collect()
    }

    /// Creates the keys with the present tag, and resets the indexes or functions that the command works on.
    fn load(&mut self) -> Result<()> {
        let group = self.row.spec.group;
        let client = &mut self.servers.to_primary;
        if group == Group::Search {
            for index in client.say("FT._LIST")?.elements() {
                client.call(&["FT.DROPINDEX", &index.text(), "DD"])?;
            }
        }
        if group == Group::Scripting {
            client.call(&["FUNCTION", "LOAD", "REPLACE", &library("one")])?;
        }

        let large_chance = if is_long() { 0.1 } else { 0.02 };
        let sizes = if self.rng.random_bool(large_chance) {
            LARGE
        } else {
            SMALL
        };
        let mut writes = data::writes(group, sizes);
        writes.extend(values::more_data(group));
        for write in &mut writes {
            self.tag_keys(write)?;
        }

        self.history = vec![format!("the data for {group:?}, with {sizes:?}")];
        data::send(&mut self.servers.to_primary, &writes)
    }

    fn tag_keys(&self, request: &mut [String]) -> Result<()> {
        let argv: Vec<_> = request.iter().map(String::as_bytes).collect();
        let owned = OwnedArgs::from_argv(&argv);
        let table = self.round.table;
        let command = table
            .resolve(&owned.args())
            .ok()
            .context("an unknown command")?;
        for key in keys_of(table.row(command).spec, &owned.args()).unwrap_or_default() {
            request[key.index].push_str(&self.tag);
        }
        Ok(())
    }

    fn generate(&mut self, row: &Row) -> Result<Request> {
        let mut request = values::plausible_request(row, &self.tag, &mut self.rng)?;
        for _ in 1..CANDIDATES {
            if self.coverage.is_complete() || self.coverage.lacks_keyword_of(&request) {
                break;
            }
            request = values::plausible_request(row, &self.tag, &mut self.rng)?;
        }

        if let Some(port) = request.iter_mut().find(|arg| *arg == b"TARGET-PORT") {
            *port = self.servers.target.port().to_string().into_bytes();
        }
        values::resolve(request, &mut self.servers.to_primary)
    }

    fn send_random(&mut self, row: &Row) -> Result<()> {
        let mut request = self.generate(row)?;
        if self.rng.random_bool(0.05) {
            request.truncate(self.rng.random_range(1..=request.len()));
        }
        let manner = Manner::random(&mut self.rng);
        self.send(row, &request, manner)
    }

    fn send(&mut self, row: &Row, request: &[Vec<u8>], manner: Manner) -> Result<()> {
        let line = format!("{} ({manner})", shown(request));
        match self.send_and_compare(row, request, manner) {
            Ok(Outcome::Refused) => {}
            Ok(Outcome::Accepted | Outcome::Propagated) => self.history.push(line),
            Err(error) => {
                return Err(anyhow!(
                    "{line}: {error:#}\nIt came after:\n  {}",
                    self.history.join("\n  ")
                ));
            }
        }
        Ok(())
    }

    fn send_and_compare(
        &mut self,
        row: &Row,
        request: &[Vec<u8>],
        manner: Manner,
    ) -> Result<Outcome> {
        let offset = self.servers.offset()?;
        let error = manner.send(&mut self.client, request)?;
        let has_propagated = self.servers.offset()? > offset;

        // Compare at once, because the next write may hide a difference. A write that fails can cause one too.
        if has_propagated || row.flags.intersects(Flags::WRITE) {
            let mut keys = request.to_vec();
            keys.retain(|arg| arg.ends_with(self.tag.as_bytes()));
            self.servers.compare_replica(&keys)?;
        }

        let outcome = match error {
            Some(_) => Outcome::Refused,
            None if has_propagated => Outcome::Propagated,
            None => Outcome::Accepted,
        };
        self.coverage
            .record(row, request, manner, outcome, error.as_deref());
        Ok(outcome)
    }
}

fn uses_data(row: &Row) -> bool {
    !row.spec.keys.is_empty()
        || row.flags.intersects(Flags::WRITE)
        || matches!(row.spec.group, Group::Search | Group::TimeSeries)
}
