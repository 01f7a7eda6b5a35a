//! I/O multiplexing: what idle connections cost with select, poll, epoll and io_uring.

use anyhow::Result;

use super::peers::backend_name;
use super::{Exercise, Figure, Lesson, Peers, Results, Verdict};
use crate::experiment::metrics::CPU;
use crate::experiment::parameters::IDLE;

pub(super) static LESSON: Lesson = Lesson {
    name: "pollers",
    title: "I/O multiplexing: select, poll, epoll and io_uring",
    question: "How can one thread serve thousands of connections?",
    explanation: &[
        "At any moment, most connections are idle. The server cannot wait on one of them, because a request could \
         arrive on any other. So it asks the kernel which connections have data, serves those, and asks again. This \
         cycle is the **event loop**, and watching many connections at once is called **I/O multiplexing**.",
        "A program asks the kernel for something with a **system call**, and Linux offers four ways to ask this \
         question. With `select` and `poll`, the server passes the whole list of connections on every call, and the \
         kernel checks each one. With `epoll` and `io_uring`, the server registers each connection once, and the \
         kernel reports only those that are ready.",
        "The server's end of a connection is a **socket**. Normally, reading from a socket waits until data arrives, \
         and writing waits until there is room, so one slow client would stop all others. The server therefore makes \
         its sockets **non-blocking**: such a call does what it can and returns at once. The server keeps the \
         unfinished request or reply, and continues when the socket is ready again.",
    ],
    diagram: include_str!("../../../docs/figures/lesson-pollers.svg"),
    listing: None,
    experiment: "One client sends `GET` requests, one at a time, while more and more other connections stay open and \
        send nothing. We measure how much CPU time the server spends on each request.",
    caption: "Lower is better. A flat line means that idle connections cost nothing. Both axes are logarithmic.",
    why: &[
        "Every request has a fixed cost for reading it, running it and sending the reply. On top of that, `select` \
         and `poll` walk the whole list to find the one connection that has data. Up to about 100 connections, the \
         walk costs less than the fixed part, so the lines rise slowly. Beyond that, the walk takes most of the \
         time, and the lines climb steeply.",
        "The kernel identifies each open connection or file by a small number, its **file descriptor**. The line for \
         `select` ends early because its list is a bitmap with room for only 1,024 of them.",
        "Redis and Valkey use `epoll` on Linux. The newer `io_uring` gains little here: it saves system calls by \
         submitting many operations together, and a single client gives it nothing to batch.",
        "Files cannot be multiplexed like sockets. A file has no sender to wait for, so `select` and `poll` always \
         report it as ready, and `epoll` refuses it. Reading or writing it can still wait for the disk. That is why \
         Redis leaves slow disk work to a child process or a background thread, as the next two lessons show. \
         `io_uring` does accept files, because it reports finished operations instead of readiness.",
        "To compare the four under other loads, and with a thread per connection, run `dovetail-bench pollers`.",
    ],
    demonstrations: &[],
    exercise: Exercise {
        task: "In the experiment, the other connections are idle. Now make all 500 busy. Does `poll` still need many \
            times as much CPU time per request as `epoll`?",
        commands: &[
            "dovetail-bench requests server=dovetail poller=poll,epoll clients=500 keys=1k --rounds 1",
        ],
        answer: "No, they are close. One walk through the list now finds many requests, which share its cost. `epoll` \
            wins when most connections are idle.",
    },
    code: &[
        ("The `select` backend", "backends/src/poller/select.rs"),
        ("The `poll` backend", "backends/src/poller/poll.rs"),
        ("The `epoll` backend", "backends/src/poller/epoll.rs"),
        ("The `io_uring` backend", "backends/src/poller/io_uring.rs"),
    ],
    method: "The CPU time includes the time that the server spends in the kernel. A cost counts as unchanged unless \
        it rises significantly, and by more than half. Containers often forbid `io_uring`; its line is then missing.",
    command: "requests server=dovetail poller=all idle=1,10,100,900,5k clients=1 keys=1k seconds=0.04",
    sizing: None,
    full_command: "requests server=dovetail poller=all idle=1,10,100,900,5k,9k clients=1 seconds=2",
    peers: Peers::Newest,
    seconds: 1.1,
    figure: Figure::Lines {
        metric: CPU,
        x: ("idle", "idle connections"),
        y_title: "CPU time per request, microseconds",
        log_x: true,
        log_y: true,
        name: |row| backend_name(row, "poller"),
        marks: &[(1024.0, "select stops at 1,024")],
    },
    table: &[CPU],
    verdict,
    peer_result,
};

/// A cost counts as unchanged unless it grows significantly by this factor.
const FLAT: f64 = 1.5;

/// Checks that idle connections slow down select and poll, but not epoll and io_uring.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (few, many) = results.extremes(IDLE)?;
    let cpu = |poller: &str, idle: &str| results.sample(&format!("{poller} idle={idle}"), CPU);
    let poll = cpu("poll", many)?;
    let epoll = cpu("epoll", many)?;
    let select = cpu("select", "900")?;
    let is_flat = |poller| anyhow::Ok(!cpu(poller, many)?.exceeds(cpu(poller, few)?, FLAT));
    let is_measured = |selector: &str| results.selected(selector).next().is_some();

    let mut checks = vec![
        ("poll slows down", poll.exceeds(cpu("poll", few)?, 3.0)),
        (
            "select slows down",
            select.exceeds(cpu("select", few)?, 3.0),
        ),
        (
            "select has a limit",
            !is_measured(&format!("select idle={many}")),
        ),
        ("idle connections cost epoll nothing", is_flat("epoll")?),
    ];

    // Containers often forbid io_uring.
    if is_measured("io_uring") {
        checks.push((
            "idle connections cost io_uring nothing",
            is_flat("io_uring")?,
        ));
    }

    let times = poll.median() / epoll.median();
    let evidence = format!(
        "With {many} idle connections, a request costs {poll} microseconds with `poll` and {epoll} with `epoll`, so \
         `poll` needs {times:.0} times as much CPU time."
    );
    Ok(Verdict::of(&checks, evidence))
}

fn peer_result(results: &Results<'_>) -> Result<String> {
    let (few, many) = results.extremes(IDLE)?;
    let cpu = |idle: &str| results.sample(&format!("idle={idle}"), CPU);
    Ok(format!(
        "needs {} microseconds with {few} idle connection and {} with {many}",
        cpu(few)?,
        cpu(many)?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notes::{Support, steady_row};

    /// The verdict if each idle connection adds these microseconds to poll and select, and to epoll.
    fn support(scanning: f64, epoll: f64) -> Support {
        let mut rows = Vec::new();
        for (poller, each) in [("poll", scanning), ("select", scanning), ("epoll", epoll)] {
            for idle in [1.0, 900.0, 5000.0] {
                rows.push(steady_row(
                    &format!("idle={idle}"),
                    poller,
                    CPU,
                    10.0 + each * idle,
                ));
            }
        }
        if scanning > 0.0 {
            rows.retain(|row| row.system != "select" || row.scenario.text(IDLE) != "5000");
        }
        verdict(&Results(&rows)).unwrap().support
    }

    #[test]
    fn verdict_follows_the_measurements() {
        assert_eq!(support(0.2, 0.0), Support::Confirmed);
        assert_eq!(support(0.2, 0.2), Support::Partly);
        assert_eq!(support(0.0, 0.2), Support::NotConfirmed);
    }
}
