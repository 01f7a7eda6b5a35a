//! Queries that pause after a few steps while another client writes and keys expire: each reply is the one that the
//! query gives in one piece at its start.

use crate::recovery::server::{SimServer, at};
use crate::seeds;
use dovetail_backends::cold::InMemory;
use dovetail_base::rng::Rng;
use dovetail_config::{Config, SavePoints};
use dovetail_engine::command::Module;
use dovetail_engine::{EngineOptions, MODULES, search};
use dovetail_seam::index::Steps;
use dovetail_tests::Value;
use dovetail_tests::setup::{by_depth, cases_by_depth};
use dovetail_tests::sim::SimDisk;

/// The number of seeds, and how many times as many a long run uses.
const RUNS: u64 = 2;
const LONG: u64 = 100;
/// A query must end within so many iterations, although each of them brings writes.
const ITERATIONS_MAX: usize = 2000;

static SEARCH: Module = search::module(|seed| search::state_with_slice(seed, Steps(30)));
static WITH_SHORT_SLICES: [&Module; 2] = [MODULES[0], &SEARCH];

/// In all requests, each `#` becomes a random digit and each `^` a space.
const CREATE: &[&str] = &[
    "FT.CREATE h PREFIX 1 h: SCHEMA t TEXT g TAG n NUMERIC SORTABLE m NUMERIC INDEXMISSING \
     v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2 v AS w VECTOR HNSW 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2 \
     v AS lossy VECTOR HNSW 8 TYPE FLOAT16 DIM 1 DISTANCE_METRIC L2 COMPRESSION SQ8",
    "FT.CREATE j ON JSON SCHEMA $.t AS t TEXT $.g AS g TAG SORTABLE $.n AS n NUMERIC",
];
const DOCUMENTS: &[&str] = &[
    "HSET h:## t word#^word#^rare## g tag#,rare## n ## m # v ## x #",
    "HSET h:## t word# g tag# n ## v ## long #0123456789012345678901234567890123456789012345678901234567890123456789",
    r#"JSON.SET j:## $ {"t":"word#^word#","g":["tag#","tag#"],"n":##,"x":#}"#,
];
const CHANGES: &[&str] = &[
    "HSET h:## x ##",
    "HSET h:## v ##",
    "HDEL h:## m g",
    "HSET h:## n invalid",
    "JSON.NUMINCRBY j:## $.n #",
    "JSON.SET j:## $.x ##",
    "DEL h:## j:##",
    "SET h:## text",
    "RENAME h:## h:##",
    "COPY j:## j:## REPLACE",
    "PEXPIRE h:## #",
    "PEXPIRE j:## ##",
    "PERSIST h:##",
    "HPEXPIRE h:## # FIELDS 2 x g",
];
/// Commands that index all documents again.
const RESCANS: &[&str] = &[
    "FT.SYNUPDATE h group# word# word#",
    "FT.ALTER h SCHEMA ADD x AS x## NUMERIC INDEXMISSING",
];
const QUERIES: &[&str] = &[
    "FT.SEARCH h word#|word#|rare* WITHSCORES LIMIT 0 20",
    "FT.SEARCH h wor*^~word#^-@g:{tag#} WITHSCORES LIMIT 1 2",
    "FT.SEARCH h wor*^-@g:{tag#} WITHSCORES SCORER BM25STD.NORM NOCONTENT LIMIT 3 9",
    "FT.SEARCH h ~word#^@n:[10^60] WITHSCORES EXPLAINSCORE SCORER TFIDF RETURN 2 x n",
    "FT.SEARCH h * SORTBY t DESC WITHSORTKEYS NOCONTENT",
    "FT.SEARCH h ismissing(@m)|@g:{rare*} LIMIT 0 0 DIALECT 2",
    "FT.SEARCH h @n:[0^50] INKEYS 4 h:## h:## h:## h:##",
    "FT.SEARCH h *=>[KNN^5^@v^$q^AS^d] PARAMS 2 q ## SORTBY d DIALECT 2",
    "FT.SEARCH h (-@g:{tag#})=>[KNN^5^@w^$q^AS^d] PARAMS 2 q ## SORTBY d DIALECT 2",
    "FT.SEARCH h @v:[VECTOR_RANGE^2#^$q]=>{$YIELD_DISTANCE_AS:d} PARAMS 2 q ## DIALECT 2",
    "FT.SEARCH h *=>[KNN^5^@lossy^$q^AS^d] PARAMS 2 q ## SORTBY d NOCONTENT WITHSORTKEYS DIALECT 2",
    "FT.SEARCH h @g:{tag#}|-@lossy:[VECTOR_RANGE^0.00#^$q] PARAMS 2 q ## LIMIT 0 0 DIALECT 2",
    "FT.AGGREGATE h @lossy:[VECTOR_RANGE^0.0#^$q]=>{$YIELD_DISTANCE_AS:d} PARAMS 2 q ## DIALECT 2 WITHCURSOR COUNT 7",
    "FT.SEARCH j word#|@g:{tag#} SORTBY n LIMIT 0 30",
    "FT.AGGREGATE h * LOAD * LIMIT 0 20",
    "FT.AGGREGATE h * LOAD 2 x g GROUPBY 1 @g REDUCE SUM 1 x REDUCE TOLIST 1 n",
    "FT.AGGREGATE h wor* ADDSCORES SORTBY 1 @n MAX 20 LOAD 2 x __key",
    "FT.AGGREGATE j * LOAD 2 g $.x",
    "FT.AGGREGATE h * LOAD 2 x t WITHCURSOR COUNT 7",
    "FT.AGGREGATE j * SORTBY 1 @n MAX 50 LOAD 1 $ WITHCURSOR COUNT 7",
    "FT.AGGREGATE h * GROUPBY 1 @n REDUCE COUNT 0 WITHCURSOR COUNT 7",
    "FT.HYBRID h SEARCH word#|rare* VSIM @w ## KNN 2 K 15 FILTER -@g:{tag#} LOAD 3 __key __score x LIMIT 0 30",
    "FT.HYBRID h SEARCH word#|rare* VSIM @lossy ## KNN 2 K 15 FILTER -@g:{tag#} LOAD 3 __key __score x LIMIT 0 30",
    "FT.HYBRID h SEARCH wor* SCORER BM25STD.NORM VSIM @v ## RANGE 2 RADIUS 1# COMBINE LINEAR GROUPBY 1 @g REDUCE SUM 1 __score",
    "FT.TAGVALS h g",
    "FT.SPELLCHECK h wordx^rarex#^@t:wor# DISTANCE 2",
];

struct Run {
    rng: Rng,
    server: SimServer,
    /// The connections of the client that searches, and of the one that writes.
    reader: usize,
    writer: usize,
    us: u64,
    /// How many iterations have brought writes while a query ran.
    disturbed: usize,
}

impl Run {
    /// With an odd seed, all values are cold.
    fn new(seed: u64) -> Self {
        let mut config = Config::default();
        config.process.dir = SimDisk::HOME.into();
        config.persistence.save = SavePoints(Vec::new());
        let adjust = |options: &mut EngineOptions| {
            options.modules = &WITH_SHORT_SLICES;
            if seed % 2 == 1 {
                let tiered = &mut options.config.tiered;
                tiered.store = "memory".into();
                tiered.spill_all = true;
                tiered.min_value_size = 0;
                options.cold = Some(Box::new(InMemory::default()));
            }
        };
        let us = 1_000_000;
        let mut server = SimServer::begin_with(&SimDisk::new(seed), config, 100, at(us), adjust);
        server.load(at(us));
        Self {
            rng: Rng::new(seed),
            reader: server.connect(at(us)),
            writer: server.connect(at(us)),
            server,
            us,
            disturbed: 0,
        }
    }

    fn fill(&mut self, line: &str) -> Vec<String> {
        let mut letter = |letter| match letter {
            '#' => self.rng.below(6).to_string(),
            '^' => " ".to_owned(),
            _ => letter.to_string(),
        };
        let words = line.split(' ');
        words
            .map(|word| word.chars().map(&mut letter).collect())
            .collect()
    }

    fn send(&mut self, conn: usize, requests: &[&[String]]) {
        let encode = |words: &&[String]| {
            crate::request(&words.iter().map(String::as_bytes).collect::<Vec<_>>())
        };
        let bytes: Vec<u8> = requests.iter().flat_map(encode).collect();
        self.server.deliver(at(self.us), conn, &bytes);
    }

    fn write_one_of(&mut self, lines: &[&str]) {
        let line = lines[usize::try_from(self.rng.below(lines.len() as u64)).expect("few lines")];
        let words = self.fill(line);
        self.send(self.writer, &[&words]);
    }

    /// Sends requests of the reader, and returns their replies. Time passes and keys change after each iteration.
    fn ask(&mut self, requests: &[&[String]]) -> Vec<Value> {
        self.send(self.reader, requests);
        let mut received = Vec::new();
        for _ in 0..ITERATIONS_MAX {
            for (conn, bytes) in self.server.tick(at(self.us)) {
                received.extend(bytes.iter().filter(|_| conn == self.reader));
            }
            self.us += self.rng.below(1_000);
            match self.rng.below(100) {
                0 => self.write_one_of(RESCANS),
                _ => self.write_one_of(DOCUMENTS),
            }
            self.write_one_of(CHANGES);
            let replies = Value::decode_all(&received).expect("whole replies");
            if replies.len() == requests.len() {
                return replies;
            }
            self.disturbed += 1;
        }
        panic!("a query does not end");
    }

    fn settle(&mut self) {
        for _ in 0..ITERATIONS_MAX {
            self.server.tick(at(self.us));
            if !self.server.engine.is_busy() && !self.server.has_waiting_request() {
                return;
            }
        }
        panic!("the server stays busy");
    }

    /// Compares the reply of a query in slices with that in a transaction just before it.
    fn compare(&mut self, line: &str) -> Result<(), String> {
        let query = self.fill(line);
        let plain = query.split(|it| it == "WITHCURSOR").next().expect("words");
        let multi = ["MULTI".to_owned()];
        let exec = ["EXEC".to_owned()];
        self.settle();
        let replies = self.ask(&[&multi, plain, plain, &exec, &query]);
        let [first, wanted] = &items(&replies[3])[..] else {
            return Err(format!("{query:?}: {}", replies[3]));
        };
        let is_right = if plain.len() == query.len() {
            timeless(&replies[4]) == timeless(wanted)
        } else {
            self.rows_of_cursor(replies[4].clone()) == items(wanted)[1..]
        };
        // The first two differ if the query has found expired keys, and so has removed them.
        if !wanted.is_error() && (is_right || timeless(first) != timeless(wanted)) {
            Ok(())
        } else {
            Err(format!("{query:?}:\n got {}\nwant {wanted}", replies[4]))
        }
    }

    /// Reads a cursor to its end.
    fn rows_of_cursor(&mut self, mut reply: Value) -> Vec<Value> {
        let mut rows = Vec::new();
        while let [page, id] = &items(&reply)[..] {
            rows.extend_from_slice(&items(page)[1..]);
            let Some(id @ 1..) = id.integer() else { break };
            let read = self.fill(&format!("FT.CURSOR READ h {id}"));
            reply = self.ask(&[&read]).remove(0);
        }
        rows
    }

    fn run(&mut self) -> Result<(), String> {
        CREATE.iter().for_each(|line| self.write_one_of(&[line]));
        (0..150).for_each(|_| self.write_one_of(DOCUMENTS));
        let rounds = by_depth(1, 3);
        QUERIES
            .repeat(rounds)
            .iter()
            .try_for_each(|line| self.compare(line))?;
        // The check of this iteration fails if an old version is left.
        self.settle();
        if self.disturbed > rounds * QUERIES.len() {
            Ok(())
        } else {
            Err("the queries have hardly paused".to_owned())
        }
    }
}

/// The elements of a reply, without the time that FT.HYBRID has at its end.
fn timeless(reply: &Value) -> Vec<Value> {
    let elements = items(reply).into_iter();
    elements
        .take_while(|it| it.text() != "execution_time")
        .collect()
}

fn items(value: &Value) -> Vec<Value> {
    value.items().unwrap_or_default()
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_query_in_slices_answers_as_at_its_start() {
    seeds::hold(RUNS, LONG, &|seed| {
        let ended = seeds::catch(|| Run::new(seed).run());
        ended.map_err(|why| format!("seed {seed}: {why}"))
    });
}

/// Sends `query`, lets `pause_us` pass after its first slice, and returns its reply.
fn ask_with_pause(run: &mut Run, query: &str, pause_us: u64) -> Value {
    let words = run.fill(query);
    run.send(run.reader, &[&words]);

    for iteration in 0..ITERATIONS_MAX {
        let replies = run.server.tick(at(run.us));
        if let Some((_, bytes)) = replies.iter().find(|(conn, _)| *conn == run.reader) {
            return Value::decode_all(bytes).expect("a whole reply").remove(0);
        }
        if iteration == 0 {
            run.us += pause_us;
        }
    }
    panic!("{query} does not end");
}

/// A server with so many documents in the index `i` that each query needs several slices.
fn run_with_index(seed: u64) -> Run {
    let mut run = Run::new(seed);
    let create = "FT.CREATE i SCHEMA t TEXT v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
    let fill = "EVAL for^n=1,200^do^redis.call('HSET',n,'t','word','v','ab')^end 0";
    for request in [create, fill] {
        assert!(
            !ask_with_pause(&mut run, request, 0).is_error(),
            "{request}"
        );
    }
    run
}

fn is_timeout(reply: &Value) -> bool {
    reply.is_error() && reply.text() == "Timeout limit was reached"
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_query_fails_at_its_timeout_or_else_at_that_of_the_configuration() {
    for seed in cases_by_depth(1, [0, 1]) {
        let mut run = run_with_index(seed);
        for query in [
            "FT.SEARCH i word LIMIT 0 100",
            "FT.AGGREGATE i word LOAD 1 t",
            "FT.AGGREGATE i word LOAD 1 t WITHCURSOR COUNT 150",
            "FT.HYBRID i SEARCH word VSIM @v ab",
            "FT.PROFILE i SEARCH QUERY word LIMIT 0 100",
            "FT.PROFILE i AGGREGATE QUERY word LOAD 1 t",
        ] {
            for (configured_ms, option, pause_us, must_fail) in [
                (0, "", 1_000_000, false),
                (0, " TIMEOUT 20", 19_999, false),
                (0, " TIMEOUT 20", 20_000, true),
                (20, "", 20_000, true),
                (20, " TIMEOUT 21", 20_000, false),
                (20, " TIMEOUT 0", 20_000, false),
            ] {
                let setting = format!("CONFIG SET search-timeout {configured_ms}");
                ask_with_pause(&mut run, &setting, 0);

                let reply = ask_with_pause(&mut run, &format!("{query}{option}"), pause_us);
                assert_eq!(
                    (reply.is_error(), is_timeout(&reply)),
                    (must_fail, must_fail),
                    "{setting}, {query}{option}: {reply:?}"
                );
            }
        }
    }
}

#[test]
fn each_read_of_a_cursor_has_the_whole_timeout() {
    let mut run = run_with_index(0);
    let query = "FT.AGGREGATE i word LOAD 1 t WITHCURSOR COUNT 50 TIMEOUT 20";
    let first = ask_with_pause(&mut run, query, 15_000);
    let parts = first.items().unwrap_or_default();
    let [_, Value::Integer(cursor)] = parts[..] else {
        panic!("no cursor: {first:?}");
    };

    let read = format!("FT.CURSOR READ i {cursor}");
    assert!(!ask_with_pause(&mut run, &read, 15_000).is_error());
    assert!(is_timeout(&ask_with_pause(&mut run, &read, 20_000)));
    assert_eq!(
        ask_with_pause(&mut run, &read, 0).text(),
        "Cursor not found"
    );
}
