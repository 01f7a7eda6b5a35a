//! The connections of clients: accepting them, running their requests, sending their replies, and closing them.

mod accept;
mod activity;
mod batch;
mod close;
mod coalesce;
mod limits;
mod replies;
mod requests;

pub(crate) use accept::{Acceptor, on_accept_failed};
pub(crate) use close::{close_marked_connections, on_end_of_input, remove_client};
pub(crate) use limits::{check_output_limit, is_idle, on_drained, on_stalled};
pub(crate) use replies::send_all_replies;
pub(crate) use requests::{Origin, Requests};
