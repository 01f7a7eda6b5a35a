//! Throughput and CPU time per request: the plain experiment, by default in a closed loop.

use anyhow::Result;

use super::common::values_beside;
use crate::experiment::measure_round;
use crate::experiment::metrics::{CPU, P99};
use crate::experiment::over_time::OVER_TIME;
use crate::experiment::parameters::{
    BYTES_OR_RANGE, CLIENTS, DISTRIBUTION, IDLE, KEYS, OF_GENERATOR, PIPELINE, RTT, SECONDS,
    SHARED, WORKLOAD, fitted, need,
};
use crate::parameters::parameters;
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round};
use crate::server::{Kind, ack};

pub(crate) static BENCHMARK: Benchmark = Benchmark {
    name: "requests",
    title: "Throughput and CPU time per request",
    text: "Closed loop over TCP: each connection sends its next pipeline when the previous one is answered. All keys \
        are preloaded.",
    examples: ["", "workload=get,set pipeline=1,16"],
    params: parameters![
        WORKLOAD,
        CLIENTS,
        IDLE,
        RTT,
        PIPELINE,
        BYTES_OR_RANGE,
        KEYS,
        DISTRIBUTION,
        SECONDS.with_default("0.5"),
    ],
    shared: &[SHARED, OF_GENERATOR, OVER_TIME],
    rounds: 5,
    measure: round,
    directives: &[ack::MODE, ack::COPIES],
    need,
    ..Benchmark::DEFAULT
};

const CPU_VS_NULL: Metric = Metric::detail("CPU vs null", Unit::Number);
const P99_DETAIL: Metric = Metric::detail("p99", Unit::Micros);

fn round(round: &mut Round) -> Result<()> {
    ack::split_systems(round)?;
    round.plan = Some(fitted(&round.scenarios()));
    measure_round(round)?;

    round.derive(CPU_VS_NULL, against_null);
    // How the wait grows with the number of clients is what such a sweep asks.
    if CLIENTS.all_in(&round.params).len() > 1 {
        round.derive(P99, |row, _| row.get(P99_DETAIL));
    }
    Ok(())
}

/// A row's CPU time relative to the null responder with the same poller. Servers other than Dovetail are compared
/// with the cheapest null responder.
fn against_null(row: &Row, all: &[Row]) -> Option<f64> {
    let is_its_null = |other: &Row| match (&other.kind, &row.kind) {
        (Kind::Null(poller), Kind::Dovetail(own)) => poller == own,
        (Kind::Null(_), Kind::Peer) => true,
        _ => false,
    };
    Some(row.get(CPU)? / values_beside(row, all, CPU, is_its_null).reduce(f64::min)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    #[test]
    fn ratio_uses_the_null_responder_with_the_same_poller() {
        let mut rows = [
            ("epoll", 5.0),
            ("redis", 9.0),
            ("epoll", 4.0),
            ("poll", 3.0),
        ]
        .map(|(name, us)| row("w=get", name, CPU, &[us]));
        for null in &mut rows[2..] {
            null.kind = Kind::Null(null.system.clone());
        }
        assert_eq!(
            rows.each_ref().map(|row| against_null(row, &rows)),
            [Some(1.25), Some(3.0), None, None]
        );
    }
}
