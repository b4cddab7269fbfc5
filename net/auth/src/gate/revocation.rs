//! Tells a token that can be revoked from a text that only resembles one.

use super::{Gate, Kind};
use crate::Denied;

impl Gate {
    /// Fails unless a trusted key has signed this token. It may have expired, or its bearer may be blocked: its sessions
    /// can outlast the first, and the token the second.
    pub fn expect_signed(&self, token: &str) -> Result<(), Denied> {
        let Kind::Checked(gate) = &self.kind else { return Err(Denied::TokensOff) };
        gate.claims(token).map(drop)
    }
}
