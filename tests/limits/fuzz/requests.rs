//! Generates a request from the syntax of a command. The caller chooses the values of its arguments.

use anyhow::{Result, anyhow};
use dovetail_engine::command::Group;
use dovetail_engine::command::docs::arguments_of;
use dovetail_engine::command::docs::syntax::{Argument, Kind};
use dovetail_engine::command::table::Row;
use rand::RngExt;
use rand::rngs::SmallRng;

/// A request has at most about this many bytes for each element of a large collection.
const BYTES_PER_ELEMENT: usize = 100;

/// The name of a command, and its arguments.
pub(super) type Request = Vec<Vec<u8>>;

/// Chooses a value for an argument.
type ChooseValue<'c> = &'c dyn Fn(&Argument, &mut SmallRng) -> String;

/// How many arguments a request gets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    /// How often one of the arguments may be repeated.
    pub(super) many: usize,
    /// The probability that an optional argument is left out.
    pub(super) omission_chance: f64,
    /// Whether repetitions of an argument are equal.
    pub(super) is_monotonous: bool,
}

struct Generator<'g> {
    row: &'g Row,
    shape: Shape,
    choose_value: ChooseValue<'g>,
    rng: &'g mut SmallRng,
    args: Request,
    bytes: usize,
    /// Whether an argument may still be repeated many times.
    may_repeat: bool,
    /// How often the last list of keys has repeated its argument. Weights and ids must match that.
    keys: usize,
}

impl Generator<'_> {
    fn push(&mut self, text: String) {
        self.bytes += text.len();
        self.args.push(text.into_bytes());
    }

    fn once(&mut self, argument: &Argument) {
        match argument.kind {
            Kind::PureToken => {}
            Kind::Block => self.sequence(&argument.arguments),
            Kind::OneOf => {
                let index = self.rng.random_range(0..argument.arguments.len());
                self.argument(&argument.arguments[index]);
            }
            _ => {
                let text = (self.choose_value)(argument, self.rng);
                self.push(text);
            }
        }
    }

    fn repetitions(&mut self, argument: &Argument) -> usize {
        if !argument.repeats {
            return 1;
        }
        if self.keys > 0 && matches!(argument.name.as_str(), "weight" | "id") {
            return self.keys;
        }
        if self.may_repeat && self.rng.random_bool(0.7) {
            self.may_repeat = false;
            return self.shape.many;
        }
        self.rng.random_range(1..=2)
    }

    /// Adds an argument with its keyword, and returns how often it was repeated.
    fn argument(&mut self, argument: &Argument) -> usize {
        let wanted = self.repetitions(argument);
        let mut before = 0..0;
        let mut count = 0;
        while count < wanted && (count == 0 || self.bytes < self.shape.many * BYTES_PER_ELEMENT) {
            if let Some(token) = &argument.token
                && (count == 0 || argument.repeats_token)
            {
                self.push(token.clone());
            }
            if count > 0 && self.shape.is_monotonous {
                self.bytes += self.args[before.clone()]
                    .iter()
                    .map(Vec::len)
                    .sum::<usize>();
                self.args.extend_from_within(before.clone());
            } else {
                let start = self.args.len();
                self.once(argument);
                before = start..self.args.len();
            }
            count += 1;
        }
        if argument.kind == Kind::Key && argument.repeats {
            self.keys = count;
        }
        count
    }

    fn sequence(&mut self, arguments: &[Argument]) {
        // The position of an argument that says how often the next one is repeated.
        let mut counter: Option<usize> = None;
        for (index, argument) in arguments.iter().enumerate() {
            if argument.is_optional
                && counter.is_none()
                && self.rng.random_bool(self.shape.omission_chance)
            {
                continue;
            }
            let start = self.args.len();
            let count = self.argument(argument);
            if let Some(at) = counter.take() {
                // Search counts arguments, and the others count repetitions.
                let is_search = self.row.spec.group == Group::Search;
                let count = if is_search {
                    self.args.len() - start
                } else {
                    count
                };
                self.args[at] = count.to_string().into_bytes();
            }
            let is_counter = argument.name.starts_with("num")
                || matches!(argument.name.as_str(), "count" | "dimension");
            let has_list = arguments.get(index + 1).is_some_and(|next| next.repeats);
            counter = (is_counter && has_list).then(|| self.args.len() - 1);
        }
    }
}

/// Whether the name of the command begins with one of the prefixes in `DOVETAIL_COMMANDS`, or that variable is not set.
pub(super) fn is_selected(row: &Row) -> bool {
    let prefixes = std::env::var("DOVETAIL_COMMANDS").unwrap_or_default();
    prefixes
        .split(',')
        .any(|prefix| row.full_name.starts_with(prefix))
}

/// A request for the command in `row`.
pub(super) fn generate(
    row: &Row,
    shape: Shape,
    rng: &mut SmallRng,
    choose_value: ChooseValue<'_>,
) -> Result<Request> {
    let mut generator = Generator {
        row,
        shape,
        choose_value,
        args: row.full_name.split('|').map(Vec::from).collect(),
        bytes: 0,
        may_repeat: true,
        keys: 0,
        rng,
    };
    generator.sequence(&arguments_of(row.spec).map_err(|why| anyhow!("{}: {why}", row.full_name))?);
    Ok(generator.args)
}
