//! The data of each group of commands. The key `many` has many small elements, `long` has a long one, and `odd` an unusual shape.

use anyhow::{Result, ensure};
use dovetail_engine::command::Group;
use dovetail_tests::Client;

/// How large the values are.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The elements of a large collection.
    pub(super) many: usize,
    /// The bytes of a long element.
    pub(super) long: usize,
}

/// The requests that create the data.
struct Writes {
    requests: Vec<Vec<String>>,
    sizes: Sizes,
}

impl Writes {
    /// Adds `line`, whose arguments are separated by spaces. `LONG` stands for a long text, and `~` for a space.
    fn one(&mut self, line: &str) {
        let long = "a".repeat(self.sizes.long);
        let argument = |text: &str| text.replace('~', " ").replace("LONG", &long);
        self.requests.push(line.split(' ').map(argument).collect());
    }

    /// Adds `count` lines, but no more than a large collection has elements. In each, `#` is its number.
    fn each(&mut self, line: &str, count: usize) {
        (1..=count.min(self.sizes.many)).for_each(|n| self.one(&line.replace('#', &n.to_string())));
    }

    /// Adds `start` with many copies of `element`, in requests that no limit refuses.
    fn many(&mut self, start: &str, element: &str) {
        let elements: Vec<_> = (1..=self.sizes.many)
            .map(|n| element.replace('#', &n.to_string()))
            .collect();
        for part in elements.chunks(50) {
            self.one(&format!("{start} {}", part.join(" ")));
        }
    }

    fn add_collections(&mut self, group: Group) {
        let many = self.sizes.many;
        match group {
            Group::Hash => {
                self.many("HSET many", "# #");
                self.one("HSET long 1 LONG LONG 1");
                self.each("HSETEX odd EX 1000 FIELDS 1 # #", 100);
            }
            Group::List => {
                self.many("RPUSH many", "#");
                self.one("RPUSH long LONG");
                self.many("RPUSH odd", "1");
            }
            Group::Set => {
                self.many("SADD many", "#");
                self.one("SADD long LONG");
                self.each("SADD odd a#", 120);
            }
            Group::SortedSet => {
                self.many("ZADD many", "# #");
                self.one("ZADD long 1 LONG");
                self.many("ZADD odd", "0 #");
            }
            Group::Geo => {
                self.many("GEOADD many", "1.# 1.# #");
                self.one("GEOADD long 1 1 LONG");
            }
            Group::Stream => {
                self.each("XADD many # a #", many);
                self.one("XADD long 1 a LONG");
                self.each("XADD odd # a #", many);
                for key in ["many", "long", "odd"] {
                    self.one(&format!("XGROUP CREATE {key} 1 0"));
                }
                self.one("XREADGROUP GROUP 1 1 STREAMS odd long > >");
            }
            Group::Array => {
                self.many("ARINSERT many", "#");
                self.one("ARINSERT long LONG");
                self.many("ARMSET odd", "#00000 1e4900");
            }
            Group::Hyperloglog => {
                self.many("PFADD many", "# a# b# c# d#");
                self.one("PFADD long LONG");
            }
            Group::Generic | Group::Scripting => {
                self.many("RPUSH many", "#");
                self.many("RPUSH odd", "1");
                self.many("MSET", "# #");
                self.one("MSET long LONG LONG 1 1 LONG");
            }
            _ => self.one("MSET many 1 long LONG odd LONG"),
        }
    }

    fn add_sketches(&mut self, group: Group) {
        match group {
            Group::Bloom => {
                self.many("BF.MADD many", "#");
                self.one("BF.RESERVE long 1e-200 10");
                self.one("BF.RESERVE odd 0.01 1 EXPANSION 1");
                self.each("BF.ADD odd #", 300);
            }
            Group::Cuckoo => {
                self.many("CF.INSERT many ITEMS", "#");
                self.one("CF.RESERVE long 1024 BUCKETSIZE 200 MAXITERATIONS 5000 EXPANSION 0");
                self.one("CF.RESERVE odd 1024 EXPANSION 1");
                self.each("CF.ADD odd 1", 100);
            }
            Group::CountMin => {
                self.one(&format!("CMS.INITBYDIM many {} 5", self.sizes.many * 4));
                self.one("CMS.INITBYDIM long 10 2000");
            }
            Group::TopK => {
                self.one(&format!("TOPK.RESERVE many {}", self.sizes.many));
                self.one("TOPK.RESERVE long 1 2 2000 0.999");
                self.one("TOPK.ADD long a");
            }
            _ => {
                self.one(&format!(
                    "TDIGEST.CREATE many COMPRESSION {}",
                    self.sizes.many * 10
                ));
                self.many("TDIGEST.ADD many", "#");
                self.one("TDIGEST.CREATE long");
            }
        }
    }

    fn add_documents(&mut self) {
        let objects = (0..self.sizes.many / 4).map(|n| format!(r#"{{"a":{n},"b":[true,"a"]}}"#));
        self.one(&format!(
            "JSON.SET many $ [{}]",
            objects.collect::<Vec<_>>().join(",")
        ));
        self.one(r#"JSON.SET long $ [{"a":"LONG"}]"#);
        self.one(&format!(
            "JSON.SET odd $ {}1{}",
            r#"[{"a":"#.repeat(50),
            "}]".repeat(50)
        ));
    }

    fn add_series(&mut self) {
        self.one("TS.CREATE many LABELS a 1");
        self.one("TS.CREATE long CHUNK_SIZE 1048576 DUPLICATE_POLICY LAST LABELS a LONG");
        self.one("TS.CREATE odd DUPLICATE_POLICY LAST LABELS a 1");
        let small_series = self.sizes.many / 10;
        self.each("TS.CREATE # LABELS a 1 b #", small_series);
        self.each(
            "TS.CREATERULE odd # AGGREGATION avg 100000000#",
            small_series.min(50),
        );
        for key in ["many", "long", "odd"] {
            self.many("TS.MADD", &format!("{key} #000 1"));
        }
    }

    fn add_index(&mut self) {
        self.one("FT.CREATE 1 PREFIX 1 doc SCHEMA t TEXT SORTABLE g TAG n NUMERIC v VECTOR FLAT 6 TYPE INT8 DIM 4 DISTANCE_METRIC L2");
        self.each(
            "HSET doc# t a~word#~a~b g a,# n # v abcd",
            self.sizes.many / 2,
        );
        self.one(&format!(
            "HSET doc t {} g LONG",
            "a~b~".repeat(self.sizes.long / 40)
        ));
        self.many("FT.DICTADD 1", "word#");
        self.each("FT.SUGADD many word# 1", self.sizes.many / 2);
        self.one("FT.SUGADD long a 1 PAYLOAD LONG");
    }
}

/// The requests that create the data for the commands of `group`.
pub(super) fn writes(group: Group, sizes: Sizes) -> Vec<Vec<String>> {
    let requests = Vec::new();
    let mut writes = Writes { requests, sizes };
    match group {
        Group::Json => writes.add_documents(),
        Group::TimeSeries => writes.add_series(),
        Group::Search => writes.add_index(),
        Group::Bloom | Group::Cuckoo | Group::CountMin | Group::TopK | Group::Tdigest => {
            writes.add_sketches(group);
        }
        Group::Module => {
            let line = r#"VADD many VALUES 2 # 1 # SETATTR {"a":#} EF 10"#;
            writes.each(line, sizes.many / 4);
            writes.one(r#"VADD long VALUES 2 1 1 LONG SETATTR {"a":"LONG"}"#);
        }
        _ => writes.add_collections(group),
    }
    writes.requests
}

/// Sends requests that must all succeed.
pub(super) fn send(client: &mut Client, requests: &[Vec<String>]) -> Result<()> {
    for part in requests.chunks(500) {
        for (request, reply) in part.iter().zip(client.pipeline(part)?) {
            ensure!(!reply.is_error(), "{} {}: {reply}", request[0], request[1]);
        }
    }
    Ok(())
}
