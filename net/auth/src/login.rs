//! The calls of a console login to the identity provider. The node's threads make them, because this crate does no I/O.

use std::sync::mpsc::SyncSender;

use futures_channel::oneshot;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The console's client at the identity provider.
#[derive(Clone)]
pub struct LoginClient {
    /// The provider's URL.
    pub issuer: String,
    /// The client's ID there.
    pub client_id: String,
    /// The queue of the threads that call the provider.
    pub calls: SyncSender<LoginCall>,
}

type Reply<T> = oneshot::Sender<Result<T, LoginError>>;

/// A call to the provider, with the channel for its result.
pub enum LoginCall {
    /// Reads the discovery document.
    Discover(Reply<LoginEndpoints>),
    /// Exchanges an authorization code.
    Redeem(LoginCode, Reply<Redeemed>),
}

/// The provider's pages that a browser visits.
#[derive(Serialize, Deserialize)]
pub struct LoginEndpoints {
    /// The login form.
    pub authorization_endpoint: Option<String>,
    /// The page that ends the login at the provider.
    pub end_session_endpoint: Option<String>,
}

/// The provider's answer to a browser, with the secrets of the browser's request.
#[derive(Deserialize)]
#[allow(missing_docs, reason = "the parameters of OpenID Connect Core, 3.1, and RFC 7636")]
pub struct LoginCode {
    pub code: String,
    pub code_verifier: String,
    pub redirect_uri: String,
    pub nonce: String,
}

/// The result of an exchange. Nothing in it is verified yet.
pub struct Redeemed {
    /// The ID token.
    pub id_token: String,
    /// The nonce that the token must have.
    pub nonce: String,
    /// The response of the UserInfo endpoint, if the node is configured to read it.
    pub userinfo: Option<Map<String, Value>>,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The provider gave no usable answer.
    #[error("the identity provider is unavailable: {0}")]
    Unavailable(String),
    /// The provider answered with an error of OAuth.
    #[error("the provider refused: {0}")]
    Refused(String),
}

impl LoginClient {
    /// Queues a call and waits for its result.
    pub async fn call<T>(&self, call: impl FnOnce(Reply<T>) -> LoginCall) -> Result<T, LoginError> {
        let (reply, result) = oneshot::channel();
        let busy = || LoginError::Unavailable("too many logins are waiting for it".into());
        self.calls.try_send(call(reply)).map_err(|_| busy())?;
        result.await.map_err(|_| busy())?
    }
}
