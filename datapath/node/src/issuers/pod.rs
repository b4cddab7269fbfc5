//! The Kubernetes cluster in which the node runs, as an issuer. Its API server has the keys of service accounts, wherever
//! the issuer's URL points to, and shows them to every pod.

use std::path::{Path, PathBuf};

use crate::NodeError;

/// The files of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The authorities of the API server's certificate.
pub(super) fn authorities() -> PathBuf {
    Path::new(ACCOUNT).join("ca.crt")
}

/// The pod's token. The kubelet replaces it before it ends.
pub(super) fn token() -> Result<String, String> {
    let path = Path::new(ACCOUNT).join("token");
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text.trim().to_owned())
}

/// The issuer of all tokens of service accounts, as the pod's own token names it.
pub(super) fn issuer() -> Result<String, NodeError> {
    let issuer = token()
        .and_then(|token| weir_auth::token_issuer(&token).ok_or("the pod's token has no issuer".into()));
    issuer.map_err(|why| NodeError::Config {
        place: "auth.providers".into(),
        got: format!(
            "\"kubernetes\"; expected to run in a pod with the token of its service account ({why})"
        ),
    })
}

/// The URL of the keys.
pub(super) fn keys_url() -> Result<String, String> {
    let variable = |name| std::env::var(name).map_err(|_| format!("expected the variable {name} of a pod"));
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    Ok(format!("https://{host}:{port}/openid/v1/jwks"))
}
