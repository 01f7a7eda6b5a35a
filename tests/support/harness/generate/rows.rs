//! The table of command templates.

/// A family of commands, as in the command reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Strings.
    Strings,
    /// Strings as bitmaps.
    Bitmaps,
    /// Strings that change only if a condition holds. Redis 7 does not have these commands.
    Conditions,
    /// Commands for keys of any type.
    Keys,
    /// MULTI, EXEC and the other commands for transactions.
    Transactions,
    /// EVAL and SCRIPT.
    Scripts,
    /// FUNCTION and FCALL.
    Functions,
    /// PUBLISH and PUBSUB. Other connections subscribe.
    Pubsub,
    /// Commands about the connection itself.
    Connection,
    /// Commands about the whole server.
    Server,
    /// Keys that expire during the test, with DEBUG SLEEP to wait for them.
    Expiry,
    /// Lists, including blocking commands.
    Lists,
    /// Hashes.
    Hashes,
    /// HyperLogLogs.
    HyperLogLogs,
    /// Sets.
    Sets,
    /// Sorted sets, including blocking commands.
    SortedSets,
    /// Streams, and consumer groups without the consumers that are new since 7.2.
    Streams,
    /// Streams whose producers send entries again. Redis 7 does not have these commands.
    Producers,
    /// The commands for strings, hashes, sorted sets and streams that came after Redis 7.2, up to 8.8.
    Newer,
    /// Arrays. Redis 7 does not have them.
    Arrays,
    /// Sorted sets of places.
    Places,
    /// SORT and SORT_RO.
    Sorting,
    /// Commands that accept keys of any type.
    Mixed,
    /// JSON documents.
    Json,
    /// Bloom and cuckoo filters.
    Filters,
    /// Count-min sketches, top-k sketches and t-digests.
    Counters,
    /// Time series.
    Series,
    /// Vector sets. Redis 7 does not have them, even with its modules.
    Vectors,
    /// The suggestions of search.
    Suggestions,
    /// Commands for keys of any type, sent to the keys of the six families above.
    ModuleKeys,
    /// More commands for the types of modules, which only Dovetail gets: their results depend on time or chance, or
    /// Redis's modules lack them or change the data in another way.
    ModuleExtras,
    /// No commands of its own: it makes one in ten commands of all other families invalid. Only Dovetail gets them.
    BadArguments,
}

impl Family {
    /// The families for the types of modules that Redis's modules answer as Dovetail does.
    pub const MODULES: [Self; 7] = [
        Self::Json,
        Self::Filters,
        Self::Counters,
        Self::Series,
        Self::Vectors,
        Self::Suggestions,
        Self::ModuleKeys,
    ];
}

/// Where a template may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Placement {
    /// Anywhere; it may be made invalid.
    Anywhere,
    /// Anywhere, but never made invalid: the two servers could end up with different data.
    Valid,
    /// Not inside MULTI, and never made invalid: the connection could hang or be closed.
    Separate,
}

/// A template, how often it is used, and where.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    /// The family it belongs to.
    pub(super) family: Family,
    /// Its relative frequency.
    pub(super) weight: u32,
    /// Where it may be used.
    pub(super) placement: Placement,
    /// The template.
    pub(super) template: &'static str,
}

/// A template that may be used anywhere and may be made invalid.
pub(super) const fn anywhere(family: Family, weight: u32, template: &'static str) -> Row {
    Row {
        family,
        weight,
        placement: Placement::Anywhere,
        template,
    }
}

/// A template that may be used anywhere and is never made invalid.
pub(super) const fn valid(family: Family, weight: u32, template: &'static str) -> Row {
    Row {
        family,
        weight,
        placement: Placement::Valid,
        template,
    }
}

/// A template that is never used inside MULTI and never made invalid.
pub(super) const fn separate(family: Family, weight: u32, template: &'static str) -> Row {
    Row {
        family,
        weight,
        placement: Placement::Separate,
        template,
    }
}

use Family::{Connection, Expiry, Keys, Pubsub, Scripts, Server, Strings, Transactions};

/// Templates for connections that subscribe.
pub(super) const LISTENING: [&str; 9] = [
    "SUBSCRIBE <{channel}>",
    "PSUBSCRIBE <{cpattern}>",
    "SSUBSCRIBE <{channel}>",
    "UNSUBSCRIBE <{channel}>",
    "PUNSUBSCRIBE <{cpattern}>",
    "SUNSUBSCRIBE <{channel}>",
    "UNSUBSCRIBE",
    "PUNSUBSCRIBE",
    "SUNSUBSCRIBE",
];

/// The templates of all families that have no file of their own.
pub(super) const ROWS: &[Row] = &[
    anywhere(Strings, 10, "SET {k} {v}"),
    anywhere(
        Strings,
        8,
        "SET {k} {v} [NX|XX] [GET] [EX {secs}|PX {ms}|EXAT {future}|KEEPTTL]",
    ),
    anywhere(
        Strings,
        3,
        "SET {k} {v} <(NX|XX|GET|KEEPTTL|EX {secs}|PXAT {futurems}|{junk})>",
    ),
    anywhere(Strings, 8, "GET {k}"),
    anywhere(Strings, 3, "GETSET {k} {v}"),
    anywhere(Strings, 3, "GETDEL {k}"),
    anywhere(
        Strings,
        4,
        "GETEX {k} [EX {secs}|PX {ms}|EXAT {at}|PXAT {atms}|PERSIST]",
    ),
    anywhere(
        Strings,
        1,
        "GETEX {k} <(EX {secs}|PXAT {futurems}|PERSIST|{junk})>",
    ),
    anywhere(Strings, 3, "SETNX {k} {v}"),
    anywhere(Strings, 2, "SETEX {k} {secs} {v}"),
    anywhere(Strings, 2, "PSETEX {k} {ms} {v}"),
    anywhere(Strings, 5, "APPEND {k} {v}"),
    anywhere(Strings, 3, "STRLEN {k}"),
    anywhere(Strings, 5, "SETRANGE {k} {offset} {v}"),
    anywhere(Strings, 5, "GETRANGE {k} {index} {index}"),
    anywhere(Strings, 2, "SUBSTR {k} {index} {index}"),
    anywhere(Strings, 4, "INCR {k}"),
    anywhere(Strings, 3, "DECR {k}"),
    anywhere(Strings, 5, "INCRBY {k} {int}"),
    anywhere(Strings, 4, "DECRBY {k} {int}"),
    anywhere(Strings, 6, "INCRBYFLOAT {k} {float}"),
    anywhere(
        Strings,
        4,
        "SET (counter|float) ({int}|{float}); INCRBYFLOAT (counter|float) {float}",
    ),
    anywhere(
        Strings,
        3,
        "SET counter {int}; INCRBY counter {int}; GET counter",
    ),
    anywhere(Strings, 4, "MSET <{k} {v}>"),
    anywhere(Strings, 3, "MSETNX <{k} {v}>"),
    anywhere(Strings, 4, "MGET <{k}>"),
    anywhere(Strings, 2, "SET {K} {text}; LCS {K} {k}"),
    anywhere(
        Strings,
        3,
        "LCS {k} {k} [LEN|IDX [MINMATCHLEN {small}] [WITHMATCHLEN]]",
    ),
    anywhere(
        Strings,
        1,
        "LCS {k} {k} <(LEN|IDX|WITHMATCHLEN|MINMATCHLEN {int}|{junk})>",
    ),
    anywhere(Strings, 1, "SET {bk} {bv}"),
    anywhere(Strings, 1, "GET {bk}"),
    anywhere(Strings, 1, "APPEND {bk} {v}; STRLEN {bk}"),
    anywhere(Strings, 1, "GETRANGE {bk} {small} 40000"),
    anywhere(Strings, 1, "SET {bk} {bv}; GETSET {bk} {v}; DEL {bk}"),
    anywhere(
        Strings,
        1,
        "MSET big:1 {bv} big:2 {bv}; MGET big:1 big:2 {k}; DEL big:1 big:2",
    ),
    anywhere(Keys, 5, "DEL <{k}>"),
    anywhere(Keys, 4, "UNLINK <{k}>"),
    anywhere(Keys, 4, "EXISTS <{k}>"),
    anywhere(Keys, 2, "TOUCH <{k}>"),
    anywhere(Keys, 3, "TYPE {k}"),
    anywhere(Keys, 6, "EXPIRE {k} {secs} [NX|XX|GT|LT]"),
    anywhere(Keys, 4, "PEXPIRE {k} {ms} [NX|XX|GT|LT]"),
    anywhere(Keys, 4, "EXPIREAT {k} {at} [NX|XX|GT|LT]"),
    anywhere(Keys, 4, "PEXPIREAT {k} {atms} [NX|XX|GT|LT]"),
    anywhere(
        Keys,
        2,
        "(EXPIRE|PEXPIREAT) {k} {secs} <(NX|XX|GT|LT|nx|{junk})>",
    ),
    anywhere(Keys, 4, "TTL {k}"),
    anywhere(Keys, 3, "PTTL {k}"),
    anywhere(Keys, 4, "EXPIRETIME {k}"),
    anywhere(Keys, 3, "PEXPIRETIME {k}"),
    anywhere(Keys, 4, "PERSIST {k}"),
    anywhere(Keys, 4, "RENAME {k} {k}"),
    anywhere(Keys, 4, "RENAMENX {k} {k}"),
    anywhere(Keys, 4, "COPY {k} {k} [DB {db}] [REPLACE]"),
    anywhere(Keys, 1, "COPY {k} {k} <(DB {db}|REPLACE|{junk})>"),
    anywhere(Keys, 4, "MOVE {k} {db}"),
    anywhere(Keys, 3, "KEYS {pattern}"),
    anywhere(
        Keys,
        2,
        "SCAN 0 [MATCH {pattern}] COUNT 100000 [TYPE {type}]",
    ),
    anywhere(
        Keys,
        1,
        "SCAN (0|{junk}|-1|99999999999999999999) (COUNT {junk}|MATCH|TYPE|{junk} 1)",
    ),
    anywhere(Keys, 1, "SCAN 0 COUNT (0|-5|x|9223372036854775808)"),
    anywhere(Keys, 2, "RANDOMKEY"),
    anywhere(Keys, 4, "OBJECT ENCODING {k}"),
    anywhere(Keys, 1, "OBJECT (REFCOUNT|IDLETIME|FREQ|HELP|{junk}) {k}"),
    anywhere(Keys, 1, "OBJECT HELP"),
    anywhere(Keys, 2, "DBSIZE"),
    separate(Keys, 1, "WAIT (0|1) 1"),
    anywhere(Keys, 1, "WAIT (-1|x) (-1|x)"),
    anywhere(Keys, 4, "SELECT {gooddb}"),
    separate(Scripts, 10, "EVAL {script} 1 {k} {v}"),
    separate(Scripts, 3, "EVAL {script} 2 {k} {k} {v} {v}"),
    separate(Scripts, 2, "EVAL_RO {script} 1 {k} {v}"),
    valid(
        Scripts,
        1,
        "(EVALSHA|EVALSHA_RO) (e0e1f9fabfc9d4800c877a703b823ac0578ff8db|{junk}) {int}",
    ),
    valid(Scripts, 1, "EVAL (x|{junk}) {int} {k}"),
    separate(
        Scripts,
        1,
        "SCRIPT (EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db {junk}|KILL|FLUSH|FLUSH ASYNC)",
    ),
    anywhere(Transactions, 1, "EXEC"),
    anywhere(Transactions, 1, "DISCARD"),
    anywhere(Transactions, 3, "WATCH <{k}>"),
    anywhere(Transactions, 2, "UNWATCH"),
    anywhere(Transactions, 5, "SET {k} {v}"),
    anywhere(Transactions, 3, "GET {k}"),
    anywhere(Transactions, 2, "INCR {k}"),
    anywhere(Transactions, 1, "SWAPDB {gooddb} {gooddb}"),
    anywhere(Transactions, 1, "EXPIRE {k} (-1|0)"),
    anywhere(Transactions, 1, "(FLUSHDB|FLUSHALL)"),
    anywhere(Transactions, 1, "{junk} {k}"),
    anywhere(Pubsub, 8, "PUBLISH {channel} {v}"),
    anywhere(Pubsub, 4, "SPUBLISH {channel} {v}"),
    anywhere(Pubsub, 2, "PUBSUB CHANNELS [{cpattern}]"),
    anywhere(Pubsub, 2, "PUBSUB SHARDCHANNELS [{cpattern}]"),
    anywhere(Pubsub, 2, "PUBSUB NUMSUB [<{channel}>]"),
    anywhere(Pubsub, 2, "PUBSUB SHARDNUMSUB [<{channel}>]"),
    anywhere(Pubsub, 2, "PUBSUB NUMPAT"),
    anywhere(Pubsub, 1, "PUBSUB ({junk}|HELP) [{junk}]"),
    anywhere(Connection, 2, "PING [{v}]"),
    anywhere(Connection, 2, "ECHO {v}"),
    anywhere(Connection, 3, "SELECT {db}"),
    separate(Connection, 2, "HELLO (2|3) [SETNAME {name}]"),
    separate(Connection, 1, "HELLO [1|4|x|99999999999999999999]"),
    separate(
        Connection,
        1,
        "HELLO (2|3) (AUTH default|AUTH|SETNAME|FOO|AUTH x y|FOO SETNAME {name})",
    ),
    separate(Connection, 1, "RESET"),
    separate(Connection, 1, "AUTH ({junk}|default) [{junk}]"),
    anywhere(Connection, 2, "CLIENT SETNAME {name}"),
    anywhere(Connection, 2, "CLIENT GETNAME"),
    anywhere(Connection, 1, "CLIENT (ID|INFO|LIST|GETREDIR|HELP)"),
    anywhere(
        Connection,
        1,
        "CLIENT LIST (TYPE (normal|master|replica|slave|pubsub|x)|ID <{int}>|{junk})",
    ),
    separate(Connection, 1, "CLIENT NO-EVICT (on|off|x)"),
    separate(Connection, 1, "CLIENT REPLY (x|{junk})"),
    separate(
        Connection,
        1,
        "CLIENT KILL (127.0.0.1:1|x|ID x|ID 0|ID -1|ADDR 1.2.3.4:5|TYPE x|FOO BAR)",
    ),
    separate(
        Connection,
        1,
        "CLIENT KILL (LADDR 1.2.3.4:5|USER nosuch|SKIPME maybe|ID 999999999 TYPE)",
    ),
    separate(
        Connection,
        1,
        "CLIENT KILL (ADDR 1.2.3.4:5 SKIPME yes|ID 999999999 ADDR 1.2.3.4:5)",
    ),
    separate(
        Connection,
        1,
        "CLIENT UNBLOCK (0|999999999|x) [TIMEOUT|ERROR|x]",
    ),
    separate(
        Connection,
        1,
        "CLIENT PAUSE (0|x|-1) [WRITE|ALL|x]; CLIENT UNPAUSE",
    ),
    anywhere(Connection, 1, "CLIENT {junk} [{junk}]"),
    anywhere(Server, 2, "DBSIZE"),
    anywhere(Server, 1, "TIME"),
    anywhere(Server, 1, "LASTSAVE"),
    anywhere(Server, 3, "SET {k} {v}"),
    anywhere(Server, 2, "GET {k}"),
    anywhere(Server, 2, "SWAPDB {db} {db}"),
    anywhere(Server, 1, "FLUSHDB [ASYNC|SYNC|{junk}]"),
    anywhere(Server, 1, "FLUSHALL [ASYNC|SYNC|{junk}]"),
    anywhere(Server, 2, "SELECT {gooddb}"),
    valid(
        Server,
        1,
        "CONFIG GET (maxmemory|port?x|timeout|hz|databases|nosuch) [save|appendonly]",
    ),
    separate(
        Server,
        1,
        "CONFIG SET (nosuch 1|hz|timeout x|timeout -1|maxmemory 1tb|appendonly maybe)",
    ),
    separate(
        Server,
        1,
        "CONFIG SET timeout 0 (timeout 0|nosuch 1|databases 3|port 99999999)",
    ),
    anywhere(Server, 1, "CONFIG ({junk}|HELP|RESETSTAT|REWRITE) [{junk}]"),
    separate(
        Server,
        1,
        "COMMAND GETKEYS (GET {k}|MSET <{k} {v}>|SET {k} {v}|DEL <{k}>|PING|{junk})",
    ),
    separate(
        Server,
        1,
        "COMMAND GETKEYSANDFLAGS (GET {k}|MSET <{k} {v}>|COPY {k} {k}|SET {k} 1 GET)",
    ),
    separate(
        Server,
        1,
        "COMMAND GETKEYSANDFLAGS BITFIELD {k} <(GET|u8|0|SET|INCRBY|OVERFLOW|SAT|{junk})>",
    ),
    separate(
        Server,
        1,
        "COMMAND (GETKEYS|GETKEYSANDFLAGS) (GET|SET x|nosuch x|{junk}|LCS {k} {k})",
    ),
    anywhere(
        Server,
        1,
        "COMMAND LIST FILTERBY (MODULE x|ACLCAT nosuch|PATTERN get*|{junk} x|ACLCAT)",
    ),
    anywhere(Server, 1, "COMMAND (INFO nosuch|HELP|{junk})"),
    anywhere(
        Server,
        1,
        "SLOWLOG (LEN|RESET|HELP|GET 0|GET -2|GET x|GET 1 2|{junk})",
    ),
    anywhere(
        Server,
        1,
        "LATENCY (RESET nosuch|HELP|HISTORY nosuch|HISTORY|GRAPH nosuch|{junk})",
    ),
    anywhere(
        Server,
        1,
        "MEMORY (USAGE {k}|USAGE {k} SAMPLES {int}|USAGE nosuch|HELP|DOCTOR|{junk} x)",
    ),
    anywhere(
        Server,
        1,
        "MEMORY (USAGE|USAGE {k} SAMPLES|USAGE {k} FOO 1|MALLOC-STATS x|PURGE)",
    ),
    separate(
        Server,
        1,
        "DEBUG (JMAP|STRINGMATCH-LEN|SET-ACTIVE-EXPIRE|OBJECT nosuch)",
    ),
    separate(
        Server,
        1,
        "DEBUG (SET-ACTIVE-EXPIRE 0|STRINGMATCH-LEN 10 {pattern}|SLEEP 0)",
    ),
    separate(
        Server,
        2,
        "DEBUG PROTOCOL (string|integer|double|null|array|set|map|verbatim|true|false)",
    ),
    separate(Server, 1, "DEBUG PROTOCOL (bignum|nosuch)"),
    separate(Server, 1, "DEBUG ERROR {v}"),
    anywhere(Server, 1, "INFO (nosuch|server nosuch)"),
    separate(Server, 1, "LOLWUT [VERSION (5|6|x)]"),
    separate(Server, 1, "SHUTDOWN (x|SAVE NOSAVE|ABORT|NOSAVE ABORT)"),
    anywhere(Server, 1, "{junk} [<{junk}>]"),
    anywhere(Server, 1, "(GETT|foo|F\0O) [<{v}>]"),
    separate(
        Expiry,
        4,
        "SET {K} {v} PX 1; DEBUG SLEEP 0.003; (GET|TTL|TYPE|STRLEN|PERSIST) {K}; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; (INCR|APPEND {K}|GETDEL|EXISTS) {K}; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; (RENAME|RENAMENX|COPY) {K} {k}; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; SET {K} {v} (NX|XX|GET|KEEPTTL); GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; (DEL|UNLINK|TOUCH) {K} {k}; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; MSETNX {K} 1 {k} 2; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; KEYS *; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; EXPIRE {K} 100 [NX|XX|GT|LT]; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 PX 1; DEBUG SLEEP 0.003; WATCH {K}; MULTI; PING; EXEC; GET {K}",
    ),
    separate(
        Expiry,
        2,
        "SET {K} 5 EXAT 1; (GET|TTL|EXISTS|EXPIRETIME) {K}; GET {K}",
    ),
    separate(
        Expiry,
        1,
        "SET {K} 5 PXAT 1; (STRLEN|PTTL|TYPE) {K}; GET {K}",
    ),
    separate(
        Expiry,
        1,
        "GETEX {K} PX 1; DEBUG SLEEP 0.003; EXISTS {K}; GET {K}",
    ),
    separate(
        Expiry,
        1,
        "PEXPIRE {K} 1; DEBUG SLEEP 0.003; MOVE {K} 1; GET {K}",
    ),
    anywhere(Expiry, 2, "SET {k} {v}"),
];
