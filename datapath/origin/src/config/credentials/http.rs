//! One request to a service that gives credentials.

use http::{Method, Request, Response, StatusCode};

use super::environment::Environment;
use super::limits::{ANSWER_BYTES_MAX, ANSWER_MAX, LOCAL_CONNECT_MAX, RETRY_PAUSES};
use crate::rest::{Outgoing, Pool, Unanswered};
use crate::{OriginError, OriginsConfig};

/// Where a credential service is.
#[derive(Clone, Copy)]
pub(super) enum Service<'a> {
    /// Anywhere. The request uses the proxies and authorities that these variables name.
    Remote(&'a Environment),
    /// On this host or its link, as a metadata service is. A proxy would get its own credential there, and see the
    /// node's token, so the request never uses one.
    Local,
}

/// A request to a credential service. Each request opens its own connection, because such requests are hours apart.
pub(super) struct Ask<'a> {
    pub(super) method: Method,
    pub(super) url: &'a str,
    pub(super) headers: Vec<(&'a str, String)>,
    pub(super) body: String,
    pub(super) service: Service<'a>,
}

impl<'a> Ask<'a> {
    pub(super) fn get(url: &'a str, headers: Vec<(&'a str, String)>, service: Service<'a>) -> Self {
        Self { method: Method::GET, url, headers, body: String::new(), service }
    }

    /// The status and the body of [`Self::response`].
    pub(super) async fn send(self) -> Result<(StatusCode, Vec<u8>), OriginError> {
        self.response().await.map(|response| (response.status(), response.into_body()))
    }

    /// Sends the request, and repeats it while the service is busy or breaks the connection. Redirects are not followed,
    /// because they could lead the credential elsewhere. The error is [`OriginError::Unreachable`] if the service did
    /// not answer.
    pub(super) async fn response(self) -> Result<Response<Vec<u8>>, OriginError> {
        let silent = |got: String| OriginError::Unreachable {
            endpoint: self.url.to_owned(),
            got: format!("{got} (asked for credentials)"),
        };
        let mut config = OriginsConfig::default();
        match self.service {
            Service::Remote(environment) => config.environment = environment.clone(),
            Service::Local => {
                (config.environment, config.connect_max) = (Environment::default(), LOCAL_CONNECT_MAX)
            }
        }
        let pool = Pool::new(&config, None, self.url.starts_with("https://"));
        let pool = pool.map_err(|error| silent(format!("certificates: {error}")))?;
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            let answer = tokio::time::timeout(ANSWER_MAX, self.exchange(&pool)).await;
            let answer = answer.map_err(|_| silent(format!("no response within {ANSWER_MAX:?}")))?;
            let may_pass = match &answer {
                // Azure's metadata service answers 410 while it is updated.
                Ok(response) => {
                    response.status() == StatusCode::GONE || crate::verdict::is_down(response.status(), "")
                }
                Err(unanswered) => matches!(unanswered, Unanswered::Failed(_)),
            };
            match pauses.next().filter(|_| may_pass) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return answer.map_err(|unanswered| silent(unanswered.to_string())),
            }
        }
    }

    async fn exchange(&self, pool: &Pool) -> Result<Response<Vec<u8>>, Unanswered> {
        let mut request = Request::builder().method(&self.method).uri(self.url);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.body(Outgoing::memory(self.body.clone().into()));
        let response =
            pool.send(request.map_err(|error| Unanswered::Unconnected(error.to_string()))?).await?;
        let (head, body) = response.into_parts();
        let body = body.whole(ANSWER_BYTES_MAX, ANSWER_MAX).await.map_err(Unanswered::Failed)?;
        Ok(Response::from_parts(head, body))
    }
}
