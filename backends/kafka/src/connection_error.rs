//! Why the brokers cannot be reached, or refuse a request.
//!
//! A request of librdkafka only says "broker transport failure", whatever the cause. The cause is in librdkafka's log. Its
//! error callback is not enough, because it misses the connections that a broker closes without a reply. Brokers do that
//! when `security.protocol` does not match their port.

use anyhow::anyhow;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a wrong setting hides plain network errors, such as those of another broker that is down. If the setting is
/// still wrong, librdkafka logs it again after 30 seconds.
const DIAGNOSIS_LIFETIME: Duration = Duration::from_secs(35);
/// A broker that requires a login closes the connection within this many milliseconds.
const REFUSAL_MS_MAX: u64 = 2000;

/// A failed connection, as librdkafka logs it: `BROKER: REASON (after 3ms in state STATE)`.
#[derive(Clone, Copy, Debug)]
struct Failure<'a> {
    /// The broker and the reason. Without the duration, repeated attempts look like one problem.
    text: &'a str,
    /// The step at which the connection failed, such as `SSL_HANDSHAKE`.
    state: &'a str,
    millis_in_state: u64,
}

impl<'a> Failure<'a> {
    fn parse(line: &'a str) -> Self {
        // The line begins with the name of a thread, as in `[thrd:main]: `.
        let line = line.split_once("]: ").map_or(line, |(_, rest)| rest);
        let (text, timing) = line.rsplit_once(" (after ").unwrap_or((line, ""));
        let (millis, state) = timing.split_once("ms in state ").unwrap_or_default();
        Self {
            text,
            state: state.split([',', ')']).next().unwrap_or_default(),
            millis_in_state: millis.parse().unwrap_or(u64::MAX),
        }
    }

    fn was_closed(self) -> bool {
        self.text.contains("Disconnected")
    }

    /// Says which setting is wrong. `None` for a plain network error.
    fn diagnose(self) -> Option<&'static str> {
        let says = |words| self.text.contains(words);
        let protocol = self.text.split_once("://").map_or("", |(name, _)| name);
        let uses_tls = protocol.ends_with("ssl");
        let uses_sasl = protocol.starts_with("sasl");
        let was_closed = self.was_closed();

        let diagnosis = match self.state {
            // librdkafka gives the same text for all of these causes.
            "SSL_HANDSHAKE" if says("certificate verify failed") => {
                "the broker's certificate is from an unknown CA (set ssl.ca.location), is for another host name, or \
                 has expired"
            }
            "SSL_HANDSHAKE" if was_closed => {
                "this port probably does not use TLS, so check the port and security.protocol"
            }
            // With TLS 1.3, a broker refuses the certificate only after the handshake.
            _ if says("client SSL authentication") || (says("alert") && says("certificate")) => {
                "the broker wants a client certificate that it trusts, so check ssl.certificate.location"
            }
            "APIVERSION_QUERY" if was_closed && !uses_tls => {
                "this port probably requires TLS, so set security.protocol to ssl or sasl_ssl"
            }
            "AUTH_HANDSHAKE" if says("Unsupported SASL mechanism") => {
                "the broker does not offer this sasl.mechanism"
            }
            "AUTH_HANDSHAKE" if says("not valid in current SASL state") => {
                "this port does not use SASL, so check the port and security.protocol"
            }
            "AUTH_REQ" if !was_closed => {
                "authentication has failed, so check sasl.username and sasl.password"
            }
            "UP" if was_closed && !uses_sasl && self.millis_in_state < REFUSAL_MS_MAX => {
                "this port probably requires a login, so set security.protocol to sasl_ssl or sasl_plaintext"
            }
            _ if says("SASL") => "authentication has failed, so check the sasl properties",
            _ => return None,
        };
        Some(diagnosis)
    }
}

#[derive(Debug)]
struct Cause {
    text: String,
    /// When the failure happened, if it points to a wrong setting.
    diagnosed_at: Option<Instant>,
}

/// Keeps the last error of the connections of a producer. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionError {
    cause: Arc<Mutex<Option<Cause>>>,
    /// Whether the brokers have ever answered with these settings.
    has_worked: Arc<AtomicBool>,
}

impl ConnectionError {
    pub(crate) fn new(has_worked: Arc<AtomicBool>) -> Self {
        Self {
            cause: Arc::default(),
            has_worked,
        }
    }

    fn cause(&self) -> MutexGuard<'_, Option<Cause>> {
        self.cause.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the error, because the brokers have answered.
    pub(crate) fn clear(&self) {
        *self.cause() = None;
        self.has_worked.store(true, Ordering::Relaxed);
    }

    /// Replaces the `error` of a request by its cause, if that is known.
    pub(crate) fn explain(&self, error: KafkaError) -> anyhow::Error {
        let is_cut_off = matches!(
            error.rdkafka_error_code(),
            Some(
                Code::BrokerTransportFailure
                    | Code::AllBrokersDown
                    | Code::OperationTimedOut
                    | Code::MessageTimedOut
            )
        );

        match &*self.cause() {
            Some(cause) if is_cut_off => anyhow!("{}", cause.text),
            _ => name_missing_acl(error),
        }
    }
}

impl ClientContext for ConnectionError {
    fn log(&self, _level: RDKafkaLogLevel, facility: &str, line: &str) {
        if facility != "FAIL" {
            return;
        }

        // The line can quote a broker, which must not add lines to INFO or to the log.
        let line = line.replace(char::is_control, " ");
        let failure = Failure::parse(&line);
        let mut cause = self.cause();
        let diagnosed_at = cause.as_ref().and_then(|cause| cause.diagnosed_at);
        // A broker that is killed closes its connections just like one that expects another protocol.
        let is_outage = failure.was_closed() && self.has_worked.load(Ordering::Relaxed);
        if !is_outage && let Some(diagnosis) = failure.diagnose() {
            *cause = Some(Cause {
                text: format!("{diagnosis} ({})", failure.text),
                diagnosed_at: Some(Instant::now()),
            });
        } else if diagnosed_at.is_none_or(|time| time.elapsed() > DIAGNOSIS_LIFETIME) {
            *cause = Some(Cause {
                text: failure.text.to_owned(),
                diagnosed_at: None,
            });
        }
    }
}

/// If the brokers have denied a request, says which ACL would allow it. Other errors stay as they are.
pub(crate) fn name_missing_acl(error: KafkaError) -> anyhow::Error {
    let code = match &error {
        KafkaError::AdminOp(code) => Some(*code),
        other => other.rdkafka_error_code(),
    };
    let acl = match code {
        Some(Code::TopicAuthorizationFailed) => match error {
            KafkaError::AdminOp(_) => "Create on the topic",
            KafkaError::MetadataFetch(_) => "Describe on the topic",
            KafkaError::MessageConsumption(_) => "Read on the topic",
            _ => "Write on the topic",
        },
        Some(Code::TransactionalIdAuthorizationFailed) => "Write on the transactional ID",
        Some(Code::ClusterAuthorizationFailed) => "IdempotentWrite on the cluster",
        _ => return error.into(),
    };
    anyhow!("access is denied: this user needs an ACL that allows {acl}")
}

/// Explains why a producer could not register for transactions, just after the brokers have answered other requests.
pub(crate) fn explain_registration(error: KafkaError) -> anyhow::Error {
    match error.rdkafka_error_code() {
        Some(Code::OperationTimedOut | Code::CoordinatorNotAvailable) => anyhow!(
            "no broker coordinates transactions. If Kafka has fewer than three brokers, set \
             transaction.state.log.replication.factor and transaction.state.log.min.isr to 1 in their server.properties"
        ),
        _ => name_missing_acl(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The explanation of a failed request, after librdkafka has logged `lines`.
    fn explained(lines: &[&str]) -> String {
        let error = ConnectionError::default();
        for line in lines {
            error.log(RDKafkaLogLevel::Info, "FAIL", line);
        }
        let failed = KafkaError::MetadataFetch(Code::BrokerTransportFailure);
        error.explain(failed).to_string()
    }

    #[test]
    fn a_broker_that_is_down_does_not_hide_a_wrong_password() {
        let text = explained(&[
            "[thrd:a]: sasl_ssl://a:1/1: SASL authentication error: no (after 3ms in state AUTH_REQ)",
            "[thrd:b]: sasl_ssl://b:1/2: Connection refused (after 0ms in state CONNECT)",
        ]);
        assert!(text.starts_with("authentication has failed"), "{text}");
    }

    #[test]
    fn a_killed_broker_is_not_blamed_on_settings_that_have_worked() {
        let line = "[thrd:a]: a:1/1: Disconnected (after 0ms in state APIVERSION_QUERY)";
        assert!(explained(&[line]).contains("requires TLS"));

        let earlier = ConnectionError::default();
        earlier.clear();
        let error = ConnectionError::new(earlier.has_worked);
        error.log(RDKafkaLogLevel::Info, "FAIL", line);
        let failed = KafkaError::MetadataFetch(Code::BrokerTransportFailure);
        assert_eq!(error.explain(failed).to_string(), "a:1/1: Disconnected");
    }

    #[test]
    fn the_end_of_an_old_connection_is_not_blamed_on_a_setting() {
        let line = "[thrd:a]: a:1/1: Disconnected (after 90210ms in state UP, 1 identical error(s) suppressed)";
        assert_eq!(explained(&[line]), "a:1/1: Disconnected");
    }
}
