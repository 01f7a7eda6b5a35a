//! Releasing a lock: GET and DEL can delete the lock of another client, and a script cannot.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::replication::lock::{GET_DEL, SCRIPT, TWO_HOLDERS, WRONG};

pub(super) static LESSON: Lesson = Lesson {
    name: "lock",
    title: "Releasing a lock: GET and DEL, or a script",
    claim: "If a client checks its lock with GET and then sends DEL, the lock can expire in between, and the DEL removes \
        the lock of the next holder. A script compares and deletes in one step, so it never does.",
    method: "Two clients compete for each lock with SET NX PX. A holder works for a random time, sometimes for longer \
        than the TTL, sends GET, pauses, and releases the lock. Both kinds of release use GETDEL, so the server's reply \
        says whose token was deleted. The TTL is only 10 ms, to make a rare race frequent. The script does not prevent \
        two holders: a client that outlives its TTL works on while the next one has the lock. That takes a fencing token \
        which the protected resource checks.",
    command: "lock server=dovetail pause=0,1,2,4 ttl=10 work=12 seconds=0.3",
    full_command: "lock pause=0,0.5,1,2,4 ttl=10 work=12 seconds=5",
    figure: Figure::Lines {
        metric: WRONG,
        x: (
            "pause",
            "pause between the GET and the release, ms; the lock has a TTL of only 10 ms",
        ),
        log_x: false,
        log_y: false,
        marks: |_| Vec::new(),
    },
    table: &[WRONG, TWO_HOLDERS],
    verdict,
};

/// Checks that GET and DEL delete the locks of other clients, and that the script never does.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (_, longest) = results.extremes("pause")?;
    let sample =
        |release, pause: &str, metric| results.sample(&format!("{release} pause={pause}"), metric);
    let two_steps = sample(GET_DEL, longest, WRONG)?;
    let mut script = 0.0_f64;
    for row in results.0 {
        script = script.max(sample(SCRIPT, row.scenario.text_of("pause"), WRONG)?.max());
    }

    let checks = [
        (
            "GET and DEL delete the locks of others",
            two_steps.median() > 0.0,
        ),
        ("the script never does", script == 0.0),
    ];

    let evidence = format!(
        "With a pause of {longest} ms, GET and DEL deleted another client's lock after {two_steps} % of the \
         acquisitions. The script did so after {script:.1} % in its worst round of any pause. Even with the script, {} % \
         of the holders found another client in their lock at the end of their work.",
        sample(SCRIPT, longest, TWO_HOLDERS)?
    );
    Ok(Verdict::of(&checks, evidence))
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
            row("pause=0", SCRIPT, script),
            row("pause=4", SCRIPT, 0.0),
            row("pause=4", GET_DEL, two_steps),
        ];
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(25.0, 0.0), Support::Confirmed);
        assert_eq!(support(25.0, 0.01), Support::Partly);
        assert_eq!(support(0.0, 0.01), Support::NotConfirmed);
    }
}
