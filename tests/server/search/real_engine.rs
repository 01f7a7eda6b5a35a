//! Compares Dovetail with the search module of Redis, and passes snapshots between the two in both directions.
//!
//! The commands are generated from `grammar.txt`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{Findings, copy_with, start_in_dir};
use dovetail_tests::generate::Command;
use dovetail_tests::oracle::NewerServer::RedisWithModules;
use dovetail_tests::setup::{self, ShortError};
use dovetail_tests::value::shown;
use dovetail_tests::{Launch, Server, Value};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::{await_index, named};

/// The number of documents in an index.
const DOCUMENTS: u32 = 30;

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_generated_searches_answer_as_in_redis() -> Result<(), ShortError> {
    each_round(40, |generator, launches| {
        let servers = [launches[0].start()?, launches[1].start()?];
        let index = generator.index();
        servers.iter().try_for_each(|it| write(it, &index))?;
        compare(generator, &servers, "fresh").with_context(|| shown(&index[0]))?;
        let changes = generator.changes();
        servers.iter().try_for_each(|it| write(it, &changes))?;
        compare(generator, &servers, "changed").with_context(|| shown(&index[0]))
    })
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_snapshots_with_indexes_cross_in_both_directions() -> Result<(), ShortError> {
    each_round(6, |generator, launches| {
        let more = [
            "FT.ALIASADD alias i",
            "FT.SYNUPDATE i fruit apple grape",
            "FT.DICTADD words hello",
        ];
        let mut index = generator.index();
        index.splice(1..1, more.map(split));
        for from in [0, 1] {
            let writer = launches[from].start()?;
            write(&writer, &index)?;
            writer.client()?.expect("SAVE", "+OK\r\n")?;
            let files = copy_with(writer.dir(), "stdout.log", b"")?;
            let mut servers = [writer, start_in_dir(&launches[1 - from], files)?];
            servers.swap(0, from);
            let [ours, theirs] = [definition(&servers[0])?, definition(&servers[1])?];
            ensure!(
                ours == theirs,
                "{}\n got {ours}\nwant {theirs}",
                shown(&index[0])
            );
            compare(generator, &servers, "loaded").with_context(|| shown(&index[0]))?;
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_phonetic_fields_cross_in_both_directions() -> Result<(), ShortError> {
    each_round(1, |_, launches| {
        let index = [
            "FT.CREATE i SCHEMA name TEXT WEIGHT 2 PHONETIC dm:es t TEXT",
            "HSET a name Jon t smith",
            "HSET b name al,John,Smyth t jon",
            "HSET c name Schmidt,Jane,Joan",
        ];
        for from in [0, 1] {
            let writer = launches[from].start()?;
            write(&writer, &index.map(split))?;
            writer.client()?.expect("SAVE", "+OK\r\n")?;
            let files = copy_with(writer.dir(), "stdout.log", b"")?;
            let reader = start_in_dir(&launches[1 - from], files)?;
            await_index(&mut reader.client()?, "i")?;
            for query in ["jan", "@t:john", "@name:smith", "all", "shmit"] {
                let search =
                    format!("FT.SEARCH i {query} WITHSCORES SCORER TFIDF.DOCNORM NOCONTENT");
                // After loading, equal hits can be in any order.
                let by_key = |server: &Server| {
                    let reply = server.client()?.say(&search)?;
                    let hits = reply.elements().get(1..).context("a count and hits")?;
                    let mut hits: Vec<_> = hits.chunks(2).collect();
                    hits.sort_unstable();
                    anyhow::Ok(Value::Array(hits.concat()))
                };
                let [one, other] = [by_key(&writer)?, by_key(&reader)?];
                ensure!(is_alike(&one, &other), "{query}: {one} and {other}");
            }
        }
        Ok(())
    })
}

/// Calls `case` with several seeds, and with the launches of Dovetail and of Redis.
fn each_round(
    rounds: u64,
    case: fn(&mut Generator, &[Launch; 2]) -> Result<()>,
) -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let launches = [setup.launch(), RedisWithModules.launch()?];
        let mut findings = Findings::default();
        // The seeds are fixed, because Redis answers about one of 20,000 of these queries wrongly.
        for seed in 0..rounds {
            findings.row(
                &format!("seed {seed}"),
                case(&mut Generator::new(seed)?, &launches),
            );
        }
        findings.verdict()
    })
}

/// Sends the commands one by one, each when the index is complete: a scan would change the order of documents.
fn write(server: &Server, commands: &[Command]) -> Result<()> {
    let mut client = server.client()?;
    commands.iter().try_for_each(|command| {
        client.call(command)?;
        await_index(&mut client, "i")
    })
}

/// What a snapshot must keep, besides the keys.
fn definition(server: &Server) -> Result<Value> {
    let mut client = server.client()?;
    await_index(&mut client, "alias")?;
    let info = client.say("FT.INFO alias")?;
    let mut parts = vec![
        client.say("FT.DICTDUMP words")?,
        named(&client.say("FT.SYNDUMP i")?, "apple")?,
    ];
    for name in ["index_name", "index_options", "attributes", "num_docs"] {
        parts.push(named(&info, name)?);
    }
    Ok(Value::Array(parts))
}

/// Compares the replies to generated reads, in all dialects and both protocols.
fn compare(
    generator: &mut Generator,
    [ours, theirs]: &[Server; 2],
    documents: &'static str,
) -> Result<()> {
    // Version 2.10 searches a NOSTEM field for the stem of a word too, and Redis 8 does not.
    let attributes = named(&ours.client()?.say("FT.INFO i")?, "attributes")?;
    let avoids_stems = attributes.to_string().contains("NOSTEM");

    for connect in [Server::client, Server::client_resp3] {
        let mut ours = connect(ours)?;
        let mut theirs = connect(theirs)?;
        for dialect in ["d1", "d2", "d2", "d3"].repeat(30) {
            generator.modes[2..].copy_from_slice(&[documents, dialect]);
            let mut command = generator.command("read", 0);
            if avoids_stems {
                command.insert(3, b"VERBATIM".to_vec());
            }

            let got = comparable(&command, ours.call(&command)?);
            let want = comparable(&command, theirs.call(&command)?);
            ensure!(
                is_alike(&got, &want),
                "{documents}: {}\n got {got}\nwant {want}",
                shown(&command)
            );
        }
    }
    Ok(())
}

/// Removes the total from the reply to an aggregation in which version 2.10 differs from Redis 8. It counts the rows that a
/// FILTER removes, and without sorting or groups, it stops counting at the first row.
fn comparable(command: &Command, reply: Value) -> Value {
    let has = |name: &str| command.iter().any(|word| word == name.as_bytes());
    let has_same_total = !has("FILTER") && (has("SORTBY") || has("GROUPBY"));
    if command[0] != b"FT.AGGREGATE" || has_same_total {
        return reply;
    }
    let Some(mut items) = reply.items() else {
        return reply;
    };
    let name = items.iter().position(|item| item.text() == "total_results");
    items.remove(name.map_or(0, |name| name + 1));
    Value::Array(items)
}

/// Whether the replies are equal, except for the last digits of long numbers: those depend on the order of a sum.
fn is_alike(one: &Value, other: &Value) -> bool {
    match (one, other) {
        _ if one == other => true,
        (Value::Array(_), Value::Array(_)) | (Value::Map(_), Value::Map(_)) => {
            let [one, other] = [one, other].map(items);
            one.len() == other.len() && one.iter().zip(&other).all(|(a, b)| is_alike(a, b))
        }
        (Value::Bulk(a), Value::Bulk(b)) | (Value::Double(a), Value::Double(b)) => {
            let number = |text| String::from_utf8_lossy(text).parse().unwrap_or(f64::NAN);
            a.len().max(b.len()) > 8
                && (number(a) - number(b)).abs() < 1e-5 * number(a).abs().max(0.1)
        }
        _ => false,
    }
}

/// The elements of a reply. The fields of a document are sorted: Redis orders them as the earlier results have them.
fn items(reply: &Value) -> Vec<Value> {
    let mut items = reply.items().unwrap_or_default();
    if items.contains(&Value::bulk("id")) {
        items.as_chunks_mut::<2>().0.sort();
    }
    items
}

/// Splits at spaces, except between backticks.
fn split(text: &str) -> Command {
    let parts = text.split('`').enumerate();
    let words = parts.flat_map(|(at, part)| match at % 2 {
        0 => part.split_whitespace().collect(),
        _ => vec![part],
    });
    words.map(Vec::from).collect()
}

/// Expands the rules of the grammar.
struct Generator {
    rules: BTreeMap<String, Vec<String>>,
    /// Whether documents have vectors, the type of their keys, what has happened to the documents, and the dialect.
    modes: [&'static str; 4],
    rng: SmallRng,
}

impl Generator {
    fn new(seed: u64) -> Result<Self> {
        let path = Path::new(dovetail_tests::SOURCES).join("server/search/grammar.txt");
        let mut rules = BTreeMap::<String, Vec<String>>::new();
        for line in std::fs::read_to_string(path)?.lines() {
            if let Some((name, choices)) = line.split_once(" = ").filter(|_| !line.starts_with('#'))
            {
                let choices = choices
                    .split(" , ")
                    .map(|it| if it == "_" { "" } else { it });
                rules
                    .entry(name.into())
                    .or_default()
                    .extend(choices.map(String::from));
            }
        }
        let of = |bit: u64, modes: [&'static str; 2]| modes[usize::from(seed & bit != 0)];
        let modes = [of(2, ["full", "plain"]), of(1, ["hash", "json"]), "", ""];
        let rng = SmallRng::seed_from_u64(seed);
        Ok(Self { rules, modes, rng })
    }

    /// A random text of the rule `name`; `None` if there is no such rule.
    fn expand(&mut self, name: &str) -> Option<String> {
        let special = self
            .modes
            .iter()
            .find_map(|mode| self.rules.get(&format!("{mode}.{name}")));
        let choice = special
            .or(self.rules.get(name))?
            .choose(&mut self.rng)?
            .clone();
        let mut parts = choice.split('<');
        let mut text = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = part.split_once('>')?;
            text = text + &self.expand(name)? + rest;
        }
        Some(text)
    }

    fn command(&mut self, rule: &str, document: u32) -> Command {
        let text = self.expand(rule).expect("the grammar has all rules");
        split(&text.replace('#', &document.to_string()))
    }

    /// The commands that create the index `i` and its documents.
    fn index(&mut self) -> Vec<Command> {
        let rule = |number| if number == 0 { "create" } else { "document" };
        (0..=DOCUMENTS)
            .map(|number| self.command(rule(number), number))
            .collect()
    }

    fn changes(&mut self) -> Vec<Command> {
        let change = |_| {
            let document = self.rng.random_range(1..=DOCUMENTS);
            self.command("change", document)
        };
        (0..DOCUMENTS).map(change).collect()
    }
}
