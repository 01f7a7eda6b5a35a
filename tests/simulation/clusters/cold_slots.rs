//! Hash slots move away from a server that has their values on disk.

use super::run_more;
use super::slot_moves::{begin, state};
use super::slot_servers::SlotServers;
use dovetail_base::Micros;
use dovetail_tests::sim::SimBlocks;
use dovetail_tests::sim::cluster::{Cluster, NodeId};

/// A server, and the disk for its cold values.
struct Tiered {
    node: NodeId,
    cold: SimBlocks,
}

impl Tiered {
    /// A number from INFO.
    fn metric(&self, cluster: &mut Cluster, name: &str) -> usize {
        let info = cluster.ask(self.node, &["INFO", "tiered"]);
        let (info, start) = (info.expect("a reply").text(), format!("{name}:"));
        let text = info.lines().find_map(|line| line.strip_prefix(&start));
        text.and_then(|it| it.parse().ok()).expect("a number")
    }

    /// Lets the cluster and the disk work until `holds` returns true.
    fn until(&self, cluster: &mut Cluster, what: &str, holds: &dyn Fn(&mut Cluster) -> bool) {
        let (limit, pace) = (Micros::from_secs(30), Micros::from_millis(2));
        let has_happened = cluster.run_until(limit, pace, &mut |cluster| {
            let _wakes = self.cold.advance(cluster.now());
            holds(cluster)
        });
        assert!(has_happened, "this never happens: {what}");
    }
}

/// Lets `fill` write values, makes them cold, and moves their slots. At least `reads` must run at once, and no other client may wait
/// for one.
fn move_cold_values(fill: &dyn Fn(&mut Cluster, NodeId), reads: usize) {
    run_more(1, 8, &|cluster| {
        let cold = SimBlocks::new(cluster.rng().bits());
        let group = SlotServers::with_cold_disk(cluster, (2, 0), &[], Some(cold.clone()));
        let (target, node) = (group.nodes[0], group.nodes[1]);
        let source = Tiered { node, cold };
        fill(cluster, node);
        let digest = cluster.ask(node, &["DEBUG", "DIGEST"]);
        cluster.ask(node, &["CONFIG", "SET", "tiered-spill-all", "yes"]);
        source.until(cluster, "the values are on disk", &|cluster| {
            source.metric(cluster, "tiered_total_stashes") > 0
                && source.metric(cluster, "tiered_pending_stash_bytes") == 0
        });
        cluster.ask(node, &["CONFIG", "SET", "tiered-spill-all", "no"]);

        source.cold.stall(Micros::NEVER);
        assert!(begin(cluster, &group, 1, 0));
        source.until(cluster, "it reads ahead", &|cluster| {
            source.metric(cluster, "tiered_pending_read_cnt") >= reads
        });
        source.cold.stall(Micros(0));
        source.until(cluster, "the move succeeds", &|cluster| {
            state(cluster, node) == "success"
        });
        assert_eq!(source.metric(cluster, "tiered_blocking_reads"), 0);
        assert_eq!(cluster.ask(target, &["DEBUG", "DIGEST"]), digest);
        Ok(())
    });
}

#[test]
fn a_move_reads_the_values_of_later_slots_ahead() {
    let fill = |cluster: &mut Cluster, node| {
        let set = |number| ["SET".into(), format!("k{number}"), format!("{number:0300}")];
        // The server refuses the keys of the other half of the slots.
        cluster.ask_all(node, &(0..600).map(set).collect::<Vec<_>>());
    };
    move_cold_values(&fill, 32);
}

#[test]
fn a_move_reads_the_pages_of_large_collections_ahead() {
    let fill = |cluster: &mut Cluster, node| {
        for add in ["HSET", "RPUSH", "ZADD"] {
            let numbers = (0..600).map(|number| format!("{number:0200}"));
            let words = [add.to_owned(), format!("{{a}}{add}")]
                .into_iter()
                .chain(numbers);
            let added = cluster.ask(node, &words.collect::<Vec<_>>());
            assert!(added.is_some_and(|it| !it.is_error()), "{add}");
        }
    };
    move_cold_values(&fill, 32);
}
