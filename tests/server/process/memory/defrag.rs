//! Deletes four fifths of the data, and waits until active defrag has emptied the allocator's partly used pages.

use super::{MB, memory_field};
use anyhow::{Context, Result, ensure};
use dovetail_tests::{Client, Setup, one_poller, until};

/// The number of keys or elements. Together they take about 12 MB.
const ITEMS: usize = 4000;

/// The commands that add and remove one item. `#` stands for its number, and `TEXT` for 2,900 bytes.
const SHAPES: &[(&str, &str)] = &[
    ("SET k# TEXT", "DEL k#"),
    ("HSET k # TEXT", "HDEL k #"),
    ("SADD k# TEXT", "DEL k#"),
    ("ZADD k # #TEXT", "ZREM k #TEXT"),
    ("RPUSH k# TEXT last", "DEL k#"),
    ("XADD k# 1 field TEXT", "DEL k#"),
    ("JSON.SET k# $ [\"TEXT\"]", "DEL k#"),
    ("CMS.INITBYDIM k# 145 5", "DEL k#"),
];

fn run_for_each(
    client: &mut Client,
    line: &str,
    numbers: impl Iterator<Item = usize>,
) -> Result<()> {
    let text = "t".repeat(2900);
    let command = |number: usize| -> Vec<String> {
        let line = line.replace('#', &number.to_string());
        line.split(' ')
            .map(|word| word.replace("TEXT", &text))
            .collect()
    };

    let commands: Vec<_> = numbers.map(command).collect();
    for reply in client.pipeline(&commands)? {
        ensure!(!reply.is_error(), "{reply}");
    }
    Ok(())
}

fn pages_are_emptied(setup: &Setup, add: &str, remove: &str) -> Result<()> {
    let server = setup
        .launch()
        .option("activedefrag", "no")
        .option("active-defrag-ignore-bytes", "1mb")
        .option("list-max-listpack-size", "1")
        // The values must take their full size in memory.
        .without("tiered-store")
        .without("tiered-spill-all")
        .without("value-compression")
        .without("value-compression-always")
        .start()?;
    let mut client = server.client()?;
    // Only jemalloc can tell which blocks should move.
    if !client.info()?.text("mem_allocator")?.contains("jemalloc") {
        return Ok(());
    }

    run_for_each(&mut client, add, 0..ITEMS)?;
    run_for_each(
        &mut client,
        remove,
        (0..ITEMS).filter(|number| number % 5 != 0),
    )?;
    let digest = client.say("DEBUG DIGEST")?;
    let fragmented = until("the deletions leave holes", || {
        let bytes = memory_field(&mut client, "allocator_frag_bytes")?;
        Ok((bytes > 5 * MB).then_some(bytes))
    })?;

    client.say("CONFIG SET activedefrag yes")?;
    until("most of the holes are gone", || {
        let bytes = memory_field(&mut client, "allocator_frag_bytes")?;
        Ok((bytes < fragmented - 4 * MB).then_some(()))
    })?;
    ensure!(
        client.say("DEBUG DIGEST")? == digest,
        "the data has changed"
    );
    Ok(())
}

fn values_of_each_type_move_out_of_sparse_pages(setup: &Setup) -> Result<()> {
    for (add, remove) in SHAPES {
        pages_are_emptied(setup, add, remove).context(*add)?;
    }
    Ok(())
}

one_poller!(values_of_each_type_move_out_of_sparse_pages);
