//! Follows the guides in `docs/operations` as an operator would, with the commands that their Markdown has.
//!
//! Each test boots up to three containers with Debian and systemd, so the commands run as they are written: with `sudo`,
//! `systemctl`, the default ports, and the services of the packages. It needs root, and `cargo x setup --guides`.
//!
//! To add a page, list it in [`PAGES`], write a scenario that takes its blocks with [`page::blocks`] and runs them with
//! [`machine::Machine::follow`], and add the scenario and its sections to the table below.

#![forbid(unsafe_code)]

mod backup;
mod cluster;
mod data;
mod erasure;
mod history;
mod machine;
mod members;
mod moving;
mod page;
mod replay;
mod sentinel;
mod site;
mod upgrade;

use anyhow::{Result, ensure};

use moving::Peer::{Redis7, Redis8, Valkey8, Valkey9};
use page::{Block, all_blocks};

/// The pages, or single sections, in which every shell block must be run or exempt.
const PAGES: &[&str] = &[
    "backup.md",
    "erase.md",
    "history-off-site.md",
    "history.md",
    "members.md",
    "moving.md",
    "moving-live.md",
    "repair.md",
    "replication.md",
    "restore.md",
    "sentinel.md",
    "upgrade.md",
];

/// The blocks that no test runs: the section, how the block begins, and the reason.
const EXEMPT: &[(&str, &str, &str)] = &[
    (
        "upgrade.md#install-the-new-version",
        "sudo apt install",
        "it needs the Debian package, which the suite `package` builds and installs",
    ),
    (
        "sentinel.md#connect-a-client",
        "from redis import",
        "the machines have no Python",
    ),
];

/// Each row has a name, a scenario, and the sections whose shell blocks it must all run. It becomes four tests: without
/// tiering and compression, with each, and with both. A row that ends with `if tiered` becomes the two with tiering.
macro_rules! scenarios {
    ($($name:ident: $scenario:expr, $sections:tt $(if $only:ident)?;)+) => {
        const SECTIONS: &[&[&str]] = &[$(&$sections),+];
        $(mod $name {
            scenarios!(@tests $($only)? ($scenario, $sections));
        })+
    };
    (@tests ($scenario:expr, $sections:tt)) => {
        scenarios!(@test plain Plain ($scenario, $sections));
        scenarios!(@test compressed Compressed ($scenario, $sections));
        scenarios!(@tests tiered ($scenario, $sections));
    };
    (@tests tiered $row:tt) => {
        scenarios!(@test tiered Tiered $row);
        scenarios!(@test both Both $row);
    };
    (@test $test:ident $features:ident ($scenario:expr, $sections:tt)) => {
        #[test]
        fn $test() -> Result<(), dovetail_tests::setup::ShortError> {
            use crate::*;
            Ok(site::Site::test(site::Features::$features, &$sections, $scenario)?)
        }
    };
}

scenarios! {
    restore_a_nightly_snapshot: backup::nightly_snapshot,
        ["backup.md#schedule-nightly-backups", "restore.md#restore-everything", "restore.md#restore-a-snapshot"];
    restore_some_keys: backup::some_keys, ["backup.md#make-a-backup", "restore.md#restore-some-keys"];
    restore_a_hot_backup: backup::hot_backup, ["backup.md#make-a-hot-backup", "restore.md#restore-a-hot-backup/2"];
    restore_from_s3: backup::through_s3,
        ["backup.md#back-up-to-s3-with-rclone", "restore.md#restore-a-hot-backup/1"];
    restore_a_store_on_its_own_disk: backup::store_on_its_own_disk,
        ["tiering.md#set-it-up", "restore.md#restore-a-hot-backup/3"] if tiered;
    restore_a_point_in_time: backup::point_in_time, ["restore.md#point-in-time-recovery"];
    repair_a_backup: backup::damaged_backup, ["repair.md#checksums", "repair.md#repair-a-truncated-aof"];
    repair_an_aof: backup::changed_aof, ["repair.md#repair-a-damaged-aof", "repair.md#edit-the-aof-by-hand"];
    repair_a_value: backup::damaged_value,
        ["repair.md#if-a-value-is-damaged", "tiering.md#check-and-repair-a-checkpoint"] if tiered;

    history_undoes_a_flush: history::undo_a_flush, ["history.md#undo-an-accident"];
    history_has_some_keys: history::some_keys,
        ["history.md#bring-back-some-keys", "history.md#keys-that-have-expired-since"];
    history_outlives_its_machine: history::lost_machine,
        ["history-off-site.md#copy-the-history-off-the-machine", "history-off-site.md#restore-on-a-new-machine"];
    history_of_a_shard: history::shard_of_three, ["restore.md#restore-a-linearizable-shard"];
    history_of_a_cluster: cluster::restore, ["history.md#a-cluster"];

    erase_deleted_values: erasure::erase, ["erase.md"];

    upgrade_a_single_server: upgrade::single_server,
        ["upgrade.md#install-the-new-version", "upgrade.md#a-single-server"];
    upgrade_a_primary_and_a_replica: upgrade::primary_and_replica, ["upgrade.md#a-primary-and-a-replica"];
    upgrade_with_sentinel: upgrade::with_sentinel, ["upgrade.md#with-sentinel"];
    upgrade_a_cluster: cluster::upgrade, ["cluster.md#create/1", "upgrade.md#a-cluster"];

    sentinel_on_one_machine: sentinel::on_one_machine,
        ["replication.md#start-a-primary-and-two-replicas", "sentinel.md#start-three-sentinels", "sentinel.md#try-a-failover"];
    sentinel_on_separate_machines: sentinel::on_separate_machines,
        ["replication.md#on-separate-machines", "sentinel.md#on-separate-machines"];

    start_and_replace_members: members::start_and_replace,
        ["failover.md#start-three-members", "failover.md#change-the-members"];
    convert_to_members: members::convert, ["members.md#convert-a-primary-and-its-replicas"];
    restore_members: members::restore, ["restore.md#restore-a-linearizable-shard"];
    upgrade_members: members::upgrade, ["upgrade.md#a-shard-that-elects-its-primary"];

    restart_from_redis7: |site| moving::restart(site, Redis7, "no"), ["moving.md#check-first", "moving.md#restart"];
    restart_from_redis7_with_aof: |site| moving::restart(site, Redis7, "yes"),
        ["moving.md#after-tiering-or-compression"] if tiered;
    restart_from_valkey8: |site| moving::restart(site, Valkey8, "yes"), ["moving.md#restart"];
    swap_ports_with_redis7: |site| moving::without_downtime(site, Redis7),
        ["moving-live.md#without-downtime", "moving-live.md#clients-of-a-unix-socket"];
    swap_ports_with_redis8: |site| moving::without_downtime(site, Redis8), ["moving-live.md#without-downtime"];
    swap_ports_with_valkey9: |site| moving::without_downtime(site, Valkey9), ["moving-live.md#without-downtime"];
    fail_over_from_redis7: |site| moving::with_sentinel(site, Redis7), ["moving-live.md#with-sentinel"];
    fail_over_from_valkey8: |site| moving::with_sentinel(site, Valkey8), ["moving-live.md#with-sentinel"];
    migrate_a_cluster: cluster::migrate, ["cluster-migration.md"];
    convert_files: moving::convert, ["moving.md#files-for-another-server"];
}

fn must_run(block: &Block) -> bool {
    let is_exempt = |(section, start, _): &(&str, &str, &str)| {
        block.section == *section && block.text.starts_with(start)
    };
    block.is_shell() && !EXEMPT.iter().any(is_exempt)
}

#[test]
fn every_shell_block_is_run_or_exempt() -> Result<()> {
    let mut tested = Vec::new();
    for section in SECTIONS.concat() {
        tested.extend(all_blocks(section)?.into_iter().map(|block| block.position));
    }
    for page in PAGES {
        for block in all_blocks(page)? {
            let has_test = tested.contains(&block.position);
            ensure!(
                has_test || !must_run(&block),
                "no test runs {}",
                block.position
            );
        }
    }
    for (section, start, _) in EXEMPT {
        let exists = all_blocks(section)?
            .iter()
            .any(|block| block.text.starts_with(start));
        ensure!(exists, "{section} no longer has `{start}`");
    }
    Ok(())
}
