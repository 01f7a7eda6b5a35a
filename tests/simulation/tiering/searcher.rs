//! Clients that search a server at any moment, and compare each answer that is no error with a model.
//!
//! Shape: the *fixed* documents never change, and both databases have them. So a plain query for them has one right
//! answer, however long it waits. The *live* documents are those of the workload. A transaction searches all documents
//! and reads the live ones, which gives the model for that moment.

use super::node::{Disks, Node};
use super::workload::{COLORS, LIVE_DOCUMENTS, WORDS, vector};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::sim::SimDisk;

/// A database with fewer keys would be indexed at once.
const FIXED_DOCUMENTS: usize = 260;
/// The keys of the fixed documents begin with this.
pub(super) const FIXED: &str = "d:fixed:";
const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA kind TAG title TEXT color TAG n NUMERIC \
    v VECTOR HNSW 10 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 20";
/// The number of neighbours that the query for vectors asks for.
const NEAREST: usize = 8;

/// The indexed fields of a hash. A missing field is empty.
#[derive(Clone, Debug)]
struct Document {
    key: String,
    title: String,
    color: String,
    n: String,
    v: String,
}

fn fixed_documents() -> impl Iterator<Item = Document> {
    (0..FIXED_DOCUMENTS).map(|number| Document {
        key: format!("{FIXED}{number}"),
        title: WORDS[number % WORDS.len()].to_owned(),
        color: COLORS[number % COLORS.len()].to_owned(),
        n: (number % 14).to_string(),
        v: vector(number as u64 * 11),
    })
}

/// Writes the index and the fixed documents into the files of a server that has not started yet. Returns the bytes of
/// memory that the index takes.
pub(super) fn store_fixed_documents(files: &SimDisk, lines: &str, now: Micros) -> u64 {
    let mut node = Node::start(&Disks::untiered(files.clone()), lines, 1, now);
    let conn = node.connect();
    let mut commands = Vec::new();
    for db in [1, 0] {
        commands.push(format!("SELECT {db}"));
        commands.extend(fixed_documents().map(|it| {
            let fields = format!(
                "title {} color {} n {} v {}",
                it.title, it.color, it.n, it.v
            );
            format!("HSET {} kind fixed {fields} padding {:0900}", it.key, 0)
        }));
    }
    assert!(!node.ask_all(conn, &commands).iter().any(Value::is_error));
    node.until("the log is written", |node| node.is_idle());
    let before = node.meter.used();
    assert_eq!(node.ask(conn, CREATE), Value::ok());
    node.until("the index is built", |node| node.is_idle());
    let index_bytes = node.meter.used().saturating_sub(before);
    node.stop(Some("SAVE"));
    index_bytes
}

/// The kind of field that a query asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Query {
    Text,
    Tag,
    Numeric,
    Vector,
}

const QUERIES: [Query; 4] = [Query::Text, Query::Tag, Query::Numeric, Query::Vector];

impl Query {
    /// The request, among the documents that match `filter`. It returns a field, so it needs their values too.
    fn request(self, filter: Option<&str>) -> String {
        let within = filter.unwrap_or_default();
        let query = match self {
            Self::Text => format!("{within}(@title:{})", WORDS[0]),
            Self::Tag => format!("{within}(@color:{{{}}})", COLORS[0]),
            Self::Numeric => format!("{within}(@n:[3\t3])"),
            Self::Vector => format!(
                "{}=>[KNN\t{NEAREST}\t@v\t$q\tEF_RUNTIME\t400] PARAMS 2 q {}",
                filter.unwrap_or("*"),
                vector(0)
            ),
        };
        format!("FT.SEARCH i {query} RETURN 1 v LIMIT 0 1000 DIALECT 2")
    }

    /// Fails unless `reply` has exactly the documents of `all` that match.
    fn check(self, reply: &Value, all: impl Iterator<Item = Document>) -> Result<(), String> {
        let matching = all.filter(|it| match self {
            Self::Text => it.title == WORDS[0],
            Self::Tag => it.color == COLORS[0],
            Self::Numeric => it.n == "3",
            Self::Vector => !it.v.is_empty(),
        });
        // Equal vectors may come in any order, so their keys do not count. Vectors sort like their distances.
        let row = |key: String, v: String| match self {
            Self::Vector => v.chars().rev().collect(),
            _ => format!("{key}={v}"),
        };
        let mut expected: Vec<String> = matching.map(|it| row(it.key, it.v)).collect();
        expected.sort();
        if self == Self::Vector {
            expected.truncate(NEAREST);
        }
        let items = reply.items().ok_or_else(|| format!("{self:?}: {reply}"))?;
        let rows = items[1..].chunks(2).map(|pair| {
            let v = pair[1]
                .items()
                .and_then(|fields| fields.get(1).map(Value::text));
            row(pair[0].text(), v.unwrap_or_default())
        });
        let mut found: Vec<String> = rows.collect();
        found.sort();
        if found == expected && items[0].integer() == i64::try_from(found.len()).ok() {
            return Ok(());
        }
        let only_in = |these: &[String], others: &[String]| {
            let only = these.iter().filter(|it| !others.contains(it));
            only.take(5).cloned().collect::<Vec<_>>()
        };
        Err(format!(
            "the search by {self:?} counts {} and shows {} of {} documents; missing {:?}, wrong {:?}",
            items[0],
            found.len(),
            expected.len(),
            only_in(&expected, &found),
            only_in(&found, &expected),
        ))
    }
}

/// One client.
struct Asker {
    conn: ConnId,
    /// Its plain query. The client without one sends the transaction.
    query: Option<Query>,
    /// The number of requests that it has sent, and the replies so far.
    sent: usize,
    replies: Vec<Value>,
    /// Set if it must search again, and if that is because of an error.
    is_curious: bool,
    was_refused: bool,
}

impl Asker {
    fn requests(&self) -> Vec<String> {
        let mut requests = match self.query {
            Some(query) => vec![query.request(Some("(@kind:{fixed})"))],
            None => {
                let reads = (0..LIVE_DOCUMENTS).map(|it| format!("HMGET d:{it} title color n v"));
                let queue = QUERIES.map(|it| it.request(None)).into_iter().chain(reads);
                let all = ["MULTI".to_owned()].into_iter().chain(queue);
                all.chain(["EXEC".to_owned()]).collect()
            }
        };
        requests.push("DBSIZE".to_owned());
        requests
    }

    /// Checks the replies to [`Self::requests`]. Returns false if the server has refused them for a good reason.
    fn check(&self) -> Result<bool, String> {
        let [.., answer, keys] = &self.replies[..] else {
            unreachable!("each client sends two requests or more");
        };
        let inner = answer.items().filter(|_| self.query.is_none());
        let inner = inner.unwrap_or_default();
        if let Some(error) = self.replies.iter().chain(&inner).find(|it| it.is_error()) {
            let text = error.text();
            let has_reason = ["LOADING", "IOERR", "OOM", "dropped while the query ran"]
                .iter()
                .any(|it| text.contains(it));
            // A replica has no index before its first full resync.
            return if has_reason || keys.integer().is_none_or(|count| count == 0) {
                Ok(false)
            } else {
                Err(format!("a search gives {text}"))
            };
        }
        if let Some(query) = self.query {
            return query.check(answer, fixed_documents()).map(|()| true);
        }
        let live = inner[QUERIES.len()..].iter().enumerate();
        let live = live.map(|(number, fields)| {
            let fields = fields.items().expect("a list of fields");
            let [title, color, n, v] = [0, 1, 2, 3].map(|at| fields[at].text());
            let key = format!("d:{number}");
            Document {
                key,
                title,
                color,
                n,
                v,
            }
        });
        let all: Vec<Document> = fixed_documents().chain(live).collect();
        for (query, reply) in QUERIES.iter().zip(&inner) {
            let checked = query.check(reply, all.iter().cloned());
            checked.map_err(|why| format!("in a transaction, {why}"))?;
        }
        Ok(true)
    }
}

/// The searching clients of one process. There are none in a run without an index.
#[derive(Default)]
pub(super) struct Searcher(Vec<Asker>);

impl Searcher {
    /// Lets a server that was launched load its files. If it `has_index`, clients search it from its first turn on.
    pub(super) fn during_load(node: &mut Node, has_index: bool) -> Result<Self, String> {
        let mut searcher = Self::default();
        if has_index {
            let queries = QUERIES.map(Some).into_iter().chain([None]);
            searcher.0.extend(queries.map(|query| Asker {
                conn: node.connect(),
                query,
                sent: 0,
                replies: Vec::new(),
                is_curious: true,
                was_refused: false,
            }));
        }
        node.load(|node| searcher.exchange(node))?;
        Ok(searcher)
    }

    /// Makes each client search again, until it gets an answer.
    pub(super) fn search_again(&mut self) {
        for asker in &mut self.0 {
            asker.is_curious = true;
            asker.was_refused = false;
        }
    }

    /// Whether each client has got its answer.
    pub(super) fn is_content(&self) -> bool {
        self.0.iter().all(|it| !it.is_curious && it.sent == 0)
    }

    /// Checks the answers that have arrived, and sends the next queries. Call it after each iteration.
    pub(super) fn exchange(&mut self, node: &mut Node) -> Result<(), String> {
        let is_idle = node.is_idle();
        for asker in &mut self.0 {
            asker.replies.append(&mut node.take_replies(asker.conn));
            if asker.sent > 0 && asker.replies.len() == asker.sent {
                asker.was_refused = !asker.check()?;
                asker.is_curious |= asker.was_refused;
                asker.sent = 0;
                asker.replies.clear();
            }
            // An idle server would repeat its error, and would never sleep.
            let may_ask = !(asker.was_refused && is_idle);
            if may_ask && asker.sent == 0 && std::mem::take(&mut asker.is_curious) {
                let requests = asker.requests();
                node.send(asker.conn, &requests);
                asker.sent = requests.len();
            }
        }
        Ok(())
    }
}
