//! Bloom and cuckoo filters are equal on a replica and after loading the log, even if the directives differ there.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{await_no_child, start_in_dir, stop};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::{Server, one_poller};

one_poller! {
    filters_do_not_depend_on_the_directives_of_a_replica_or_a_restarted_server,
}

/// Requests that create filters from the defaults, let them grow, and stop at limits that only the primary has.
const REQUESTS: &str = "\
    CONFIG SET bf-initial-size 3 bf-error-rate 0.02 bf-expansion-factor 3
    CONFIG SET cf-initial-size 4 cf-bucket-size 1 cf-max-iterations 5 cf-expansion-factor 2
    BF.ADD added a
    BF.MADD grown {items}
    BF.RESERVE reserved 0.1 5
    BF.INSERT full NONSCALING ITEMS {items}
    BF.INSERT grown TIGHTENING 0.1 ITEMS more
    CF.ADD one a
    CF.INSERTNX many ITEMS {items}
    CF.INSERT many CAPACITY 2 ITEMS more
    CF.DEL many a
    CF.COMPACT many
    CF.RESERVE empty 10
    CONFIG SET bf-format valkey bf.bloom-tightening-ratio 0.7 bf.bloom-memory-usage-limit 120
    BF.MADD stopped {items}
    BF.RESERVE fixed 0.1 5 NONSCALING
    BF.ADD fixed a";

fn digest(server: &Server) -> Result<String> {
    Ok(server.client()?.say("DEBUG DIGEST")?.text())
}

fn filters_do_not_depend_on_the_directives_of_a_replica_or_a_restarted_server(
    setup: &Setup,
) -> Result<()> {
    let logging = || quick_replication(setup.launch()).option("appendonly", "yes");
    let other = || {
        logging()
            .option("bf-format", "valkey")
            .option("cf-max-expansions", "1")
    };
    let primary = logging().start()?;
    let replica = other().start()?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let mut client = primary.client()?;
    for request in REQUESTS.lines() {
        let request = request
            .trim()
            .replace("{items}", "a b c d e f g h i j k l m n o p");
        let reply = client.say(&request)?;
        ensure!(!reply.is_error(), "{request}: {reply}");
    }
    let expected = digest(&primary)?;
    await_same_offset(&[&primary, &replica])?;
    ensure!(digest(&replica)? == expected, "the replica differs");
    let loaded = start_in_dir(
        &other().option("aof-use-rdb-preamble", "no"),
        stop(primary)?,
    )?;
    ensure!(digest(&loaded)? == expected, "the log differs");
    let mut client = loaded.client()?;
    client.say("BGREWRITEAOF")?;
    await_no_child(&mut client)?;
    let loaded = start_in_dir(&other(), stop(loaded)?)?;
    ensure!(digest(&loaded)? == expected, "the rewritten log differs");
    Ok(())
}
