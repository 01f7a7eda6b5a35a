//! Releasing a lock: GET and DEL can delete the lock of another client, and a script cannot.

use anyhow::Result;

use super::results::rounded;
use super::{Exercise, Figure, Lesson, Listing, Peers, Results, Verdict};
use crate::benchmarks::replication::lock::{
    FIRST_PAUSES, PAUSE, Release, SECOND_WORKS, TTL, TWO_HOLDERS, WRONG, WRONG_DELETE,
};
use crate::parameters::Choice as _;
use crate::record::row::Span;
use crate::report::timeline::{Lane, LaneGroup, Lanes, Segment, TimeScale, Tone};
use crate::server::Kind;

pub(super) static LESSON: Lesson = Lesson {
    name: "lock",
    title: "Releasing a lock safely",
    question: "Why does it take a script to release a lock?",
    explanation: &[
        "Programs on different machines can use a key as a **lock**, so that only one of them works on something at a \
         time. A client takes the lock with `SET lock my-token NX PX 10`. `NX` sets the key only if it does not exist. \
         `PX 10` gives it a TTL of 10 ms, so that a client that crashes cannot hold it forever. The **token** is a \
         value that only this client uses.",
        "To release the lock, the client must delete the key, but only if it still holds its own token. The obvious \
         way is a `GET` to check, and then a `DEL`. But the lock can expire between the two, and another client can \
         take it. The `DEL` then removes that client's lock.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-lock.svg"),
    listing: Some(Listing {
        introduction: "The fix is to send both steps as one script in the language Lua, with `EVAL script 1 lock \
        my-token`. The `1` says that one key name follows (`lock`); the rest are ordinary arguments. The server runs \
        a script from start to finish without running any other command:",
        code: RELEASE_SCRIPT,
    }),
    experiment: "Two clients compete for each lock. The holder works for up to 12 ms, checks its token with `GET`, \
        pauses for 4 ms, and releases the lock with `DEL` or with the script. The pause stands for a slow network or \
        a garbage collection. A real client would not need the `GET` before the script. We keep it so that the two \
        cases differ only in their last command.",
    caption: "Two real races recorded on Dovetail. In both, A's lock expires during its pause, and B takes the lock.",
    why: &[
        "`GET` and `DEL` are two commands, so anything can happen between them. Without the pause the race is rare, \
         which makes the bug easy to miss in tests. The script is **atomic**: no other command runs between its check \
         and its delete. It finds B's token and leaves the lock alone.",
        "The script does not solve everything. A client that works for longer than the TTL loses the lock without \
         noticing, and then two clients work at once. The tables count this as \"two holders\", and it happens with \
         both kinds of release. To be safe, the protected resource must reject the old holder, for example by checking \
         a number that grows with each acquisition (a **fencing token**).",
    ],
    demonstrations: &[],
    exercise: Exercise {
        task: "Play both clients. A's lock expires, B takes it, and then A releases it with the script. Who holds the \
            lock at the end? Try again with `DEL lock` in place of the script.",
        commands: &[
            "dovetail-server --port 7000 --daemonize yes",
            "redis-cli -p 7000 SET lock A NX PX 1000",
            "sleep 2",
            "redis-cli -p 7000 SET lock B NX PX 60000",
            "redis-cli -p 7000 EVAL \"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) \
             end return 0\" 1 lock A",
            "redis-cli -p 7000 GET lock",
            "redis-cli -p 7000 SHUTDOWN NOSAVE",
        ],
        answer: "The script returns 0, and B keeps the lock. After `DEL` the lock is free, so a third client could \
            take it while B is still working.",
    },
    code: &[
        (
            "Running a script as one step",
            "engine/core/src/scripting/eval.rs",
        ),
        (
            "The clients of this experiment",
            "benches/src/benchmarks/replication/lock.rs",
        ),
    ],
    method: "The TTL is only 10 ms, to make a rare race frequent. Both kinds of release use `GETDEL` in place of \
        `DEL`, so that the reply says whose token was deleted. The times are taken by the clients. All three servers \
        keep a key until the millisecond of its expiry time is over, so they should have two holders equally often.",
    command: "lock server=dovetail pause=0,4 ttl=10 work=12 seconds=0.3",
    sizing: None,
    full_command: "lock pause=0,0.5,1,2,4 ttl=10 work=12 seconds=5",
    peers: Peers::Newest,
    seconds: 1.4,
    figure: Figure::Timeline(timeline),
    table: &[WRONG, TWO_HOLDERS],
    verdict,
    peer_result,
};

const RELEASE_SCRIPT: &str = "\
-- KEYS[1] is the lock, and ARGV[1] is my token.
if redis.call('get', KEYS[1]) == ARGV[1] then
    return redis.call('del', KEYS[1])
end
return 0";

/// One recorded race for each kind of release, with the longest pause.
fn timeline(results: &Results<'_>) -> Lanes {
    let group = |(release, title): (&str, &str)| {
        let (_, longest) = results.extremes(PAUSE).ok()?;
        let selector = format!("{release} pause={longest}");
        let row = results
            .selected(&selector)
            .find(|row| row.kind != Kind::Peer)?;
        let wrong = rounded(row.get(WRONG)?);
        Some(LaneGroup {
            title: format!("{title}: {wrong} % of the holders delete another client's lock"),
            lanes: lanes_of(row.episodes.first()?, row.scenario.get(TTL).into())?,
        })
    };
    let releases = [
        (Release::GetThenDelete.name(), "GET, then DEL"),
        (Release::Script.name(), "Script"),
    ];
    Lanes {
        axis: "milliseconds since client A took the lock",
        time_scale: TimeScale::Shared,
        legend: &[
            (Tone::Normal, "client A"),
            (Tone::Good, "client B"),
            (Tone::Warning, "A pauses before the release"),
            (Tone::Bad, "B has lost its lock"),
        ],
        groups: releases.into_iter().filter_map(group).collect(),
    }
}

/// The lanes of both clients, and between them the contents of the lock, whose TTL is `ttl` milliseconds.
fn lanes_of(race: &[Span], ttl: f64) -> Option<Vec<Lane>> {
    let span = |text: &str| race.iter().find(|span| span.text == text);
    // The times count from when A read its reply. If its thread had to wait for a core, it had held the lock for longer.
    let late = (ttl - span(SECOND_WORKS)?.from).max(0.0);
    let since_locked = |span: &Span| Span {
        from: span.from + late,
        to: span.to + late,
        ..span.clone()
    };
    let (pause, second) = (
        since_locked(span(FIRST_PAUSES)?),
        since_locked(span(SECOND_WORKS)?),
    );
    let lane = |name: &str, outcome: &str, segments| Lane {
        name: name.to_owned(),
        outcome: outcome.to_owned(),
        segments,
        ..Lane::default()
    };

    let first = vec![
        Segment::new(0.0, pause.from, Tone::Normal).labelled("works, then GET"),
        Segment::new(pause.from, pause.to, Tone::Warning).labelled("pauses"),
    ];
    let first_token = Segment::new(0.0, ttl, Tone::Normal).labelled("A's token, until it expires");
    let held_until = |end| Segment::new(second.from, end, Tone::Good);

    Some(if span(WRONG_DELETE).is_some() {
        let held = held_until(pause.to);
        let unprotected = Segment::new(pause.to, second.to, Tone::Bad).labelled("no lock");
        vec![
            lane("Client A", "deletes B's lock", first),
            lane(
                "The lock",
                "free for anyone to take",
                vec![first_token, held.labelled("B's")],
            ),
            lane(
                "Client B",
                "works on unprotected",
                vec![held.labelled("works"), unprotected],
            ),
        ]
    } else {
        let held = held_until(second.to);
        vec![
            lane("Client A", "deletes nothing", first),
            lane(
                "The lock",
                "stays with B",
                vec![first_token, held.labelled("B's token")],
            ),
            lane("Client B", "finishes safely", vec![held.labelled("works")]),
        ]
    })
}

/// Checks that GET and DEL delete the locks of other clients, and that the script never does.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (_, longest) = results.extremes(PAUSE)?;
    let sample =
        |release, pause: &str, metric| results.sample(&format!("{release} pause={pause}"), metric);
    let two_steps = sample(Release::GetThenDelete.name(), longest, WRONG)?;
    let mut script = 0.0_f64;
    for row in results.0 {
        script = script.max(sample(Release::Script.name(), row.scenario.text(PAUSE), WRONG)?.max());
    }

    let checks = [
        (
            "GET and DEL delete the locks of other clients",
            two_steps.median() > 0.0,
        ),
        (
            "the script spares the locks of other clients",
            script == 0.0,
        ),
    ];

    let evidence = format!(
        "With a pause of {longest} ms, {two_steps} % of the holders delete another client's lock with `GET` and `DEL`, \
         and {} % do so with the script, even in its worst round.",
        rounded(script)
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let (_, longest) = results.extremes(PAUSE)?;
    let wrong = |release| results.sample(&format!("{release} pause={longest}"), WRONG);
    Ok(format!(
        "has {} % with `GET` and `DEL`, and {} % with the script",
        wrong(Release::GetThenDelete.name())?,
        rounded(wrong(Release::Script.name())?.max())
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_metrics};

    /// The verdict for these wrong deletes: of GET and DEL, and of the script without a pause.
    fn support(two_steps: f64, script: f64) -> Support {
        let row = |scenario, release, wrong| {
            steady_metrics(scenario, release, &[(WRONG, wrong), (TWO_HOLDERS, 10.0)])
        };
        let rows = [
            row("pause=0", Release::Script.name(), script),
            row("pause=4", Release::Script.name(), 0.0),
            row("pause=4", Release::GetThenDelete.name(), two_steps),
        ];
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(25.0, 0.0), Support::Confirmed);
        assert_eq!(support(25.0, 0.01), Support::Partly);
        assert_eq!(support(0.0, 0.01), Support::NotConfirmed);
    }

    #[test]
    fn lock_lasts_its_ttl_even_if_its_holder_has_learned_of_it_late() {
        let race =
            [(FIRST_PAUSES, 3.0, 7.0), (SECOND_WORKS, 4.0, 13.0)].map(|(text, from, to)| Span {
                lane: String::new(),
                text: text.to_owned(),
                from,
                to,
            });
        let expected = [
            Segment::new(0.0, 10.0, Tone::Normal).labelled("A's token, until it expires"),
            Segment::new(10.0, 19.0, Tone::Good).labelled("B's token"),
        ];
        assert_eq!(lanes_of(&race, 10.0).unwrap()[1].segments, expected);
    }
}
