//! Takes the event messages of an origin from a queue (Amazon SQS API reference, "ReceiveMessage" and "DeleteMessageBatch").

use std::time::{Duration, SystemTime};

use http::{Request, Uri};
use serde::Deserialize;
use serde_json::{Value, json};

use super::client::Client;
use super::sign;
use crate::endpoint::{Endpoint, region_of_host};
use crate::rest::{Outgoing, from_json};
use crate::{OriginConfig, OriginError};

/// SQS gives no more messages at a time, and holds a request no longer, in seconds.
const MESSAGES_MAX: usize = 10;
const WAIT_SECONDS: u64 = 20;
const CONTENT_TYPE: &str = "application/x-amz-json-1.0";

/// A message of a queue.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct QueuedEvent {
    /// The text that deletes it.
    pub receipt_handle: String,
    /// Its content.
    pub body: String,
}

/// The address of the queue with an origin's events. `None` if it has none.
pub(crate) fn queue_of(config: &OriginConfig) -> Result<Option<Uri>, OriginError> {
    let is_valid = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.path().len() > 1;
    match config.events.parse().ok().filter(is_valid) {
        None if !config.events.is_empty() => Err(OriginError::Config {
            place: "events".into(),
            got: format!(
                "{:?}; expected the URL of a queue, as in https://sqs.REGION.amazonaws.com/ACCOUNT/NAME",
                config.events
            ),
        }),
        queue => Ok(queue),
    }
}

impl Client {
    /// Waits for the next messages of a queue. There are none if the wait has ended.
    pub(crate) async fn receive_events(&self, queue: &str) -> Result<Vec<QueuedEvent>, OriginError> {
        let asked = json!({ "MaxNumberOfMessages": MESSAGES_MAX, "WaitTimeSeconds": WAIT_SECONDS });
        let messages =
            self.of_queue(queue, "ReceiveMessage", asked).await?.get_mut("Messages").map(Value::take);
        let messages = serde_json::from_value::<Option<_>>(messages.unwrap_or_default());
        messages.map(Option::unwrap_or_default).map_err(|error| unreadable(queue, &error))
    }

    /// Deletes the messages of one answer. A message that stays comes again.
    pub(crate) async fn delete_events(&self, queue: &str, receipts: &[String]) -> Result<(), OriginError> {
        let entry =
            |(at, receipt): (usize, &String)| json!({ "Id": at.to_string(), "ReceiptHandle": receipt });
        let asked = json!({ "Entries": Vec::from_iter(receipts.iter().enumerate().map(entry)) });
        self.of_queue(queue, "DeleteMessageBatch", asked).await.map(drop)
    }

    async fn of_queue(&self, queue: &str, action: &str, mut asked: Value) -> Result<Value, OriginError> {
        let endpoint = self.core.endpoints.iter().find(|endpoint| endpoint.config.events == queue);
        let endpoint = endpoint.ok_or(OriginError::Stopped)?;
        let (url, config) =
            (queue_of(&endpoint.config)?.ok_or(OriginError::Stopped)?, &self.core.shared.config);
        endpoint.ready(None, config.throttled_max).await?;
        asked["QueueUrl"] = queue.into();
        let silent = |got: String| OriginError::Unreachable { endpoint: queue.to_owned(), got };
        let request =
            request(endpoint, &url, action, asked.to_string()).map_err(|error| silent(error.to_string()))?;
        let answer = tokio::time::timeout(
            config.head_max + Duration::from_secs(WAIT_SECONDS),
            self.http.send(request),
        )
        .await;
        let answer = answer
            .map_err(|_| silent("no response in time".into()))?
            .map_err(|error| silent(error.to_string()))?;
        let (status, body) = (answer.status(), self.read(answer.into_body()).await.map_err(silent)?);
        let document = from_json::<Value>(&body);
        if status.is_success() {
            return document.map_err(|error| unreadable(queue, &error));
        }
        let document = document.unwrap_or_default();
        let text = |key: &str| document[key].as_str().unwrap_or_default();
        let code = text("__type").rsplit('#').next().unwrap_or_default().to_owned();
        let got = format!("{code} {}{}", text("message"), text("Message"));
        Err(OriginError::of_response(format!("{action} of {queue}"), status.as_u16(), code, got))
    }
}

fn unreadable(queue: &str, error: &serde_json::Error) -> OriginError {
    OriginError::Protocol { place: queue.to_owned(), expected: "the JSON of SQS", got: error.to_string() }
}

fn request(
    endpoint: &Endpoint,
    queue: &Uri,
    action: &str,
    body: String,
) -> Result<Request<Outgoing>, http::Error> {
    let host = queue.authority().map_or("", |authority| authority.as_str());
    let mut headers =
        vec![("content-type", CONTENT_TYPE.to_owned()), ("x-amz-target", format!("AmazonSQS.{action}"))];
    if let Some(keys) = endpoint.credentials() {
        let (payload, region) =
            (&sign::hash(body.as_bytes()), region_of_host(host).unwrap_or(&endpoint.region));
        let request = weir_sigv4::Request { method: "POST", host, path: "/", query: "", payload };
        sign::sign_for("sqs", request, &mut headers, (region, SystemTime::now()), &keys);
    }
    let request =
        Request::post(format!("{}://{host}/", queue.scheme_str().unwrap_or("https"))).header("host", host);
    let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    request.body(Outgoing::memory(body.into()))
}
