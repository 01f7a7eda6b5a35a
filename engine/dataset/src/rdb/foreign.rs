//! Errors for RDB types and opcodes that only other servers write. Each error says what the data is, and how the
//! rest of the snapshot can still be loaded.

use super::error::RdbErrorKind;
use super::opcodes;
use super::values::Dialect;

const REMOVE: &str = "remove these keys on the server that wrote the file, and save again";

/// The error for a type byte or opcode that this server cannot read.
pub(super) const fn unreadable(byte: u8, dialect: Dialect) -> RdbErrorKind {
    let (what, remedy) = match (dialect, byte) {
        (Dialect::Redis, 22 | 23) => (
            "hashes as the release candidates of Redis 7.4 wrote them",
            "load the file with Redis 7.4, and save again",
        ),
        (Dialect::Redis, 33) => ("roaring bitmaps", REMOVE),
        (Dialect::Redis, 36) => ("rate limiters", REMOVE),
        (Dialect::Redis, opcodes::KEPT_KEY) => (
            "keys that are never evicted",
            "run BLESS CLEAR for them on the server that wrote the file, and save again",
        ),
        (Dialect::Redis, 243) => (
            "data that modules keep with a key",
            "remove these data with the commands of their module on the server that wrote the file, and save again",
        ),
        (Dialect::Valkey, 23) => ("path hashes", REMOVE),
        (Dialect::Valkey, 242) => (
            "snapshots that are written without a fork",
            "set forkless-infrastructure-enabled to no on the server that sends them",
        ),
        (Dialect::Valkey, 243) => (
            "slots that are being migrated",
            "save again when the migration has ended",
        ),
        _ => return RdbErrorKind::UnknownOpcode(byte),
    };
    RdbErrorKind::Foreign { what, remedy }
}
