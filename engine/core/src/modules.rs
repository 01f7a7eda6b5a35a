//! The background work of modules, such as building an index.

use crate::NEVER;
use crate::pubsub::pass_on_changes;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use dovetail_base::Micros;

/// When [`work_for_modules`] must run next.
#[inline]
pub(crate) fn next_module_work(server: &ServerState) -> Micros {
    if server.is_loading() {
        NEVER
    } else {
        server.modules.due()
    }
}

/// Gives a time slice to the modules whose background work is due.
pub(crate) fn work_for_modules(server: &mut ServerState) {
    let now = server.now.monotonic;
    if next_module_work(server) > now {
        return;
    }

    let mut slice = TimeSlice::begin(server, Job::Modules);
    let mut ctx = server.ctx();
    let states = ctx.modules;
    loop {
        for state in states.iter().filter(|state| state.borrow().due() <= now) {
            state.borrow_mut().work(&mut ctx);
            states.update_following(ctx.keyspace);
            if ctx.keyspace.has_changes() {
                pass_on_changes(&mut ctx);
            }
        }
        if states.due() > now || !slice.goes_on() {
            break;
        }
    }

    slice.finish(server);
}
