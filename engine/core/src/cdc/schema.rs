//! The schema of the records, in the notation of Kafka Connect's `JsonConverter`.
//!
//! The converter silently drops a field that is missing here, so this must list every field that `envelope` writes.

/// The schema of `before` and `after`, without its braces. A deletion has only the fields that are not optional.
macro_rules! row {
    () => {
        concat!(
            r#""type":"struct","name":"dovetail.Value","optional":true,"fields":["#,
            r#"{"field":"db","type":"int32"},"#,
            r#"{"field":"key","type":"string"},"#,
            r#"{"field":"part","type":"int64"},"#,
            r#"{"field":"type","type":"string","optional":true},"#,
            r#"{"field":"expires_at","type":"int64","optional":true},"#,
            r#"{"field":"format","type":"string","optional":true},"#,
            r#"{"field":"value","type":"string","optional":true}]"#,
        )
    };
}

/// What precedes the envelope with `cdc-schema yes`. Debezium recognizes its events by the suffix `.Envelope`.
pub(super) const OPENING_WITH_SCHEMA: &str = concat!(
    r#"{"schema":{"type":"struct","name":"dovetail.Envelope","fields":["#,
    r#"{"field":"before","#,
    row!(),
    r#"},{"field":"after","#,
    row!(),
    r#"},{"field":"source","type":"struct","name":"dovetail.Source","fields":["#,
    r#"{"field":"connector","type":"string"},"#,
    r#"{"field":"name","type":"string"},"#,
    r#"{"field":"ts_ms","type":"int64"},"#,
    r#"{"field":"reason","type":"string"}]},"#,
    r#"{"field":"op","type":"string"},"#,
    r#"{"field":"ts_ms","type":"int64"}]},"payload":"#,
);
