//! Client ids that only one user can use.
//!
//! The engine ends an id with a checksum that anybody can compute. Here that is replaced by a keyed
//! one, so two users with the same count have different ids, and thus different sessions.

use coracle_engine::command::CLIENT_CHECK_BITS;
use hmac_sha256::HMAC;

use crate::user::UserId;
use crate::users::Users;

impl Users {
    /// The id that `user` gets in place of `id`. An id belongs to a user if this returns it
    /// unchanged. `None` for `default` and `node`, who use the ids of the engine.
    pub fn client_id(&self, user: UserId, id: u64) -> Option<u64> {
        if matches!(user, UserId::DEFAULT | UserId::NODE) {
            return None;
        }
        let count = id >> CLIENT_CHECK_BITS;
        let message = [user.0, count].map(u64::to_le_bytes);
        let [a, b, c, d, ..] = HMAC::mac(message.as_flattened(), self.secret);
        let check = u32::from_le_bytes([a, b, c, d]) >> (u32::BITS - CLIENT_CHECK_BITS);
        Some(count << CLIENT_CHECK_BITS | u64::from(check))
    }
}
