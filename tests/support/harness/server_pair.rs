//! Runs the same commands on the subject and on the oracle, and compares every reply. A mismatch is reduced
//! to the few commands that cause it.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::Info;
use crate::client::Client;
use crate::compare::{exec_mismatch, mismatch};
use crate::differences::wanted;
use crate::generate::{Command, Plan, Step, words};
use crate::module_differences::is_uncompared_event;
use crate::oracle;
use crate::process::{Launch, Server, tail};
use crate::scores;
use crate::setup::Setup;
use crate::value::{Value, shown};

/// The longest time for reducing a mismatch.
const SHRINKING: Duration = Duration::from_secs(15);
/// The number of mismatches that are collected before the first one is reduced.
const SURVEYED: usize = 200;
/// The number of different mismatches that a report lists.
const LISTED: usize = 12;
/// The number of databases that are compared at the end.
const DATABASES: u32 = 16;

/// The encoding thresholds that generated commands change, with their initial values.
const THRESHOLDS: [(&str, &str); 9] = [
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("list-max-listpack-size", "-2"),
    ("set-max-intset-entries", "512"),
    ("set-max-listpack-entries", "128"),
    ("set-max-listpack-value", "64"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
];

/// A running subject and a running oracle.
#[derive(Debug)]
pub struct ServerPair {
    subject: Server,
    oracle: Server,
    /// The rules of the user who sends the commands of a plan. `None` for the default user.
    rules: Option<String>,
}

/// A connection to each of the two servers. Both get the same commands.
#[derive(Debug)]
pub struct ClientPair {
    /// To the server under test.
    pub subject: Client,
    /// To the reference server.
    pub oracle: Client,
    queued: Option<Vec<Command>>,
}

/// A reply of the subject that differs from the expected one.
#[derive(Clone, Debug)]
pub struct Mismatch {
    /// The number of the step.
    pub step: usize,
    /// The command and its connection.
    pub command: String,
    /// The reply.
    pub got: String,
    /// The expected reply.
    pub want: String,
}

impl ServerPair {
    /// Starts both servers with the same options.
    ///
    /// # Errors
    /// When one of them is missing or does not start.
    pub fn start(setup: &Setup, options: &[(&str, &str)]) -> Result<Self> {
        Self::start_with(setup, oracle::launch_redis88()?, options)
    }

    /// Starts the subject and another oracle than usual.
    ///
    /// # Errors
    /// When one of them does not start.
    pub fn start_with(setup: &Setup, mut oracle: Launch, options: &[(&str, &str)]) -> Result<Self> {
        let mut subject = setup.launch();
        for (name, value) in options {
            subject = subject.option(name, value);
            oracle = oracle.option(name, value);
        }
        Ok(Self {
            subject: subject.start()?,
            oracle: oracle.start()?,
            rules: None,
        })
    }

    /// Lets a user with these rules send the commands of all plans.
    #[must_use]
    pub fn limited_to(self, rules: &str) -> Self {
        let rules = Some(rules.to_owned());
        Self { rules, ..self }
    }

    /// A new pair of connections.
    ///
    /// # Errors
    /// When one of the servers refuses.
    pub fn pair(&self) -> Result<ClientPair> {
        ClientPair::connect(&self.subject, &self.oracle)
    }

    /// The server under test.
    pub fn subject(&mut self) -> &mut Server {
        &mut self.subject
    }

    /// Runs the commands of a plan. Reports the first mismatch in reduced form and lists others.
    ///
    /// # Errors
    /// When replies differ or a server fails.
    pub fn run_plan(&mut self, plan: &Plan) -> Result<()> {
        let steps = plan.stream();
        let conns = plan.senders + plan.listeners;
        let mut found = self.run_steps(&steps, conns, SURVEYED);
        if found.is_empty() {
            return Ok(());
        }
        let first = found.remove(0);
        let mut kinds = BTreeSet::from([kind(&first)]);
        let (steps, last) = self.shrink(steps, first, conns);
        let mut report = format!("seed {} of {:?}\n", plan.seed, plan.families);
        for step in &steps {
            describe(step, &mut report);
        }
        write!(report, "at {last}")?;
        if self.subject.poll_exit()?.is_some() {
            write!(
                report,
                "the subject's log ends with:\n{}",
                tail(&self.subject.log())
            )?;
        }
        for other in found {
            if kinds.len() < LISTED && kinds.insert(kind(&other)) {
                write!(report, "further on, at {other}")?;
            }
        }
        bail!(report)
    }

    /// Removes steps as long as a mismatch remains.
    fn shrink(
        &mut self,
        mut steps: Vec<Step>,
        mut found: Mismatch,
        conns: usize,
    ) -> (Vec<Step>, Mismatch) {
        let deadline = Instant::now() + SHRINKING;
        steps.truncate(found.step + 1);
        let apart = one_by_one(&steps);
        if let Some(mismatch) = self.run_steps(&apart, conns, 1).pop() {
            steps = apart;
            steps.truncate(mismatch.step + 1);
            found = mismatch;
        }
        let mut chunk = steps.len() / 2;
        while chunk > 0 && Instant::now() < deadline {
            let mut at = 0;
            while at < steps.len() && Instant::now() < deadline {
                let end = (at + chunk).min(steps.len());
                let shorter: Vec<Step> = steps[..at].iter().chain(&steps[end..]).cloned().collect();
                match self.run_steps(&shorter, conns, 1).pop() {
                    Some(mismatch) => {
                        steps = shorter;
                        steps.truncate(mismatch.step + 1);
                        found = mismatch;
                    }
                    None => at = end,
                }
            }
            chunk /= 2;
        }
        (steps, found)
    }

    /// Runs steps on new connections and empty databases. Returns the first `most` mismatches.
    fn run_steps(&mut self, steps: &[Step], conns: usize, most: usize) -> Vec<Mismatch> {
        let mut found = Vec::new();
        let mut played = 0;
        if let Err(error) = self.try_run_steps(steps, conns, &mut played, |mismatches| {
            found.extend(mismatches);
            found.truncate(most);
            found.len() == most
        }) {
            found.push(Mismatch {
                step: played.min(steps.len().saturating_sub(1)),
                command: "a failure".to_owned(),
                got: format!("{error:#}"),
                want: "replies from both".to_owned(),
            });
        }
        found
    }

    /// Runs steps until `note` returns true.
    fn try_run_steps(
        &mut self,
        steps: &[Step],
        conns: usize,
        played: &mut usize,
        mut note: impl FnMut(Vec<Mismatch>) -> bool,
    ) -> Result<()> {
        self.subject.assert_alive()?;
        let mut pairs = (0..conns)
            .map(|_| self.pair())
            .collect::<Result<Vec<_>>>()?;
        let mut control = self.pair()?;
        control.subject.await_clients(conns + 1)?;
        control.oracle.await_clients(conns + 1)?;
        for command in [
            "FLUSHALL",
            "FUNCTION FLUSH",
            "DEBUG SET-ACTIVE-EXPIRE 0",
            "CONFIG RESETSTAT",
        ] {
            control.both(&words(command))?;
        }
        for (name, value) in THRESHOLDS {
            control.both(&words(&format!("CONFIG SET {name} {value}")))?;
        }
        if let Some(rules) = &self.rules {
            let user = format!("ACL SETUSER limited reset on nopass {rules}");
            control.expect_same(&words(&user))?;
            for pair in &mut pairs {
                pair.expect_same(&words("AUTH limited any"))?;
            }
        }
        for (at, step) in steps.iter().enumerate() {
            *played = at;
            if note(pairs[conn_of(step)].step(at, step)?) {
                return Ok(());
            }
        }
        if note(control.final_state(steps.len().saturating_sub(1))?) {
            return Ok(());
        }
        for (conn, pair) in pairs.iter().enumerate() {
            if !pair.subject.unread().is_empty() {
                bail!(
                    "connection {conn} got more replies than it has sent commands: {:?}",
                    pair.subject
                );
            }
        }
        Ok(())
    }
}

impl ClientPair {
    /// Connects to both servers.
    ///
    /// # Errors
    /// When one of them refuses.
    pub fn connect(subject: &Server, oracle: &Server) -> Result<Self> {
        Ok(Self {
            subject: subject.client()?,
            oracle: oracle.client().context("the oracle")?,
            queued: None,
        })
    }

    /// Compares all keys of both servers. Afterwards the connections use database 0.
    ///
    /// # Errors
    /// When they differ.
    pub fn ensure_same_keys(&mut self) -> Result<()> {
        if let Some(mismatch) = self.final_state(0)?.first() {
            bail!("{mismatch}");
        }
        self.both(&words("SELECT 0")).map(drop)
    }

    /// Sends a command to both and returns both replies.
    ///
    /// # Errors
    /// When one of the connections fails.
    pub fn both(&mut self, command: &[Vec<u8>]) -> Result<(Value, Value)> {
        self.subject.send(command)?;
        self.oracle.send(command)?;
        let ours = self.subject.read().context("the subject")?;
        Ok((ours, self.oracle.read().context("the oracle")?))
    }

    /// Sends a command to both and compares the replies.
    ///
    /// # Errors
    /// When the replies differ.
    pub fn expect_same(&mut self, command: &[Vec<u8>]) -> Result<Value> {
        let (ours, theirs) = self.both(command)?;
        if let Some(want) = mismatch(command, &ours, &theirs) {
            bail!("{}\n got {ours}\nwant {want}", shown(command));
        }
        Ok(ours)
    }

    fn step(&mut self, at: usize, step: &Step) -> Result<Vec<Mismatch>> {
        match step {
            Step::Send { conn, commands } => self.send(at, *conn, commands),
            Step::Scan {
                conn,
                head,
                options,
            } => self.scan(at, *conn, head, options),
            Step::Drain { conn } => self.drain(at, *conn),
        }
    }

    fn send(&mut self, at: usize, conn: usize, commands: &[Command]) -> Result<Vec<Mismatch>> {
        if commands.iter().any(|args| is_listening(args)) {
            return self.listen(at, conn, commands);
        }
        // The oracle does not reply to a wrong password while it has not yet sent the earlier replies.
        if let Some(login) = (1..commands.len()).find(|index| is_login(&commands[*index])) {
            let mut found = self.send(at, conn, &commands[..login])?;
            found.extend(self.send(at, conn, &commands[login..])?);
            return Ok(found);
        }

        for client in [&mut self.subject, &mut self.oracle] {
            let bytes: Vec<u8> = commands
                .iter()
                .flat_map(|c| crate::value::request(c))
                .collect();
            client.send_raw(&bytes)?;
        }
        let mut found = Vec::new();
        for command in commands {
            let context = || format!("reading the reply of {}", shown(command));
            let theirs = self
                .oracle
                .read()
                .context("the oracle")
                .with_context(context)?;
            let ours = self.subject.read().with_context(context)?;
            if let Some(want) = self.compare_reply(command, &ours, &theirs) {
                found.push(Mismatch {
                    step: at,
                    command: format!("{conn}> {}", shown(command)),
                    got: ours.to_string(),
                    want: want.to_string(),
                });
            }
        }
        Ok(found)
    }

    /// Compares one reply. Remembers the queued commands of a transaction, to compare the reply to EXEC.
    fn compare_reply(
        &mut self,
        command: &[Vec<u8>],
        ours: &Value,
        theirs: &Value,
    ) -> Option<Value> {
        let name = command[0].to_ascii_uppercase();
        let queued = Value::Simple(b"QUEUED".to_vec());
        match name.as_slice() {
            b"EXEC" => {
                let commands = self.queued.take().unwrap_or_default();
                return exec_mismatch(&commands, ours, theirs);
            }
            b"MULTI" if !theirs.is_error() => self.queued = Some(Vec::new()),
            b"DISCARD" | b"RESET" if !theirs.is_error() => self.queued = None,
            _ if theirs == &queued => {
                if let Some(commands) = &mut self.queued {
                    commands.push(command.to_vec());
                }
            }
            _ => {}
        }
        if theirs == &queued && ours != theirs {
            return Some(theirs.clone());
        }
        mismatch(command, ours, theirs)
    }

    /// Subscriptions have one reply per channel, so compares everything up to the reply to a PING.
    fn listen(&mut self, at: usize, conn: usize, commands: &[Command]) -> Result<Vec<Mismatch>> {
        for command in commands {
            self.subject.send(command)?;
            self.oracle.send(command)?;
        }
        let mut found = self.drain(at, conn)?;
        for mismatch in &mut found {
            let all: Vec<String> = commands.iter().map(|c| shown(c)).collect();
            mismatch.command = format!("{conn}> {}", all.join("; "));
        }
        Ok(found)
    }

    fn drain(&mut self, at: usize, conn: usize) -> Result<Vec<Mismatch>> {
        let token = format!("drain-{at}");
        let ours = self.subject.drain(&token)?;
        let theirs = self.oracle.drain(&token).context("the oracle")?;
        let [ours, theirs] = [ours, theirs].map(|mut pushes| {
            pushes.retain(|push| !is_uncompared_event(push));
            in_order(pushes)
        });
        let differ = (ours != theirs).then(|| Mismatch {
            step: at,
            command: format!("{conn}> pushed before PING {token}"),
            got: list(&ours),
            want: list(&theirs),
        });
        Ok(differ.into_iter().collect())
    }

    fn scan(
        &mut self,
        at: usize,
        conn: usize,
        head: &[Vec<u8>],
        options: &[Vec<u8>],
    ) -> Result<Vec<Mismatch>> {
        let ours = scan_all(&mut self.subject, head, options)?;
        let theirs = scan_all(&mut self.oracle, head, options).context("the oracle")?;
        let ours = short_pairs(head, ours);
        let mut theirs = short_pairs(head, theirs);
        if let (Some(subject), Some(oracle)) = (ours.first(), theirs.first())
            && oracle.is_error()
        {
            theirs = [wanted(head, subject, oracle)].into_iter().collect();
        }
        let differ = (ours != theirs).then(|| Mismatch {
            step: at,
            command: format!("{conn}> a whole {} {}", shown(head), shown(options)),
            got: list(&ours.into_iter().collect::<Vec<_>>()),
            want: list(&theirs.into_iter().collect::<Vec<_>>()),
        });
        Ok(differ.into_iter().collect())
    }

    /// Compares all keys of all databases.
    fn final_state(&mut self, at: usize) -> Result<Vec<Mismatch>> {
        // Wait until keys with a TTL of a millisecond have expired on both servers, not only on the slower
        // one.
        self.both(&words("DEBUG SLEEP 0.003"))?;
        // In Redis 8 and Valkey 9.1, the limit of `embstr` depends on the length of the key.
        let (_, info) = self.both(&words("INFO server"))?;
        let info = Info::new(info.text());
        let embeds_keys =
            info.text("redis_version")?.starts_with("8.") || info.get("valkey_version").is_some();
        for db in 0..DATABASES {
            let mut found = Vec::new();
            let select = words(&format!("SELECT {db}"));
            // KEYS removes expired keys that the oracle has not removed yet, and that DBSIZE would still
            // count.
            found.extend(self.send(at, 0, &[select, words("KEYS *"), words("DBSIZE")])?);
            let (keys, _) = self.both(&words("KEYS *"))?;
            for key in keys.items().unwrap_or_default() {
                let key = key.bytes().unwrap_or_default().to_vec();
                let (kind, _) = self.both(&[b"TYPE".to_vec(), key.clone()])?;
                let reads = ["TYPE KEY", "PTTL KEY", "OBJECT ENCODING KEY"].iter();
                let reads = reads.take(if embeds_keys && kind.text() == "string" {
                    2
                } else {
                    3
                });
                let with_key = |read: &&str| {
                    let fill = |word: Vec<u8>| if word == b"KEY" { key.clone() } else { word };
                    words(read).into_iter().map(fill).collect()
                };
                let commands: Vec<Command> =
                    reads.chain(reading(&kind.text())).map(with_key).collect();
                found.extend(self.send(at, 0, &commands)?);
            }
            if !found.is_empty() {
                for mismatch in &mut found {
                    mismatch.command = format!("the end, database {db}: {}", mismatch.command);
                }
                return Ok(found);
            }
        }
        Ok(Vec::new())
    }
}

/// Mismatches with the same command name and similar replies are of the same kind; a report lists one per
/// kind.
fn kind(mismatch: &Mismatch) -> (String, String, String) {
    let name = mismatch
        .command
        .split_whitespace()
        .nth(1)
        .unwrap_or_default();
    let start = |text: &str| text.chars().take(16).collect::<String>();
    (
        name.to_ascii_lowercase(),
        start(&mismatch.got),
        start(&mismatch.want),
    )
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n got {}\nwant {}", self.command, self.got, self.want)
    }
}

/// The commands that show the whole value of the key `KEY` of this type, or as much of it as commands can.
fn reading(kind: &str) -> &'static [&'static str] {
    match kind {
        "list" => &["LRANGE KEY 0 -1"],
        "hash" => &["HGETALL KEY"],
        "set" => &["SMEMBERS KEY"],
        "zset" => &["ZRANGE KEY 0 -1 WITHSCORES"],
        "stream" => &["XRANGE KEY - +"],
        "array" => &["ARSCAN KEY 0 18446744073709551614", "ARNEXT KEY"],
        "ReJSON-RL" => &["JSON.GET KEY"],
        "MBbloom--" => &[
            "BF.SCANDUMP KEY 0",
            "BF.SCANDUMP KEY 1",
            "BF.MEXISTS KEY i0 i1 i2 i3 i4 i5 i6 i7",
        ],
        "MBbloomCF" => &[
            "CF.INFO KEY",
            "CF.SCANDUMP KEY 1",
            "CF.MEXISTS KEY i0 i1 i2 i3 i4 i5 i6 i7",
        ],
        "CMSk-TYPE" => &["CMS.INFO KEY", "CMS.QUERY KEY i0 i1 i2 i3 i4 i5 i6 i7"],
        "TopK-TYPE" => &[
            "TOPK.INFO KEY",
            "TOPK.LIST KEY WITHCOUNT",
            "TOPK.COUNT KEY i0 i1 i2 i3 i4 i5 i6 i7",
        ],
        "TDIS-TYPE" => &[
            "TDIGEST.INFO KEY",
            "TDIGEST.QUANTILE KEY 0 0.1 0.3 0.5 0.7 0.9 1",
        ],
        "TSDB-TYPE" => &["TS.INFO KEY", "TS.RANGE KEY - + LATEST"],
        "trietype0" => &[
            "FT.SUGLEN KEY",
            "FT.SUGGET KEY i WITHSCORES WITHPAYLOADS MAX 100",
        ],
        "vectorset" => &[
            "VINFO KEY",
            "VEMB KEY e0 RAW",
            "VEMB KEY e1",
            "VGETATTR KEY e0",
            "VGETATTR KEY e1",
        ],
        _ => &["GET KEY"],
    }
}

/// The same commands, one per step. A step with SPOP stays whole, because it also deletes the random
/// remainder of the set.
fn one_by_one(steps: &[Step]) -> Vec<Step> {
    let alone = |conn: usize, command: &Command| Step::Send {
        conn,
        commands: vec![command.clone()],
    };
    steps
        .iter()
        .flat_map(|step| match step {
            Step::Send { conn, commands } if !commands.iter().any(|c| is_draw(c)) => {
                commands.iter().map(|c| alone(*conn, c)).collect()
            }
            other => vec![other.clone()],
        })
        .collect()
}

/// The pairs of a ZSCAN, with scores in the short form.
fn short_pairs(head: &[Vec<u8>], pairs: BTreeSet<Value>) -> BTreeSet<Value> {
    if !head[0].eq_ignore_ascii_case(b"ZSCAN") {
        return pairs;
    }
    let command = words("ZPOPMIN");
    let shortened = pairs.iter().map(|pair| scores::short(&command, pair));
    shortened.collect()
}

/// All elements that a complete iteration with these options returns, or its first error.
fn scan_all(client: &mut Client, head: &[Vec<u8>], options: &[Vec<u8>]) -> Result<BTreeSet<Value>> {
    let each = match head[0].to_ascii_uppercase().as_slice() {
        b"HSCAN" | b"ZSCAN" => 2,
        _ => 1,
    };
    let mut found = BTreeSet::new();
    let mut cursor = b"0".to_vec();
    for _ in 0..100_000 {
        let mut command = head.to_vec();
        command.push(cursor);
        command.extend_from_slice(options);
        let reply = client.call(&command)?;
        let Value::Array(page) = &reply else {
            return Ok(BTreeSet::from([reply]));
        };
        let [next, keys] = page.as_slice() else {
            bail!("{} returned {reply}", shown(&command))
        };
        let items = keys.items().unwrap_or_default();
        if each == 1 {
            found.extend(items);
        } else {
            found.extend(items.chunks(each).map(|pair| Value::Array(pair.to_vec())));
        }
        cursor = next.bytes().unwrap_or_default().to_vec();
        if cursor == b"0" {
            return Ok(found);
        }
    }
    bail!("the iteration does not end")
}

/// Sorts runs of pushes whose order is undefined: the messages of one PUBLISH to several patterns, and the
/// confirmations of an UNSUBSCRIBE without names. The counts in the confirmations always decrease, so they
/// keep their positions.
fn in_order(values: Vec<Value>) -> Vec<Value> {
    let mut out: Vec<Value> = Vec::new();
    let mut run: Vec<Value> = Vec::new();
    for value in values {
        if run.last().is_some_and(|last| !one_run(last, &value)) {
            close_run(&mut out, &mut run);
        }
        run.push(value);
    }
    close_run(&mut out, &mut run);
    out
}

fn one_run(a: &Value, b: &Value) -> bool {
    let a = a.items().unwrap_or_default();
    let b = b.items().unwrap_or_default();
    match (a.as_slice(), b.as_slice()) {
        ([kind, _, _], [other, _, _]) => kind == other && kind.text().ends_with("unsubscribe"),
        ([kind, _, channel, data], [other, _, expect_same, bytes]) => {
            kind == other && channel == expect_same && data == bytes && kind.text() == "pmessage"
        }
        _ => false,
    }
}

fn close_run(out: &mut Vec<Value>, run: &mut Vec<Value>) {
    let counts: Vec<Option<Value>> = run
        .iter()
        .map(|value| {
            value
                .items()
                .filter(|parts| parts.len() == 3)
                .map(|p| p[2].clone())
        })
        .collect();
    run.sort();
    for (value, count) in run.drain(..).zip(counts) {
        out.push(with_count(value, count));
    }
}

fn with_count(mut value: Value, count: Option<Value>) -> Value {
    if let (Value::Array(parts) | Value::Push(parts), Some(count)) = (&mut value, count)
        && parts.len() == 3
    {
        parts[2] = count;
    }
    value
}

fn conn_of(step: &Step) -> usize {
    match step {
        Step::Send { conn, .. } | Step::Scan { conn, .. } | Step::Drain { conn } => *conn,
    }
}

fn is_draw(args: &[Vec<u8>]) -> bool {
    args[0].eq_ignore_ascii_case(b"SPOP")
}

fn is_login(args: &[Vec<u8>]) -> bool {
    args[0].eq_ignore_ascii_case(b"AUTH") || args[0].eq_ignore_ascii_case(b"HELLO")
}

fn is_listening(args: &[Vec<u8>]) -> bool {
    let name = args[0].to_ascii_uppercase();
    name.ends_with(b"SUBSCRIBE")
}

fn list(values: &[Value]) -> String {
    let texts: Vec<String> = values.iter().map(Value::to_string).collect();
    format!("[{}]", texts.join(", "))
}

fn describe(step: &Step, out: &mut String) {
    let lines: Vec<String> = match step {
        Step::Send { conn, commands } => commands
            .iter()
            .map(|command| format!("{conn}> {}", shown(command)))
            .collect(),
        Step::Scan {
            conn,
            head,
            options,
        } => vec![format!("{conn}> whole {} {}", shown(head), shown(options))],
        Step::Drain { conn } => vec![format!("{conn}> drain")],
    };
    out.push_str(&lines.join("\n"));
    out.push('\n');
}
