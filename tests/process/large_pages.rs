//! Runs the server on an imitation of kernels with pages of 16 and 64 KiB, as many arm64 machines have.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_tests::dataset::command;
use dovetail_tests::durable::{await_no_child, start_in_dir};
use dovetail_tests::process::TempDir;
use dovetail_tests::{Setup, one_poller};

/// Builds the imitation in `folder`, and returns the path of the library.
fn imitation(folder: &TempDir, page_bytes: u32) -> Result<String> {
    let source = folder.path().join("large_pages.c");
    fs::write(&source, include_str!("large_pages.c"))?;
    let library = source.with_extension("so");
    let mut cc = Command::new("cc");
    cc.args([
        "-shared",
        "-fPIC",
        &format!("-DPAGE_BYTES={page_bytes}"),
        "-o",
    ]);
    ensure!(cc.arg(&library).arg(source).arg("-ldl").status()?.success());
    Ok(library.display().to_string())
}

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
        let folder = TempDir::new()?;
        let launch = setup.launch().without("tiered-store");
        let library = imitation(&folder, page_bytes)?;
        let server = launch.clone().env("LD_PRELOAD", &library).start()?;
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
