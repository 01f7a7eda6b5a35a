//! The CAP theorem: one partition, which cuts a primary off from both replicas, under each acknowledgement policy.

use anyhow::Result;
use dovetail_testkit::Replicated;
use dovetail_testkit::proxy::Proxy;

use super::{Console, Demonstration, TIMEOUT, is_error};
use crate::load::{Client, wait_until};
use crate::record::Transcript;
use crate::round::Trial;
use crate::server::ack::{self, REPLICAS};
use crate::server::replicas::{addr_of, await_writes, is_linearizable};

pub(crate) static ASYNC: Demonstration = Demonstration {
    name: "partition-async",
    title: "A partition, when the primary replies at once",
    text: &[
        "A **partition** is a network failure that splits the servers into groups that cannot reach each other. A \
         server that is cut off has two choices. It can keep answering, with data that may be outdated, or it can \
         refuse. The **CAP theorem** says that there is no third: during a partition (P), a system cannot be both \
         consistent (C) and available (A) on every side.",
        "The next four sessions have the same partition. The primary is cut off from both replicas, and one of them \
         is made the new primary. Clients can still reach every server.",
        "Asynchronous replication chooses availability. Both sides accept writes, and they disagree about who has \
         the seat. This is called **split brain**. When the partition ends, one side's writes must be thrown away.",
    ],
    run: |trial, transcript| partition(trial, transcript, Policy::Async),
};

pub(crate) static WAIT: Demonstration = Demonstration {
    name: "partition-wait",
    title: "The same partition, with WAIT",
    text: &[
        "`WAIT 1 200` waits up to 200 ms for one replica, and returns how many have the write. On the old primary it \
         returns 0, which warns the writer. But the write is not undone, and clients read it. The two sides still \
         disagree.",
    ],
    run: |trial, transcript| partition(trial, transcript, Policy::Wait),
};

pub(crate) static QUORUM: Demonstration = Demonstration {
    name: "partition-quorum",
    title: "The same partition, with a quorum",
    text: &[
        "A quorum chooses consistency. Of n servers, it needs n/2+1, with the division rounded down: two of three. \
         Only one side of a partition can have that many. That side goes on, and the other confirms neither writes \
         nor reads. Redis and Valkey have no such mode.",
    ],
    run: |trial, transcript| partition(trial, transcript, Policy::Quorum),
};

pub(crate) static ALL: Demonstration = Demonstration {
    name: "partition-all",
    title: "The same partition, when every server must confirm",
    text: &[
        "Dovetail can also wait for all three servers. That is consistent too, but now neither side has enough \
         servers, and both refuse. This is why most systems settle for a majority.",
    ],
    run: |trial, transcript| partition(trial, transcript, Policy::All),
};

/// When a write counts as acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    Async,
    Wait,
    Quorum,
    All,
}

impl Policy {
    /// The value of the parameter `ack`.
    fn name(self) -> &'static str {
        match self {
            Self::Async => "async",
            Self::Wait => "wait",
            Self::Quorum => "quorum",
            Self::All => "all",
        }
    }
}

/// How long a server waits for confirmations that cannot come, in milliseconds.
const PATIENCE_MS: &str = "200";

/// What a client got on one side of the partition.
#[derive(Debug)]
struct Side {
    written: String,
    /// The reply to `WAIT`, under the policy that sends it.
    waited: Option<String>,
    read: String,
}

impl Side {
    fn serves(&self, value: &str) -> bool {
        self.written == "OK" && self.read == format!("\"{value}\"")
    }

    fn refuses(&self) -> bool {
        is_error(&self.written) && is_error(&self.read)
    }
}

fn partition(trial: Trial<'_>, transcript: &mut Transcript, policy: Policy) -> Result<()> {
    let mut system = trial.system.clone();
    system.settings.push("ack", policy.name());
    let system = &ack::configured(&system, REPLICAS)?;
    let mut primary = trial.testbed.primary(system)?;
    let uplink = Proxy::to(primary.port())?;
    primary.set_public_address(addr_of(&uplink));
    let group = Replicated::of(primary, trial.testbed.replicas(system, REPLICAS)?)?;
    await_writes(&group)?;
    if is_linearizable(&group.primary)? {
        Client::connect(&group.primary)?.configure("repl-ack-timeout-ms", PATIENCE_MS)?;
    }

    transcript.remark("The network fails between A, the primary, and its replicas B and C.");
    uplink.refuse(true);
    uplink.cut();
    let a = &mut Console::of("A", &group.primary);
    let written = transcript.ask(a, "SET seat Ada")?;
    let waited = (policy == Policy::Wait)
        .then(|| transcript.ask(a, &format!("WAIT 1 {PATIENCE_MS}")))
        .transpose()?;
    let read = transcript.ask(a, "GET seat")?;
    let minority = Side {
        written,
        waited,
        read,
    };

    let majority = take_over(transcript, &group, policy)?;
    match policy {
        Policy::Async | Policy::Wait => transcript.check(
            "both sides serve, and disagree",
            minority.serves("Ada") && majority.serves("Bob"),
        ),
        Policy::Quorum => transcript.check(
            "only the majority serves",
            minority.refuses() && majority.serves("Bob"),
        ),
        Policy::All => transcript.check(
            "neither side serves",
            minority.refuses() && majority.refuses(),
        ),
    }
    if let Some(counts) = minority.waited.zip(majority.waited) {
        transcript.check(
            "`WAIT` finds a replica only on the side of the majority",
            counts.0 == "(integer) 0" && counts.1 == "(integer) 1",
        );
    }
    Ok(())
}

/// Makes the first replica the primary of the second, and writes to it.
fn take_over(transcript: &mut Transcript, group: &Replicated, policy: Policy) -> Result<Side> {
    let (successor, follower) = (&group.replicas[0], &group.replicas[1]);
    let b = &mut Console::of("B", successor);
    transcript.ask(b, "REPLICAOF NO ONE")?;
    transcript.remark("C is made a replica of B.");
    let mut of_follower = Client::connect(follower)?;
    of_follower.follow(successor.public_address())?;

    // A refusal proves something only once B has its replica, and no longer waits to be confirmed as the primary.
    let mut of_successor = Client::connect(successor)?;
    wait_until(TIMEOUT, "the new primary has not settled", || {
        let info = of_successor.info("replication")?;
        let is_settled = matches!(
            info.field("quorum_state"),
            None | Some("primary" | "unconfirmed")
        );
        Ok(is_settled && of_follower.has_primary()?)
    })?;

    // On a busy machine, a confirmation can be late.
    let is_final = |reply: &str| policy == Policy::All || !is_error(reply);
    let written = transcript.ask_until(b, "SET seat Bob", is_final)?;
    let wait = format!("WAIT 1 {PATIENCE_MS}");
    let waited = (policy == Policy::Wait)
        .then(|| transcript.ask_until(b, &wait, |count| count != "(integer) 0"))
        .transpose()?;
    let read = transcript.ask_until(b, "GET seat", is_final)?;
    Ok(Side {
        written,
        waited,
        read,
    })
}
