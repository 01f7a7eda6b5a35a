//! The parts of a failover: the promotion of a replica, how sentinels find each other, and their majority.

use anyhow::Result;
use dovetail_testkit::Sentinels;

use super::{Console, Demonstration, TIMEOUT, shown};
use crate::benchmarks::replication::sentinels::{self, NAME};
use crate::load::{Client, texts, wait_until};
use crate::parameters::Scenario;
use crate::record::Transcript;
use crate::round::Trial;

pub(crate) static PROMOTION: Demonstration = Demonstration {
    name: "promotion",
    title: "Promoting a replica by hand",
    text: &[
        "A replica refuses writes, even after its primary has died: it cannot tell a dead primary from a broken \
         network. `REPLICAOF NO ONE` makes it a primary, with the data that it has. That is all a promotion is. The \
         sentinels only decide when to send this command, and to which replica. (`INFO` uses the older words \
         `master` and `slave` for primary and replica.)",
    ],
    run: promotion,
};

pub(crate) static DISCOVERY: Demonstration = Demonstration {
    name: "discovery",
    title: "How sentinels find each other",
    text: &[
        "A sentinel is told only the address of the primary. It learns of the replicas from the primary's \
         `INFO replication`, which lists them. It finds the other sentinels through **pub/sub**: \
         clients can subscribe to a named channel on a server, and get every message that is published there. Each \
         sentinel subscribes to `__sentinel__:hello` on the servers that it watches, and publishes its own address \
         there every two seconds.",
        "Below, we listen in. A message has the sentinel's address, ID and election number, and then what it knows \
         about the primary. `SENTINEL CKQUORUM` then counts the sentinels that each one knows, itself included. The \
         ports differ from run to run.",
    ],
    run: discovery,
};

pub(crate) static MAJORITY: Demonstration = Demonstration {
    name: "majority",
    title: "Why three or five, and not four",
    text: &[
        "A leader needs the votes of a **majority** of all n sentinels, dead ones included: n/2+1, with the division \
         rounded down. Two majorities always share a member, and each member votes once, so an election cannot have \
         two winners.",
        "The majority of three is two, so one sentinel may fail. The majority of four is three, so again only one may \
         fail, and a partition into two and two stops both sides. It takes five to survive two failures. That is why \
         clusters that vote have an odd size.",
        "Below, we kill one sentinel after the other, and ask a survivor whether a failover is still possible. \
         Dovetail's refusal also says how many votes are needed, and who is missing.",
    ],
    run: majority,
};

const HELLO_CHANNEL: &str = "__sentinel__:hello";

/// The sentinels' `down-after-milliseconds`. It is short, so that they soon notice a killed one.
const DOWN_AFTER_MS: &str = "200";

fn promotion(trial: Trial<'_>, transcript: &mut Transcript) -> Result<()> {
    let mut group = trial.testbed.replicated(trial.system, 1)?;
    let replica = &mut Console::of("replica", &group.replicas[0]);
    transcript.ask(&mut Console::of("primary", &group.primary), "SET name Ada")?;
    transcript.ask_until(replica, "GET name", |reply| reply == "\"Ada\"")?;

    transcript.remark("The primary is killed.");
    group.primary.send_kill()?;
    let mut client = Client::connect(&group.replicas[0])?;
    wait_until(TIMEOUT, "the replica still has its link", || {
        Ok(!client.has_primary()?)
    })?;
    transcript.info(replica, "replication", "role")?;
    let refused = transcript.ask(replica, "SET city London")?;
    transcript.check(
        "a replica without a primary refuses writes",
        refused.starts_with("(error) READONLY"),
    );

    transcript.ask(replica, "REPLICAOF NO ONE")?;
    let role = transcript.info(replica, "replication", "role")?;
    let written = transcript.ask(replica, "SET city London")?;
    let name = transcript.ask(replica, "GET name")?;
    transcript.check(
        "`REPLICAOF NO ONE` makes it a primary with the same data",
        role == "role:master" && written == "OK" && name == "\"Ada\"",
    );
    Ok(())
}

fn discovery(trial: Trial<'_>, transcript: &mut Transcript) -> Result<()> {
    let watched = trial.testbed.replicated(trial.system, 0)?;
    let mut listener = Client::connect(&watched.primary)?;
    let subscribed = listener.call(&["SUBSCRIBE", HELLO_CHANNEL])?;
    transcript
        .lines
        .push(format!("primary> SUBSCRIBE {HELLO_CHANNEL}"));
    transcript.lines.push(shown(&subscribed));

    let nodes = trial.testbed.sentinels(trial.system, 2)?;
    let sentinels = Sentinels::of(nodes, &watched, NAME, "")?;
    let (first, second) = (&sentinels.nodes[0], &sentinels.nodes[1]);
    let ports = [first.port(), second.port()].map(|port| port.to_string());
    transcript.remark(&format!(
        "Two sentinels start, on the ports {} and {}. Each knows only the primary.",
        ports[0], ports[1]
    ));

    let mut unheard = ports.to_vec();
    wait_until(TIMEOUT, "a sentinel publishes no hello", || {
        let message = texts(&listener.answer()?).pop().unwrap_or_default();
        let sender = message.split(',').nth(1).unwrap_or_default();
        if unheard.iter().any(|port| port == sender) {
            unheard.retain(|port| port != sender);
            transcript.lines.push(format!("\"{message}\""));
        }
        Ok(unheard.is_empty())
    })?;

    // A sentinel counts itself, too.
    for (prompt, sentinel) in [("sentinel 1", first), ("sentinel 2", second)] {
        let console = &mut Console::of(prompt, sentinel);
        let counts_both = |reply: &str| usable_sentinels(reply) == Some(2);
        let reply = transcript.ask_until(console, &check_quorum(), counts_both)?;
        transcript.check(&format!("{prompt} finds the other"), counts_both(&reply));
    }
    Ok(())
}

fn majority(trial: Trial<'_>, transcript: &mut Transcript) -> Result<()> {
    let scenario = &Scenario::from(vec![format!("down-after={DOWN_AFTER_MS}")]);
    let trial = Trial { scenario, ..trial };
    let watched = trial.testbed.replicated(trial.system, 0)?;

    for size in [3, 4, 5] {
        transcript.remark(&format!("A new group of {size} sentinels starts."));
        let mut group = sentinels::start(trial, &watched, size)?.nodes;
        let console = &mut Console::of("sentinel", &group[size - 1]);

        let needed = size / 2 + 1;
        let mut is_as_claimed = true;
        for alive in (needed - 1..size).rev() {
            drop(group.remove(0));
            transcript.remark(&format!("One is killed, which leaves {alive} of {size}."));
            let has_noticed = |reply: &str| usable_sentinels(reply) == Some(alive);
            let reply = transcript.ask_until(console, &check_quorum(), has_noticed)?;
            is_as_claimed &= has_noticed(&reply) && reply.starts_with("OK") == (alive >= needed);
        }
        let claim = format!("a failover needs {needed} of {size} sentinels");
        transcript.check(&claim, is_as_claimed);
    }
    Ok(())
}

fn check_quorum() -> String {
    format!("SENTINEL CKQUORUM {NAME}")
}

/// The number in a reply such as `OK 2 usable Sentinels`.
fn usable_sentinels(reply: &str) -> Option<usize> {
    let (start, _) = reply.split_once(" usable ")?;
    start.rsplit(' ').next()?.parse().ok()
}
