//! Keepalive, the faults of clients, and tests that do not repeat.

use super::{MINUTE, Outcome, SECOND, kind, single};
use dovetail_simulator::{ErrorKind, Keepalive, Value, explore};

const KEEPALIVE: Keepalive = Keepalive {
    idle: SECOND.saturating_mul(3),
    interval: SECOND,
    count: 2,
};

#[test]
fn keepalive_breaks_a_connection_only_after_all_probes_are_lost() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let mut connection = sim.connect(app, server, Some(MINUTE))?;
    connection.set_keepalive(Some(KEEPALIVE))?;

    // The machine of a paused server answers the probes.
    sim.pause(server)?;
    sim.advance(SECOND * 7)?;
    sim.resume(server)?;
    connection.call(&["PING"])?;

    sim.isolate(&[server])?;
    sim.advance(SECOND * 7 / 2)?;
    sim.heal();
    sim.advance(SECOND * 2)?;
    connection.call(&["PING"])?;

    let before = sim.elapsed();
    sim.cut_power(server)?;
    assert_eq!(kind(connection.receive()), Some(ErrorKind::Unreachable));
    assert_eq!(sim.elapsed(), before + SECOND * 5);
    Ok(())
}

#[test]
fn a_restarted_machine_answers_a_probe_with_a_reset() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let mut connection = sim.connect(app, server, Some(MINUTE))?;
    connection.set_keepalive(Some(KEEPALIVE))?;

    sim.cut_power(server)?;
    sim.restart(server)?;
    assert_eq!(kind(connection.receive()), Some(ErrorKind::Closed));
    Ok(())
}

#[test]
fn a_paused_client_keeps_its_connections_and_a_killed_one_loses_them() -> Outcome {
    let (sim, server, app) = single(&[])?;
    let publisher = sim.add_client("publisher")?;
    let publish = || sim.call(publisher, server, &["PUBLISH", "news", "hello"]);
    let mut subscriber = sim.connect(app, server, Some(SECOND))?;
    subscriber.call(&["SUBSCRIBE", "news"])?;

    sim.pause(app)?;
    assert_eq!(publish()?, Value::Integer(1));
    assert_eq!(kind(subscriber.call(&["PING"])), Some(ErrorKind::Misuse));
    sim.resume(app)?;
    subscriber.receive()?;

    sim.kill(app)?;
    sim.advance(SECOND)?;
    assert!(!sim.is_alive(app)?);
    assert_eq!(publish()?, Value::Integer(0));
    assert_eq!(
        kind(sim.connect(app, server, None)),
        Some(ErrorKind::Misuse)
    );

    sim.restart(app)?;
    assert_eq!(kind(subscriber.call(&["PING"])), Some(ErrorKind::Misuse));
    sim.call(app, server, &["PING"])?;
    Ok(())
}

#[test]
fn a_report_does_not_promise_that_a_failure_repeats_if_it_does_not() {
    let mut runs = 0;
    let failure = explore([1], |sim| {
        runs += 1;
        sim.note(&format!("run {runs}"));
        Err("wrong".into())
    });

    let report = failure.unwrap_err().to_string();
    assert!(
        report.contains("run 1") && report.contains("does not repeat"),
        "{report}"
    );
    assert!(!report.contains("Repeat it"), "{report}");
}
