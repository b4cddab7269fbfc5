//! Continues a response whose cache has ended. That happens without a fault when Slurm ends the job that has started the cache.

use std::sync::Arc;

use futures_util::stream;
use http::header::{
    CONTENT_LENGTH, CONTENT_RANGE, ETAG, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, RANGE,
};
use http::request::Parts;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};

use super::{Body, Proxy, Request, Response};

/// Requests in a row that bring no byte. The first may take an idle connection to the ended cache.
const TRIES_MAX: usize = 3;

struct Rest {
    proxy: Arc<Proxy>,
    /// The request, with the version of the first response as its only condition.
    head: Parts,
    target: String,
    /// The positions of the next byte, and after the last one.
    next: u64,
    end: u64,
    body: Body,
}

/// `head` is the request that the cache has answered, and `target` names its object without a part number.
pub(super) fn resumable(
    proxy: &Arc<Proxy>,
    mut head: Parts,
    target: String,
    mut response: Response,
) -> Response {
    let text = |name| response.headers().get(name)?.to_str().ok();
    let first = text(CONTENT_RANGE)
        .map_or(Some(0), |range| range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok());
    let range = first.zip(text(CONTENT_LENGTH).and_then(|length| length.parse::<u64>().ok()));
    let has_object = head.method == Method::GET && response.status().is_success();
    let Some(((next, length), etag)) =
        range.zip(response.headers().get(ETAG).cloned()).filter(|_| has_object)
    else {
        return response;
    };
    [IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_RANGE].iter().for_each(|name| drop(head.headers.remove(name)));
    head.headers.insert(IF_MATCH, etag);
    let rest = Rest {
        proxy: proxy.clone(),
        head,
        target,
        next,
        end: next + length,
        body: std::mem::take(response.body_mut()),
    };
    let frames = stream::unfold(rest, |mut rest| async {
        let mut tries = 0..TRIES_MAX;
        loop {
            match rest.body.frame().await? {
                Ok(frame) => {
                    rest.next += frame.data_ref().map_or(0, |bytes| bytes.len() as u64);
                    return Some((Ok(frame), rest));
                }
                Err(error) => loop {
                    if tries.next().is_none() {
                        return Some((Err(error), rest));
                    }
                    if rest.ask_again().await.is_some() {
                        break;
                    }
                },
            }
        }
    });
    response.map(|_| StreamBody::new(frames).boxed_unsync())
}

impl Rest {
    async fn ask_again(&mut self) -> Option<()> {
        let mut request = Request::from_parts(self.head.clone(), Body::default());
        request
            .headers_mut()
            .insert(RANGE, format!("bytes={}-{}", self.next, self.end.checked_sub(1)?).parse().ok()?);
        let response = self.proxy.wait_for_cache(request, &self.target).await?;
        (response.status() == StatusCode::PARTIAL_CONTENT).then(|| self.body = response.into_body())
    }
}
