//! Client connections: the table of clients, reading requests, sending replies, buffer limits, and the CLIENT command.
//!
//! Invariants:
//! - If a client disconnects, its pending requests still run, even those that have to wait, up to the first blocking
//!   command such as `BLPOP`. They are dropped only if the server itself closes the connection, because of `CLIENT
//!   KILL`, a limit or a shutdown.
//! - An idle connection owns no buffer.

mod accept;
mod active;
mod adopt;
mod batch;
mod check;
mod close;
pub(crate) mod commands;
mod connection;
pub(crate) mod connection_commands;
mod cross_client_batch;
mod delayed_replies;
pub(crate) mod describe;
mod detached;
mod discovery_port;
mod eviction;
mod flags;
pub(crate) mod info;
mod input;
mod limits;
mod memory;
mod messages;
mod output;
mod pause;
mod read;
mod reply;
mod session;
mod streamed_reply;
mod table;
mod temporary_pages;
mod turn;
mod users;
mod waiting;

pub(crate) use accept::{on_accept_failed, on_accepted, refuse_public_node};
pub(crate) use adopt::{adopt_client, can_adopt};
pub(crate) use check::check;
pub(crate) use close::{
    close_marked_connections, kill_client, on_end_of_input, on_output_lost, remove_client,
};
pub(crate) use connection::{Conn, no_socket};
pub(crate) use discovery_port::{check_discovery_command, ends_handshake};
pub(crate) use eviction::{has_clients_to_close, limit_clients, room_for_lone_reply};
pub(crate) use flags::SessionFlags;
pub(crate) use limits::{
    check_output_limit, end_output_at_limit, on_cron, on_drained, on_filling, on_stalled,
    restart_idle_times,
};
pub(crate) use messages::{keep_own_messages, send_message};
pub(crate) use output::{Outputs, limit_late_reply, limit_shared_values};
pub(crate) use pause::{
    HeldSlots, PauseScope, Throttle, WritePause, pause_writes, resume_writes, set_write_pause,
    wake_paused_clients,
};
pub(crate) use read::{Origin, Requests};
pub(crate) use reply::{send_all_replies, start_reply_timeouts};
pub(crate) use session::{NO_COMMAND, Session};
pub(crate) use table::Clients;
pub(crate) use waiting::{
    Awaited, STEPS_PER_SLICE, end_turns, prepare_next_turns, run_ready_clients,
    run_slices_of_requests,
};
