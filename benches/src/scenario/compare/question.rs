//! What the user wants to compare, as words such as `poller=epoll,io_uring clients=1,16`.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};

use super::subjects::{Load, Own, SUBJECTS, Subject};
use crate::load::keys::KEY_BYTES;
use crate::server::variants;

/// The word that selects servers by the beginnings of their names.
pub(crate) const SERVER: &str = "server";
/// Short forms of directives.
const SHORT: &[(&str, &str)] = &[("snapshot", "snapshot-by"), ("threads", "io-threads")];

/// A word with its values.
pub(crate) type Word = (String, Vec<String>);

/// The values of the words that describe a load, by word.
pub(crate) type LoadWords = BTreeMap<String, String>;

/// A comparison that the user wants.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    /// What is measured.
    pub(crate) subject: &'static Subject,
    /// The words whose values are compared.
    pub(crate) rivals: Vec<Word>,
    /// The words of the load, also those that the user did not give.
    loads: Vec<(&'static Load, Vec<String>)>,
}

/// One run of the benchmark.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Part {
    /// The subcommand and its options.
    pub(crate) command: Vec<String>,
    /// The load, as far as all rows of the run have the same.
    pub(crate) load: LoadWords,
    /// The expected seconds for each system.
    pub(crate) seconds: f64,
}

impl Question {
    /// Parses the words.
    ///
    /// # Errors
    /// If a word is unknown; the error names those that fit to the others.
    pub(crate) fn parse(texts: &[String]) -> Result<Self> {
        let mut words: Vec<Word> = Vec::new();
        for text in texts {
            let Some((word, values)) = text.split_once('=') else {
                bail!(
                    "'{text}' is not of the form WORD=VALUE,VALUE, such as poller=epoll,io_uring"
                );
            };
            let values: Vec<String> = values.split(',').map(str::to_owned).collect();
            ensure!(
                values.iter().all(|value| !value.is_empty()),
                "'{text}' has an empty value"
            );
            ensure!(
                words.iter().all(|(known, _)| known != word),
                "'{word}' is given twice: separate its values with commas"
            );
            words.push((word.to_owned(), values));
        }
        let has = |word: &&str| words.iter().any(|(known, _)| known == word);
        let is_selected = |subject: &&Subject| {
            let mut groups = subject.selected_by.iter();
            groups.any(|group| group.iter().all(&has))
        };
        let subject = SUBJECTS.iter().find(is_selected);
        let Some(subject) = subject else {
            bail!("there is nothing to compare");
        };
        let mut question = Self {
            subject,
            rivals: Vec::new(),
            loads: Vec::new(),
        };
        for (word, values) in words {
            question.add(word, values)?;
        }
        question.fill_in();
        Ok(question)
    }

    fn add(&mut self, word: String, values: Vec<String>) -> Result<()> {
        let subject = self.subject;
        if let Some(load) = subject.loads.iter().find(|load| load.word == word) {
            self.loads.push((load, values));
            return Ok(());
        }
        let is_own = subject.own.iter().any(|own| own.word == word);
        let is_directive = word == SERVER || variants::is_known(directive(&word));
        let belongs = is_own || (subject.takes_directives && is_directive);
        if !belongs {
            let like = variants::similar(&word).filter(|_| subject.takes_directives);
            let hint = like.map_or_else(String::new, |other| format!(" Did you mean {other}?"));
            bail!(
                "'{word}' does not belong to '{}'.{hint} {}",
                subject.title,
                known_words(subject)
            );
        }
        self.rivals.push((word, values));
        Ok(())
    }

    /// Adds the words of the load that the user did not give, and sorts them as in the table.
    fn fill_in(&mut self) {
        let given = std::mem::take(&mut self.loads);
        let has = |word: &str| given.iter().any(|(load, _)| load.word == word);
        let writes = self
            .rivals
            .iter()
            .any(|(word, _)| word == variants::PERSISTENCE || word == variants::LINK);
        for load in self.subject.loads {
            let own = given.iter().find(|(known, _)| known.word == load.word);
            let mut replacing = self.subject.loads.iter();
            let is_replaced =
                replacing.any(|other| other.replaces == Some(load.word) && has(other.word));
            let usual = match load.word {
                // Only writes depend on persistence and links.
                "workload" if writes => Some("set"),
                _ => load.usual,
            };
            match (own, usual) {
                (Some((_, values)), _) => self.loads.push((load, values.clone())),
                (None, Some(usual)) if !is_replaced => {
                    self.loads.push((load, vec![usual.to_owned()]));
                }
                _ => {}
            }
        }
    }

    /// The beginnings of the names of the servers; `None` if the user did not choose.
    pub(crate) fn servers(&self) -> Option<Vec<String>> {
        let chosen = self.rivals.iter().find(|(word, _)| word == SERVER);
        match chosen {
            Some((_, names)) => Some(names.clone()),
            // A comparison of Dovetail's parts measures other servers only on request: they take most of the time.
            None => (!self.rivals.is_empty()).then(|| vec!["dovetail".to_owned()]),
        }
    }

    /// The directives whose values are compared, as `--with` takes them.
    pub(crate) fn directives(&self) -> Vec<String> {
        let own = |word: &str| self.subject.own.iter().any(|own| own.word == word);
        let others = self.rivals.iter();
        let others = others.filter(|(word, _)| word != SERVER && !own(word));
        let text = |(word, values): &Word| format!("{}={}", directive(word), values.join(","));
        others.map(text).collect()
    }

    /// The runs of the benchmark that measure all rows once. A run has several rows where the benchmark can
    /// measure them together.
    pub(crate) fn parts(&self) -> Vec<Part> {
        let mut loads: Vec<Vec<(&Load, Vec<String>)>> = vec![Vec::new()];
        for (load, values) in &self.loads {
            let choices: Vec<Vec<String>> = match load.takes_list {
                true => vec![values.clone()],
                false => values.iter().map(|value| vec![value.clone()]).collect(),
            };
            let with = |before: &Vec<(&'static Load, Vec<String>)>| {
                let add = |choice: &Vec<String>| {
                    let mut all = before.clone();
                    all.push((load, choice.clone()));
                    all
                };
                choices.iter().map(add).collect::<Vec<_>>()
            };
            loads = loads.iter().flat_map(with).collect();
        }
        loads.iter().map(|loads| self.part(loads)).collect()
    }

    fn part(&self, loads: &[(&'static Load, Vec<String>)]) -> Part {
        let mut command: Vec<String> = self
            .subject
            .command
            .split_whitespace()
            .map(str::to_owned)
            .collect();
        for Own {
            word,
            option,
            prefix,
        } in self.subject.own
        {
            if let Some((_, values)) = self.rivals.iter().find(|(known, _)| known == word) {
                let values: Vec<String> = values
                    .iter()
                    .map(|value| format!("{prefix}{value}"))
                    .collect();
                command.extend([(*option).to_owned(), values.join(",")]);
            }
        }
        for (load, values) in loads {
            let values: Vec<String> = values.iter().map(|value| expand(value)).collect();
            command.extend([load.option.to_owned(), values.join(",")]);
        }
        let single = loads.iter().filter(|(load, _)| !load.takes_list);
        Part {
            command,
            load: single
                .map(|(load, values)| (load.word.to_owned(), values.join(",")))
                .collect(),
            seconds: self.expected(loads),
        }
    }

    /// The expected seconds for each system: to fill it, and to measure all rows.
    fn expected(&self, loads: &[(&'static Load, Vec<String>)]) -> f64 {
        let value = |word: &str| {
            let found = loads.iter().find(|(load, _)| load.word == word);
            found.and_then(|(_, values)| number(values.first()?))
        };
        let rows = loads.iter().map(|(_, values)| values.len() as f64);
        let rows = rows.product::<f64>();
        let bytes_each = KEY_BYTES as f64 + value("bytes").unwrap_or(0.0);
        let keys = value("keys").or_else(|| Some(value("size")? / bytes_each));
        let fill = keys.unwrap_or(0.0) * (2e-6 + bytes_each / 1e8);
        let [each, row] = self.subject.seconds;
        each + fill + rows * (row + value("seconds").unwrap_or(0.0))
    }
}

/// The name of a directive that has a short form.
fn directive(word: &str) -> &str {
    let short = SHORT.iter().find(|(short, _)| *short == word);
    short.map_or(word, |(_, name)| name)
}

/// The words that fit to a subject, for messages.
fn known_words(subject: &Subject) -> String {
    let own = subject.own.iter().map(|own| own.word);
    let mut rivals: Vec<&str> = own.collect();
    if subject.takes_directives {
        rivals.extend([SERVER, "poller", variants::LINK, variants::PERSISTENCE]);
        rivals.extend(SHORT.iter().map(|(short, _)| *short));
    }
    let loads: Vec<&str> = subject.loads.iter().map(|load| load.word).collect();
    let directives = if subject.takes_directives {
        ", or any directive of Dovetail"
    } else {
        ""
    };
    format!(
        "It can compare {}{directives}. Its load has {}.",
        rivals.join(", "),
        loads.join(", ")
    )
}

/// The number in a text such as `16`, `0.5`, `5M` or `1G`. Units are powers of a thousand.
pub(crate) fn number(text: &str) -> Option<f64> {
    let (digits, factor) = match text.chars().last()? {
        'k' | 'K' => (&text[..text.len() - 1], 1e3),
        'm' | 'M' => (&text[..text.len() - 1], 1e6),
        'g' | 'G' => (&text[..text.len() - 1], 1e9),
        _ => (text, 1.0),
    };
    let is_number = digits.starts_with(|first: char| first.is_ascii_digit());
    let value = digits.parse::<f64>().ok().filter(|_| is_number)?;
    Some(value * factor)
}

/// Writes out the unit of a number. Other texts stay as they are.
fn expand(text: &str) -> String {
    match number(text) {
        Some(value) if !text.ends_with(|last: char| last.is_ascii_digit()) => format!("{value:.0}"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::subjects::About;
    use super::*;

    fn parse(text: &str) -> Result<Question> {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        Question::parse(&words)
    }

    fn commands(text: &str) -> Vec<String> {
        let parts = parse(text).unwrap().parts();
        parts.iter().map(|part| part.command.join(" ")).collect()
    }

    #[test]
    fn one_run_measures_all_rows_that_the_benchmark_can_combine() {
        let commands = commands("poller=epoll,io_uring workload=get,set clients=1,16");
        assert_eq!(commands.len(), 1);
        let part = "--workload get,set -c 1,16 -P 1 -d 16 --keys 1000000";
        assert!(commands[0].contains(part), "{commands:?}");
        let question = parse("poller=epoll,io_uring workload=get").unwrap();
        assert_eq!(question.directives(), ["poller=epoll,io_uring"]);
        assert_eq!(question.servers(), Some(vec!["dovetail".to_owned()]));
    }

    #[test]
    fn each_size_of_a_snapshot_is_a_run() {
        let question = parse("snapshot=fork,slices size=1G,2G rate=10k").unwrap();
        assert_eq!(question.directives(), ["snapshot-by=fork,slices"]);
        let parts = question.parts();
        let sizes: Vec<&str> = parts
            .iter()
            .map(|part| part.load["size"].as_str())
            .collect();
        assert_eq!(sizes, ["1G", "2G"]);
        let command = parts[1].command.join(" ");
        assert!(
            command.ends_with("--size 2000000000 -d 100 --rate 10000"),
            "{command}"
        );
        assert!(parts[1].seconds > parts[0].seconds);
    }

    #[test]
    fn words_select_what_is_measured() {
        for (text, subject, command) in [
            (
                "policy=lfu,s3fifo trace=zipf",
                "eviction",
                "--policy lfu,s3fifo --trace zipf",
            ),
            (
                "policy=lfu server=redis",
                "cache",
                "--maxmemory-policies allkeys-lfu",
            ),
            (
                "ack=async,quorum clients=1",
                "acknowledgement",
                "--mode async,quorum -c 1",
            ),
            ("persistence=none,aof-always", "requests", "--workload set"),
            ("link=none", "requests", "--workload set"),
            ("threads=1,2", "requests", "--workload get"),
            ("server=dovetail,redis", "requests", "wire"),
        ] {
            assert_eq!(parse(text).unwrap().subject.name, subject, "{text}");
            assert!(
                commands(text)[0].contains(command),
                "{text}: {:?}",
                commands(text)
            );
        }
    }

    #[test]
    fn errors_name_the_words_that_would_be_right() {
        for (text, part) in [
            ("epoll", "is not of the form"),
            ("poller=epoll,", "empty value"),
            ("poller=epoll poller=poll", "given twice"),
            (
                "pollers=epoll,poll",
                "persistence, snapshot, threads, or any directive",
            ),
            (
                "snapshot=fork clients=1",
                "Its load has size, keys, bytes, rate",
            ),
            ("policy=lru poller=epoll", "It can compare policy."),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn numbers_may_have_units() {
        assert_eq!(
            ["5M", "0.5", "1k", "web12"].map(expand),
            ["5000000", "0.5", "1000", "web12"]
        );
        assert_eq!(number("infinite"), None);
    }

    #[test]
    fn every_usual_load_belongs_to_a_valid_command() {
        use clap::Parser as _;
        for subject in SUBJECTS {
            let given: Vec<String> = subject.selected_by[0]
                .iter()
                .map(|word| match *word {
                    "policy" => "policy=lru".to_owned(),
                    "server" => "server=dovetail".to_owned(),
                    "ack" => "ack=quorum".to_owned(),
                    "snapshot" => "snapshot=fork".to_owned(),
                    other => panic!("no value for {other}"),
                })
                .collect();
            for part in Question::parse(&given).unwrap().parts() {
                let words = ["bench".to_owned()].into_iter().chain(part.command);
                let line = crate::args::CommandLine::try_parse_from(words);
                assert!(line.is_ok(), "{}: {}", subject.name, line.unwrap_err());
            }
            let mut loads = subject.loads.iter();
            let has_data = loads.any(|load| load.about == About::Data);
            assert!(has_data, "{}", subject.name);
        }
    }
}
