//! Challenge-response authentication: two nodes show each other that they know a password, without sending it (decision 0031).
//!
//! Format: a proof is an HMAC-SHA-256. Its key is the SHA-256 digest of the password, because that is all that a server
//! keeps of a user's password. Its message is the role, and then each field of the [`Challenge`] after its length.

use super::user::{Hash, User, hash};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

/// The node that makes a proof. The two proofs differ, so that one cannot be sent back as the other.
#[derive(Clone, Copy, Debug)]
enum Role {
    Initiator,
    Responder,
}

/// A token with which one process identifies itself to another, made from their two secret names. It reveals neither name,
/// so it is of no use with any other receiver.
#[must_use]
pub fn pair_token(sender: u64, receiver: u64) -> u64 {
    let digest = hash(&[sender.to_le_bytes(), receiver.to_le_bytes()].concat());
    u64::from_le_bytes(std::array::from_fn(|at| digest[at]))
}

/// The key of a proof: the digest of a password.
#[derive(Clone, Copy, Debug)]
pub struct ProofKey(Hash);

impl ProofKey {
    /// The key of `password`.
    #[must_use]
    pub fn of(password: &[u8]) -> Self {
        Self(hash(password))
    }

    /// The keys of all passwords with which `user` can log in.
    pub fn all_of(user: &User) -> impl Iterator<Item = Self> {
        let digests = user.password_digests().iter().filter(|_| user.is_on());
        digests.copied().map(Self)
    }
}

/// All that the proofs of one connection are bound to.
#[derive(Clone, Copy, Debug)]
pub struct Challenge<'a> {
    /// The user whose password is proved.
    pub user: &'a [u8],
    /// The id of the node that has connected.
    pub initiator: &'a [u8],
    /// The id of the node that the initiator wants to reach.
    pub responder: &'a [u8],
    /// The `ip:port` to which the initiator has connected.
    pub address: &'a [u8],
    /// Unpredictable bytes that the initiator has drawn for this connection.
    pub nonce: &'a [u8],
}

impl<'a> Challenge<'a> {
    /// The fields, in the order of the arguments of NODEAUTH.
    #[must_use]
    pub const fn fields(&self) -> [&'a [u8]; 5] {
        [
            self.user,
            self.initiator,
            self.responder,
            self.address,
            self.nonce,
        ]
    }

    fn mac(&self, role: Role, key: &Hash) -> Hmac<Sha256> {
        let mut mac = Hmac::new_from_slice(key).expect("HMAC takes keys of any length");
        mac.update(match role {
            Role::Initiator => b"NODEAUTH initiator",
            Role::Responder => b"NODEAUTH responder",
        });
        for field in self.fields() {
            mac.update(&(field.len() as u64).to_be_bytes());
            mac.update(field);
        }
        mac
    }

    /// The proof of the initiator.
    #[must_use]
    pub fn prove(&self, key: &ProofKey) -> [u8; 32] {
        let mac = self.mac(Role::Initiator, &key.0);
        mac.finalize().into_bytes().into()
    }

    /// The proof of the responder, if the initiator's `proof` was made with a password of `user`. A user with `nopass`
    /// has none, so `own_password` counts then: the one with which this server logs in to others.
    #[must_use]
    pub fn respond(
        &self,
        proof: &[u8],
        user: Option<&User>,
        own_password: &[u8],
    ) -> Option<[u8; 32]> {
        let is_right = |key: &Hash| self.mac(Role::Initiator, key).verify_slice(proof).is_ok();
        let own = [hash(own_password)];
        let keys = match user.filter(|user| user.is_on()) {
            Some(user) if !user.password_digests().is_empty() => user.password_digests(),
            Some(user) if user.has_no_password() && !own_password.is_empty() => &own,
            _ => {
                // Do the same work, so that the timing does not reveal which user names exist.
                std::hint::black_box(is_right(&own[0]));
                return None;
            }
        };

        let key = keys.iter().find(|key| is_right(key))?;
        Some(
            self.mac(Role::Responder, key)
                .finalize()
                .into_bytes()
                .into(),
        )
    }

    /// Whether `response` is the proof of a responder that knows `key`. The comparison takes constant time.
    #[must_use]
    pub fn is_answered_by(&self, response: &[u8], key: &ProofKey) -> bool {
        let mac = self.mac(Role::Responder, &key.0);
        mac.verify_slice(response).is_ok()
    }
}
