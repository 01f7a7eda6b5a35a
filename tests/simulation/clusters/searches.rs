//! Searches run while whole hash slots move and nodes fail. Each finds exactly the known documents, or fails.

use super::run_more;
use super::slot_moves::{SAFE, begin, draw};
use super::slot_servers::SlotServers;
use super::slot_takeovers::disturb;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::cluster::{Cluster, NodeId};

const SECOND: Micros = Micros::from_secs(1);
/// Each replica has all documents, and answers searches too.
const COPIED: &[&str] = &[
    "replication-mode all",
    "replication-copies 2",
    "quorum-replica-reads yes",
];
const DOCUMENTS: i64 = 60;

fn words_of(command: &str) -> Vec<String> {
    command.split(' ').map(str::to_owned).collect()
}

/// Whether a search through `node` has a result.
fn finds_all(cluster: &mut Cluster, node: NodeId) -> bool {
    let query = words_of("FT.SEARCH idx * NOCONTENT SORTBY n LIMIT 0 1000");
    let Some(found) = cluster.ask(node, &query).and_then(|reply| reply.items()) else {
        return false;
    };
    let names = (0..DOCUMENTS).map(|number| Value::bulk(&format!("k{number}")));
    let expected = [Value::Integer(DOCUMENTS)].into_iter().chain(names);
    assert_eq!(
        found,
        expected.collect::<Vec<_>>(),
        "{}",
        cluster.name(node)
    );
    true
}

fn await_all(cluster: &mut Cluster, nodes: &[NodeId]) {
    let all_find = cluster.run_until(Micros::from_secs(60), SECOND, &mut |cluster| {
        nodes.iter().all(|node| finds_all(cluster, *node))
    });
    assert!(all_find, "searches go on failing");
}

#[test]
fn a_search_is_whole_or_fails_whatever_happens_to_slots_and_nodes() {
    run_more(1, 960, &|cluster| {
        let group = SlotServers::new(cluster, 3, 3, &[&SAFE, COPIED].concat());
        let create = words_of("FT.CREATE idx SCHEMA n NUMERIC SORTABLE");
        assert_eq!(cluster.ask(group.nodes[0], &create), Some(Value::ok()));
        let writes = (0..DOCUMENTS).map(|number| words_of(&format!("HSET k{number} n {number}")));
        let writes: Vec<_> = writes.collect();
        for node in &group.nodes {
            cluster.ask_all(*node, &writes);
        }
        cluster.run_for(SECOND);
        for _ in 0..by_depth(1, 4) {
            await_all(cluster, &group.nodes);
            let from = draw(cluster, 6);
            let to = draw(cluster, 6);
            begin(cluster, &group, from, to);
            let fault_at = draw(cluster, 30);
            for step in 0..20 {
                if step == fault_at {
                    let victim = [from, to][draw(cluster, 2)];
                    disturb(cluster, &group, victim);
                }
                let node = group.nodes[draw(cluster, 6)];
                finds_all(cluster, node);
                let span = Micros(cluster.rng().below(1 << step));
                cluster.run_for(span);
            }
            cluster.repair_all();
        }
        await_all(cluster, &group.nodes);
        Ok(())
    });
}
