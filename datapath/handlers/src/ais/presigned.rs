//! Refuses presigned URLs for calls whose arguments are in the body.
//!
//! The signature of such a URL does not cover the body. Anybody who finds it in a log could send other arguments, and
//! for example turn an eviction into a deletion.

use weir_ais::{AisError, AisOp, ObjectOp, UsersOp};
use weir_shard::Side;
use weir_shard::http::body::Body;

use super::Ais;

/// Whether the body decides what the call does.
pub(super) fn has_arguments_in_body(op: &AisOp, body: &Body) -> bool {
    match op {
        // Also without a body: that means another action, or the client could add one when it follows the redirect.
        AisOp::Object { op, .. } => {
            matches!(op, ObjectOp::Delete { .. } | ObjectOp::Post { .. } | ObjectOp::Patch { .. })
        }
        // Its body is optional, and each use of the URL would return a new secret.
        AisOp::Users(UsersOp::RotateKey { .. }) => true,
        _ => !body.at_end(),
    }
}

impl Ais<'_, '_> {
    /// Fails if the credential is in the URL and does not cover the body.
    pub(super) fn expect_authenticated_body(&self) -> Result<(), AisError> {
        let request = self.request;
        let is_checked = request.side == Side::Public && !request.shard.gate.anonymous_allowed();
        if is_checked && weir_auth::is_presigned(request.head.query) && self.signed_hash().is_none() {
            return Err(AisError::Forbidden(
                "a presigned URL does not cover the body, which has the arguments of this call: sign it in the \
                 Authorization header"
                    .into(),
            ));
        }
        Ok(())
    }
}
