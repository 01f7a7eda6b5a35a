//! Why the brokers cannot be reached.
//!
//! A request of librdkafka only says "broker transport failure", whatever the cause. The cause, such as a wrong password,
//! goes to a callback.

use rdkafka::ClientContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An error of a connection to a broker.
#[derive(Clone, Debug)]
enum Cause {
    Authentication(String),
    Network(String),
}

/// Keeps the last error of the connections of a client. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionError(Arc<Mutex<Option<Cause>>>);

impl ConnectionError {
    fn cause(&self) -> MutexGuard<'_, Option<Cause>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the error, because the brokers have answered.
    pub(crate) fn clear(&self) {
        *self.cause() = None;
    }

    /// Adds the cause to the `error` of a request.
    pub(crate) fn explain(&self, error: KafkaError) -> anyhow::Error {
        let is_cut_off = matches!(
            error.rdkafka_error_code(),
            Some(Code::BrokerTransportFailure | Code::AllBrokersDown | Code::OperationTimedOut)
        );

        match self.cause().clone() {
            Some(Cause::Authentication(reason)) if is_cut_off => anyhow::anyhow!(
                "authentication has failed, so check the sasl properties in replication-log: {reason}"
            ),
            Some(Cause::Network(reason)) if is_cut_off => anyhow::anyhow!(reason),
            _ => error.into(),
        }
    }
}

impl ClientContext for ConnectionError {
    fn error(&self, error: KafkaError, reason: &str) {
        // The end of the text has a duration, with which each attempt would look like a new problem.
        let (reason, _) = reason.split_once(" (after ").unwrap_or((reason, ""));

        let mut cause = self.cause();
        match (error.rdkafka_error_code(), &*cause) {
            (Some(Code::Authentication | Code::SaslAuthenticationFailed), _) => {
                *cause = Some(Cause::Authentication(reason.to_owned()));
            }
            // These are only consequences.
            (Some(Code::AllBrokersDown), _) | (_, Some(Cause::Authentication(_))) => {}
            _ => *cause = Some(Cause::Network(reason.to_owned())),
        }
    }
}
