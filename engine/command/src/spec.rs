//! The declaration of a command. Dispatch, COMMAND, ACL categories, help and documentation all derive
//! from it.

use super::{Ctx, Outcome};
use bitflags::bitflags;
use dovetail_dataset::value::Value;
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;
use std::any::Any;

pub use dovetail_acl::Categories;

/// The function that runs a command. It first checks all arguments, then reads the keys, then changes
/// them and replies.
pub type Handler = for<'c, 'a> fn(&mut Ctx<'c>, &Args<'a>) -> Outcome;

/// Asks for the cold pages that a command will touch in the value of one of its keys, and may ask for more. It gets the arguments,
/// the index of that key among them, and the value, which may have any type.
pub type PagePlan = for<'a> fn(&Args<'a>, usize, &mut Value, &mut dyn PageReader);

/// The plan of a command that touches no elements, such as LLEN.
pub const NO_PAGES: PagePlan = |_, _, _, _| {};

bitflags! {
    /// How a command behaves; names as COMMAND reports them.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Flags: u32 {
        /// May change the dataset.
        #[bitflags(flag_name = "write")]
        const WRITE = 1 << 0;
        /// Only reads the dataset.
        #[bitflags(flag_name = "readonly")]
        const READONLY = 1 << 1;
        /// May need more memory: refused when `maxmemory` is reached.
        #[bitflags(flag_name = "denyoom")]
        const DENYOOM = 1 << 2;
        /// For operators.
        #[bitflags(flag_name = "admin")]
        const ADMIN = 1 << 3;
        /// Part of publish and subscribe.
        #[bitflags(flag_name = "pubsub")]
        const PUBSUB = 1 << 4;
        /// Refused in scripts.
        #[bitflags(flag_name = "noscript")]
        const NOSCRIPT = 1 << 5;
        /// May block the client.
        #[bitflags(flag_name = "blocking")]
        const BLOCKING = 1 << 6;
        /// Allowed while the dataset is being loaded.
        #[bitflags(flag_name = "loading")]
        const LOADING = 1 << 7;
        /// Allowed on a replica with stale data.
        #[bitflags(flag_name = "stale")]
        const STALE = 1 << 8;
        /// Not shown to MONITOR.
        #[bitflags(flag_name = "skip_monitor")]
        const SKIP_MONITOR = 1 << 9;
        /// Not in the slow log.
        #[bitflags(flag_name = "skip_slowlog")]
        const SKIP_SLOWLOG = 1 << 10;
        /// Cluster: accepted for a slot that is being imported.
        #[bitflags(flag_name = "asking")]
        const ASKING = 1 << 11;
        /// Constant or logarithmic time.
        #[bitflags(flag_name = "fast")]
        const FAST = 1 << 12;
        /// Allowed before authentication.
        #[bitflags(flag_name = "no_auth")]
        const NO_AUTH = 1 << 13;
        /// The keys are optional.
        #[bitflags(flag_name = "no_mandatory_keys")]
        const NO_MANDATORY_KEYS = 1 << 14;
        /// Refused during asynchronous loading.
        #[bitflags(flag_name = "no_async_loading")]
        const NO_ASYNC_LOADING = 1 << 15;
        /// Refused inside MULTI.
        #[bitflags(flag_name = "no_multi")]
        const NO_MULTI = 1 << 16;
        /// The key positions depend on the arguments.
        #[bitflags(flag_name = "movablekeys")]
        const MOVABLE_KEYS = 1 << 17;
        /// Allowed while a slow script blocks the server.
        #[bitflags(flag_name = "allow_busy")]
        const ALLOW_BUSY = 1 << 18;
        /// May write or propagate: refused while writes are paused.
        #[bitflags(flag_name = "may_replicate")]
        const MAY_REPLICATE = 1 << 19;
    }
}

bitflags! {
    /// Special properties of a few commands, for the executor. COMMAND does not report these.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Traits: u32 {
        /// Runs the commands that MULTI has queued, so the executor's checks apply to those commands: EXEC.
        const RUNS_QUEUE = 1 << 0;
        /// Selects the database for the commands after it.
        const SELECTS_DATABASE = 1 << 1;
        /// Runs at once inside MULTI; other commands are queued.
        const RUNS_INSIDE_MULTI = 1 << 2;
        /// Allowed for a client that is subscribed to a channel and uses RESP2.
        const FOR_SUBSCRIBERS = 1 << 3;
        /// Its replies are pub/sub messages, which CLIENT REPLY OFF does not suppress.
        const REPLIES_WITH_MESSAGES = 1 << 4;
        /// Fails like a write while a disk error makes the server refuse writes, so that health checks notice: PING.
        const REPORTS_DISK_ERRORS = 1 << 5;
        /// Saves the dataset unless its argument is NOSAVE.
        const SAVES_UNLESS_NOSAVE = 1 << 6;
        /// Runs a script that it names by its SHA1 digest.
        const RUNS_CACHED_SCRIPT = 1 << 7;
        /// Replies with a flat list of elements in no defined order.
        const LISTS_UNORDERED = 1 << 8;
        /// Runs a function of a library.
        const RUNS_FUNCTION = 1 << 9;
        /// Is declared as a write, but may only read and reply with data, as GETEX does.
        const MAY_ONLY_READ = 1 << 10;
        /// Does not count as the next command after CLIENT CACHING. For commands about the connection itself.
        const KEEPS_CACHING_CHOICE = 1 << 11;
        /// Moves keys to another server, and so may run while their hash slot is leaving this node: MIGRATE.
        const MOVES_KEYS = 1 << 12;
        /// An admin command that a replica nevertheless accepts in the replication stream: CLUSTER SYNCSLOTS.
        const CONCERNS_REPLICAS = 1 << 13;
        /// Looks only at the names, types and expire times of its keys, so cold values stay on disk: EXISTS, TTL.
        const IGNORES_VALUES = 1 << 14;
        /// Does nothing but delete keys, so it may run while a damaged cold value fails the snapshots: DEL, FLUSHDB.
        const ONLY_DELETES = 1 << 15;
        /// A read whose reply the executor does not limit: it shows each stored element at most once, as that of LRANGE does, or
        /// the handler takes it from its budget.
        const BOUNDS_OWN_REPLY = 1 << 16;
        /// May make a replica leave its primary, so the changes that it has received run first: REPLICAOF, SHUTDOWN.
        const LEAVES_PRIMARY = 1 << 17;
        /// Goes through the smallest of its sets and looks up those members in the others, so it needs only their pages: SINTER.
        const INTERSECTS = 1 << 18;
        /// The same with its first set, unless going through the others is less work: SDIFF.
        const SUBTRACTS = 1 << 19;
        /// Goes through all its sets: SUNION. Like the two above, it runs as an external operation if it needs too many pages.
        const UNITES = 1 << 20;
    }
}

bitflags! {
    /// The ways in which a command accesses the keys of one specification.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct KeyFlags: u16 {
        /// Reads and writes.
        #[bitflags(flag_name = "RW")]
        const RW = 1 << 0;
        /// Reads only.
        #[bitflags(flag_name = "RO")]
        const RO = 1 << 1;
        /// Overwrites the value without reading it.
        #[bitflags(flag_name = "OW")]
        const OW = 1 << 2;
        /// Removes the value without reading it.
        #[bitflags(flag_name = "RM")]
        const RM = 1 << 3;
        /// Returns, copies or otherwise uses the stored data.
        #[bitflags(flag_name = "access")]
        const ACCESS = 1 << 4;
        /// Changes existing data.
        #[bitflags(flag_name = "update")]
        const UPDATE = 1 << 5;
        /// Adds data.
        #[bitflags(flag_name = "insert")]
        const INSERT = 1 << 6;
        /// Removes data.
        #[bitflags(flag_name = "delete")]
        const DELETE = 1 << 7;
        /// The argument looks like a key but is not one.
        #[bitflags(flag_name = "not_key")]
        const NOT_KEY = 1 << 8;
        /// There may be more keys than this specification describes.
        #[bitflags(flag_name = "incomplete")]
        const INCOMPLETE = 1 << 9;
        /// The flags depend on the arguments.
        #[bitflags(flag_name = "variable_flags")]
        const VARIABLE_FLAGS = 1 << 10;
    }
}

/// The groups of the command reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are clear")]
pub enum Group {
    Array,
    Bitmap,
    Cluster,
    Connection,
    Generic,
    Geo,
    Hash,
    Hyperloglog,
    List,
    Pubsub,
    Scripting,
    Sentinel,
    Server,
    Set,
    SortedSet,
    Stream,
    String,
    Transactions,
    Json,
    Bloom,
    Cuckoo,
    CountMin,
    TopK,
    Tdigest,
    TimeSeries,
    Search,
    /// The commands of any other module.
    Module,
}

impl Group {
    /// The name that COMMAND DOCS reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.facts().0
    }

    /// The name, and the ACL category of the group's commands.
    const fn facts(self) -> (&'static str, Categories) {
        match self {
            Self::Array => ("array", Categories::ARRAY),
            Self::Bitmap => ("bitmap", Categories::BITMAP),
            Self::Cluster => ("cluster", Categories::empty()),
            Self::Connection => ("connection", Categories::CONNECTION),
            Self::Generic => ("generic", Categories::KEYSPACE),
            Self::Geo => ("geo", Categories::GEO),
            Self::Hash => ("hash", Categories::HASH),
            Self::Hyperloglog => ("hyperloglog", Categories::HYPERLOGLOG),
            Self::List => ("list", Categories::LIST),
            // These commands get the category `@pubsub` from their flag PUBSUB.
            Self::Pubsub => ("pubsub", Categories::empty()),
            Self::Scripting => ("scripting", Categories::SCRIPTING),
            Self::Sentinel => ("sentinel", Categories::empty()),
            Self::Server => ("server", Categories::empty()),
            Self::Set => ("set", Categories::SET),
            Self::SortedSet => ("sorted-set", Categories::SORTEDSET),
            Self::Stream => ("stream", Categories::STREAM),
            Self::String => ("string", Categories::STRING),
            Self::Transactions => ("transactions", Categories::TRANSACTION),
            Self::Json => ("json", Categories::JSON),
            Self::Bloom => ("bf", Categories::BLOOM),
            Self::Cuckoo => ("cf", Categories::CUCKOO),
            Self::CountMin => ("cms", Categories::CMS),
            Self::TopK => ("topk", Categories::TOPK),
            Self::Tdigest => ("tdigest", Categories::TDIGEST),
            Self::TimeSeries => ("timeseries", Categories::TIMESERIES),
            Self::Search => ("search", Categories::SEARCH),
            Self::Module => ("module", Categories::empty()),
        }
    }
}

/// Where the keys of a key specification begin: `begin_search` in the reply of COMMAND.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    /// At this index of the request.
    Index(u16),
    /// After this keyword. The number is the `startfrom` index that COMMAND reports; negative counts from the end.
    Keyword(&'static str, i16),
    /// Like [`Self::Keyword`], but COMMAND reports the position as unknown, as Redis does.
    HiddenKeyword(&'static str, i16),
    /// Unknown.
    Unknown,
}

/// Which arguments are keys, counted from the start position: `find_keys` in the reply of COMMAND.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Find {
    /// All arguments up to `last` (relative; negative: from the end), in steps of `step`.
    Range {
        /// The position of the last key, relative to the first key; -1 is the last argument of the request.
        last: i16,
        /// Distance between keys.
        step: u16,
        /// 0 or 1: no limit; n: only the first 1/n of the remaining arguments are keys, as in XREAD with n = 2.
        limit: u16,
    },
    /// A `numkeys` argument gives the number of keys.
    KeyNum {
        /// Position of the count, relative to the start.
        count: u16,
        /// Position of the first key, relative to the start.
        first: u16,
        /// Distance between keys.
        step: u16,
    },
    /// Unknown.
    Unknown,
}

/// One key specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// How the command uses the keys.
    pub flags: KeyFlags,
    /// Where the keys begin.
    pub begin: Begin,
    /// Which arguments after the start are keys.
    pub find: Find,
    /// A note for users; may be empty.
    pub notes: &'static str,
}

impl Keys {
    const fn new(begin: Begin, find: Find, flags: KeyFlags) -> Self {
        Self {
            flags,
            begin,
            find,
            notes: "",
        }
    }

    /// Whether the arguments are keys. Others only decide the hash slot, such as the channel of SPUBLISH.
    #[must_use]
    pub const fn are_real(&self) -> bool {
        !self.flags.intersects(KeyFlags::NOT_KEY)
    }

    /// The arguments after `keyword` are keys: all of them if `limit` is 0, the first half if it is 2. The search for the
    /// keyword starts at argument `from`.
    #[must_use]
    pub const fn all_after(keyword: &'static str, from: i16, limit: u16, flags: KeyFlags) -> Self {
        let last = -1;
        let step = 1;
        let find = Find::Range { last, step, limit };
        Self::new(Begin::Keyword(keyword, from), find, flags)
    }

    /// One key at argument 1.
    #[must_use]
    pub const fn first(flags: KeyFlags) -> Self {
        Self::at(1, flags)
    }

    /// One key at argument `index`.
    #[must_use]
    pub const fn at(index: u16, flags: KeyFlags) -> Self {
        Self::range(index, 0, 1, flags)
    }

    /// All arguments are keys.
    #[must_use]
    pub const fn all(flags: KeyFlags) -> Self {
        Self::range(1, -1, 1, flags)
    }

    /// Every `step`th argument from `index` to `last` is a key. `last` is relative to `index`, or to the end if
    /// negative.
    #[must_use]
    pub const fn range(index: u16, last: i16, step: u16, flags: KeyFlags) -> Self {
        debug_assert!(index > 0, "word 0 is the name of the command");
        debug_assert!(step > 0, "keys have a distance of at least one word");
        let find = Find::Range {
            last,
            step,
            limit: 0,
        };
        Self::new(Begin::Index(index), find, flags)
    }

    /// A count at argument `index`, followed by that many keys.
    #[must_use]
    pub const fn counted(index: u16, flags: KeyFlags) -> Self {
        Self::counted_step(index, 1, flags)
    }

    /// A count at argument `index`, followed by that many keys at a distance of `step`.
    #[must_use]
    pub const fn counted_step(index: u16, step: u16, flags: KeyFlags) -> Self {
        debug_assert!(index > 0, "word 0 is the name of the command");
        debug_assert!(step > 0, "keys have a distance of at least one word");
        let find = Find::KeyNum {
            count: 0,
            first: 1,
            step,
        };
        Self::new(Begin::Index(index), find, flags)
    }

    /// One key after `keyword`. The search starts at argument `from`.
    #[must_use]
    pub const fn after(keyword: &'static str, from: i16, flags: KeyFlags) -> Self {
        debug_assert!(!keyword.is_empty(), "an empty word is no keyword");
        debug_assert!(from != 0, "the search would find the name of the command");
        Self::new(
            Begin::Keyword(keyword, from),
            Self::first(flags).find,
            flags,
        )
    }

    /// One key after `keyword`. COMMAND reports its position as unknown.
    #[must_use]
    pub const fn hidden_keyword(keyword: &'static str, flags: KeyFlags) -> Self {
        let find = Self::after(keyword, 2, flags).find;
        Self::new(Begin::HiddenKeyword(keyword, 2), find, flags)
    }

    /// Keys at unknown positions.
    #[must_use]
    pub const fn unknown(flags: KeyFlags) -> Self {
        Self::new(Begin::Unknown, Find::Unknown, flags)
    }

    /// Adds a note.
    #[must_use]
    pub const fn note(self, notes: &'static str) -> Self {
        Self { notes, ..self }
    }
}

/// Which arguments of a request are pub/sub channels, for ACL checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channels {
    /// No argument is a channel, or the command needs no channel permission.
    None,
    /// The first argument is a channel.
    One,
    /// All arguments are channels.
    All,
    /// All arguments are channel patterns.
    Patterns,
}

/// The databases that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Databases {
    /// The selected database, if the command reads or writes, or names keys.
    Selected,
    /// The selected database, for a command that reads it without the flag READONLY, such as CLUSTER COUNTKEYSINSLOT.
    SelectedAlways,
    /// The databases whose numbers are the arguments in this range of indexes, both ends included.
    Named(u16, u16),
    /// The selected database, and the database whose number is the argument at this index.
    SelectedAnd(u16),
    /// The selected database, and the one whose number follows this keyword.
    SelectedAndAfter(&'static str),
    /// All.
    All,
}

/// The declaration of one command or subcommand. `H` is [`Handler`], except for the commands of the server itself.
#[derive(Clone, Copy, Debug)]
pub struct Spec<H: 'static = Handler> {
    /// The description of the command, without its handler.
    pub info: CommandInfo,
    /// The handler.
    pub run: H,
    /// The subcommands.
    pub subcommands: &'static [Self],
}

/// The handler of a row in the command table.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// That of a data command.
    Data(Handler),
    /// That of a server command. Its type names the whole server, so only the server can call it.
    Server(&'static dyn Any),
}

/// The description of a command, for COMMAND INFO, COMMAND DOCS, ACL rules and the dispatcher.
#[derive(Clone, Copy, Debug)]
pub struct CommandInfo {
    /// The name in lower case; for a subcommand without the container's name.
    pub name: &'static str,
    /// The arity as in Redis: the number of arguments, including command and subcommand; negative: at least that many.
    pub arity: i16,
    /// If not empty: the only optional argument that the command accepts, a keyword at the end of the request.
    pub last_keyword: &'static str,
    /// How the command behaves.
    pub flags: Flags,
    /// Special properties that only the executor needs.
    pub traits: Traits,
    /// ACL categories besides those that follow from flags and group.
    pub categories: Categories,
    /// Where the keys are among the arguments.
    pub keys: &'static [Keys],
    /// Which cold pages of its keys it needs; `None` stands for all.
    pub pages: Option<PagePlan>,
    /// Where the channels are among the arguments.
    pub channels: Channels,
    /// The databases that the command uses.
    pub databases: Databases,
    /// The group in the reply of COMMAND DOCS.
    pub group: Group,
    /// The Redis version that introduced it.
    pub since: &'static str,
    /// The time complexity.
    pub cost: &'static str,
    /// The arguments in the notation of the Redis command reference.
    pub syntax: &'static str,
    /// A description of the command, in one sentence.
    pub summary: &'static str,
    /// Hints for clients and proxies.
    pub tips: &'static [&'static str],
    /// Later changes: (version, sentence).
    pub history: &'static [(&'static str, &'static str)],
    /// If deprecated: since which version, and what to use instead.
    pub deprecated: Option<(&'static str, &'static str)>,
    /// Whether only servers and tests use it.
    pub internal: bool,
    /// Whether it has subcommands.
    pub is_container: bool,
}

impl Spec {
    /// A command with its name, arity and handler. The methods below set the rest.
    #[must_use]
    pub const fn new(name: &'static str, arity: i16, run: Handler) -> Self {
        Self::with_handler(name, arity, run)
    }
}

impl<H: Copy> Spec<H> {
    /// Like [`Spec::new`], for any kind of handler.
    #[must_use]
    pub const fn with_handler(name: &'static str, arity: i16, run: H) -> Self {
        debug_assert!(arity != 0, "a request has at least its name");
        debug_assert!(is_lower_case(name), "names are declared in lower case");
        let info = CommandInfo {
            name,
            arity,
            last_keyword: "",
            flags: Flags::empty(),
            traits: Traits::empty(),
            categories: Categories::empty(),
            keys: &[],
            pages: None,
            channels: Channels::None,
            databases: Databases::Selected,
            group: Group::Generic,
            since: "",
            cost: "",
            syntax: "",
            summary: "",
            tips: &[],
            history: &[],
            deprecated: None,
            internal: false,
            is_container: false,
        };
        Self {
            info,
            run,
            subcommands: &[],
        }
    }

    /// Sets the group, the version that introduced it and the time complexity.
    #[must_use]
    pub const fn of(mut self, group: Group, since: &'static str, cost: &'static str) -> Self {
        self.info.group = group;
        self.info.since = since;
        self.info.cost = cost;
        self
    }

    /// Sets the time complexity.
    #[must_use]
    pub const fn cost(mut self, cost: &'static str) -> Self {
        self.info.cost = cost;
        self
    }

    /// Sets the Redis version that introduced the command.
    #[must_use]
    pub const fn since(mut self, since: &'static str) -> Self {
        self.info.since = since;
        self
    }

    /// Marks the command as one that only servers and tests use.
    #[must_use]
    pub const fn internal(mut self) -> Self {
        self.info.internal = true;
        self
    }

    /// Lets the command accept exactly one optional argument: the keyword `last_keyword` at the end, as in MOVE
    /// ... REPLACE.
    #[must_use]
    pub const fn may_end_with(mut self, last_keyword: &'static str) -> Self {
        debug_assert!(self.info.arity < 0, "the number of words is fixed");
        self.info.last_keyword = last_keyword;
        self
    }

    /// Sets the flags.
    #[must_use]
    pub const fn flags(mut self, flags: Flags) -> Self {
        debug_assert!(
            !flags.intersects(Flags::WRITE) || !flags.intersects(Flags::READONLY),
            "a command that writes does not only read"
        );
        self.info.flags = flags;
        self
    }

    /// Says which cold pages of its keys the command needs, if not all. If Redis 7.0 lacks the command, its handler must
    /// propagate commands then: the whole value cannot be sent in their place.
    #[must_use]
    pub const fn pages(mut self, plan: PagePlan) -> Self {
        self.info.pages = Some(plan);
        self
    }

    /// Sets what the executor must know about the command.
    #[must_use]
    pub const fn traits(mut self, traits: Traits) -> Self {
        self.info.traits = traits;
        self
    }

    /// Sets the ACL categories that do not follow from flags and group.
    #[must_use]
    pub const fn categories(mut self, categories: Categories) -> Self {
        self.info.categories = categories;
        self
    }

    /// Sets the key specifications.
    #[must_use]
    pub const fn keys(mut self, keys: &'static [Keys]) -> Self {
        self.info.keys = keys;
        self
    }

    /// Sets the channels that a client needs a permission for.
    #[must_use]
    pub const fn channels(mut self, channels: Channels) -> Self {
        self.info.channels = channels;
        self
    }

    /// Sets the databases that it uses.
    #[must_use]
    pub const fn databases(mut self, databases: Databases) -> Self {
        self.info.databases = databases;
        self
    }

    /// Sets the syntax and the summary.
    #[must_use]
    pub const fn doc(mut self, syntax: &'static str, summary: &'static str) -> Self {
        self.info.syntax = syntax;
        self.info.summary = summary;
        self
    }

    /// Sets the tips.
    #[must_use]
    pub const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.info.tips = tips;
        self
    }

    /// Sets the history.
    #[must_use]
    pub const fn history(mut self, history: &'static [(&'static str, &'static str)]) -> Self {
        self.info.history = history;
        self
    }

    /// Marks it as deprecated since a version, and says what to use instead.
    #[must_use]
    pub const fn deprecated(mut self, since: &'static str, instead: &'static str) -> Self {
        debug_assert!(!since.is_empty(), "COMMAND DOCS names the version");
        self.info.deprecated = Some((since, instead));
        self
    }

    /// Sets the subcommands.
    #[must_use]
    pub const fn subcommands(mut self, subcommands: &'static [Self]) -> Self {
        debug_assert!(
            self.info.arity < 0,
            "a container takes the name of a subcommand, and its arguments"
        );
        self.info.is_container = true;
        self.subcommands = subcommands;
        self
    }

    /// The same command with another kind of handler, and without subcommands.
    #[must_use]
    pub const fn replace_handler<G>(self, run: G) -> Spec<G> {
        Spec {
            info: self.info,
            run,
            subcommands: &[],
        }
    }
}

impl CommandInfo {
    /// Whether a request has the right number of arguments.
    #[must_use]
    #[inline]
    pub fn accepts(&self, args: &Args<'_>) -> bool {
        let count = args.len();
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity < 0 {
            count >= wanted && (self.last_keyword.is_empty() || self.has_valid_ending(args, wanted))
        } else {
            count == wanted
        }
    }

    /// Whether nothing but `last_keyword` follows the `wanted` mandatory arguments.
    fn has_valid_ending(&self, args: &Args<'_>, wanted: usize) -> bool {
        let is_last = |arg: &[u8]| arg.eq_ignore_ascii_case(self.last_keyword.as_bytes());
        args.len() <= wanted + 1 && args.try_get(wanted).is_none_or(is_last)
    }

    /// All ACL categories: the declared ones and those that follow from flags and group.
    #[must_use]
    pub fn all_categories(&self) -> Categories {
        let mut all = self.categories;

        // A container command gets no category from its group; its subcommands do. Neither do WAIT and SORT, which
        // declare `@connection` and `@sortedset` themselves.
        let elsewhere = Categories::CONNECTION.union(Categories::SORTEDSET);
        if !self.is_container && !self.categories.intersects(elsewhere) {
            all = all.union(self.group.facts().1);
        }

        let implied = [
            (Flags::WRITE, Categories::WRITE),
            (Flags::ADMIN, Categories::ADMIN.union(Categories::DANGEROUS)),
            (Flags::PUBSUB, Categories::PUBSUB),
            (Flags::BLOCKING, Categories::BLOCKING),
            (Flags::FAST, Categories::FAST),
        ];
        for (flag, category) in implied {
            if self.flags.intersects(flag) {
                all = all.union(category);
            }
        }

        // Scripts are never in `@read`. Search commands declare it, because those that only describe an index lack it.
        let not_implied = Categories::SCRIPTING.union(Categories::SEARCH);
        if self.flags.intersects(Flags::READONLY) && !all.intersects(not_implied) {
            all = all.union(Categories::READ);
        }

        if all.intersects(Categories::FAST) {
            all
        } else {
            all.union(Categories::SLOW)
        }
    }
}

/// Whether `name` has the form that the command table needs: not empty, and without capital letters.
const fn is_lower_case(name: &str) -> bool {
    let bytes = name.as_bytes();
    let mut index = 0;
    while index < bytes.len() {
        if bytes[index].is_ascii_uppercase() {
            return false;
        }
        index += 1;
    }
    index > 0
}
