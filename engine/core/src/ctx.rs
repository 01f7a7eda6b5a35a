//! The context of server commands, and the implementation of the trait `Server` for data commands.
//!
//! [`ServerCtx`] is the [`Ctx`] of data commands with a concrete type in its last field. So it coerces to theirs for free.

use crate::before_sleep::DormantSteps;
use crate::blocking::Blocked;
use crate::client::{Awaited, Clients, Session, SessionFlags};
use crate::cluster::shards;
use crate::cluster::slot_migration::state::SlotMigrations;
use crate::cron::Cron;
use crate::dispatch::Effects;
use crate::memory::transient_bytes;
use crate::migrate::RequestedMigration;
use crate::outbound::Outgoing;
use crate::persistence::{PersistenceRestriction, PersistenceState};
use crate::pubsub::Pubsub;
use crate::replication::{Replication, ReplicationRestriction};
use crate::shutdown::Shutdown;
use crate::stats::Stats;
use crate::tracking::Tracking;
use crate::transaction::Multi;
use dovetail_acl::User;
use dovetail_base::hash_slot::slot_of;
use dovetail_base::{ConnId, DbIndex, Now};
use dovetail_cluster::{ClusterBus, ClusterView};
use dovetail_command::continuation::Continuations;
use dovetail_command::module::shards::{Shard, SlotSet};
use dovetail_command::paged::StreamedReply;
use dovetail_command::spec::Run;
use dovetail_command::{
    Author, CmdError, Ctx, Group, Outcome, Propagation, Server, Spec, Wait, Waiting, rows,
};
use dovetail_dataset::keyspace::{Keyspace, Lane};
use dovetail_dataset::rdb::VerifyChecksum;
use dovetail_lua::Scripts;
use dovetail_resp::{Args, OwnedArgs, Reply, ReplyBuf};
use dovetail_seam::host::ProcessInfo;
use dovetail_seam::machine::Outbox;
use dovetail_seam::outbound::OutboundConnections;
use dovetail_seam::parameters::Tunable;
use std::rc::Rc;

/// The context that the handler of a server command receives.
pub type ServerCtx<'a> = Ctx<'a, Subsystems<'a>>;
/// The function that runs a server command.
pub type ServerHandler = for<'c, 'a> fn(&mut ServerCtx<'c>, &Args<'a>) -> Outcome;
/// The declaration of a server command.
pub type ServerSpec = Spec<ServerHandler>;

/// Declares [`Subsystems`] with a reference to each of these fields of `ServerState`, and the two ways to borrow them.
macro_rules! subsystems {
    ($($(#[$doc:meta])* $name:ident: $type:ty,)*) => {
        /// The features of the server, which data commands see only as a [`Server`].
        pub struct Subsystems<'a> {
            $($(#[$doc])* pub(crate) $name: &'a mut $type,)*
            /// Pub/sub and MONITOR messages for the connection that runs the command. They are sent after its reply, or after
            /// the whole reply of EXEC.
            pub(crate) own_messages: ReplyBuf,
        }

        impl Subsystems<'_> {
            /// The same features, for a nested command.
            #[inline(always)]
            fn reborrow(&mut self) -> Subsystems<'_> {
                Subsystems { $($name: self.$name,)* own_messages: ReplyBuf::new() }
            }
        }

        /// Borrows the features of a `ServerState`. A function would borrow its other fields too, which a context also needs.
        macro_rules! subsystems_of {
            ($server:ident) => {
                Subsystems { $($name: &mut $server.$name,)* own_messages: ReplyBuf::new() }
            };
        }
        pub(crate) use subsystems_of;
    };
}

subsystems! {
    clients: Clients,
    pubsub: Pubsub,
    tracking: Tracking,
    scripts: Scripts,
    /// `None` if this server is not a node of a cluster.
    cluster: Option<Box<ClusterBus>>,
    migrations: SlotMigrations,
    stats: Stats,
    identity: ProcessInfo,
    /// The backends that `backend-parameters` can name.
    tunables: Vec<Tunable>,
    /// The actions that the dispatcher performs after the handler has returned.
    effects: Effects,
    persistence: PersistenceState,
    replication: Replication,
    blocked: Blocked,
    shutdown: Shutdown,
    cron: Cron,
    dormant_steps: DormantSteps,
    migrate: RequestedMigration,
    /// The connections that the engine has opened to other servers.
    outbound: OutboundConnections<Outgoing>,
    /// The actions that the event loop is asked to carry out.
    out: Outbox,
}

impl std::fmt::Debug for Subsystems<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Subsystems").finish_non_exhaustive()
    }
}

impl Subsystems<'_> {
    /// See `ServerState::is_unit_suspended`.
    #[inline]
    pub(crate) const fn is_unit_suspended(&self) -> bool {
        self.scripts.busy.is_some()
    }

    fn cluster_view(&self) -> Option<&ClusterView> {
        self.cluster.as_deref().map(ClusterBus::present_view)
    }
}

/// Declares a server command; see [`Spec::new`].
#[must_use]
pub const fn server_spec(name: &'static str, arity: i16, run: ServerHandler) -> ServerSpec {
    Spec::with_handler(name, arity, run)
}

/// The row of a server command that only has subcommands.
pub(crate) const fn container(name: &'static str, group: Group, since: &'static str) -> ServerSpec {
    rows::container(name, group, since).replace_handler(|ctx, _| Err(ctx.arity_error()))
}

/// The row of the subcommand HELP of a server command.
pub(crate) const fn help(group: Group, since: &'static str) -> ServerSpec {
    rows::help(group, since).replace_handler(|ctx, args| rows::reply_help(ctx, args))
}

/// Calls the handler of a command.
#[inline(always)]
pub(crate) fn call_handler(ctx: &mut ServerCtx<'_>, run: Run, args: &Args<'_>) -> Outcome {
    match run {
        Run::Data(handler) => handler(ctx, args),
        Run::Server(handler) => {
            ctx.server.dormant_steps.wake();
            let handler = handler.downcast_ref::<ServerHandler>();
            handler.expect("the table was made from server specs")(ctx, args)
        }
    }
}

/// Creates the context for a nested command: one that a script calls, or that of a blocked client which is woken.
pub(crate) fn nested<'b>(
    ctx: &'b mut ServerCtx<'_>,
    conn: ConnId,
    db: DbIndex,
    reply: Reply<'b>,
) -> ServerCtx<'b> {
    Ctx {
        reply,
        conn,
        db,
        first_key_hash: None,
        keyspace: ctx.keyspace,
        acl: ctx.acl,
        config: ctx.config,
        commands: ctx.commands,
        modules: ctx.modules,
        rng: ctx.rng,
        host: ctx.host,
        propagation: ctx.propagation,
        now: ctx.now,
        command: ctx.command,
        clock_ns: ctx.clock_ns,
        measured_ns: ctx.measured_ns,
        server: ctx.server.reborrow(),
    }
}

/// The connection that sent the running command.
pub(crate) trait Caller {
    /// Its session. Commands run only for connections that exist.
    fn session(&mut self) -> &mut Session;
    /// The transaction that it has begun with MULTI.
    fn multi(&self) -> Option<&Multi>;
    /// Selects another database for it.
    fn select(&mut self, db: DbIndex);
}

impl Caller for ServerCtx<'_> {
    #[inline]
    fn session(&mut self) -> &mut Session {
        let session = self.server.clients.session_mut(self.conn);
        session.expect("a command runs for a connection that is there")
    }

    fn multi(&self) -> Option<&Multi> {
        self.server
            .clients
            .session(self.conn)?
            .transaction()
            .multi()
    }

    fn select(&mut self, db: DbIndex) {
        debug_assert!(
            db.index() < self.keyspace.count(),
            "there is no database {}",
            db.0
        );
        self.db = db;
        self.session().select(db);
    }
}

impl Server for Subsystems<'_> {
    fn user(&self, conn: ConnId) -> Option<&Rc<User>> {
        self.clients.session(conn)?.user()
    }

    fn request_number(&self, conn: ConnId) -> u64 {
        self.clients
            .session(conn)
            .map_or(0, |session| session.commands())
    }

    fn may_block(&self, conn: ConnId) -> bool {
        !self.clients.has_flag(conn, SessionFlags::EXECUTING)
    }

    fn is_lone_change(&self, conn: ConnId) -> bool {
        self.clients.has_flag(conn, SessionFlags::LONE_CHANGE)
    }

    fn is_in_script(&self) -> bool {
        self.scripts.is_running
    }

    fn library(&self, conn: ConnId) -> &[u8] {
        self.clients.library(conn)
    }

    fn is_tracking(&self, conn: ConnId) -> bool {
        self.clients.has_flag(conn, SessionFlags::TRACKING)
    }

    fn forbid_caching(&mut self, conn: ConnId, key: &[u8]) {
        if let Some(client) = self.tracking.get_mut(conn) {
            client.forbid_caching(key);
        }
    }

    fn wait(&mut self, wait: Wait) -> Waiting {
        self.effects.wait(wait)
    }

    fn is_blocked(&self, conn: ConnId) -> bool {
        self.clients.has_flag(conn, SessionFlags::BLOCKED)
    }

    fn stream_reply(&mut self, conn: ConnId, rest: StreamedReply) {
        self.clients.begin_streamed_reply(conn, rest);
        self.effects.recheck_client();
    }

    fn retry_as(&mut self, request: OwnedArgs) {
        self.effects.retry_as(request);
    }

    fn earlier_ns(&self) -> u64 {
        self.effects.computed_ns()
    }

    fn set_earlier_ns(&mut self, nanos: u64) {
        self.effects.set_computed_ns(nanos);
    }

    fn continuations(&self) -> &Continuations {
        self.clients.continuations()
    }

    fn continuations_mut(&mut self) -> &mut Continuations {
        self.clients.continuations_mut()
    }

    fn end_wait_for_lock(&mut self, conn: ConnId, lane: Lane) {
        self.clients.wake(conn, Awaited::Lock(lane));
    }

    fn cold_waits(&self, conn: ConnId) -> u8 {
        self.clients.session(conn).map_or(0, Session::cold_waits)
    }

    fn note_cold_wait(&mut self, conn: ConnId, has_started: bool, now: Now) {
        self.stats.tiered_mut().begin_read_wait(now.monotonic);
        if let Some(conn) = self.clients.get_mut(conn) {
            conn.session_mut().note_cold_wait(has_started);
        }
    }

    fn is_replica(&self) -> bool {
        self.replication.is_replica()
    }

    fn is_loading(&self) -> bool {
        self.persistence.is_loading()
    }

    fn library_name(&self, conn: ConnId) -> &[u8] {
        self.clients
            .session(conn)
            .map_or(&[], Session::library_name)
    }

    fn redis_of_snapshot(&self) -> Option<(u64, u64)> {
        self.persistence.redis_of_snapshot()
    }

    fn possible_authors(&mut self, conn: ConnId, config: &dovetail_config::Config) -> Vec<Author> {
        let is_linearizable = self.replication.is_linearizable();
        self.persistence
            .possible_authors(conn, config, is_linearizable)
    }

    fn choose_author(&mut self, conn: ConnId, authors: &[Author]) -> Option<Author> {
        self.persistence.choose_author(conn, authors)
    }

    fn accepts_writes(&self) -> bool {
        self.persistence.restriction() == PersistenceRestriction::None
            && self.replication.restriction() == ReplicationRestriction::None
    }

    fn are_writes_paused(&self) -> bool {
        self.clients.is_paused() || self.clients.are_writes_paused()
    }

    fn keeps_expired(&self) -> bool {
        self.clients.is_paused()
            || self.replication.is_replica()
            || self.replication.is_nominee()
            || self.migrations.has_arriving_keys()
    }

    fn verify_checksums(&self) -> VerifyChecksum {
        self.persistence.verify_checksums()
    }

    fn transient_memory(&self, propagation: &Propagation, keyspace: &Keyspace) -> u64 {
        transient_bytes(self, propagation, keyspace)
    }

    fn is_cluster_node(&self) -> bool {
        self.cluster.is_some()
    }

    fn is_migrating(&self, key: &[u8]) -> bool {
        self.cluster_view().is_some_and(|view| {
            let mut open = [&view.migrating, &view.importing].into_iter();
            open.any(|slots| !slots.is_empty() && slots.contains_key(&slot_of(key)))
        })
    }

    fn count_incompatible(&mut self) {
        self.stats.count_incompatible();
    }

    fn shards(&self) -> Result<Vec<Shard>, CmdError> {
        shards::list(self.cluster_view())
    }

    fn own_slots(&self) -> u64 {
        self.cluster_view()
            .map_or(0, |view| shards::own_slots(view, self.migrations))
    }

    fn served_slots(&self) -> SlotSet {
        self.cluster_view()
            .map(shards::served_slots)
            .unwrap_or_default()
    }
}
