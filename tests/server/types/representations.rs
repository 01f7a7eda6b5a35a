//! `COPY` gives a value that works like its source, in each representation of each type.

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::generate::words;
use dovetail_tests::{Client, Setup, Value, one_poller};

one_poller! {
    a_copy_works_like_its_source,
}

/// The commands of one type. `KEY` stands for the key, and `#` for the number of an element.
struct Kind {
    /// Runs first, if the value needs more than its first element to exist.
    create: Option<&'static str>,
    add: &'static str,
    remove: Option<&'static str>,
    read: &'static str,
}

const fn kind(add: &'static str, read: &'static str) -> Kind {
    Kind {
        create: None,
        add,
        remove: None,
        read,
    }
}

impl Kind {
    const fn after(mut self, create: &'static str) -> Self {
        self.create = Some(create);
        self
    }

    const fn shrinks(mut self, remove: &'static str) -> Self {
        self.remove = Some(remove);
        self
    }
}

const KINDS: &[Kind] = &[
    kind("INCRBY KEY #", "GET KEY"),
    kind(
        "APPEND KEY one-of-the-many-parts-of-a-long-string-which-has-the-number-#",
        "GET KEY",
    ),
    kind("SETBIT KEY #000 1", "BITCOUNT KEY"),
    kind("PFADD KEY #a #b #c #d #e #f #g #h", "PFCOUNT KEY"),
    kind(
        "RPUSH KEY one-of-the-many-elements-of-a-list-#",
        "LRANGE KEY 0 -1",
    )
    .shrinks("RPOP KEY"),
    kind("HSET KEY field-# #", "HGET KEY field-#").shrinks("HDEL KEY field-#"),
    kind(
        "HSETEX KEY EXAT 9000000000 FIELDS 1 field-# #",
        "HEXPIRETIME KEY FIELDS 1 field-#",
    )
    .shrinks("HDEL KEY field-#"),
    kind("SADD KEY #", "SISMEMBER KEY #").shrinks("SREM KEY #"),
    kind("SADD KEY member-#", "SISMEMBER KEY member-#").shrinks("SREM KEY member-#"),
    kind("ZADD KEY # member-#", "ZRANK KEY member-#").shrinks("ZREM KEY member-#"),
    kind("XADD KEY #-1 field #", "XRANGE KEY - +").shrinks("XDEL KEY #-1"),
    kind("ARSET KEY # element-#", "ARGET KEY #").shrinks("ARDEL KEY #"),
    kind("ARSET KEY #0000 element-#", "ARGET KEY #0000").shrinks("ARDEL KEY #0000"),
    kind("JSON.SET KEY $.member# #", "JSON.GET KEY")
        .after("JSON.SET KEY $ {}")
        .shrinks("JSON.DEL KEY $.member#"),
    kind("BF.ADD KEY #", "BF.EXISTS KEY #"),
    kind("BF.ADD KEY #", "BF.EXISTS KEY #").after("BF.RESERVE KEY 0.01 10000"),
    kind("CF.ADD KEY #", "CF.EXISTS KEY #")
        .after("CF.RESERVE KEY 256")
        .shrinks("CF.DEL KEY #"),
    kind("CMS.INCRBY KEY # 1", "CMS.QUERY KEY #").after("CMS.INITBYDIM KEY 100 3"),
    kind("TOPK.INCRBY KEY item #", "TOPK.LIST KEY WITHCOUNT").after("TOPK.RESERVE KEY 3"),
    kind("TDIGEST.ADD KEY #", "TDIGEST.QUANTILE KEY 0.5").after("TDIGEST.CREATE KEY"),
    kind("TS.ADD KEY # #", "TS.RANGE KEY - +")
        .after("TS.CREATE KEY CHUNK_SIZE 128")
        .shrinks("TS.DEL KEY # #"),
    kind("TS.ADD KEY # #", "TS.RANGE KEY - +")
        .after("TS.CREATE KEY ENCODING UNCOMPRESSED")
        .shrinks("TS.DEL KEY # #"),
    kind("VADD KEY VALUES 2 # 1 item-# M 4 EF 4", "VEMB KEY item-#").shrinks("VREM KEY item-#"),
    kind("FT.SUGADD KEY word-# #", "FT.SUGGET KEY word-#").shrinks("FT.SUGDEL KEY word-#"),
    // The last one, because it changes the format of all later filters.
    kind("BF.ADD KEY #", "BF.EXISTS KEY #").after("CONFIG SET bf-format valkey"),
];

/// So many elements fit into each compact representation, and into none.
const FEW: usize = 3;
const MANY: usize = 300;

fn a_copy_works_like_its_source(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("hash-max-listpack-entries", "128");
    let server = launch.option("set-max-intset-entries", "128").start()?;
    let mut client = server.client()?;

    for kind in KINDS {
        // A value that has shrunk may keep the representation of a large one.
        for (added, kept) in [(FEW, FEW), (MANY, MANY), (MANY, FEW)] {
            if kept == added || kind.remove.is_some() {
                let checked = check(&mut client, kind, added, kept);
                checked.with_context(|| format!("{}, {kept} of {added} elements", kind.add))?;
            }
        }
    }
    Ok(())
}

/// Adds the elements up to `added`, removes those above `kept`, and compares the value with its copy.
fn check(client: &mut Client, kind: &Kind, added: usize, kept: usize) -> Result<()> {
    client.expect("FLUSHALL", "+OK\r\n")?;
    if let Some(create) = kind.create {
        run(client, create, "source", [0])?;
    }
    run(client, kind.add, "source", 1..=added)?;
    if let Some(remove) = kind.remove {
        run(client, remove, "source", kept + 1..=added)?;
    }
    client.expect("COPY source copy", ":1\r\n")?;

    // The source goes first, so a change that reached the copy would make the replies differ.
    let new = added + 1;
    let mut use_value = |key| {
        let before = run(client, kind.read, key, [1, kept, new])?;
        let change = run(client, kind.add, key, [new])?;
        let after = run(client, kind.read, key, [1, kept, new])?;
        anyhow::Ok([before, change, after])
    };
    let (source, copy) = (use_value("source")?, use_value("copy")?);
    ensure!(
        source == copy,
        "the source replies {source:?}, and the copy {copy:?}"
    );
    Ok(())
}

/// Runs `template` for each of the `elements`. No reply may be an error.
fn run(
    client: &mut Client,
    template: &str,
    key: &str,
    elements: impl IntoIterator<Item = usize>,
) -> Result<Vec<Value>> {
    let template = template.replace("KEY", key);
    let command = |element: usize| words(&template.replace('#', &element.to_string()));
    let replies = client.pipeline(&Vec::from_iter(elements.into_iter().map(command)))?;
    for reply in &replies {
        ensure!(!reply.is_error(), "{template}: {reply}");
    }
    Ok(replies)
}
