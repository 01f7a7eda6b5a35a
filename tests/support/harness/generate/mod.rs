//! Generates random commands over several connections from a seed.
//!
//! Shape: every command family has a table of templates. Templates are chosen by weight and filled from a
//! small vocabulary; one command in ten is made invalid on purpose. All commands are generated before the
//! first one is sent, so that a failing run can be reduced.

mod arrays;
mod bitmaps;
mod conditions;
mod documents;
mod functions;
mod hashes;
mod hyperloglogs;
mod json_queries;
mod lists;
mod members;
mod mixed;
mod modules;
mod newer;
mod places;
mod producers;
mod rows;
mod scripts;
mod series;
mod sets;
mod sketches;
mod sorted_sets;
mod sorting;
mod streams;
mod template;
mod vectors;
mod vocabulary;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

pub use json_queries::json_queries;
pub use modules::{MODULE_TAG, RELAY};
pub use rows::Family;
use rows::{Placement, Row};
use template::Template;

/// All rows, one table per file.
const TABLES: &[&[Row]] = &[
    rows::ROWS,
    bitmaps::ROWS,
    conditions::ROWS,
    functions::ROWS,
    lists::ROWS,
    hashes::ROWS,
    hyperloglogs::ROWS,
    sets::ROWS,
    sorted_sets::ROWS,
    sorting::ROWS,
    streams::ROWS,
    newer::ROWS,
    places::ROWS,
    producers::ROWS,
    arrays::ROWS,
    mixed::ROWS,
    documents::ROWS,
    sketches::ROWS,
    series::ROWS,
    vectors::ROWS,
    modules::ROWS,
];

/// The commands that iterate over a collection.
const SCANNED: &[(Family, &str)] = &[
    (Family::Hashes, "HSCAN {h}"),
    (Family::Sets, "SSCAN {s}"),
    (Family::SortedSets, "ZSCAN {z}"),
];

/// The words of a command.
pub type Command = Vec<Vec<u8>>;

/// A step that both servers run. The next step begins when all replies have arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Commands that are sent at once over one connection.
    Send {
        /// The connection's number.
        conn: usize,
        /// The commands, in order.
        commands: Vec<Command>,
    },
    /// A complete iteration with SCAN, HSCAN, SSCAN or ZSCAN.
    Scan {
        /// The connection's number.
        conn: usize,
        /// The words before the cursor.
        head: Command,
        /// The words after the cursor.
        options: Vec<Vec<u8>>,
    },
    /// Reads everything that was pushed to this connection.
    Drain {
        /// The connection's number.
        conn: usize,
    },
}

/// What to generate.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed. The same plan always gives the same steps.
    pub seed: u64,
    /// The command families to use.
    pub families: Vec<Family>,
    /// The approximate number of commands.
    pub commands: usize,
    /// The number of connections that send commands. Those with odd numbers use RESP3.
    pub senders: usize,
    /// The number of connections that subscribe to channels.
    pub listeners: usize,
}

impl Plan {
    /// Generates the steps.
    #[must_use]
    pub fn stream(&self) -> Vec<Step> {
        let mut generator = Generator::new(self);
        let mut steps = generator.opening();
        while generator.made < self.commands {
            generator.step(&mut steps);
        }
        generator.closing(&mut steps);
        steps
    }

    /// Generates only the commands of the steps, for a test that sends them all over one connection.
    #[must_use]
    pub fn commands(&self) -> Vec<Command> {
        let sent = self.stream().into_iter().flat_map(|step| match step {
            Step::Send { commands, .. } => commands,
            Step::Scan { .. } | Step::Drain { .. } => Vec::new(),
        });
        sent.collect()
    }
}

struct Generator<'a> {
    plan: &'a Plan,
    rng: SmallRng,
    rows: Vec<(u32, Placement, Template)>,
    listening: Vec<Template>,
    total: u32,
    in_multi: Vec<bool>,
    made: usize,
}

impl<'a> Generator<'a> {
    fn new(plan: &'a Plan) -> Self {
        let placement = |row: &Row| match row.placement {
            Placement::Valid if plan.families.contains(&Family::BadArguments) => {
                Placement::Anywhere
            }
            placement => placement,
        };
        let rows: Vec<(u32, Placement, Template)> = TABLES
            .iter()
            .copied()
            .flatten()
            .filter(|row| plan.families.contains(&row.family))
            .map(|row| (row.weight, placement(row), Template::parse(row.template)))
            .collect();
        let total = rows.iter().map(|(weight, ..)| weight).sum();
        Self {
            plan,
            rng: SmallRng::seed_from_u64(plan.seed),
            rows,
            listening: rows::LISTENING
                .iter()
                .map(|text| Template::parse(text))
                .collect(),
            total,
            in_multi: vec![false; plan.senders],
            made: 0,
        }
    }

    fn opening(&self) -> Vec<Step> {
        (0..self.plan.senders + self.plan.listeners)
            .filter(|conn| conn % 2 == 1)
            .map(|conn| Step::Send {
                conn,
                commands: vec![words("HELLO 3")],
            })
            .collect()
    }

    fn closing(&self, steps: &mut Vec<Step>) {
        for conn in 0..self.plan.senders {
            let commands = vec![words("RESET")];
            steps.push(Step::Send { conn, commands });
        }
        self.drain(steps);
    }

    fn step(&mut self, steps: &mut Vec<Step>) {
        if self.plan.listeners > 0 && self.rng.random_bool(0.25) {
            self.listen(steps);
            return;
        }
        let conn = self.rng.random_range(0..self.plan.senders);
        if self.in_multi[conn] {
            self.inside_multi(conn, steps);
        } else if self.has(Family::Transactions) && self.rng.random_bool(0.08) {
            self.begin_multi(conn, steps);
        } else if self.rng.random_bool(0.02)
            && let Some(head) = self.scanned()
        {
            let options = self.scan_options(&head);
            let step = Step::Scan {
                conn,
                head,
                options,
            };
            steps.push(step);
            self.made += 1;
        } else {
            let commands = self.batch(Placement::Separate);
            self.send(conn, commands, steps);
        }
        if self.rng.random_bool(0.2) {
            self.drain(steps);
        }
    }

    fn has(&self, family: Family) -> bool {
        self.plan.families.contains(&family)
    }

    fn send(&mut self, conn: usize, commands: Vec<Command>, steps: &mut Vec<Step>) {
        self.made += commands.len();
        steps.push(Step::Send { conn, commands });
    }

    fn drain(&self, steps: &mut Vec<Step>) {
        for conn in self.plan.senders..self.plan.senders + self.plan.listeners {
            steps.push(Step::Drain { conn });
        }
    }

    fn listen(&mut self, steps: &mut Vec<Step>) {
        let conn = self.plan.senders + self.rng.random_range(0..self.plan.listeners);
        let which = self.rng.random_range(0..self.listening.len());
        let commands = self.listening[which].expand(&mut self.rng);
        self.made += commands.len();
        steps.push(Step::Send { conn, commands });
    }

    fn begin_multi(&mut self, conn: usize, steps: &mut Vec<Step>) {
        let mut commands = Vec::new();
        if self.rng.random_bool(0.5) {
            commands.extend(Template::parse("WATCH <{k}>").expand(&mut self.rng));
        }
        commands.push(words("MULTI"));
        self.in_multi[conn] = true;
        self.send(conn, commands, steps);
    }

    fn inside_multi(&mut self, conn: usize, steps: &mut Vec<Step>) {
        let mut commands = self.batch(Placement::Valid);
        let end = match self.rng.random_range(0..10) {
            0..=3 => Some("EXEC"),
            4 => Some("DISCARD"),
            5 => Some("RESET"),
            _ => None,
        };
        if let Some(end) = end {
            commands.push(words(end));
            self.in_multi[conn] = false;
        }
        self.send(conn, commands, steps);
    }

    /// Generates commands to send at once. `allowed` excludes templates that must not be used here.
    fn batch(&mut self, allowed: Placement) -> Vec<Command> {
        let count = match self.rng.random_range(0..10) {
            0..=4 => 1,
            5..=8 => self.rng.random_range(2..8),
            _ => self.rng.random_range(8..40),
        };
        let mut commands = Vec::new();
        for _ in 0..count {
            let at = self.row(allowed);
            let placement = self.rows[at].1;
            let mut group = self.rows[at].2.expand(&mut self.rng);
            for command in &mut group {
                self.vary(command, placement);
                avoid_intended_differences(command);
            }
            commands.append(&mut group);
        }
        commands
    }

    fn row(&mut self, allowed: Placement) -> usize {
        loop {
            let mut ticket = self.rng.random_range(0..self.total);
            for (at, (weight, placement, _)) in self.rows.iter().enumerate() {
                if ticket < *weight {
                    if *placement <= allowed {
                        return at;
                    }
                    break;
                }
                ticket -= weight;
            }
        }
    }

    /// Sometimes changes the case of the name, and makes one in ten commands invalid if its template allows
    /// it.
    fn vary(&mut self, command: &mut Command, placement: Placement) {
        if self.rng.random_bool(0.2) {
            command[0].make_ascii_lowercase();
        }
        if placement != Placement::Anywhere || !self.rng.random_bool(0.1) {
            return;
        }
        let at = self.rng.random_range(1..=command.len());
        match self.rng.random_range(0..4) {
            0 if at < command.len() => {
                command.remove(at);
            }
            1 if at < command.len() => command[at] = vocabulary::junk(&mut self.rng),
            2 if at < command.len() => {
                let repeated = command[at].clone();
                command.insert(at, repeated);
            }
            _ => command.insert(at, vocabulary::junk(&mut self.rng)),
        }
    }

    /// Chooses a command for a complete iteration among the families in use.
    fn scanned(&mut self) -> Option<Command> {
        let mut heads: Vec<&str> = SCANNED
            .iter()
            .filter(|(family, _)| self.has(*family))
            .map(|(_, head)| *head)
            .collect();
        if self.has(Family::Keys) {
            heads.push("SCAN");
        }
        let head = Template::parse(heads.choose(&mut self.rng)?);
        Some(head.expand(&mut self.rng).remove(0))
    }

    fn scan_options(&mut self, head: &Command) -> Vec<Vec<u8>> {
        let template = Template::parse(match head.len() {
            1 => "[MATCH {pattern}] [COUNT (1|2|10|1000)] [TYPE {type}]",
            _ => "[MATCH ({pattern}|e*|*1*)] [COUNT (1|2|10|1000)]",
        });
        template.expand(&mut self.rng).remove(0)
    }
}

/// Changes the requests after which Dovetail and the oracle have other events or data, on purpose.
fn avoid_intended_differences(command: &mut Command) {
    const LAST_ID: &[u8] = b"18446744073709551615-18446744073709551615";

    // A start without an end is an error only in the oracle.
    if command.len() == 3 && command[0].eq_ignore_ascii_case(b"BITCOUNT") {
        command.push(b"-1".to_vec());
    }

    // The oracle quotes this argument in its error as it is, which breaks the framing of the reply.
    if command.len() > 2 && command[1].eq_ignore_ascii_case(b"LIST") {
        for word in command.iter_mut().filter(|word| *word == b"\r\n") {
            *word = b"junk".to_vec();
        }
    }

    // The oracle takes the last possible id for `>`.
    if command[0].eq_ignore_ascii_case(b"XREADGROUP") {
        for id in command.iter_mut().filter(|word| *word == LAST_ID) {
            *id = b">".to_vec();
        }
    }
}

/// Splits a command at single spaces.
#[must_use]
pub fn words(text: &str) -> Command {
    text.split(' ')
        .map(|word| word.as_bytes().to_vec())
        .collect()
}
