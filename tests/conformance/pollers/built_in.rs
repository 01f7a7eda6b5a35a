//! The pollers of Dovetail: alone, with TLS, and with threads.

use super::encrypted::TlsSockets;
use super::environment::{SimulatedSockets, ThreadedSockets};
use super::example::SimplePoll;
use dovetail_backends::poller::Standard;
use dovetail_backends::poller::epoll::Epoll;
use dovetail_backends::poller::poll::Poll;
use dovetail_backends::poller::select::Select;
use dovetail_backends::poller::threads::Threads;
use dovetail_backends::poller::tls::Tls;

crate::poller! {
    epoll: Epoll;
    poll: Poll;
    select: Select;
    documented_example: SimplePoll;
    plain_clients_beside_tls: Tls<Standard>;
}

crate::poller! {
    @in
    simulated: SimulatedSockets;
    epoll_with_tls: TlsSockets<Tls<Epoll>>;
    epoll_with_threads: ThreadedSockets<Threads<Epoll>>;
}

/// Each row compiles the whole suite again, so plain `cargo test` does not even build these.
#[cfg(feature = "slow-tests")]
mod more {
    use super::{Epoll, Poll, Select, ThreadedSockets, Threads, Tls, TlsSockets};
    use crate::pollers::encrypted::ThreadedTlsSockets;
    use dovetail_backends::poller::io_uring::{IoUring, MinimalUring};

    crate::poller! {
        #[ignore = "needs io_uring"]
        io_uring: IoUring;
        #[ignore = "needs io_uring"]
        io_uring_with_fallbacks: MinimalUring;
    }

    crate::poller! {
        @in
        #[ignore = "needs a full run"]
        poll_with_tls: TlsSockets<Tls<Poll>>;
        #[ignore = "needs a full run"]
        select_with_tls: TlsSockets<Tls<Select>>;
        #[ignore = "needs io_uring"]
        io_uring_with_tls: TlsSockets<Tls<IoUring>>;
        #[ignore = "needs io_uring"]
        io_uring_with_fallbacks_and_tls: TlsSockets<Tls<MinimalUring>>;
        #[ignore = "needs a full run"]
        poll_with_threads: ThreadedSockets<Threads<Poll>>;
        #[ignore = "needs a full run"]
        select_with_threads: ThreadedSockets<Threads<Select>>;
        #[ignore = "needs io_uring"]
        io_uring_with_threads: ThreadedSockets<Threads<IoUring>>;
        #[ignore = "needs io_uring"]
        io_uring_with_fallbacks_and_threads: ThreadedSockets<Threads<MinimalUring>>;
        epoll_with_idle_threads: ThreadedSockets<Threads<Epoll>, 1>;
        epoll_beside_one_thread: ThreadedSockets<Threads<Epoll>, 2>;
        #[ignore = "needs io_uring"]
        io_uring_beside_one_thread: ThreadedSockets<Threads<IoUring>, 2>;
        epoll_beside_one_thread_with_tls: ThreadedTlsSockets<Threads<Tls<Epoll>>, 2>;
        #[ignore = "needs a full run"]
        epoll_with_threads_and_tls: ThreadedTlsSockets<Threads<Tls<Epoll>>>;
        #[ignore = "needs io_uring"]
        io_uring_with_threads_and_tls: ThreadedTlsSockets<Threads<Tls<IoUring>>>;
    }
}
