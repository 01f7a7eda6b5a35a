//! A server whose store has more files than it may keep open.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::ballast::for_all_ballast;
use dovetail_tests::durable::{await_no_child, contents, ensure_same, start_in_dir};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::write_script;
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Setup, one_poller};

use crate::checkpoints::{kill, start_checkpointed, with_checkpoints};

one_poller! {
    the_files_of_the_store_leave_the_descriptors_of_clients_alone,
}

fn the_files_of_the_store_leave_the_descriptors_of_clients_alone(setup: &Setup) -> Result<()> {
    let scripts = TempDir::new()?;
    let program = scripts.path().join("dovetail-server");
    let server = setup.program.display();
    write_script(&program, &format!("ulimit -n 128; exec '{server}' \"$@\""))?;
    let poller = setup.poller;
    // A file has a 64th of this limit.
    let max_disk = by_depth("20mb", "40mb");
    let launch = with_checkpoints(&Setup { program, poller }).option("tiered-max-disk", max_disk);
    let launch = launch.option("tiered-compression", "none");
    let server = start_checkpointed(&launch)?;
    let mut client = server.client()?;
    for_all_ballast(&mut client, "APPEND", |at| at.to_string())?;
    let expected = contents(&mut client)?;
    client.say("BGSAVE SCHEDULE")?;
    client.await_field("rdb_saves", "1")?;
    await_no_child(&mut client)?;
    client.info()?.expect("rdb_last_bgsave_status", "ok")?;

    let files = fs::read_dir(server.dir().join("tiered"))?.count();
    let open = fs::read_dir(format!("/proc/{}/fd", server.pid()))?.flatten();
    let open = open.filter_map(|entry| fs::read_link(entry.path()).ok());
    let open = open.filter(|path| path.to_string_lossy().contains("cold-log."));
    let open = open.count();
    ensure!(files > 24 && open < 16, "{open} of {files} files are open");

    let server = start_in_dir(&launch, kill(server)?)?;
    ensure_same(&expected, &contents(&mut server.client()?)?)
}
