//! What can be compared: for each subject the benchmark that measures it, and the words that describe its load.

/// A benchmark, and the words of `compare` that it understands.
#[derive(Debug)]
pub(crate) struct Subject {
    /// Its name in recorded runs.
    pub(crate) name: &'static str,
    /// All words of any of these groups select it. The last subject needs none.
    pub(crate) selected_by: &'static [&'static [&'static str]],
    /// The title on the page.
    pub(crate) title: &'static str,
    /// What is measured.
    pub(crate) text: &'static str,
    /// The subcommand, and the options that never change.
    pub(crate) command: &'static str,
    /// The words whose values are compared, apart from directives and servers.
    pub(crate) own: &'static [Own],
    /// Whether the values of directives can be compared.
    pub(crate) takes_directives: bool,
    /// The words that describe the load.
    pub(crate) loads: &'static [Load],
    /// The expected seconds of one measurement: for each server, and for each row of a server.
    pub(crate) seconds: [f64; 2],
}

/// A word whose values are compared, such as `policy=lru,lfu`.
#[derive(Debug)]
pub(crate) struct Own {
    /// The word.
    pub(crate) word: &'static str,
    /// The option of the benchmark.
    pub(crate) option: &'static str,
    /// What comes before each value.
    pub(crate) prefix: &'static str,
}

/// A word that describes the load, such as `clients=1,16`.
#[derive(Debug)]
pub(crate) struct Load {
    /// The word.
    pub(crate) word: &'static str,
    /// The option of the benchmark.
    pub(crate) option: &'static str,
    /// The value that is used otherwise; `None` for none.
    pub(crate) usual: Option<&'static str>,
    /// What it describes.
    pub(crate) about: About,
    /// Whether one run of the benchmark measures several values.
    pub(crate) takes_list: bool,
    /// The word that has no effect if this one is given.
    pub(crate) replaces: Option<&'static str>,
}

/// What a word describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum About {
    /// The data that exist before the load.
    Data,
    /// What clients do.
    Clients,
}

const fn load(word: &'static str, option: &'static str, usual: &'static str) -> Load {
    Load {
        word,
        option,
        usual: Some(usual),
        about: About::Clients,
        takes_list: false,
        replaces: None,
    }
}

const fn data(word: &'static str, option: &'static str, usual: &'static str) -> Load {
    Load {
        about: About::Data,
        ..load(word, option, usual)
    }
}

impl Load {
    const fn list(mut self) -> Self {
        self.takes_list = true;
        self
    }

    const fn optional(mut self) -> Self {
        self.usual = None;
        self
    }

    const fn instead_of(mut self, other: &'static str) -> Self {
        self.replaces = Some(other);
        self.optional()
    }
}

/// The length of a measurement, where the user may choose it.
const SECONDS: Load = load("seconds", "--seconds", "0.5");

/// A folder whose traces are all replayed, unless `trace` selects some.
const TRACES: Load = data("traces", "--traces", "").instead_of("trace");
/// The columns of traces in CSV files.
const COLUMNS: Load = data("columns", "--columns", "").optional();

/// All subjects. The first that a word selects is measured.
pub(crate) static SUBJECTS: &[Subject] = &[
    Subject {
        name: "cache",
        selected_by: &[&["policy", "server"]],
        title: "Servers as a cache",
        text: "Each server gets the requests of a trace: GETs, and SETs of the keys that were missing. All have the \
               same maxmemory, a share of what all keys take, and the same rate of requests.",
        command: "policy --wire --rounds 1",
        own: &[Own {
            word: "policy",
            option: "--maxmemory-policies",
            prefix: "allkeys-",
        }],
        takes_directives: true,
        loads: &[
            data("trace", "--trace", "web12").list(),
            TRACES,
            COLUMNS,
            data("share", "--share", "10"),
            data("bytes", "-d", "200"),
        ],
        seconds: [6.0, 8.0],
    },
    Subject {
        name: "eviction",
        selected_by: &[&["policy"], &["trace"], &["traces"], &["cache"]],
        title: "Hit rates of eviction policies",
        text: "Traces are replayed through the code of the policies, in the process of the lab. fifo evicts the \
               oldest key, and belady knows the future: no policy can be better. cache is the size of the cache, in \
               percent of the size of all keys.",
        command: "policy --rounds 1",
        own: &[Own {
            word: "policy",
            option: "--policy",
            prefix: "",
        }],
        takes_directives: false,
        loads: &[
            data("trace", "--trace", "web12").list(),
            TRACES,
            COLUMNS,
            data("cache", "--size", "1,3,10").list(),
            load("rate", "--rate", "10000"),
        ],
        seconds: [1.0, 0.5],
    },
    Subject {
        name: "snapshots",
        selected_by: &[&["snapshot"], &["snapshot-by"], &["size"]],
        title: "Snapshots while clients write",
        text: "Each server is filled and makes a snapshot while clients write to random keys. The slowest SET is that \
               of a client that sends one every 0.5 ms. The CPU time is that of the server and its children, without \
               what the same writes cost before.",
        command: "persist --part snapshot --no-quiet-snapshot --free-cores --rounds 1",
        own: &[],
        takes_directives: true,
        loads: &[
            data("size", "--size", "").instead_of("keys"),
            data("keys", "--keys", "1000000"),
            data("bytes", "-d", "100"),
            load("rate", "--rate", "60000"),
        ],
        seconds: [12.0, 0.0],
    },
    Subject {
        name: "acknowledgement",
        selected_by: &[&["ack"]],
        title: "Writes that replicas acknowledge",
        text: "A primary with two replicas. async: the primary has the write; wait: a WAIT 1 after it has reported a \
               replica; quorum and all: two or three of the three copies have it.",
        command: "replica --part modes --rounds 1",
        own: &[Own {
            word: "ack",
            option: "--mode",
            prefix: "",
        }],
        takes_directives: true,
        loads: &[
            load("clients", "-c", "50"),
            data("bytes", "-d", "16"),
            data("keys", "--keys", "100000"),
            SECONDS,
        ],
        seconds: [4.0, 3.0],
    },
    Subject {
        name: "requests",
        selected_by: &[&[]],
        title: "Requests over sockets",
        text: "Each client sends its next requests when the last ones are answered; pipeline is how many it sends \
               together. All keys exist before.",
        command: "wire --cross --rounds 1 --no-null --no-syscalls --poller epoll",
        own: &[],
        takes_directives: true,
        loads: &[
            load("workload", "--workload", "get").list(),
            load("clients", "-c", "50").list(),
            load("pipeline", "-P", "1").list(),
            data("bytes", "-d", "16").list(),
            data("keys", "--keys", "1000000"),
            data("distribution", "--distribution", "uniform"),
            SECONDS,
        ],
        seconds: [2.0, 0.7],
    },
];
