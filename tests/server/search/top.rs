//! A search for the best few hits scores blocks, and skips documents. It answers as one that scores each document by itself.

use crate::life::must;
use anyhow::{Context, Result, ensure};
use dovetail_base::rng::Rng;
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Client, Setup, Value, one_poller};

one_poller! {
    the_best_hits_are_the_first_of_all_hits,
    only_the_first_number_of_a_document_sorts_it,
}

const CREATE: &str =
    "FT.CREATE i SCORE_FIELD s SCHEMA t TEXT u TEXT WEIGHT 7 g TAG n NUMERIC INDEXMISSING";
const DOCUMENTS: u64 = 500;
/// With a limit above 1,024, each document is scored by itself.
const ALL: &str = "2000";
const ORDERS: [&[&str]; 3] = [&[], &["SORTBY", "n"], &["SORTBY", "n", "DESC"]];
const WORDS: [&str; 12] = [
    "run", "red", "running", "reds", "rod", "road", "runs", "cat", "cats", "rat", "read", "car",
];
/// Each `#` becomes a word.
const QUERIES: &[&str] = &[
    "#",
    "# #",
    "#|#|#",
    "r*",
    "ru* ca*",
    "%#%",
    "*",
    "@t:#",
    "@u:r*",
    "@t:# | @u:(# #)",
    "(# #)|(# %#%)|#",
    "# -#",
    "-#|#",
    "~# ~#",
    "# ~(@u:ca*)",
    "@g:{#|#}",
    "@g:{r*} #",
    "#|@n:[0 4]",
    "# ismissing(@n)",
    "(#)=>{$weight:0.3} | (# #)=>{$weight:7}",
    "(r*)=>{$weight:0}",
    "\"# #\" | #",
];

/// The first words are the most frequent.
fn word(rng: &mut Rng) -> &'static str {
    let among = 1 + rng.below(WORDS.len() as u64);
    WORDS[usize::try_from(rng.below(among)).unwrap_or(0)]
}

/// Replaces or deletes documents. With `is_uniform` they have one length and no own score, so that many scores are equal.
fn write(client: &mut Client, rng: &mut Rng, count: u64, is_uniform: bool) -> Result<()> {
    let mut commands: Vec<Vec<String>> = Vec::new();
    for _ in 0..count {
        let key = rng.below(DOCUMENTS).to_string();
        let lengths = if is_uniform {
            [4, 0, 1]
        } else {
            [rng.below(12), rng.below(3), 1]
        };
        let [t, u, g] = lengths.map(|len| Vec::from_iter((0..len).map(|_| word(rng))).join(" "));
        let scores = ["0", "0.5", "2", "-1"];
        let score = scores.get(usize::try_from(rng.below(20))?);
        let score = score.filter(|_| !is_uniform).unwrap_or(&"1");
        let n = rng.below(10).to_string();
        let set = ["HSET", &key, "t", &t, "u", &u, "g", &g, "s", score, "n", &n];
        let command: &[&str] = match rng.below(10) {
            0 => &["DEL", &key],
            1 => &["HDEL", &key, "n"],
            _ => &set,
        };
        commands.push(command.iter().map(|it| (*it).to_owned()).collect());
    }
    ensure!(!client.pipeline(&commands)?.iter().any(Value::is_error));
    Ok(())
}

/// The total, and then each key with its score.
fn search(
    client: &mut Client,
    query: &str,
    order: &[&str],
    offset: &str,
    count: &str,
) -> Result<Vec<Value>> {
    let options = [
        "WITHSCORES",
        "NOCONTENT",
        "DIALECT",
        "2",
        "LIMIT",
        offset,
        count,
    ];
    let reply = client.call(&[&["FT.SEARCH", "i", query][..], order, &options].concat())?;
    reply.items().with_context(|| format!("{query}: {reply}"))
}

fn the_best_hits_are_the_first_of_all_hits(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let rng = &mut Rng::new(1);
    for is_uniform in [true, false] {
        must(
            &mut client,
            &["FLUSHALL", CREATE, "FT.SYNUPDATE i group car rod"],
        )?;
        write(&mut client, rng, 2 * DOCUMENTS, is_uniform)?;
        for template in QUERIES.repeat(by_depth(1, 3)) {
            write(&mut client, rng, 10, is_uniform)?;
            let fill = |it: char| {
                if it == '#' {
                    word(rng).to_owned()
                } else {
                    it.to_string()
                }
            };
            let query: String = template.chars().map(fill).collect();
            for order in ORDERS {
                let all = search(&mut client, &query, order, "0", ALL)?;
                for (offset, count) in [(0, 1), (0, 10), (30, 70)] {
                    let best = search(
                        &mut client,
                        &query,
                        order,
                        &offset.to_string(),
                        &count.to_string(),
                    )?;
                    let page = all[1..].iter().skip(2 * offset).take(2 * count);
                    let wanted: Vec<_> = all[..1].iter().chain(page).cloned().collect();
                    ensure!(
                        best == wanted,
                        "{query} {order:?}, {offset} {count}:\n{best:?}\n{wanted:?}"
                    );
                }
            }
        }
    }
    Ok(())
}

fn only_the_first_number_of_a_document_sorts_it(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    must(
        &mut client,
        &[
            "FT.CREATE i ON JSON SCHEMA $[*] AS n NUMERIC",
            "JSON.SET wide $ [5,-99,99]",
        ],
    )?;
    for n in 0..10 {
        must(&mut client, &[&format!("JSON.SET {n} $ [{n}]")])?;
    }

    client.expect(
        "FT.SEARCH i * SORTBY n NOCONTENT LIMIT 0 1",
        "*2\r\n:11\r\n$1\r\n0\r\n",
    )?;
    client.expect(
        "FT.SEARCH i * SORTBY n DESC NOCONTENT LIMIT 0 1",
        "*2\r\n:11\r\n$1\r\n9\r\n",
    )
}
