//! A node of a cluster finds only the documents in slots that it serves.

use crate::life::{OK, documents, must};
use crate::named;
use anyhow::{Result, ensure};
use dovetail_tests::{Client, Cluster, Setup, one_poller};

one_poller! {
    documents_in_a_slot_that_is_not_served_are_left_out_of_everything,
}

/// The slot of the tag `{b}`, which belongs to the first node. That of `{a}` belongs to the second one.
const SLOT: u16 = 3300;
/// More than a slice hides.
const STRAYS: i64 = 500;

/// Checks that queries find the one document of the second node, and so many `strays`.
fn ensure_found(client: &mut Client, strays: i64) -> Result<()> {
    ensure!(documents(client)? == 1 + strays);
    for (query, count) in [
        ("*", 1 + strays),
        ("car", 1 + strays),
        ("-@color:{green}", 1 + strays),
        ("@color:{blue}", strays),
        ("ismissing(@n)", strays),
        ("* INKEYS 1 {b}0", strays.min(1)),
    ] {
        let search = format!("FT.SEARCH i {query} LIMIT 0 0 DIALECT 2");
        client.expect(&search, &format!("*1\r\n:{count}\r\n"))?;
    }
    let tags = client.say("FT.TAGVALS i color")?;
    ensure!(tags.items().unwrap_or_default().len() == 1 + usize::from(strays > 0));
    let mut knn = vec!["FT.SEARCH", "i", "*=>[KNN 1 @v $q]"];
    knn.extend("PARAMS 2 q aa RETURN 1 color DIALECT 2".split(' '));
    let nearest = client.call(&knn)?;
    let fields = nearest.items().and_then(|mut items| items.pop());
    let color = named(&fields.unwrap_or(nearest), "color")?.text();
    ensure!(color == if strays > 0 { "blue" } else { "red" });
    Ok(())
}

fn documents_in_a_slot_that_is_not_served_are_left_out_of_everything(setup: &Setup) -> Result<()> {
    let cluster = Cluster::start(&setup.launch(), &Cluster::even_slots(2))?;
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut client = first.client()?;
    let mut holder = second.client()?;
    let create = "FT.CREATE i SCHEMA color TAG title TEXT n NUMERIC INDEXMISSING \
        v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
    client.expect(create, OK)?;
    let owner = client.say("CLUSTER MYID")?.text();
    let import = format!("CLUSTER SETSLOT {SLOT} IMPORTING {owner}");
    let stop = format!("CLUSTER SETSLOT {SLOT} STABLE");
    must(&mut holder, &["HSET {a} color red title car n 1 v zz"])?;
    ensure_found(&mut client, 0)?;
    holder.expect(&import, OK)?;
    for n in 0..STRAYS {
        let write = format!("HSET {{b}}{n} color blue title car v ab");
        must(&mut holder, &["ASKING", &write])?;
    }
    for _ in 0..2 {
        holder.expect(&import, OK)?;
        ensure_found(&mut client, STRAYS)?;
        holder.expect(&stop, OK)?;
        ensure_found(&mut client, 0)?;
    }
    client.expect("FT.DROPINDEX i DD", OK)?;
    let count = format!("CLUSTER COUNTKEYSINSLOT {SLOT}");
    holder.expect(&count, &format!(":{STRAYS}\r\n"))?;
    holder.expect("EXISTS {a}", ":0\r\n")
}
