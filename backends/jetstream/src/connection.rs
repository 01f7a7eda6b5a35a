//! The connection to NATS, and why it fails.
//!
//! A request only says that it has timed out, whatever the cause. The cause, such as a wrong password or a missing
//! permission, arrives as an event of the client.

use crate::address::Address;
use anyhow::{Result, anyhow};
use async_nats::jetstream::stream::{Config, Info};
use async_nats::{Client, ClientError, ConnectErrorKind, Event, ServerError};
use dovetail_log::{COPIES, MessageLimit, Redundancy};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The time between two pings to the connected NATS server. After three intervals of silence the client uses another
/// server, because a machine without power or network does not close its connections.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The connection to NATS, for the log of one name.
#[derive(Clone, Debug)]
pub struct Connection {
    pub(crate) client: Client,
    pub(crate) name: String,
    failure: LastFailure,
}

/// Compares the copies of a `stream` with what the servers could keep.
pub(crate) fn redundancy(stream: &Info) -> Redundancy {
    // A server does not tell how large its cluster is. One with fewer than three servers survives no failure.
    let cluster = stream.cluster.as_ref();
    let is_clustered = cluster.is_some_and(|cluster| cluster.name.is_some());
    Redundancy {
        copies: stream.config.num_replicas,
        brokers: if is_clustered { COPIES } else { 1 },
        remedy: "Set num_replicas of each stream to 3",
    }
}

impl Connection {
    /// Begins to connect. The client keeps trying in the background.
    pub(crate) async fn start(address: Address) -> Result<Self> {
        let failure = LastFailure::default();
        let on_event = {
            let (failure, address) = (failure.clone(), address.clone());
            move |event| failure.clone().on_event(event, address.clone())
        };

        let options = address
            .options()
            .event_callback(on_event)
            .ping_interval(PING_INTERVAL)
            .retry_on_initial_connect();
        Ok(Self {
            client: options.connect(address.servers).await?,
            name: address.name,
            failure,
        })
    }

    /// The limit for the messages of a `stream`.
    pub(crate) fn message_limit(&self, stream: &Config) -> MessageLimit {
        let of_server = MessageLimit {
            bytes: self.client.max_payload() as u64,
            setting: "max_payload",
        };
        // In NATS, 0 and -1 mean no limit.
        match u64::try_from(stream.max_message_size) {
            Ok(bytes @ 1..) => of_server.min(MessageLimit {
                bytes,
                setting: "max_msg_size",
            }),
            _ => of_server,
        }
    }

    /// Adds the cause to the `error` of a request, if it is known.
    pub(crate) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let mut failure = self.failure.lock();
        if let Some(Failure::NoConnection(why)) = &*failure {
            return anyhow!("cannot connect to NATS: {why}");
        }

        // A refusal explains one request. If the permission is still missing, the next request is refused again.
        match failure.take() {
            Some(Failure::Refusal(why)) => error.context(format!("access is denied: {why}")),
            _ => error,
        }
    }
}

#[derive(Debug)]
enum Failure {
    /// The last attempt to connect has failed.
    NoConnection(String),
    /// The user may not publish or subscribe to a subject.
    Refusal(String),
}

/// Clones share the failure.
#[derive(Clone, Debug, Default)]
struct LastFailure(Arc<Mutex<Option<Failure>>>);

impl LastFailure {
    fn lock(&self) -> MutexGuard<'_, Option<Failure>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn on_event(self, event: Event, address: Address) {
        let failure = match event {
            Event::Connected => None,
            Event::ClientError(ClientError::Other(summary)) => {
                Some(Failure::NoConnection(diagnose(summary, address).await))
            }
            Event::ServerError(ServerError::Other(text)) if text.starts_with("Permissions") => {
                Some(Failure::Refusal(one_line(&text)))
            }
            _ => return,
        };
        *self.lock() = failure;
    }
}

/// Turns the `summary` of a failed attempt to connect into its cause and remedy.
async fn diagnose(summary: String, address: Address) -> String {
    if summary == ConnectErrorKind::AuthorizationViolation.to_string() {
        return "authentication has failed, so check the user and password, or the token"
            .to_owned();
    }
    if summary != ConnectErrorKind::Io.to_string() {
        return one_line(&summary);
    }

    // The event says "IO error" for a closed port and an unknown CA alike. An attempt of our own gets the whole error.
    // It needs a task, because the future of an event callback must be `Sync`.
    let attempt = tokio::spawn(address.options().connect(address.servers));
    let Ok(Err(error)) = attempt.await else {
        return summary;
    };
    let text = one_line(&error.to_string());
    if text.contains("UnknownIssuer") {
        format!("the server's certificate is from an unknown CA, so add ?ca=FILE ({text})")
    } else if text.contains("alert") && text.contains("Certificate") {
        format!("the server wants a client certificate that it trusts, so check cert=FILE ({text})")
    } else {
        text
    }
}

/// Text from a server must not add lines to INFO or to the log.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
