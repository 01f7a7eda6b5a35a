//! Turns the command line into questions. A question is a subject (a kind of benchmark) with all its words
//! (parameters such as `clients=16`).
//!
//! A plan is a list of subjects with words. The user's words override those of the plan.

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use crate::benchmarks::BENCHMARKS;
use crate::parameters::{Role, Word, Words, parse_words, values_of};
use crate::round::Subject;
use crate::server::variants::{self, SERVER};

/// The default plan: the most important results of all benchmarks. It runs if the user gives no parameters.
pub(crate) const REPORT: &str = "report";

/// The plans besides `report`. Each has a name, and a command for each of its sections.
#[rustfmt::skip]
pub(crate) const PLANS: &[(&str, &[&str])] = &[
    ("wire", &["requests workload=ping,get,set,mixed80:20 pipeline=1,16,64 seconds=1 poller=all null=yes syscalls=yes"]),
    ("persist", &["writes", "snapshots bytes=16 quiet=yes cores=apart", "restart", "codec"]),
    ("expiry", &["expiry expiry-cycle=ordered,sampled"]),
    ("policy", &["eviction trace=web12,orm-busy,zipf,scan,shift cache=0.1,0.3,1,3,10,30"]),
    ("replica", &["sync", "steady", "cuts", "acknowledgement clients=1,50 seconds=1", "loss", "failover"]),
    ("tiering", &["tiering cold=none,log server=dovetail"]),
    ("tiering-10g", &["tiering cold=none,log server=dovetail keys=10M maxmemory=1073741824 seconds=2 passes=5 \
        part=fill,hot,cold,copy,snapshot,restart,replace"]),
    ("tiering-hour", &["tiering cold=log server=dovetail keys=10M maxmemory=1073741824 part=soak duration=3600"]),
    ("search-1m", &["search keys=1M part=create,walk"]),
    ("types", &[
        "requests pipeline=16 seconds=0.3 workload=json-get,json-set,json-get-nested,json-set-nested,json-resize,\
            json-get-whole,json-set-whole,json-get-nested-whole,json-set-nested-whole,bf-add,bf-exists,ts-add,ts-range1000",
        "memory shape=json-tiny,json-flat,json-nested,json-ints1000,json-floats1000",
        "document",
    ]),
];

/// Chooses the benchmark if the user names none. Each row has parameter names and a benchmark; the first row wins
/// whose parameters are all on the command line.
const SELECTED_BY: &[(&[&str], &str)] = &[
    (&["cold"], "tiering"),
    (&["index"], "indexes"),
    (&["policy", SERVER], "cache"),
    (&["live"], "cache"),
    (&["policy"], "eviction"),
    (&["trace"], "eviction"),
    (&["traces"], "eviction"),
    (&["cache"], "eviction"),
    (&["snapshot"], "snapshots"),
    (&["snapshot-method"], "snapshots"),
    (&["size"], "snapshots"),
    (&["ack"], "acknowledgement"),
    // Persistence and links affect only writes, so measure SET.
    (&["persistence"], "requests workload=set"),
    (&["link"], "requests workload=set"),
];

/// A section of a plan. A missing name, title or text is taken from its subject.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    pub(crate) name: Option<String>,
    pub(crate) title: Option<String>,
    pub(crate) text: Option<String>,
    /// The name of the benchmark and its parameters, as on the command line.
    command: String,
    /// The expected time of a round for each server, in seconds.
    pub(crate) seconds: Option<f64>,
}

/// One benchmark to run, with all its parameters.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) entry: Entry,
    pub(crate) subject: &'static Subject,
    /// The parameters that the plan or the user has given.
    pub(crate) given: Words,
    /// The given parameters, plus the default values of all others.
    pub(crate) words: Words,
}

/// Returns the sections of the built-in plan `name`. Any other name gives one section, for that benchmark.
pub(crate) fn named(name: &str) -> Result<Vec<Entry>> {
    if name == REPORT {
        let text = include_str!("../../suites/report.json");
        return Ok(serde_json::from_str(text)?);
    }
    Ok(match PLANS.iter().find(|(known, _)| *known == name) {
        Some((_, commands)) => commands.iter().copied().map(entry).collect(),
        None => vec![entry(name)],
    })
}

/// Chooses the benchmark from the parameters, for a command line that names no subject or plan.
pub(crate) fn selected_by(words: &Words) -> Entry {
    let has = |word: &&str| !values_of(words, word).is_empty();
    let row = SELECTED_BY.iter().find(|(group, _)| group.iter().all(has));
    let command = row.map_or("requests", |(_, command)| command);
    // If the user compares Dovetail's own variants, leave out other servers by default: they take most of the time.
    let is_part = |word: &str| word == "ack" || variants::is_known(word);
    let compares_parts = words.iter().any(|(word, _)| is_part(word));
    if compares_parts && !["eviction", "cache"].contains(&command) {
        entry(&format!("{command} {SERVER}=dovetail"))
    } else {
        entry(command)
    }
}

fn entry(command: &str) -> Entry {
    Entry {
        command: command.to_owned(),
        ..Entry::default()
    }
}

/// The benchmarks to run for the entries of a plan. Each gets those of the user's parameters that it accepts.
pub(crate) fn questions(entries: Vec<Entry>, words: &Words) -> Result<Vec<Question>> {
    let questions = entries.into_iter().map(|entry| Question::new(entry, words));
    let questions = questions.collect::<Result<Vec<_>>>()?;
    let first = questions.first().context("the plan is empty")?;
    for (word, _) in words {
        let is_understood = questions.iter().any(|one| understands(one.subject, word));
        ensure!(is_understood, unknown_word(first.subject, word));
    }
    Ok(questions)
}

impl Question {
    fn new(entry: Entry, of_user: &Words) -> Result<Self> {
        let mut texts = entry.command.split_whitespace();
        let subject = subject(texts.next().unwrap_or_default())?;
        let mut given = parse_words(texts)?;
        if let Some((word, _)) = given.iter().find(|(word, _)| !understands(subject, word)) {
            bail!(unknown_word(subject, word));
        }
        let is_replaced = |name: &str, by: &Words| {
            by.iter().any(|(word, _)| {
                word == name || own_word(subject, word).is_some_and(|own| own.replaces == name)
            })
        };
        given.retain(|(word, _)| !is_replaced(word, of_user));
        let understood = |(word, _): &&(String, _)| understands(subject, word);
        given.extend(of_user.iter().filter(understood).cloned());
        let mut words = given.clone();
        let own = subject.words.iter();
        let missing = own.filter(|word| !is_replaced(word.name, &given));
        words.extend(missing.map(|word| (word.name.to_owned(), word.usual_values())));
        for (word, values) in &mut words {
            if let Some(own) = own_word(subject, word) {
                *values = own.checked(values)?;
            }
        }
        Ok(Self {
            entry,
            subject,
            given,
            words,
        })
    }

    pub(crate) fn section_name(&self) -> String {
        let name = self.entry.name.as_deref();
        name.unwrap_or(self.subject.name).to_owned()
    }

    /// The given parameters that choose or configure servers: those that the benchmark itself does not define.
    pub(crate) fn server_words(&self) -> Words {
        let mut words = self.given.clone();
        words.retain(|(word, _)| own_word(self.subject, word).is_none());
        words
    }

    /// The given parameters that list what is compared, such as `poller=epoll,io_uring`.
    pub(crate) fn rival_words(&self) -> Words {
        let mut words = self.given.clone();
        let is_list = |own: &Word| own.role == Role::List;
        words.retain(|(word, _)| own_word(self.subject, word).is_none_or(is_list));
        words
    }
}

pub(crate) fn subject(name: &str) -> Result<&'static Subject> {
    BENCHMARKS.iter().copied().find(|one| one.name == name).with_context(|| {
        format!("'{name}' is not of the form WORD=VALUE,VALUE, and no subject or plan: see `dovetail-bench list`")
    })
}

/// Keeps only the sections with these names. Keeps all sections if `names` is empty.
pub(crate) fn keep_named(questions: &mut Vec<Question>, names: &[String]) -> Result<()> {
    let known: Vec<String> = questions.iter().map(Question::section_name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        bail!("unknown section '{name}'; known are {}", known.join(", "));
    }
    questions.retain(|question| names.is_empty() || names.contains(&question.section_name()));
    Ok(())
}

fn own_word(subject: &Subject, name: &str) -> Option<&'static Word> {
    subject.words.iter().find(|word| word.name == name)
}

fn understands(subject: &Subject, word: &str) -> bool {
    own_word(subject, word).is_some() || (subject.has_servers && variants::is_known(word))
}

/// The error message for a parameter that the subject does not accept. It lists the valid ones.
fn unknown_word(subject: &Subject, word: &str) -> String {
    let own: Vec<&str> = subject.words.iter().map(|word| word.name).collect();
    let title = subject.title;
    let own = own.join(", ");
    let mut text = format!("'{word}' does not belong to '{title}'. Its words are {own}.");
    if subject.has_servers {
        text += &format!(" {}", variants::help());
        text.extend(variants::similar(word).map(|other| format!(" Did you mean {other}?")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::texts_of;

    /// The subject and the given words of each question.
    fn asked(plan: &str, text: &str) -> Result<Vec<String>> {
        let words = parse_words(text.split_whitespace())?;
        let entries = if plan.is_empty() {
            vec![selected_by(&words)]
        } else {
            named(plan)?
        };
        let line =
            |one: &Question| format!("{} {}", one.subject.name, texts_of(&one.given).join(" "));
        Ok(questions(entries, &words)?.iter().map(line).collect())
    }

    #[test]
    fn every_plan_and_every_subject_is_valid() {
        let plans = PLANS.iter().map(|(name, _)| *name).chain([REPORT]);
        for name in plans.chain(BENCHMARKS.iter().map(|subject| subject.name)) {
            asked(name, "").expect(name);
        }
    }

    #[test]
    fn words_select_what_is_measured() {
        for (text, begin) in [
            ("policy=lfu,s3fifo trace=zipf", "eviction"),
            ("policy=lfu server=redis", "cache"),
            (
                "ack=async,quorum clients=1",
                "acknowledgement server=dovetail",
            ),
            (
                "snapshot=fork,slices size=1G,2G",
                "snapshots server=dovetail",
            ),
            ("cold=none,log part=hot", "tiering server=dovetail"),
            ("index=flat,hnsw", "indexes"),
            ("link=none", "requests workload=set server=dovetail"),
            ("threads=1,2", "requests server=dovetail"),
            ("server=dovetail,redis", "requests"),
            ("clients=1", "requests"),
        ] {
            assert_eq!(asked("", text).unwrap(), [format!("{begin} {text}")]);
        }
    }

    #[test]
    fn words_of_the_user_replace_those_of_a_plan_where_they_fit() {
        assert_eq!(
            asked("policy", "traces=x cache=1").unwrap(),
            ["eviction traces=x cache=1"]
        );
        let persist = asked("persist", "bytes=9 source=aof").unwrap();
        assert_eq!(persist[2..], ["restart bytes=9 source=aof", "codec "]);
    }

    #[test]
    fn sections_are_selected_by_name() {
        let mut all = questions(named(REPORT).unwrap(), &Words::new()).unwrap();
        assert!(keep_named(&mut all, &["nosuch".to_owned()]).is_err());
        keep_named(&mut all, &["tls".to_owned(), "strings".to_owned()]).unwrap();
        assert_eq!(
            all.iter().map(Question::section_name).collect::<Vec<_>>(),
            ["strings", "tls"]
        );
    }

    #[test]
    fn errors_name_the_words_that_would_be_right() {
        for (plan, text, part) in [
            ("epoll", "", "is not of the form"),
            ("", "poller=epoll,", "empty value"),
            ("", "poller=epoll poller=poll", "given twice"),
            (
                "",
                "pollers=epoll,poll",
                "threads, or any directive of Dovetail. Did you mean poller?",
            ),
            (
                "",
                "snapshot=fork clients=1",
                "Its words are size, keys, bytes, rate",
            ),
            ("", "policy=lru poller=epoll", "'poller' does not belong"),
            ("memory", "shape=round", "known are str16, "),
            ("cuts", "cut=61", "is not a number from 0 to 60"),
        ] {
            let error = asked(plan, text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
