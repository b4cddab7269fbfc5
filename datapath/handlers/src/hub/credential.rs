//! Tells a token of Weir from one of the hub. Clients have only one place for a token.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use weir_http::{Head, OwnedHead};
use weir_origin::LentToken;
use weir_shard::http::fields::LENT_HEADER;

use super::errors::HubError;

const AUTHORIZATION: &str = "authorization";
/// The beginning of every token in the form of a JWT, as Weir's own tokens are.
const JWT: &str = "eyJ";
/// The beginning of the hub's tokens.
const OF_HUB: &str = "hf_";

/// The head as the gate must see it, and the token for the hub. The gate never sees that token.
pub(super) fn sorted(head: &Head<'_>) -> Result<(OwnedHead, Option<LentToken>), HubError> {
    let field = head.header(AUTHORIZATION).unwrap_or_default();
    let token = weir_auth::bearer_token(field).map(str::to_owned).or_else(|| token_in_password(field));
    let Some(token) = token else { return Ok((head.without_field(LENT_HEADER), None)) };
    let bare = head.without_field(AUTHORIZATION);
    // Some clients send only tokens that begin like the hub's. Those have no dots.
    let own = token.strip_prefix(OF_HUB).filter(|rest| rest.contains('.')).unwrap_or(&token);
    if !own.starts_with(JWT) {
        return Ok((bare, Some(LentToken::new(&token))));
    }
    let with_own =
        bare.head().without_field(LENT_HEADER).head().with_field(AUTHORIZATION, &format!("Bearer {own}"));
    Ok((with_own.map_err(|error| HubError::new(400, "", error.to_string()))?, None))
}

/// The password of the endpoint's URL, if it has the form of a token. llama.cpp sends a token of Weir in no other way.
fn token_in_password(field: &str) -> Option<String> {
    let (_, basic) = field.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let pair = String::from_utf8(STANDARD.decode(basic.trim_start_matches(' ')).ok()?).ok()?;
    let (_, password) = pair.split_once(':')?;
    // Another password may be that of a proxy, and must not reach the hub.
    let is_token = [OF_HUB, JWT].iter().any(|start| password.starts_with(start));
    (is_token && password.bytes().all(|byte| byte.is_ascii_graphic())).then(|| password.to_owned())
}
