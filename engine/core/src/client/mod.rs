//! Client connections: the table of clients, reading requests, sending replies, buffer limits, and the CLIENT command.

mod accept;
mod activity;
mod batch;
mod check;
mod close;
pub(crate) mod commands;
pub(crate) mod computation;
mod connection;
pub(crate) mod connection_commands;
mod cross_client_batch;
mod delayed_replies;
pub(crate) mod describe;
mod eviction;
pub(crate) mod info;
mod input;
mod limits;
mod memory;
pub(crate) mod modes;
mod pause;
mod postponed;
mod read;
mod reply;
mod session;
mod table;
mod users;

pub(crate) use accept::{Acceptor, on_accept_failed};
pub(crate) use close::{close_marked_connections, on_end_of_input, remove_client};
pub(crate) use connection::{Conn, no_socket};
pub(crate) use eviction::{ClientLimit, limit_clients};
pub(crate) use input::Partial;
pub(crate) use limits::{check_output_limit, is_idle, on_drained, on_stalled};
pub(crate) use modes::{
    set_of, stop_tracking, subscribed_names, unsubscribe, unwatch_all, update_subscribed,
    update_tracking,
};
pub(crate) use pause::{HeldSlots, Pause, PauseScope, WritePause, pause_writes, resume_writes};
pub(crate) use postponed::Awaited;
pub(crate) use read::{Origin, Requests};
pub(crate) use reply::send_all_replies;
pub(crate) use session::{Session, SessionFlags, Subscriptions};
pub(crate) use table::Clients;
