//! Hash slots move from and to servers that have their values on disk.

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
        cluster
            .field(self.node, "tiered", name)
            .parse()
            .expect("a number")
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
        let group = SlotServers::with_cold_disks(cluster, (2, 0), &[], &[None, Some(cold.clone())]);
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

        let blocking_reads = source.metric(cluster, "tiered_blocking_reads");
        source.cold.stall(Micros::NEVER);
        assert!(begin(cluster, &group, 1, 0));
        source.until(cluster, "it reads ahead", &|cluster| {
            source.metric(cluster, "tiered_pending_read_cnt") >= reads
        });
        source.cold.stall(Micros(0));
        source.until(cluster, "the move succeeds", &|cluster| {
            state(cluster, node) == "success"
        });
        assert_eq!(
            source.metric(cluster, "tiered_blocking_reads"),
            blocking_reads
        );
        assert_eq!(cluster.ask(target, &["DEBUG", "DIGEST"]), digest);
        Ok(())
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_move_reads_the_values_of_later_slots_ahead() {
    let fill = |cluster: &mut Cluster, node| {
        let set = |number| ["SET".into(), format!("k{number}"), format!("{number:0300}")];
        // The server refuses the keys of the other half of the slots.
        cluster.ask_all(node, &(0..600).map(set).collect::<Vec<_>>());
    };
    move_cold_values(&fill, 32);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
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

#[test]
fn a_move_reads_the_pages_of_a_string_ahead() {
    let fill = |cluster: &mut Cluster, node| {
        cluster.ask(node, &["SET", "{a}b", &"a".repeat(20_000)]);
        cluster.ask(node, &["CONFIG", "SET", "tiered-spill-all", "yes"]);
        // The store still has the string in its buffer, so the command does not wait for the disk.
        let old_bit = cluster.ask(node, &["SETBIT", "{a}b", "400000", "1"]);
        assert_eq!(old_bit, Some(dovetail_tests::Value::Integer(0)));
        cluster.ask(node, &["CONFIG", "SET", "tiered-spill-all", "no"]);
    };
    move_cold_values(&fill, 32);
}

/// With `tiered-spill-all`, each command finds all pages cold. Elements in another order would thus read a page each.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_target_and_its_replica_fill_the_pages_of_hashes_and_sets_in_order() {
    const ELEMENTS: usize = 1_000;
    run_more(1, 8, &|cluster| {
        let disks = [(); 3].map(|()| SimBlocks::new(cluster.rng().bits()));
        let cold = disks.clone().map(Some);
        let group = SlotServers::with_cold_disks(cluster, (2, 1), &["maxmemory 1gb"], &cold);
        let [target, source, replica] = [0, 1, 2].map(|index| Tiered {
            node: group.nodes[index],
            cold: disks[index].clone(),
        });

        let elements: Vec<_> = (0..ELEMENTS)
            .map(|number| format!("{number:0200}"))
            .collect();
        let hset = |field| ["HSET", "{a}hash", field, "value"];
        let sadd = |member| ["SADD", "{a}set", member];
        for elements in elements.chunks(100) {
            let names = elements.iter().map(String::as_str);
            cluster.ask_all(source.node, &names.clone().map(hset).collect::<Vec<_>>());
            cluster.ask_all(source.node, &names.map(sadd).collect::<Vec<_>>());
        }
        cluster.ask(
            source.node,
            &[
                "HPEXPIREAT",
                "{a}hash",
                "99999999999999",
                "FIELDS",
                "1",
                &elements[0],
            ],
        );
        let digest = cluster.ask(source.node, &["DEBUG", "DIGEST"]);
        for receiver in [&target, &replica] {
            cluster.ask(receiver.node, &["CONFIG", "SET", "tiered-spill-all", "yes"]);
        }

        assert!(begin(cluster, &group, 1, 0));
        source.until(cluster, "the move succeeds", &|cluster| {
            for receiver in [&target, &replica] {
                let _wakes = receiver.cold.advance(cluster.now());
                cluster.ask(receiver.node, &["PING"]);
            }
            state(cluster, source.node) == "success"
        });

        for receiver in [&target, &replica] {
            let fetches = receiver.metric(cluster, "tiered_total_fetches");
            assert!(receiver.metric(cluster, "tiered_pages") > 0);
            assert!(fetches < ELEMENTS / 8, "{fetches} pages were read again");
            assert_eq!(cluster.ask(receiver.node, &["DEBUG", "DIGEST"]), digest);
        }
        Ok(())
    });
}
