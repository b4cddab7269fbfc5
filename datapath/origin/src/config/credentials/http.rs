//! One request to a service that gives credentials.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use super::limits::ANSWER_BYTES_MAX;
use crate::OriginError;

/// A request to a credential service. Each request opens its own connection, because such requests are hours apart.
pub(super) struct Ask<'a> {
    pub(super) method: Method,
    pub(super) url: &'a str,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
    /// Time limit of the whole exchange.
    pub(super) within: Duration,
}

impl<'a> Ask<'a> {
    pub(super) fn get(url: &'a str, headers: Vec<(&'static str, String)>, within: Duration) -> Self {
        Self { method: Method::GET, url, headers, body: String::new(), within }
    }

    /// Sends the request. Redirects are not followed, because they could lead the credential elsewhere. The error
    /// is [`OriginError::Unreachable`] if the service did not answer.
    pub(super) async fn send(self) -> Result<(StatusCode, Vec<u8>), OriginError> {
        let (url, within) = (self.url.to_owned(), self.within);
        let answer = tokio::time::timeout(within, self.exchange()).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {within:?}")));
        answer.map_err(|got| OriginError::Unreachable {
            endpoint: url,
            got: format!("{got} (asked for credentials)"),
        })
    }

    async fn exchange(self) -> Result<(StatusCode, Vec<u8>), String> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        let tls = hyper_rustls::HttpsConnectorBuilder::new();
        let tls = if self.url.starts_with("https://") {
            tls.with_native_roots().map_err(|e| format!("certificates of this host: {e}"))?
        } else {
            // The system's certificates may be missing, and plain HTTP does not need them.
            let none = rustls::RootCertStore::empty();
            let config = rustls::ClientConfig::builder().with_root_certificates(none).with_no_client_auth();
            tls.with_tls_config(config)
        };
        let client = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build::<_, Full<Bytes>>(tls.https_or_http().enable_http1().wrap_connector(tcp));
        let mut request = Request::builder().method(self.method).uri(self.url);
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        let request = request.body(Full::from(self.body)).map_err(|e| e.to_string())?;
        let response = client.request(request).await.map_err(|e| reason(&e))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        Ok((status, body.map_err(|e| e.to_string())?.to_bytes().to_vec()))
    }
}

/// The innermost cause, which says most.
fn reason(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |error| error.source())
        .last()
        .map_or_else(String::new, ToString::to_string)
}
