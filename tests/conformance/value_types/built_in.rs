//! The value types of Dovetail: a sample of each type, and of each form in which it stores its values.

use super::fixture::restore;
use super::items::payload;
use super::{Sample, commands};
use dovetail_seam::value_type::ModuleItem::{Double, Float, Signed, Text, Unsigned};
use dovetail_seam::value_type::{ModuleId, ModuleItem, TypeName};
use dovetail_tests::generate::words;

/// `pattern` `count` times, with 1, 2 and so on in place of `#`.
fn repeated(pattern: &str, count: usize) -> String {
    (1..=count)
        .map(|number| pattern.replace('#', &number.to_string()))
        .collect()
}

impl Sample {
    /// The sample of the same type whose long value `build` makes.
    fn long(self, build: &str) -> Self {
        Self {
            build: commands(build),
            is_long: true,
            ..self
        }
    }

    /// The sample whose value is restored from `items`.
    fn restored(self, version: u16, items: &[ModuleItem]) -> Self {
        let id = ModuleId::new(TypeName::new(self.type_name), version);
        Self {
            build: vec![restore(payload(id, items))],
            ..self
        }
    }
}

/// An element of 400 bytes with its number.
fn wide() -> String {
    format!("#{}", "-".repeat(400))
}

fn string() -> Sample {
    Sample::new(
        "string",
        "SET k hello",
        "GETRANGE k 0 99",
        "APPEND k !; SETRANGE k 1 E",
    )
}

fn long_string() -> Sample {
    string().long("SETRANGE k 1100000 end")
}

fn list() -> Sample {
    Sample::new(
        "list",
        "RPUSH k a 1 b 70000",
        "LRANGE k 0 9",
        "LSET k 1 x; LMOVE k k LEFT RIGHT; RPOP k",
    )
}

fn long_list() -> Sample {
    list().long(&format!(
        "RPUSH k{}",
        repeated(&format!(" {}", wide()), 1_000)
    ))
}

fn hash() -> Sample {
    let changes = "HSET k f1 x; HPEXPIREAT k 33177117420000 FIELDS 1 f1; HDEL k f2";
    Sample::new(
        "hash",
        "HSET k f1 a f2 2 f3 c",
        "HMGET k f1 f2 f3; HLEN k",
        changes,
    )
}

fn long_hash() -> Sample {
    hash().long(&format!(
        "HSET k{}",
        repeated(&format!(" f# {}", wide()), 1_000)
    ))
}

fn set() -> Sample {
    Sample::new(
        "set",
        "SADD k 1 2 70000",
        "SMISMEMBER k 1 2 x; SCARD k",
        "SADD k 5; SADD k x; SREM k 5",
    )
}

fn long_set() -> Sample {
    set().long(&format!(
        "SADD k{}",
        repeated(&format!(" {}", wide()), 1_000)
    ))
}

fn sorted_set() -> Sample {
    Sample::new(
        "zset",
        "ZADD k 1 a 2.5 b 3 c",
        "ZRANGE k 0 9 WITHSCORES",
        "ZADD k 9 x; ZINCRBY k 0.5 x; ZPOPMIN k",
    )
}

fn long_sorted_set() -> Sample {
    sorted_set().long(&format!(
        "ZADD k{}",
        repeated(&format!(" # {}", wide()), 1_000)
    ))
}

fn stream() -> Sample {
    let build = "XADD k 1 a 1; XADD k 2 a 2; XADD k 3 b 3; XGROUP CREATE k g 0; XREADGROUP GROUP g c COUNT 2 STREAMS k >";
    Sample::new(
        "stream",
        build,
        "XRANGE k - + COUNT 9; XLEN k",
        "XADD k 5000 a 4; XDEL k 3; XGROUP CREATE k h 0",
    )
}

fn long_stream() -> Sample {
    stream().long(&repeated(&format!("XADD k # a {}; ", wide()), 1_000))
}

fn array() -> Sample {
    Sample::new(
        "array",
        "ARINSERT k a 17 2.5 a-longer-text; ARSET k 5000000000 z",
        "ARSCAN k 0 9999999999 LIMIT 9; ARLASTITEMS k 3; ARNEXT k; ARLEN k; AROP k 0 9 SUM; ARGREP k 0 9 RE a",
        "ARSET k 1 x; ARSEEK k 2; ARINSERT k y; ARDEL k 0; ARRING k 3 r",
    )
}

fn long_array() -> Sample {
    array().long(&format!(
        "ARINSERT k{}",
        repeated(&format!(" # {}", wide()), 1_000)
    ))
}

/// A value of a module that the server does not have. It can only be replaced.
fn opaque() -> Sample {
    let items = |last| {
        [
            Unsigned(7),
            Signed(9),
            Float(0.5),
            Text(b"12".to_vec()),
            Text(Vec::new()),
            Double(last),
        ]
    };
    let backend = || Sample::new("Unknown-1", "", "TYPE k", "");
    Sample {
        changes: backend().restored(3, &items(2.0)).build,
        ..backend().restored(3, &items(1.0))
    }
}

fn long_opaque() -> Sample {
    let mut items: Vec<_> = (0..5_000).map(Unsigned).collect();
    items.insert(100, Text(vec![7; 600_000]));
    opaque().long("").restored(3, &items)
}

fn json() -> Sample {
    Sample::new(
        "ReJSON-RL",
        r#"JSON.SET k $ {"n":1,"s":"a\n\u00e9","b":true,"l":[1.5,null,{"n":-7},[]],"o":{"n":18446744073709551615}}"#,
        "JSON.GET k $.n $.s $.l[0:3]; JSON.RESP k $.o; JSON.OBJLEN k $; JSON.TYPE k $.l[-1]",
        r#"JSON.SET k $.n 1.0; JSON.STRAPPEND k $.s "x"; JSON.TOGGLE k $.b; JSON.ARRINSERT k $.l 1 {}; JSON.DEL k $.o.n; JSON.MERGE k $.o {"x":[]}"#,
    )
}

fn long_json() -> Sample {
    let elements = repeated(&format!(r#"{{"n":#,"s":"{}"}},"#, wide()), 1_200);
    let names = repeated(r#""name#":#.5,"#, 2_000);
    let text = "t".repeat(100_000);
    json().long(&format!(
        r#"JSON.SET k $ {{"n":1,"s":"{text}","b":true,"l":[{elements}0],"o":{{{names}"n":2}}}}"#
    ))
}

fn bloom() -> Sample {
    let build = format!("BF.RESERVE k 0.01 4; BF.MADD k{}", repeated(" #", 10));
    let changes = format!("BF.ADD k new; BF.MADD k{}", repeated(" n#", 30));
    Sample::new(
        "MBbloom--",
        &build,
        "BF.MEXISTS k 1 2 3 x y z; BF.INFO k; BF.CARD k",
        &changes,
    )
}

fn long_bloom() -> Sample {
    bloom().long(&format!(
        "BF.RESERVE k 0.01 400000; BF.MADD k{}",
        repeated(" #", 1_000)
    ))
}

/// A filter of Valkey's module for ten items, with the rate 0.01. It has 12 bytes and 7 hash functions.
fn valkey_bloom() -> Sample {
    let table = [
        &[1][..],
        &12_u64.to_le_bytes(),
        &7_u32.to_le_bytes(),
        &[5; 32],
        &[0x11; 12],
    ]
    .concat();
    let head = [
        Unsigned(1),
        Unsigned(2),
        Double(0.01),
        Double(0.5),
        Unsigned(1),
    ];
    let items = [&head[..], &[Text(table), Unsigned(10), Unsigned(3)]].concat();
    let type_name = "bloomfltr";
    Sample {
        type_name,
        ..bloom()
    }
    .restored(1, &items)
}

fn cuckoo() -> Sample {
    let build = format!(
        "CF.RESERVE k 8 EXPANSION 2; CF.INSERT k ITEMS{}",
        repeated(" #", 14)
    );
    let changes = format!(
        "CF.ADD k 1; CF.DEL k 2; CF.INSERT k ITEMS{}; CF.DEL k 3",
        repeated(" n#", 30)
    );
    Sample::new(
        "MBbloomCF",
        &build,
        "CF.MEXISTS k 1 2 3 x y z; CF.COUNT k 1; CF.INFO k",
        &changes,
    )
}

fn long_cuckoo() -> Sample {
    cuckoo().long(&format!(
        "CF.RESERVE k 1000000; CF.INSERT k ITEMS{}",
        repeated(" #", 1_000)
    ))
}

fn count_min() -> Sample {
    let build = "CMS.INITBYDIM k 10 3; CMS.INCRBY k a 1 b 70000";
    Sample::new(
        "CMSk-TYPE",
        build,
        "CMS.QUERY k a b c; CMS.INFO k",
        "CMS.INCRBY k c 1; CMS.MERGE k 1 k WEIGHTS 2",
    )
}

fn long_count_min() -> Sample {
    count_min().long(&format!(
        "CMS.INITBYDIM k 40000 4; CMS.INCRBY k{}",
        repeated(" # #", 1_000)
    ))
}

/// Its few counters make items collide, so that random numbers decide which counter decays.
fn top_k() -> Sample {
    let changes = format!(
        "TOPK.INCRBY k new 500; TOPK.ADD k{}",
        repeated(" # # n#", 40)
    );
    let reads = "TOPK.LIST k WITHCOUNT; TOPK.COUNT k a b c; TOPK.QUERY k a x; TOPK.INFO k";
    Sample::new(
        "TopK-TYPE",
        "TOPK.RESERVE k 3 4 2 0.9; TOPK.ADD k a a a b b c d e a f b",
        reads,
        &changes,
    )
}

fn long_top_k() -> Sample {
    top_k().long(&format!(
        "TOPK.RESERVE k 500 20000 4 0.9; TOPK.ADD k{}",
        repeated(&format!(" {}", wide()), 600)
    ))
}

fn t_digest() -> Sample {
    Sample::new(
        "TDIS-TYPE",
        &format!(
            "TDIGEST.CREATE k COMPRESSION 10; TDIGEST.ADD k{}",
            repeated(" #.5", 100)
        ),
        "TDIGEST.QUANTILE k 0 0.3 0.99; TDIGEST.CDF k 7; TDIGEST.RANK k 7; TDIGEST.BYREVRANK k 2; TDIGEST.TRIMMED_MEAN k 0.1 0.9",
        &format!(
            "TDIGEST.ADD k 7; TDIGEST.ADD k{}; TDIGEST.MERGE k 1 k; TDIGEST.RESET k",
            repeated(" -#", 80)
        ),
    )
}

fn long_t_digest() -> Sample {
    t_digest().long(&format!(
        "TDIGEST.CREATE k COMPRESSION 100000; TDIGEST.ADD k{}",
        repeated(" #", 10_000)
    ))
}

fn series() -> Sample {
    let create = "TS.CREATE k CHUNK_SIZE 48 RETENTION 900000 DUPLICATE_POLICY LAST LABELS room a";
    Sample::new(
        "TSDB-TYPE",
        &format!("{create}; TS.MADD{}", repeated(" k #0 #.1", 20)),
        "TS.GET k; TS.RANGE k - + COUNT 30; TS.REVRANGE k - + COUNT 5 AGGREGATION twa 25 EMPTY; TS.MGET WITHLABELS FILTER room=a",
        "TS.ADD k 15 1; TS.ADD k 20 0; TS.DEL k 30 60; TS.INCRBY k 1 TIMESTAMP 800000; TS.ALTER k LABELS room b; TS.ALTER k RETENTION 9",
    )
}

fn uncompressed_series() -> Sample {
    let mut backend = series();
    backend.build[0].splice(2..2, words("ENCODING UNCOMPRESSED"));
    backend
}

fn long_series() -> Sample {
    series().long(&format!(
        "TS.CREATE k DUPLICATE_POLICY LAST LABELS room a; TS.MADD{}",
        repeated(" k #0 0.#1234567#", 20_000)
    ))
}

/// A vector set of `count` elements. Each VADD has the arguments `before` and `after` around its vector and element.
fn vectors_with(count: usize, before: &str, after: &str) -> Sample {
    let add = |rest: &str| format!("VADD k {before}VALUES 3 {rest} {after}; ");
    Sample::new(
        "vectorset",
        &repeated(&add("# -7 0.# e# SETATTR {\"n\":#}"), count),
        "VINFO k; VSIM k VALUES 3 9 -7 1 WITHSCORES EF 1 COUNT 3; VSIM k ELE e2 WITHATTRIBS FILTER .n%2; VEMB k e2; \
         VLINKS k e2 WITHSCORES; VRANGE k (e1 + 5",
        &format!(
            "{}{}VSETATTR k e2 x; VREM k e3",
            add("1 2 3 new"),
            add("3 2 1 e1")
        ),
    )
}

fn vector_set() -> Sample {
    vectors_with(12, "", "M 4")
}

fn reduced_vector_set() -> Sample {
    vectors_with(5, "REDUCE 2 ", "BIN")
}

fn long_vector_set() -> Sample {
    Sample {
        is_long: true,
        ..vectors_with(1_200, "", "NOQUANT M 4 EF 4")
    }
}

fn suggestions() -> Sample {
    Sample::new(
        "trietype0",
        &repeated("FT.SUGADD k word# #.1 PAYLOAD p#; ", 12),
        "FT.SUGLEN k; FT.SUGGET k Wo WITHSCORES WITHPAYLOADS; FT.SUGGET k ward1 FUZZY MAX 20",
        "FT.SUGADD k new 1; FT.SUGADD k word1 2 INCR; FT.SUGADD k word2 2.1 PAYLOAD other; FT.SUGDEL k word3",
    )
}

fn long_suggestions() -> Sample {
    let payload = "x".repeat(600_000);
    let many = repeated("FT.SUGADD k word# #.1; ", 2_000);
    suggestions().long(&format!("FT.SUGADD k large 1 PAYLOAD {payload}; {many}"))
}

/// Tests these samples, and checks that no type of a module lacks one.
macro_rules! samples {
    ($($(#[$needs:meta])? $sample:ident),* $(,)?) => {
        crate::value_type!($($(#[$needs])? $sample: $sample();)*);

        #[test]
        fn every_type_of_every_module_has_a_sample() {
            let tested = [$($sample().type_name),*];
            for known in dovetail_engine::MODULES.iter().flat_map(|module| module.types) {
                assert!(tested.contains(&known.name.as_str()), "{} has no sample", known.name);
            }
        }
    };
}

samples! {
    string, long_string, list, long_list, hash, long_hash, set, long_set, sorted_set, long_sorted_set, stream, array, long_array,
    opaque, long_opaque, json, bloom, long_bloom, valkey_bloom, cuckoo, long_cuckoo, count_min, long_count_min, top_k, long_top_k,
    t_digest, long_t_digest, series, uncompressed_series, vector_set, reduced_vector_set, suggestions,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    long_stream,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    long_json,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    long_series,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    long_vector_set,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    long_suggestions,
}
