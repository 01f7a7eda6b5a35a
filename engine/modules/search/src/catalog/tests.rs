//! Tests of the catalog with a keyspace, but without a server.

use super::{Catalog, DB, ExistingKeys, SMALL_DATABASE};
use crate::schema::Schema;
use dovetail_base::Micros;
use dovetail_command::Options;
use dovetail_command::module::ModuleState;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::rdb::{BlockPosition, ModuleBlock};
use dovetail_dataset::value::hash;
use dovetail_dataset::value::module::Opaque;
use dovetail_memory::HeapPages;
use dovetail_resp::OwnedArgs;
use dovetail_seam::value_type::{ModuleId, ModuleItem, ModuleValue as _, TypeName};
use std::rc::Rc;

/// The commands for the indexes in [`REAL_INDEXES`]. The first one also has synonyms and an alias there.
const DEFINITIONS: [&str; 3] = [
    "FT.CREATE a PREFIX 2 p: q: FILTER @n>1 LANGUAGE german LANGUAGE_FIELD l SCORE 0.5 SCORE_FIELD s PAYLOAD_FIELD y \
     TEMPORARY 1000 NOHL STOPWORDS 2 x y SCHEMA t AS tt TEXT WEIGHT 2 NOSTEM PHONETIC dm:en SORTABLE \
     u TEXT SORTABLE NOINDEX g TAG SEPARATOR ; CASESENSITIVE WITHSUFFIXTRIE INDEXEMPTY \
     n NUMERIC INDEXMISSING SORTABLE p GEO s GEOSHAPE FLAT",
    "FT.CREATE b ON JSON SKIPINITIALSCAN SCHEMA $.g AS g TAG $.v[*] AS v VECTOR FLAT 6 TYPE FLOAT64 DIM 3 \
     DISTANCE_METRIC IP $.w AS w VECTOR HNSW 10 TYPE FLOAT16 DIM 4 DISTANCE_METRIC COSINE M 8 EF_RUNTIME 20",
    "FT.CREATE c NOOFFSETS NOFIELDS NOFREQS SCHEMA n NUMERIC",
];
/// The blocks in a file of Redis 8.2.3 with search 2.10.5, with their lists sorted. `'` begins a string, `~` is a NUL.
const REAL_INDEXES: &str = "3 'a~ 804635 6 'tt~ 1 't~ 1 11 0 0 d2 'u~ 0 1 5 1 65535 d1 'g~ 0 8 320 -1 7 '; \
    'n~ 0 2 545 2 'p~ 0 4 0 -1 's~ 0 32 0 -1 0 'HASH~ 2 'p:~ 'q:~ 1 '@n>1~ 1 'l~ 1 's~ 1 'y~ d0.5 9 2 'x 'y \
    2 'boy~ 2 'g1~ 'g2~ 'child~ 1 'g1~ 1000000 1 'al~ \
    'b~ 577619 3 'g~ 1 '$.g~ 8 0 -1 6 '~ 'v~ 1 '$.v[*]~ 16 0 -1 24 0 1 3 1 1 1024 1024 \
    'w~ 1 '$.w~ 16 0 -1 8 2 1 0 3 4 2 0 1024 8 200 20 'JSON~ 1 '~ 0 0 0 0 d1 0 -1000 0 \
    'c~ 0 1 'n~ 0 2 0 -1 'HASH~ 1 '~ 0 0 0 0 d1 0 -1000 0";
const REAL_DICTIONARIES: &str = "2 'd~ 2 'one~ d1 'two~ d1 'e~ 1 'x~ d1";

fn items(text: &str) -> Vec<ModuleItem> {
    let item = |arg: &str| match arg.split_at(1) {
        ("'", text) => ModuleItem::Text(text.replace('~', "\0").into()),
        ("d", number) => ModuleItem::Double(number.parse().unwrap()),
        _ => ModuleItem::Unsigned(arg.parse::<i64>().unwrap().cast_unsigned()),
    };
    text.split(' ').map(item).collect()
}

fn block(name: &str, version: u16, items: Vec<ModuleItem>) -> ModuleBlock {
    ModuleBlock {
        position: BlockPosition::BeforeKeys,
        data: Opaque::new(ModuleId::new(TypeName::new(name), version), items),
        file_bytes: 0,
    }
}

struct Server {
    catalog: Catalog,
    keyspace: Keyspace,
}

impl Server {
    fn loading(blocks: Vec<ModuleBlock>) -> Self {
        let mut catalog = Catalog::new(1, dovetail_indexes::INDEXES.to_vec());
        let mut keyspace = Keyspace::new(1, 1, Rc::new(HeapPages));
        keyspace.set_module_blocks(blocks);
        catalog.dataset_replaced(&keyspace);
        Self { catalog, keyspace }
    }

    /// The items of each block, after the catalog has written them.
    fn saved(&mut self) -> Vec<Vec<ModuleItem>> {
        self.catalog.note_change(&mut self.keyspace);
        let blocks = [
            self.keyspace.module_blocks().to_vec(),
            self.catalog.blocks(),
        ]
        .concat();
        blocks
            .iter()
            .map(|block| block.data.items().to_vec())
            .collect()
    }

    /// Does what the handlers of the commands in a rewritten AOF do.
    fn run(&mut self, argv: &[&[u8]]) {
        let catalog = &mut self.catalog;
        let args = OwnedArgs::from_argv(argv);
        let from = |first| Options::from(&args.args(), first);
        let present = || catalog.resolve(argv[1]).unwrap().borrow().schema().clone();
        let schema = match argv[0] {
            b"FT._ALIASADDIFNX" => {
                return catalog.aliases.insert(argv[1].into(), argv[2].into());
            }
            b"FT._ALTERIFNX" => present().with_fields(&mut from(4), &catalog.members),
            b"FT.SYNUPDATE" => {
                let mut schema = present();
                schema.synonyms.add(argv[2], argv[4]);
                Ok(schema)
            }
            _ => Schema::parse(argv[1], &mut from(2), &catalog.members),
        };
        catalog.define(&self.keyspace, schema.unwrap(), ExistingKeys::Scan);
    }

    fn say(&mut self, line: &str) {
        self.run(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    }

    /// Replaces a key by a hash with the field `n`, or removes it.
    fn write(&mut self, name: &str, n: Option<usize>) {
        let key = self.keyspace.key(name.as_bytes());
        let limits = hash::Limits {
            entries: 8,
            value_bytes: 64,
            hasher: self.keyspace.hasher().clone(),
        };
        self.keyspace.db(DB).remove(&key);
        if let Some(n) = n.map(|n| n.to_string()) {
            let argv = [b"n", n.as_bytes()].into_iter();
            self.keyspace.db(DB).create(&key, |vacant| {
                hash::create(vacant, argv, &limits);
            });
        }
        self.catalog.key_changed(&self.keyspace, key.bytes);
    }

    /// Does all work, and returns the number of its steps.
    fn settle(&mut self) -> usize {
        let mut steps = 0;
        while self.catalog.due() == Micros(0) {
            self.catalog.step(&self.keyspace);
            steps += 1;
        }
        steps
    }
}

#[test]
fn definitions_are_saved_as_redis_saves_them() {
    let mut server = Server::loading(Vec::new());
    assert!(server.saved().is_empty());
    DEFINITIONS.iter().for_each(|line| server.say(line));
    for argv in ["g1 - boy", "g1 - child", "g2 - boy"] {
        server.say(&format!("FT.SYNUPDATE a {argv}"));
    }
    server.say("FT._ALIASADDIFNX al a");
    assert_eq!(server.saved(), [items(REAL_INDEXES)]);
}

#[test]
fn blocks_of_redis_are_read_and_can_be_turned_into_commands() {
    let indexes = items(REAL_INDEXES);
    let dictionaries = items(REAL_DICTIONARIES);
    let mut server = Server::loading(vec![
        block("ft_index0", 23, indexes.clone()),
        block("scdtype00", 1, dictionaries.clone()),
    ]);
    assert!(server.catalog.carried.is_empty());
    assert_eq!(server.saved(), [indexes.clone(), dictionaries]);
    let mut rebuilt = Server::loading(Vec::new());
    let mut added = Vec::new();
    server.catalog.commands(&mut |argv| match argv[0] {
        b"FT.DICTADD" => added.push(argv[1..].join(&b' ')),
        _ => rebuilt.run(argv),
    });
    assert_eq!(rebuilt.saved(), [indexes]);
    assert_eq!(added, [b"d one two".as_slice(), b"e x"]);
}

#[test]
fn a_checksum_depends_on_the_definition_and_not_on_how_a_shard_has_got_it() {
    let checksum = |server: &Server, name: &str| {
        let index = server.catalog.resolve(name.as_bytes()).unwrap();
        server.catalog.checksum_of(&index.borrow())
    };
    let mut server = Server::loading(Vec::new());
    DEFINITIONS.iter().for_each(|line| server.say(line));
    server.say(
        "FT.CREATE d SCHEMA n NUMERIC SORTABLE UNF v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 EPSILON 0.5",
    );
    let mut loaded = Server::loading(vec![block("ft_index0", 23, server.saved().remove(0))]);
    let mut rebuilt = Server::loading(Vec::new());
    server.catalog.commands(&mut |argv| rebuilt.run(argv));
    for name in ["a", "b", "c", "d"] {
        assert_eq!(checksum(&server, name), checksum(&loaded, name), "{name}");
        assert_eq!(checksum(&server, name), checksum(&rebuilt, name), "{name}");
    }
    let changes = [
        "FT._ALTERIFNX c SCHEMA ADD x TEXT",
        "FT._ALTERIFNX c SCHEMA ADD y TEXT",
        "FT.SYNUPDATE c g1 - boy",
        "FT.SYNUPDATE c g2 - boy",
    ];
    for (change, reversed) in changes.iter().zip(changes.iter().rev()) {
        let before = checksum(&server, "c");
        server.say(change);
        loaded.say(reversed);
        assert_ne!(checksum(&server, "c"), before, "{change}");
    }
    assert_eq!(checksum(&server, "c"), checksum(&loaded, "c"));
}

#[test]
fn a_newer_version_is_read_if_it_has_the_known_form_and_otherwise_carried() {
    let newer = items("1 'c~ 0 1 'n~ 0 2 0 -1 'HASH~ 1 '~ 0 0 0 0 d1 0 0 -1000 0");
    let server = Server::loading(vec![block("ft_index0", 24, newer.clone())]);
    assert!(server.catalog.has_index(b"c"));
    for version in [23, 29, 30] {
        let unread = block("ft_index0", version, newer.clone());
        let id = unread.data.id();
        let foreign = block("othertype", 1, items("7"));
        let mut server = Server::loading(vec![unread, foreign]);
        assert!(!server.catalog.reads_block(id) && !server.catalog.follows_keys());
        server.say(DEFINITIONS[2]);
        assert_eq!(server.saved()[..2], [items("7"), newer.clone()]);
        let blocks = [
            server.keyspace.module_blocks().to_vec(),
            server.catalog.blocks(),
        ];
        let mut server = Server::loading(blocks.concat());
        assert!(server.catalog.has_index(b"c"));
        assert_eq!(server.saved().len(), 3);
    }
}

#[test]
fn vector_fields_of_redis_8_have_the_settings_of_their_commands() {
    let hnsw = "M 8 EF_CONSTRUCTION 90 EF_RUNTIME 20 EPSILON 0.5";
    let vamana =
        "GRAPH_MAX_DEGREE 40 CONSTRUCTION_WINDOW_SIZE 90 SEARCH_WINDOW_SIZE 20 EPSILON 0.5";
    let compressed = "COMPRESSION SQ8 TRAINING_THRESHOLD 2048";
    let commands = |server: &Server| {
        let mut all = Vec::new();
        server
            .catalog
            .commands(&mut |argv| all.push(String::from_utf8(argv.join(&b' ')).unwrap()));
        all
    };

    for (version, saved, algorithm, attributes) in [
        (24, "0 0 4 2 0 1024 1024", "FLAT 6", ""),
        (25, "0 0 4 2 0", "FLAT 6", ""),
        (25, "2 1 0 0 4 2 0 16 200 10 d0", "HNSW 6", ""),
        (26, "2 1 0 0 4 2 0 8 90 20 d0.5", "HNSW 14", hnsw),
        (27, "2 1 0 0 4 2 0 8 90 20 d0.5 1", "HNSW 14", hnsw),
        (28, "2 1 0 0 4 2 0 8 90 20 d0.5 0 0 1", "HNSW 14", hnsw),
        (28, "2 1 0 0 4 2 0 0 0 0 d0 1 2048 0", "HNSW 10", compressed),
        (
            25,
            "2 3 1024 0 4 2 0 0 40 90 0 20 d0.5",
            "SVS-VAMANA 14",
            vamana,
        ),
        (
            28,
            "2 3 2048 0 4 2 0 8 0 0 2 0 d0",
            "SVS-VAMANA 10",
            compressed,
        ),
    ] {
        let saved =
            format!("1 'i~ 83 1 'v~ 0 16 0 -1 16 {saved} 'HASH~ 1 '~ 0 0 0 0 d1 0 0 -1000 0");
        let loaded = Server::loading(vec![block("ft_index0", version, items(&saved))]);

        let shape = "TYPE FLOAT32 DIM 4 DISTANCE_METRIC COSINE";
        let mut created = Server::loading(Vec::new());
        created.say(format!("FT.CREATE i SCHEMA v VECTOR {algorithm} {shape} {attributes}").trim());
        assert_eq!(commands(&loaded), commands(&created), "{version}: {saved}");
    }
}

#[test]
fn the_contents_of_an_unreadable_block_are_named() {
    let catalog = Server::loading(Vec::new()).catalog;
    let lost = |name, version, text| catalog.unreadable_parts(&block(name, version, items(text)));
    assert!(lost("ft_index0", 23, REAL_INDEXES).is_empty());
    assert!(lost("scdtype00", 1, REAL_DICTIONARIES).is_empty());
    assert!(lost("othertype", 1, "7").is_empty());

    let all = ["a", "b", "c"].map(|name| format!("the index \"{name}\""));
    for version in [20, 26, 99] {
        assert_eq!(lost("ft_index0", version, REAL_INDEXES), all);
    }
    for name in ["ft_index0", "scdtype00", "Vk-Search"] {
        assert_eq!(lost(name, 99, "7").len(), 1, "{name}");
    }
}

#[test]
fn a_damaged_block_is_carried_or_gives_valid_indexes() {
    let whole = items(REAL_INDEXES);
    for at in 0..whole.len() {
        let replaced = items("0 1 2 16 1000 -1 dNaN ' '~ 'c~")
            .into_iter()
            .map(|item| {
                let mut damaged = whole.clone();
                damaged[at] = item;
                damaged
            });
        for damaged in replaced.chain([whole[..at].to_vec()]) {
            let len = damaged.len();
            let mut server = Server::loading(vec![block("ft_index0", 23, damaged)]);
            if !server.catalog.carried.is_empty() {
                assert!(!server.catalog.follows_keys());
                assert_eq!(server.saved().concat().len(), len);
            }
            let mut rebuilt = Server::loading(Vec::new());
            server.catalog.commands(&mut |argv| rebuilt.run(argv));
            server.write("p:1", Some(2));
            server.catalog.check(&server.keyspace);
        }
    }
}

#[test]
fn a_scan_in_steps_misses_no_write_and_a_dropped_index_is_freed_in_steps() {
    const KEYS: usize = 20 * SMALL_DATABASE;
    let mut server = Server::loading(Vec::new());
    (0..KEYS).for_each(|n| server.write(&format!("k{n}"), Some(n)));
    server.say("FT.CREATE i PREFIX 1 k SCHEMA n NUMERIC n AS tag TAG SORTABLE n AS text TEXT");
    let index = server.catalog.resolve(b"i").unwrap();
    for n in 0..KEYS / 8 {
        assert!(index.borrow().scanned().is_some());
        server.catalog.step(&server.keyspace);
        server.write(&format!("k{n}"), None);
        server.write(&format!("k{}", KEYS + n), Some(KEYS + n));
        server.write(&format!("other{n}"), Some(n));
    }
    server.settle();
    index.borrow().check(&server.keyspace);
    assert_eq!(index.borrow().all_docs().len(), KEYS as u64);
    let doc = index.borrow().doc_of(b"k4000").unwrap();
    assert_eq!(index.borrow().sort_number(0, doc), Some(4000.0));

    let sequence = index.borrow().sequence_of(doc);
    server.say("FT._ALTERIFNX i SCHEMA ADD absent TAG INDEXMISSING");
    assert_eq!(index.borrow().all_docs().len(), KEYS as u64);
    server.settle();
    assert_eq!(index.borrow().missing(3), index.borrow().all_docs());
    assert_eq!(index.borrow().sequence_of(doc), sequence);

    server.catalog.dataset_replaced(&server.keyspace);
    assert!(index.borrow().is_dropped());
    assert!(server.settle() > 10);
    assert_eq!(Rc::strong_count(&index), 1);
}

#[test]
fn indexes_that_are_dropped_faster_than_they_are_freed_do_not_pile_up() {
    let mut server = Server::loading(Vec::new());
    (0..2 * SMALL_DATABASE).for_each(|n| server.write(&format!("k{n}"), Some(n)));

    // Once the background has caught up, it gets the next index again.
    for _ in 0..2 {
        for _ in 0..10 {
            server.say("FT.CREATE i PREFIX 1 k SCHEMA n NUMERIC");
            server.catalog.dataset_replaced(&server.keyspace);
        }
        assert_eq!(server.catalog.busy.len(), 1);
        server.settle();
    }
}

#[test]
fn a_write_touches_only_the_indexes_that_cover_its_key() {
    let mut server = Server::loading(Vec::new());
    (0..50).for_each(|n| server.say(&format!("FT.CREATE i{n} PREFIX 1 t{n}: SCHEMA n NUMERIC")));
    let followed = server.catalog.followed_keys();
    assert!(followed.selects(b"t7:1") && !followed.selects(b"t7") && !followed.selects(b"other"));
    let mut others = server.catalog.indexes.clone();
    let index = others.remove(b"i7".as_slice()).unwrap();
    // Any look at an index that is borrowed panics.
    let _borrowed: Vec<_> = others.values().map(|index| index.borrow_mut()).collect();
    server.write("t7:1", Some(1));
    server.write("other", Some(1));
    assert_eq!(index.borrow().all_docs().len(), 1);
    assert!(server.catalog.is_ready() && server.catalog.due() == Micros::NEVER);
}

#[test]
fn a_change_of_a_definition_copies_neither_the_others_nor_its_lists_of_words() {
    let mut server = Server::loading(vec![block("ft_index0", 23, items(REAL_INDEXES))]);
    assert!(
        server.catalog.blocks().is_empty(),
        "those that were loaded serve"
    );
    let [index, other] = [b"a", b"b"].map(|name| server.catalog.resolve(name).unwrap());
    let addresses = || {
        let index = index.borrow();
        let stop_words = index.schema().stop_words.own_words().unwrap();
        (
            stop_words.as_ptr(),
            index.schema().synonyms.groups_of(b"boy").as_ptr(),
        )
    };
    let before = addresses();
    let borrowed = other.borrow_mut();
    server.say("FT._ALTERIFNX a SCHEMA ADD x TAG");
    let add = |schema: &mut Schema| schema.synonyms.add(b"g3", b"girl");
    server
        .catalog
        .revise(&server.keyspace, &index, ExistingKeys::Skip, add);
    server.say("FT.CREATE d SCHEMA n NUMERIC");
    server.catalog.note_change(&mut server.keyspace);
    assert_eq!(addresses(), before);
    assert!(server.keyspace.module_blocks().is_empty());
    assert_eq!(server.catalog.block_ids().len(), 1);
    drop(borrowed);
    assert_eq!(server.saved()[0][0], ModuleItem::Unsigned(4));
}
