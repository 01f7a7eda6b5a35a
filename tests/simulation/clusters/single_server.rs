//! A single server with clients, under crashes and broken connections.

use super::{Writers, ensure_nothing_lost, run};
use dovetail_base::Micros;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, Discovery, ServerProgram};

const SECOND: Micros = Micros::from_secs(1);

/// Crashes a server with a log, and resets the connections of its clients.
fn alone(cluster: &mut Cluster) -> Result<(), String> {
    let seed = cluster.rng().bits();
    let lines = ["appendonly yes", "appendfsync always", "save \"\""];
    let server = cluster.add("server", Box::new(ServerProgram::new(seed, &lines)));
    let mut writers = Writers::default();
    for _ in 0..3 {
        let discovery = Discovery::Server(cluster.address(server));
        writers.add(cluster, discovery, Micros::from_millis(50));
    }
    for _ in 0..by_depth(2, 6) {
        let span = cluster.rng().below(3 * SECOND.0);
        cluster.run_for(Micros(span));
        match cluster.rng().below(4) {
            0 => cluster.kill(server, CrashKind::Process),
            1 => cluster.kill(server, CrashKind::Power),
            2 => cluster.freeze(server),
            _ => {
                for other in cluster.nodes().skip(1) {
                    cluster.reset_connections(server, other);
                }
            }
        }
        let span = cluster.rng().below(SECOND.0);
        cluster.run_for(Micros(span));
        cluster.repair_all();
    }
    writers.stop();
    cluster.run_for(Micros::from_secs(4));
    if writers.acknowledged() == 0 {
        return Err("no write was acknowledged".to_owned());
    }
    ensure_nothing_lost(&writers.compare(cluster, &[server])?)
}

#[test]
fn a_crashing_server_keeps_all_acknowledged_writes() {
    run(5, &alone);
}
