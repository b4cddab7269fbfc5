//! The HTTP client of aws-config. It is ours, so that proxies, certificate authorities, time limits and retries are the
//! same for all credential services.

use std::error::Error;
use std::sync::Arc;

use aws_credential_types::provider::error::CredentialsError;
use aws_smithy_runtime_api::client::http::{
    HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_types::body::SdkBody;
use http::StatusCode;
use parking_lot::Mutex;

use crate::OriginError;
use crate::config::credentials::Environment;
use crate::config::credentials::http::{Ask, Service};
use crate::config::credentials::limits::INSTANCE_TOKEN_MAX;

/// The client for one source.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    /// The variables of a [`Service::Remote`]. `None` for a local service.
    remote: Option<Environment>,
    /// Why the last request failed. aws-config does not tell an outage from a refusal, and drops some causes.
    failure: Arc<Mutex<Option<OriginError>>>,
}

impl Transport {
    pub(super) fn new(remote: Option<Environment>) -> Self {
        Self { remote, failure: Arc::default() }
    }

    /// Our error for that of a provider which has used this client.
    pub(super) fn explain(&self, place: String, error: &CredentialsError) -> OriginError {
        // Each layer of the provider wraps the cause in a sentence that says nothing.
        let mut causes: Vec<_> = std::iter::successors(error.source(), |cause| (*cause).source())
            .filter(|cause| !cause.is::<CredentialsError>())
            .map(ToString::to_string)
            .collect();
        causes.dedup();
        let got = if causes.is_empty() { error.to_string() } else { causes.join(": ") };
        match self.failure.lock().take() {
            Some(OriginError::Config { place: url, got: answer }) => {
                OriginError::Config { place, got: format!("{answer} from {url}: {got}") }
            }
            Some(outage) => outage,
            None => OriginError::Config { place, got },
        }
    }

    async fn exchange(&self, request: &HttpRequest) -> Result<HttpResponse, OriginError> {
        let url = request.uri();
        let silent = |got: String| OriginError::Unreachable { endpoint: url.to_owned(), got };
        let ask = Ask {
            method: request.method().parse().map_err(|_| silent("an invalid method".into()))?,
            url,
            headers: request.headers().iter().map(|(name, value)| (name, value.to_owned())).collect(),
            body: String::from_utf8_lossy(request.body().bytes().unwrap_or_default()).into_owned(),
            service: self.remote.as_ref().map_or(Service::Local, Service::Remote),
        };
        let response = if self.remote.is_none() && url.ends_with("/latest/api/token") {
            // Other clouds have their metadata at EC2's address, and refuse this request. aws-config concludes that the
            // host is no EC2 instance only if it gets no response.
            match tokio::time::timeout(INSTANCE_TOKEN_MAX, ask.response()).await {
                Ok(Ok(response)) if response.status() == StatusCode::OK => response,
                _ => return Err(silent("no token for the instance's metadata".into())),
            }
        } else {
            ask.response().await?
        };
        let (status, mut refusal) = (response.status(), None);
        if !status.is_success() {
            let code = code(response.body()).unwrap_or_default();
            let got = format!("{status} {code}").trim_end().to_owned();
            if crate::verdict::is_down(status, &code) {
                return Err(silent(got));
            }
            refusal = Some(OriginError::Config { place: url.to_owned(), got });
        }
        *self.failure.lock() = refusal;
        HttpResponse::try_from(response.map(SdkBody::from)).map_err(|error| silent(error.to_string()))
    }
}

/// The error code in STS's XML or in OAuth's JSON.
fn code(body: &[u8]) -> Option<String> {
    match std::str::from_utf8(body).ok()?.split_once("<Code>") {
        Some((_, rest)) => rest.split('<').next().map(str::to_owned),
        None => serde_json::from_slice::<serde_json::Value>(body).ok()?["error"].as_str().map(str::to_owned),
    }
}

impl HttpClient for Transport {
    fn http_connector(&self, _: &HttpConnectorSettings, _: &RuntimeComponents) -> SharedHttpConnector {
        SharedHttpConnector::new(self.clone())
    }
}

impl HttpConnector for Transport {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let this = self.clone();
        HttpConnectorFuture::new(async move {
            this.exchange(&request).await.map_err(|error| {
                *this.failure.lock() = Some(error.clone());
                ConnectorError::other(error.into(), None)
            })
        })
    }
}
