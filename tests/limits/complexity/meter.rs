//! Counts the instructions that the main thread of a server executes for a request, with Callgrind.
//!
//! Callgrind writes its count to a file and resets it whenever the server enters the handler of LOLWUT. So the server
//! needs no code for this, and the machine needs no hardware counters.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_engine::resp::split_args::split;
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::setup::subject;
use dovetail_tests::{Client, Server, Value, until};

use crate::scene::{Case, Fill, Scene};

/// The function at which Callgrind writes its count.
const MARKER: &str = "dovetail_core::admin::lolwut::lolwut";
/// Functions that are not counted, because timing decides whether they run. The first follows a long iteration, such as
/// one in which Callgrind writes its file. The second samples requests.
const UNCOUNTED: [&str; 2] = [
    "dovetail_core::timers::restart_timers",
    "dovetail_core::stats::hotkeys::sample::count_keys",
];
/// The cheapest of so many rounds counts. The others may include the cron, or the growth of a table.
const ROUNDS: usize = 3;
/// A server without background work executes fewer instructions than this between two markers.
const IDLE_MAX: u64 = 100_000;
/// The length of the pipelines that fill a server.
const PIPELINE: usize = 500;

/// A server under Callgrind, with the data of a scene.
pub(crate) struct Meter {
    server: Server,
    control: Client,
    /// The connections of [`Fill::Clients`].
    others: Vec<Client>,
    size: u64,
    /// The number of files that Callgrind has written.
    dumps: u64,
    /// The number of rounds of all cases so far.
    rounds: u64,
}

impl Meter {
    pub(crate) fn start(scene: &Scene, size: u64) -> Result<Self> {
        let port = free_port()?;
        let mut command = Command::new("valgrind");
        command
            .args([
                "--tool=callgrind",
                "--callgrind-out-file=count",
                "--separate-threads=yes",
                "--dump-line=no",
                "--vgdb=no",
            ])
            .arg(format!("--dump-before={MARKER}"))
            .args(UNCOUNTED.map(|function| format!("--toggle-collect={function}")))
            .arg("--collect-atstart=yes")
            .arg(subject()?)
            .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
            .args(["--cluster-port", &free_port()?.to_string()])
            .args([
                "--poller",
                "epoll",
                "--save",
                "",
                "--enable-debug-command",
                "yes",
            ])
            // These would add work that depends on the speed of the machine.
            .args([
                "--hz",
                "1",
                "--dynamic-hz",
                "no",
                "--slowlog-log-slower-than",
                "-1",
            ])
            .args(
                scene
                    .options
                    .iter()
                    .map(|option| option.replace("{n}", &size.to_string())),
            );
        let mut server = Server::spawn(command, TempDir::new()?, port)?;
        server.wait_ready()?;

        let mut meter = Self {
            control: server.client()?,
            server,
            others: Vec::new(),
            size,
            dumps: 0,
            rounds: 0,
        };
        for fill in &scene.fills {
            meter.fill(fill)?;
        }
        Ok(meter)
    }

    fn fill(&mut self, fill: &Fill) -> Result<()> {
        let (template, count) = match fill {
            Fill::Once(template) => (template, 1),
            Fill::Each(template) | Fill::Clients(template) => (template, self.size),
        };
        let requests = (1..=count).map(|i| self.expand(&template.replace("{i}", &i.to_string())));
        let requests = requests.collect::<Result<Vec<_>>>()?;

        if let Fill::Clients(_) = fill {
            return self.send_from_others(&requests);
        }
        for pipeline in requests.chunks(PIPELINE) {
            // A new cluster refuses keys for a moment.
            let replies = until("a working cluster", || {
                let replies = self.control.pipeline(pipeline)?;
                Ok((!replies[0].to_string().contains("CLUSTERDOWN")).then_some(replies))
            })?;
            for reply in replies {
                ensure!(!reply.is_error(), "{template}: {reply}");
            }
        }
        Ok(())
    }

    /// Sends one request on each of the other connections. It reads no replies, because the requests may block.
    fn send_from_others(&mut self, requests: &[Vec<Vec<u8>>]) -> Result<()> {
        while self.others.len() < requests.len() {
            self.others.push(self.connect()?);
        }
        for (client, request) in self.others.iter_mut().zip(requests) {
            client.send(request)?;
        }
        self.await_idle()
    }

    /// The instructions for the measured request of `case`, including those of the event loop and of one marker.
    pub(crate) fn cost(&mut self, case: &Case) -> Result<u64> {
        (0..ROUNDS).try_fold(u64::MAX, |least, _| Ok(least.min(self.round(case)?)))
    }

    fn round(&mut self, case: &Case) -> Result<u64> {
        self.rounds += 1;
        let mut client = self.connect()?;
        let mut reply = Value::Null;
        for template in &case.before {
            reply = self.call(&mut client, template, &reply)?;
        }

        self.await_idle()?;
        reply = self.call(&mut client, &case.measured, &reply)?;
        let cost = self.take_count()?;

        for template in &case.after {
            reply = self.call(&mut client, template, &reply)?;
        }
        Ok(cost)
    }

    /// A connection that the server has already accepted.
    fn connect(&self) -> Result<Client> {
        let mut client = self.server.client()?;
        client.say("PING")?;
        Ok(client)
    }

    /// Sends a request, which must succeed: an error would be cheap at any size.
    fn call(&self, client: &mut Client, template: &str, previous: &Value) -> Result<Value> {
        let mut request = self.expand(template)?;
        if let Some(argument) = request.iter_mut().find(|argument| *argument == b"{reply}") {
            *argument = match previous.elements().last().unwrap_or(previous) {
                Value::Integer(number) => number.to_string().into_bytes(),
                other => other.bytes().context("{reply} is not a string")?.to_vec(),
            };
        }

        let reply = client.call(&request)?;
        ensure!(!reply.is_error(), "{template}: {reply}");
        Ok(reply)
    }

    /// The arguments of a request, with values for its placeholders.
    fn expand(&self, template: &str) -> Result<Vec<Vec<u8>>> {
        let middle = self.size / 2 + self.rounds;
        ensure!(
            middle <= self.size,
            "the scene is too small for so many cases"
        );
        let mut line = template
            .replace("{n}", &self.size.to_string())
            .replace("{m}", &middle.to_string())
            .replace("{new}", &(self.size + self.rounds).to_string());

        while let Some((start, rest)) = line.split_once("<<") {
            let (part, end) = rest.split_once(">>").context("<< lacks its >>")?;
            let parts: String = (1..=self.size)
                .map(|j| part.replace("{j}", &j.to_string()))
                .collect();
            line = [start, &parts, end].concat();
        }
        split(line.as_bytes()).ok().context("unbalanced quotes")
    }

    /// Waits until earlier requests have left no work behind, and resets the count.
    fn await_idle(&mut self) -> Result<()> {
        until("an idle server", || {
            Ok((self.take_count()? < IDLE_MAX).then_some(()))
        })
    }

    /// The instructions since the last call.
    fn take_count(&mut self) -> Result<u64> {
        // With an invalid version, the handler returns before it draws its random picture.
        self.control.say("LOLWUT VERSION none")?;
        self.dumps += 1;

        let path = self.server.dir().join(format!("count.{}-01", self.dumps));
        let dump = fs::read_to_string(&path)
            .with_context(|| format!("does the server have the symbol {MARKER}?"))?;
        fs::remove_file(path)?;
        let (_, total) = dump
            .rsplit_once("totals:")
            .context("Callgrind has written no total")?;
        Ok(total.trim().parse()?)
    }
}
