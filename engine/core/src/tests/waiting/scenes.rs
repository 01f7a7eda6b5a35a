//! For each reason to wait, an engine with a client that waits for it.

use crate::client::{Awaited, Throttle};
use crate::tests::expiry::ticking;
use crate::tests::migrate::ResolvingHost;
use crate::tests::replication::follow_primary;
use crate::tests::{Rig, parts_with, wire};
use dovetail_base::Micros;
use dovetail_command::module::{self, Module, shards};
use dovetail_command::paged::StreamedReply;
use dovetail_command::{Ctx, Group, Outcome, Spec, Wait};
use dovetail_dataset::keyspace::Lane;
use dovetail_resp::Args;
use dovetail_seam::cold::{
    ColdError, ColdResult, ColdSizes, ColdStore, Handle, ReadVisitor, Refusal, Scanned, Scanner,
    StartFrom,
};

/// How long the scenes make a client wait, if time ends the wait.
const WAIT_MS: u64 = 1000;

pub(super) struct Scene {
    pub(super) awaited: Awaited,
    pub(super) rig: Rig,
    /// The client that waits.
    pub(super) client: usize,
    operator: usize,
}

impl Scene {
    /// A scene for each reason.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let reasons = [
            Awaited::Turn,
            Awaited::Output,
            Awaited::Drain,
            Awaited::Slice,
            Awaited::Lock(Lane::Strings),
            Awaited::Keys,
            Awaited::Store,
            Awaited::Nodes,
            Awaited::Members,
            Awaited::Changes,
            Awaited::EndOfPause,
            Awaited::FlowControl,
            Awaited::EndOfDelay,
        ];
        reasons.into_iter().map(Self::new)
    }

    pub(super) fn new(awaited: Awaited) -> Self {
        let mut parts = parts_with(&[]);
        parts.host = Box::new(ResolvingHost);
        parts.modules = MODULES;
        if matches!(awaited, Awaited::Drain | Awaited::Store) {
            parts.cold = Some(Box::new(EmptyStore));
        }
        parts.clock_ns = ticking;
        let mut rig = Rig::with(parts);
        let (client, operator, other) = (rig.connect(), rig.connect(), rig.connect());
        let id = rig.peers[client].id;
        rig.run(other, &["SETBIT long 8800000 1"]);

        // A new reason needs an arm here, and a place in the list above.
        let requests = match awaited {
            Awaited::Turn => &"PING\r\n".repeat(20),
            Awaited::Output => {
                rig.run(other, &[&format!("SET page {}", "x".repeat(10_000))]);
                rig.peers[client].unread_bytes = Some(0);
                rig.run(client, &["GET page"; 40]);
                ""
            }
            Awaited::Drain => {
                rig.peers[client].unread_bytes = Some(0);
                rig.run(client, &["STREAM"]);
                rig.end_iteration();
                ""
            }
            Awaited::Slice => "BITCOUNT long\r\n",
            Awaited::Lock(_) => {
                rig.run(other, &["BITCOUNT long"]);
                "BITCOUNT long 1 -1\r\n"
            }
            Awaited::Keys => {
                rig.run(other, &["BITCOUNT long"]);
                "SETBIT long 0 1\r\n"
            }
            Awaited::Store => "AWAIT store\r\n",
            Awaited::Nodes => "AWAIT nodes\r\n",
            Awaited::Changes => {
                let primary = follow_primary(&mut rig, other);
                rig.send(primary, &wire(&[b"SET", b"a", b"1"]));
                "REPLICAOF NO ONE\r\n"
            }
            Awaited::EndOfPause => {
                rig.run(other, &[&format!("CLIENT PAUSE {WAIT_MS} WRITE")]);
                "SET a 1\r\n"
            }
            Awaited::FlowControl => {
                rig.engine
                    .server
                    .clients
                    .set_throttled(Throttle::Replicas, true);
                "SET a 1\r\n"
            }
            Awaited::Members | Awaited::EndOfDelay => {
                rig.engine.server.clients.park(id, awaited);
                "PING\r\n"
            }
        };
        rig.send(client, requests.as_bytes());

        assert!(rig.engine.server.clients.awaits(id, awaited), "{awaited:?}");
        Self {
            awaited,
            rig,
            client,
            operator,
        }
    }

    /// Ends the wait, and runs the engine until it is idle.
    pub(super) fn finish(&mut self) {
        self.rig.millis += WAIT_MS;
        self.rig.read_all(self.client);
        // The rig has no replicas, other nodes or test commands, so it does their part.
        let clients = &mut self.rig.engine.server.clients;
        clients.set_throttled(Throttle::Replicas, false);
        clients.wake_all(Awaited::Nodes);
        clients.wake_all(Awaited::Members);
        clients.wake_all(Awaited::EndOfDelay);

        self.rig.end_iteration();
        self.rig.finish_work();
        assert_eq!(self.rig.engine.server.clients.blocked(), 0);
        assert!(!self.rig.engine.keyspace().input_locks().is_any_held());
    }

    /// The reply to a request of another client.
    pub(super) fn ask(&mut self, request: &str) -> String {
        self.rig.run(self.operator, &[request])
    }

    pub(super) fn is_client_gone(&self) -> bool {
        let id = self.rig.peers[self.client].id;
        self.rig.engine.server.clients.get(id).is_none()
    }
}

static MODULES: &[&Module] = &[&Module {
    name: "waits",
    version: 1,
    types: &[],
    families: &[&[
        Spec::new("await", 2, wait).of(Group::Module, "1.0.0", "O(1)"),
        Spec::new("stream", 1, stream).of(Group::Module, "1.0.0", "O(1)"),
    ]],
    state: None,
}];

/// `AWAIT <store | nodes>`: waits again and again until [`WAIT_MS`] have passed.
fn wait(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let now = ctx.now.monotonic;
    let end = module::resume(ctx).unwrap_or(now.plus(Micros::from_millis(WAIT_MS)));
    if now >= end {
        ctx.reply.ok();
        return Ok(());
    }

    module::keep(ctx, end);
    let waiting = match args.get(1) {
        b"store" => ctx.server.wait(Wait::RoomInStore),
        _ => shards::ask(ctx, Vec::new(), Micros(0)),
    };
    Err(waiting.into())
}

/// Sends OK as a streamed reply.
fn stream(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let mut streamed = StreamedReply::new(ctx.keyspace.tier().unwrap(), ctx.reply.protocol);
    streamed.push_text(|reply| reply.raw(b"+O"));
    streamed.push_text(|reply| reply.raw(b"K\r\n"));
    streamed.send(ctx)
}

/// A cold store that takes no value. It only turns tiering on.
#[derive(Debug)]
struct EmptyStore;

impl ColdStore for EmptyStore {
    fn start(&mut self, _: u64, _: StartFrom<'_>) -> ColdResult<()> {
        Ok(())
    }

    fn set_limit(&mut self, _: u64) {}

    fn put(&mut self, _: &[&[u8]]) -> Result<Handle, Refusal> {
        Err(Refusal::Full)
    }

    fn remove(&mut self, _: Handle) {}

    fn value_bytes(&self, _: Handle) -> u64 {
        0
    }

    fn start_read(&mut self, _: Handle) {}

    fn take_reads(&mut self, _: &mut ReadVisitor<'_>) {}

    fn read_now(&mut self, _: Handle, _: &mut Vec<u8>) -> ColdResult<()> {
        Err(ColdError::invalid("no such value"))
    }

    fn tick(&mut self, _: Micros) -> Micros {
        Micros::NEVER
    }

    fn refusal(&self) -> Option<Refusal> {
        Some(Refusal::Full)
    }

    fn wait_until_ready(&mut self) {}

    fn begin_scan(&mut self) {}

    fn scan(&mut self, _: Scanner, _: &mut dyn FnMut(Handle, &[u8])) -> ColdResult<Scanned> {
        Ok(Scanned::End)
    }

    fn end_scan(&mut self) {}

    fn allows_child(&self) -> bool {
        false
    }

    fn sizes(&self) -> ColdSizes {
        ColdSizes::default()
    }

    fn buffer_memory(&self) -> usize {
        0
    }
}
