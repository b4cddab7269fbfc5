//! Sends a request to the server that it names, with its own headers and signature.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::HeaderValue;
use http::header::{CONNECTION, EXPECT, PROXY_AUTHORIZATION};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::{Body as _, Frame, SizeHint};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;

use super::{Body, Failure, Proxy, Request, Response, hang_up, streamed, tunnel, whole};

/// How long a body waits for `100 Continue`. Not every server sends it.
const CONTINUE_WAIT: Duration = Duration::from_secs(1);
/// The most that [`peek`] reads, in bytes. DeleteObjects takes a thousand keys of 1 KiB, with escapes.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

impl Proxy {
    pub(super) async fn send_on(&self, request: Request) -> Response {
        self.try_to_send(request).await.unwrap_or_else(hang_up)
    }

    /// `None` if the server does not respond.
    pub(super) async fn try_to_send(&self, mut request: Request) -> Option<Response> {
        for name in [PROXY_AUTHORIZATION.as_str(), "proxy-connection"] {
            request.headers_mut().remove(name);
        }
        if !request.headers().contains_key(EXPECT) || request.body().is_end_stream() {
            let client = request.extensions_mut().remove::<OnUpgrade>();
            let mut response = self.relay.send(request).await.ok()?;
            if let (Some(client), Some(server)) = (client, response.extensions_mut().remove::<OnUpgrade>()) {
                tokio::spawn(async {
                    tunnel(TokioIo::new(client.await.ok()?), TokioIo::new(server.await.ok()?)).await
                });
            }
            return Some(response.map(streamed));
        }
        // The first read of the body tells the client to continue. A client that has begun to send would miss a refusal or
        // a redirect, so the server must have its say first.
        let ((say, mut said), is_open) = (mpsc::channel(1), Arc::new(AtomicBool::new(false)));
        let (go_on, opens) = (say.clone(), is_open.clone());
        hyper::ext::on_informational(&mut request, move |_| _ = go_on.try_send(true));
        let gate = Box::pin(async move {
            let may_send = tokio::time::timeout(CONTINUE_WAIT, said.recv()).await != Ok(Some(false));
            opens.store(may_send, Ordering::Relaxed);
            may_send
        });
        let response =
            self.relay.send(request.map(|body| Gated { gate: Some(gate), body }.boxed_unsync())).await;
        let mut response = response.ok()?.map(streamed);
        if !is_open.load(Ordering::Relaxed) {
            // The end of the request would also end the response, so that is read first.
            peek(response.body_mut()).await;
            _ = say.try_send(false);
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Some(response)
    }
}

/// A body that is read only if its gate says so.
struct Gated {
    gate: Option<Pin<Box<dyn Future<Output = bool> + Send>>>,
    body: Body,
}

impl hyper::body::Body for Gated {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        if let Some(gate) = &mut self.gate {
            let may_send = ready!(gate.as_mut().poll(cx));
            self.gate = None;
            if !may_send {
                return Poll::Ready(Some(Err("the server has refused the body".into())));
            }
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Reads a small body into memory, and leaves `body` as it was. `None` if it is too long, or breaks off.
pub(super) async fn peek(body: &mut Body) -> Option<Bytes> {
    let (mut read, mut failure) = (Vec::new(), None);
    while read.len() <= DOCUMENT_BYTES_MAX && failure.is_none() {
        match body.frame().await {
            None => return Some(Bytes::from(read)).inspect(|bytes| *body = whole(bytes.clone())),
            Some(Ok(frame)) => read.extend(frame.data_ref().into_iter().flatten()),
            Some(Err(error)) => failure = Some(Err(error)),
        }
    }
    let begun = stream::iter([Ok(Frame::data(read.into()))].into_iter().chain(failure));
    *body = StreamBody::new(begun.chain(BodyStream::new(std::mem::take(body)))).boxed_unsync();
    None
}
