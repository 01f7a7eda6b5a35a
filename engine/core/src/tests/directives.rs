//! Directives whose effect clients see in replies.

use super::{Rig, parts_with, wire};
use crate::EngineOptions;
use dovetail_base::crc64::checksum;
use dovetail_commands::FAMILIES;

#[test]
fn servers_with_the_same_hash_seed_return_keys_in_the_same_order() {
    let filled = |seed, keys: &mut dyn Iterator<Item = u32>| {
        let mut options = EngineOptions::bare(FAMILIES, seed);
        options.config.memory.hash_seed = b"amsterdam".to_vec().into();
        let mut rig = Rig::with(options);
        let client = rig.connect();
        for n in keys {
            rig.run(client, &[&format!("set key:{n} {n}")]);
        }
        (rig, client)
    };
    let mut servers = [filled(1, &mut (0..900)), filled(2, &mut (0..900).rev())];
    let mut cursor = "0".to_owned();
    let mut iteration = 0;
    let mut found = Vec::new();
    // Each page comes from the other server.
    loop {
        let (rig, client) = &mut servers[iteration % 2];
        let page = rig.run(*client, &[&format!("scan {cursor} count 50")]);
        let mut lines = page
            .split("\r\n")
            .filter(|line| !line.starts_with(['$', '*']));
        cursor = lines.next().unwrap().to_owned();
        found.extend(lines.filter(|line| !line.is_empty()).map(str::to_owned));
        iteration += 1;
        if cursor == "0" {
            break;
        }
    }
    assert!(iteration > 10, "only {iteration} pages");
    found.sort_unstable();
    found.dedup();
    assert_eq!(found.len(), 900);
}

#[test]
fn clients_learn_the_availability_zone() {
    let mut rig = Rig::with(parts_with(&[]));
    let client = rig.connect();
    assert!(!rig.run(client, &["hello 3"]).contains("availability_zone"));
    rig.run(client, &["config set availability-zone eu-1a"]);
    let refused = rig.run(client, &["config set availability-zone eu,1b"]);
    assert!(
        refused.ends_with("without spaces and commas\r\n"),
        "{refused}"
    );
    let hello = rig.run(client, &["hello 3"]);
    let info = rig.run(client, &["info server"]);
    assert!(
        hello.starts_with("%8\r\n")
            && hello.ends_with("$17\r\navailability_zone\r\n$5\r\neu-1a\r\n")
    );
    assert!(info.contains("availability_zone:eu-1a\r\n"));
}

#[test]
fn payloads_of_a_newer_version_are_restored_if_the_check_is_relaxed() {
    let mut rig = Rig::new();
    let client = rig.connect();
    rig.run(client, &["set k v"]);
    let mut payload = rig.payload_of("k");
    let sum_at = payload.len() - 8;
    payload[sum_at - 2..sum_at].copy_from_slice(&18_u16.to_le_bytes());
    let sum = checksum(&payload[..sum_at]).to_le_bytes();
    payload[sum_at..].copy_from_slice(&sum);
    let restore = |rig: &mut Rig| {
        rig.send(client, &wire(&[b"RESTORE", b"copy", b"0", &payload[..]]));
        rig.end_iteration();
        rig.received(client)
    };
    assert_eq!(
        restore(&mut rig),
        "-ERR DUMP payload version or checksum are wrong\r\n"
    );
    rig.run(client, &["config set rdb-version-check relaxed"]);
    assert_eq!(restore(&mut rig), "+OK\r\n");
}

#[test]
fn key_memory_histograms_count_collections_by_their_bytes() {
    let mut rig = Rig::new();
    let client = rig.connect();
    rig.run(client, &[&format!("rpush list {}", "x".repeat(5000))]);
    assert!(!rig.run(client, &["info keysizes"]).contains("lists_sizes"));

    rig.run(client, &["config set key-memory-histograms yes"]);
    let info = rig.run(client, &["info keysizes"]);
    assert!(
        info.contains("db0_distrib_lists_items:1=1\r\ndb0_distrib_lists_sizes:4K=1\r\n"),
        "{info}"
    );
}
