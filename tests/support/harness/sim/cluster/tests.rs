//! Tests of the simulated cluster: runs are repeatable, and every machine has its own clock.

use super::{ClientProgram, Cluster, CrashKind, Discovery, Request, ServerProgram, Workload};
use dovetail_base::Micros;
use dovetail_resp::Value;
use std::cell::RefCell;
use std::rc::Rc;

const SECOND: Micros = Micros::from_secs(1);

/// A client that sends TIME and keeps the replies.
#[derive(Debug, Default)]
struct TimeAsker(Vec<(Micros, Vec<Value>)>);

impl Workload for TimeAsker {
    fn next_request(&mut self, _now: Micros, _connection: u64) -> Option<Request> {
        let mut request = Request::default();
        request.push(&["TIME"]);
        Some(request)
    }

    fn on_replies(&mut self, now: Micros, replies: Vec<Value>) {
        self.0.push((now, replies));
    }
}

/// Runs a server that loses its power once; returns the replies of a client, and the events.
fn run(seed: u64) -> (Vec<(Micros, Vec<Value>)>, String) {
    let mut cluster = Cluster::new(seed);
    let server = cluster.add("server", Box::new(ServerProgram::new(seed, &["save \"\""])));
    let workload = Rc::new(RefCell::new(TimeAsker::default()));
    let client = ClientProgram {
        discovery: Discovery::Primary(vec![cluster.address(server)]),
        workload: Rc::clone(&workload) as Rc<RefCell<dyn Workload>>,
        think_time: Micros::from_millis(20),
    };
    cluster.add("client", Box::new(client));
    cluster.run_for(SECOND);
    cluster.kill(server, CrashKind::Power);
    cluster.run_for(SECOND);
    cluster.repair_all();
    cluster.run_for(Micros::from_secs(5));
    (workload.take().0, cluster.event_log())
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let (received, event_log) = run(7);
    assert!(received.len() > 100, "{} answers", received.len());
    assert_eq!(run(7), (received.clone(), event_log));
    assert_ne!(run(8).0, received);
}

fn time(cluster: &mut Cluster, server: super::NodeId) -> u64 {
    let time = cluster.ask(server, &["TIME"]).unwrap().items().unwrap();
    time[0].text().parse::<u64>().unwrap()
}

#[test]
fn a_program_sees_the_wrong_clock_of_its_machine() {
    let mut cluster = Cluster::new(1);
    let [right, wrong] = ["right", "wrong"]
        .map(|name| cluster.add(name, Box::new(ServerProgram::new(1, &["save \"\""]))));
    cluster.set_clock(wrong, 5_000_000, 100_000);
    cluster.run_for(Micros::from_secs(100));
    let ahead = time(&mut cluster, wrong) - time(&mut cluster, right);
    assert_eq!(ahead, 15);
}

#[test]
fn a_frozen_program_answers_once_it_continues() {
    let mut cluster = Cluster::new(1);
    let server = cluster.add("server", Box::new(ServerProgram::new(1, &["save \"\""])));
    cluster.run_for(SECOND);
    cluster.freeze(server);
    assert!(cluster.ask(server, &["PING"]).is_none());
    cluster.unfreeze(server);
    assert!(cluster.ask(server, &["PING"]).is_some());
}
