//! Runs the server on an imitation of kernels with pages of 16 and 64 KiB, as many arm64 machines have.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::dataset::command;
use dovetail_tests::durable::{await_no_child, start_in_dir};
use dovetail_tests::preload::Library;
use dovetail_tests::{Setup, one_poller};

fn snapshot_has_all_keys_with_large_pages(setup: &Setup) -> Result<()> {
    // Other processors may have large pages themselves. Under strict overcommit, the imitation cannot tell the mappings
    // of the allocator from those of the server. Programs with musl are static, and load no library.
    let is_strict = fs::read_to_string("/proc/sys/vm/overcommit_memory")?.trim() == "2";
    let can_imitate = cfg!(all(target_arch = "x86_64", target_env = "gnu")) && !is_strict;
    if !setup.is_dovetail() || !can_imitate {
        return Ok(());
    }
    let set = |n: usize| command(&["SET", &format!("key:{n}"), &format!("{n:0200}")]);
    let writes: Vec<_> = (0..4000).map(set).collect();
    for page_bytes in [16 << 10, 64 << 10] {
        let launch = setup.launch().without("tiered-store");
        let page_size = format!("PAGE_BYTES={page_bytes}");
        let imitation = Library::build(include_str!("large_pages.c"), &page_size)?;
        let server = imitation.preload(launch.clone()).start()?;
        let mut client = server.client()?;
        client.pipeline(&writes)?;
        let digest = client.say("DEBUG DIGEST")?;
        client.expect("BGSAVE", "+Background saving started\r\n")?;
        await_no_child(&mut client)?;
        ensure!(server.log().contains("a large page is discarded"));
        client.expect("FLUSHDB", "+OK\r\n")?;
        client.expect("MEMORY PURGE", "+OK\r\n")?;
        let server = start_in_dir(&launch, server.into_dir())?;
        ensure!(server.client()?.say("DEBUG DIGEST")? == digest);
    }
    Ok(())
}

one_poller!(snapshot_has_all_keys_with_large_pages);
