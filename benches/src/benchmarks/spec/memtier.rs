//! The arguments of memtier_benchmark, translated into a description of a load.
//!
//! Any option that is not known here is an error, because it may change what is measured.

use anyhow::{Context as _, Result, anyhow, bail, ensure};

/// Options that affect only the output of memtier_benchmark, its repetitions or its choice of a seed.
const FLAGS_WITHOUT_EFFECT: [&str; 2] = ["--hide-histogram", "--randomize"];
const OPTIONS_WITHOUT_EFFECT: [&str; 2] = ["--print-percentiles", "--run-count"];

/// Commands that leave the same data if they are sent again with the same keys.
const IDEMPOTENT: [&str; 8] = [
    "SET", "SETEX", "SETBIT", "HSET", "HMSET", "HSETEX", "SADD", "ZADD",
];

/// How the numbers of keys are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    Uniform,
    /// A normal distribution around the middle of the range, whose standard deviation is a sixth of the range.
    Gaussian,
    /// The key with the number k has a probability proportional to 1/k.
    Zipf,
    Sequential,
    /// Sequential. If the first command has this pattern, each connection has its own slice of the range.
    Parallel,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Command {
    /// The arguments, with the placeholders `__key__` and `__data__`.
    pub(super) args: Vec<Vec<u8>>,
    /// How often a connection sends it before it goes on to the next command.
    pub(super) ratio: u64,
    pub(super) pattern: Pattern,
}

/// The workload of one run of memtier_benchmark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) commands: Vec<Command>,
    pub(super) connections: u64,
    pub(super) pipeline: u64,
    /// The number of requests on each connection; `None` if the load runs for a time.
    pub(super) requests: Option<u64>,
    pub(super) key_prefix: String,
    /// The lowest and the highest number of a key.
    pub(super) keys: (u64, u64),
    /// The lowest and the highest size of a value.
    pub(super) sizes: (usize, usize),
    pub(super) has_random_data: bool,
    /// If false, all connections draw the same sequence of random keys.
    pub(super) has_distinct_seeds: bool,
    /// Whether each SCAN continues at the cursor that the previous one has returned.
    pub(super) follows_cursor: bool,
}

/// The options that become a part of the load only when all are known.
struct Rest {
    clients: u64,
    threads: u64,
    requests: Option<String>,
    is_timed: bool,
    ratio: Option<String>,
    patterns: Option<String>,
}

impl Load {
    /// Translates a command line. Options that it does not have get the defaults of memtier_benchmark.
    pub(super) fn parse(line: &str) -> Result<Self> {
        let mut load = Self {
            commands: Vec::new(),
            connections: 0,
            pipeline: 1,
            requests: None,
            key_prefix: "memtier-".to_owned(),
            keys: (0, 10_000_000),
            sizes: (32, 32),
            has_random_data: false,
            has_distinct_seeds: false,
            follows_cursor: false,
        };
        let mut rest = Rest {
            clients: 50,
            threads: 4,
            requests: None,
            is_timed: false,
            ratio: None,
            patterns: None,
        };

        let args = shlex::split(line).context("a quote in its arguments is not closed")?;
        let mut args = args.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            match arg {
                "-R" | "--random-data" => load.has_random_data = true,
                "--distinct-client-seed" => load.has_distinct_seeds = true,
                "--scan-incremental-iteration" => load.follows_cursor = true,
                _ if FLAGS_WITHOUT_EFFECT.contains(&arg) => {}
                _ if arg.starts_with('-') => {
                    let joined = arg.split_once('=');
                    let (name, value) =
                        joined.unwrap_or_else(|| (arg, args.next().unwrap_or_default()));
                    load.set_option(&mut rest, name, value)?;
                }
                _ => bail!("a word of its arguments belongs to no option: the quotes are wrong"),
            }
        }

        load.complete(&rest)?;
        Ok(load)
    }

    /// Applies an option with a value. Those that depend on other options are collected in `rest`.
    fn set_option(&mut self, rest: &mut Rest, name: &str, value: &str) -> Result<()> {
        let wrong = || anyhow!("the value '{value}' of {name} is not supported");
        let number = || value.parse::<u64>().map_err(|_| wrong());
        let count = || match value.parse::<u32>() {
            Ok(count @ 1..) => Ok(u64::from(count)),
            _ => Err(wrong()),
        };
        let size = |text: &str| text.parse::<usize>().map_err(|_| wrong());

        let last = self.commands.last_mut();
        match name {
            "-c" | "--clients" => rest.clients = count()?,
            "-t" | "--threads" => rest.threads = count()?,
            "-n" | "--requests" => rest.requests = Some(value.to_owned()),
            "--test-time" => rest.is_timed = true,
            "--ratio" => rest.ratio = Some(value.to_owned()),
            "--key-pattern" => rest.patterns = Some(value.to_owned()),
            "--pipeline" => self.pipeline = count()?,
            "--key-prefix" => value.clone_into(&mut self.key_prefix),
            "--key-minimum" => self.keys.0 = number()?,
            "--key-maximum" => self.keys.1 = number()?,
            "-d" | "--data-size" => self.sizes = (size(value)?, size(value)?),
            "--data-size-range" => {
                let (low, high) = value.split_once('-').ok_or_else(wrong)?;
                self.sizes = (size(low)?, size(high)?);
            }
            "--data-size-pattern" => ensure!(value == "R", wrong()),
            "--command" => self.commands.push(Command::parse(value)?),
            "--command-ratio" => last.ok_or_else(wrong)?.ratio = count()?,
            "--command-key-pattern" => last.ok_or_else(wrong)?.pattern = pattern(value)?,
            _ if OPTIONS_WITHOUT_EFFECT.contains(&name) => {}
            _ => bail!("the option {name} of memtier_benchmark is not supported"),
        }
        Ok(())
    }

    /// Derives the connections, commands and requests from `rest`, and checks the options.
    fn complete(&mut self, rest: &Rest) -> Result<()> {
        let (low, high) = self.keys;
        ensure!(low <= high, "its range of keys is empty");
        ensure!(self.sizes.0 <= self.sizes.1, "its range of sizes is empty");
        self.connections = rest.clients * rest.threads;
        ensure!(self.connections <= 100_000, "it has too many connections");

        if self.commands.is_empty() {
            self.commands = sets_and_gets(rest)?;
        } else {
            ensure!(
                rest.ratio.is_none() && rest.patterns.is_none(),
                "it combines --command with --ratio or --key-pattern"
            );
        }

        self.requests = match rest.requests.as_deref() {
            Some(_) if rest.is_timed => bail!("it combines --requests with --test-time"),
            Some("allkeys") if rest.patterns.as_deref() == Some("P:P") => {
                Some((high - low) / self.connections + 1)
            }
            // This leaves out the highest key.
            Some("allkeys") => Some((high - low).max(1)),
            Some(text) => Some(
                text.parse()
                    .ok()
                    .filter(|&count| count > 0)
                    .context("bad -n")?,
            ),
            None => (!rest.is_timed).then_some(10_000),
        };

        let is_skewed =
            |command: &Command| matches!(command.pattern, Pattern::Gaussian | Pattern::Zipf);
        ensure!(
            high < u64::from(u32::MAX) || !self.commands.iter().any(is_skewed),
            "its range of keys is too large for its distribution"
        );
        if self.follows_cursor {
            let is_plain = matches!(&self.commands[..], [one] if one.cursor_position().is_some() && !one.has_key());
            ensure!(
                is_plain && self.pipeline == 1,
                "--scan-incremental-iteration needs one SCAN command without placeholder and pipeline"
            );
        }
        Ok(())
    }

    /// The number of requests after which the sequence of commands repeats.
    pub(super) fn cycle(&self) -> u64 {
        self.commands.iter().map(|command| command.ratio).sum()
    }

    /// The lowest and the highest key of a connection.
    pub(super) fn keys_of(&self, connection: u64) -> (u64, u64) {
        let (low, high) = self.keys;
        if self.commands[0].pattern != Pattern::Parallel {
            return self.keys;
        }
        let start = |index: u64| low + (high - low + 1) * index / self.connections;
        let first = start(connection);
        (first, start(connection + 1).saturating_sub(1).max(first))
    }

    /// Whether all commands take their keys in order.
    pub(super) fn is_sequential(&self) -> bool {
        let is_in_order = |command: &Command| {
            command.has_key() && matches!(command.pattern, Pattern::Sequential | Pattern::Parallel)
        };
        self.commands.iter().all(is_in_order)
    }

    /// The number of requests after which a connection of a sequential load has used each of its keys.
    pub(super) fn one_pass(&self) -> u64 {
        let all = self.keys.1 - self.keys.0 + 1;
        self.cycle()
            * match self.commands[0].pattern {
                Pattern::Parallel => all.div_ceil(self.connections),
                _ => all,
            }
    }

    /// Turns the load into a preload: it has a number of requests, and ends when it would only write the same again.
    pub(super) fn into_preload(mut self) -> Result<Self> {
        let is_idempotent = |command: &Command| IDEMPOTENT.contains(&command.name().as_str());
        // Random values that are members or fields would be new in each pass.
        let adds_values =
            self.has_random_data && self.commands.iter().any(|command| command.name() != "SET");
        if self.is_sequential() && self.commands.iter().all(is_idempotent) && !adds_values {
            self.requests = Some(self.requests.unwrap_or(u64::MAX).min(self.one_pass()));
        }

        ensure!(
            self.requests.is_some(),
            "the data of its preload depend on the speed of the server"
        );
        // The order of the requests hardly matters for the data. Equal preloads can share them.
        self.pipeline = 1;
        Ok(self)
    }

    /// The shortest TTL that a command sets, in seconds.
    pub(super) fn shortest_ttl(&self) -> Option<f64> {
        let all = self.commands.iter().filter_map(Command::ttl);
        all.reduce(f64::min)
    }
}

impl Command {
    /// Parses the value of `--command`, and checks its placeholders.
    fn parse(text: &str) -> Result<Self> {
        let args = dovetail_resp::split_args::split(text.as_bytes());
        let args = args.map_err(|_| anyhow!("a quote in its command is not closed"))?;
        ensure!(!args.is_empty(), "its command is empty");

        ensure!(
            args.iter()
                .all(|arg| arg == b"__data__" || find(arg, b"__data__").is_none()),
            "__data__ is only a part of an argument"
        );
        let has_two_keys = |arg: &Vec<u8>| {
            find(arg, b"__key__").is_some_and(|at| find(&arg[at + 1..], b"__key__").is_some())
        };
        ensure!(
            !args.iter().any(has_two_keys),
            "an argument has __key__ more than once, which is not supported"
        );

        Ok(Self {
            args,
            ratio: 1,
            pattern: Pattern::Uniform,
        })
    }

    /// The name in capitals.
    pub(super) fn name(&self) -> String {
        String::from_utf8_lossy(&self.args[0]).to_ascii_uppercase()
    }

    fn has_key(&self) -> bool {
        self.args.iter().any(|arg| find(arg, b"__key__").is_some())
    }

    /// Which argument is the cursor, if the command is one of the SCAN family.
    pub(super) fn cursor_position(&self) -> Option<usize> {
        let position = match self.name().as_str() {
            "SCAN" => 1,
            "HSCAN" | "SSCAN" | "ZSCAN" => 2,
            _ => return None,
        };
        (position < self.args.len()).then_some(position)
    }

    /// The relative TTL that the command sets, in seconds.
    fn ttl(&self) -> Option<f64> {
        let after = |word: &[u8]| {
            let mut args = self.args.iter();
            Some(args.position(|arg| arg.eq_ignore_ascii_case(word))? + 1)
        };
        let (position, unit) = match self.name().as_str() {
            "SETEX" | "EXPIRE" | "HEXPIRE" => (2, 1.0),
            "PSETEX" | "PEXPIRE" | "HPEXPIRE" => (2, 1e-3),
            "SET" | "GETEX" | "HSETEX" | "HGETEX" => match after(b"EX") {
                Some(position) => (position, 1.0),
                None => (after(b"PX")?, 1e-3),
            },
            _ => return None,
        };
        let text = str::from_utf8(self.args.get(position)?).ok()?;
        Some(unit * text.parse::<f64>().ok()?)
    }
}

/// The position of the first `part` in `bytes`.
pub(super) fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

fn pattern(letter: &str) -> Result<Pattern> {
    Ok(match letter {
        "R" => Pattern::Uniform,
        "G" => Pattern::Gaussian,
        "Z" => Pattern::Zipf,
        "S" => Pattern::Sequential,
        "P" => Pattern::Parallel,
        _ => bail!("the key pattern '{letter}' is not supported"),
    })
}

/// The commands of a load without `--command`.
fn sets_and_gets(rest: &Rest) -> Result<Vec<Command>> {
    let ratios = rest.ratio.as_deref().unwrap_or("1:10").split_once(':');
    let patterns = rest.patterns.as_deref().unwrap_or("R:R").split_once(':');
    let (ratios, patterns) = ratios
        .zip(patterns)
        .context("--ratio and --key-pattern need the form SET:GET")?;

    let mut commands = Vec::new();
    for (text, ratio, letter) in [
        ("SET __key__ __data__", ratios.0, patterns.0),
        ("GET __key__", ratios.1, patterns.1),
    ] {
        commands.push(Command {
            ratio: ratio.parse::<u32>().context("--ratio")?.into(),
            pattern: pattern(letter)?,
            ..Command::parse(text)?
        });
    }

    commands.retain(|command| command.ratio > 0);
    ensure!(!commands.is_empty(), "its --ratio is 0:0");
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_options_have_the_defaults_of_memtier() {
        let load = Load::parse("").unwrap();
        let mix = Vec::from_iter(
            load.commands
                .iter()
                .map(|command| (command.name(), command.ratio)),
        );
        assert_eq!(mix, [("SET".to_owned(), 1), ("GET".to_owned(), 10)]);
        assert_eq!((load.connections, load.requests), (200, Some(10_000)));
        assert_eq!((load.keys, load.sizes), ((0, 10_000_000), (32, 32)));
    }

    #[test]
    fn options_that_could_change_the_load_are_refused() {
        for (line, reason) in [
            ("--rate-limiting=10", "--rate-limiting"),
            ("--protocol resp3", "--protocol"),
            ("--expiry-range=1-2", "--expiry-range"),
            ("--data-size-pattern S", "'S'"),
            ("--command 'GET a' b", "no option"),
            ("--command 'GET a' --ratio 1:1", "combines"),
            ("--command 'SET a x__data__'", "part of an argument"),
            ("--command 'GET a' --scan-incremental-iteration", "SCAN"),
            ("--command 'GET __key__:__key__'", "more than once"),
            ("--command-ratio 2", "--command-ratio"),
            ("-c 0", "-c"),
            ("--key-minimum 5 --key-maximum 4", "empty"),
        ] {
            let error = Load::parse(line).unwrap_err().to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }

    #[test]
    fn slices_of_parallel_connections_cover_the_range() {
        let line = "--key-pattern P:P --key-minimum 1 --key-maximum 10 -c 3 -t 1 -n allkeys";
        let load = Load::parse(line).unwrap();
        assert_eq!(
            [0, 1, 2].map(|index| load.keys_of(index)),
            [(1, 3), (4, 6), (7, 10)]
        );
        assert_eq!(load.requests, Some(4));
    }

    #[test]
    fn preload_stops_only_where_it_would_write_the_same_again() {
        let requests = |command: &str| {
            let keys = "--command-key-pattern P --key-minimum 1 --key-maximum 1000 -c 10 -t 1";
            let load = Load::parse(&format!("--command '{command}' {keys}")).unwrap();
            load.into_preload().unwrap().requests
        };
        assert_eq!(requests("SET __key__ v"), Some(100));
        assert_eq!(requests("LPUSH __key__ v"), Some(10_000));
    }

    #[test]
    fn shortest_ttl_is_found_in_any_command() {
        let line = "--command 'SET k v EX 5' --command 'HPEXPIRE k 500 FIELDS 1 f'";
        assert_eq!(Load::parse(line).unwrap().shortest_ttl(), Some(0.5));
        assert_eq!(Load::parse("").unwrap().shortest_ttl(), None);
    }
}
