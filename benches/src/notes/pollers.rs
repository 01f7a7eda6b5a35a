//! I/O multiplexing: what idle connections cost with select, poll, epoll and io_uring.

use anyhow::Result;

use super::{Figure, Lesson, Results, Verdict};
use crate::benchmarks::requests::CPU;

pub(super) static LESSON: Lesson = Lesson {
    name: "pollers",
    title: "I/O multiplexing: select, poll, epoll and io_uring",
    claim: "select and poll hand the kernel every connection on each call, so a request costs more as idle connections \
        are added, and select cannot watch descriptors above 1,023. epoll and io_uring keep the list in the kernel, so \
        idle connections cost them nothing.",
    method: "One client sends GETs, one at a time, while other connections are open and silent. The chart shows the CPU \
        time of the server, in user space and in the kernel. Both axes are logarithmic. A rise of less than half counts \
        as none.",
    command: "requests server=dovetail poller=all idle=1,10,100,900,5k clients=1 keys=1k seconds=0.04",
    full_command: "requests server=dovetail poller=all idle=1,10,100,900,5k,9k clients=1 seconds=2",
    figure: Figure::Lines {
        metric: CPU,
        x: ("idle", "idle connections"),
        log_x: true,
        log_y: true,
        marks: |_| vec![(1024.0, "limit of select: FD_SETSIZE is 1,024".to_owned())],
    },
    table: &[CPU],
    verdict,
};

/// A cost counts as unchanged unless it grows significantly by this factor.
const FLAT: f64 = 1.5;

/// Checks that idle connections slow down select and poll, but not epoll and io_uring.
fn verdict(results: &Results<'_>) -> Result<Verdict> {
    let (few, many) = results.extremes("idle")?;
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
    let mut ring = "io_uring is not available, so the verdict does not cover it".to_owned();
    if is_measured("io_uring") {
        checks.push((
            "idle connections cost io_uring nothing",
            is_flat("io_uring")?,
        ));
        ring = format!("io_uring needs {} us", cpu("io_uring", many)?);
    }

    let times = poll.median() / epoll.median();
    let evidence = format!(
        "With {many} idle connections a request costs poll {poll} us, {times:.0} times the {epoll} us of epoll; \
         {ring}. With 900, select needs {select} us."
    );
    Ok(Verdict::of(&checks, evidence))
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
            rows.retain(|row| row.system != "select" || row.scenario.text_of("idle") != "5000");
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
