//! A server of gRPC for calls with one message in each direction.

use std::io;
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// The largest request, in bytes. A Secret has at most 1 MiB.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// A message begins with a byte for its compression, and four for its length.
const FRAME_BYTES: usize = 5;

/// A refusal: its code of gRPC, and its text.
#[derive(PartialEq, Debug)]
pub(super) struct Status(pub(super) u8, pub(super) String);

impl Status {
    pub(super) const INVALID_ARGUMENT: u8 = 3;
    pub(super) const NOT_FOUND: u8 = 5;
    pub(super) const ALREADY_EXISTS: u8 = 6;
    pub(super) const PERMISSION_DENIED: u8 = 7;
    pub(super) const FAILED_PRECONDITION: u8 = 9;
    pub(super) const ABORTED: u8 = 10;
    pub(super) const UNIMPLEMENTED: u8 = 12;
    pub(super) const INTERNAL: u8 = 13;
    pub(super) const UNAVAILABLE: u8 = 14;
    pub(super) const UNAUTHENTICATED: u8 = 16;
}

/// Gets the path and the message of a call. It runs on a thread of its own.
pub(super) type Handler = Arc<dyn Fn(&str, &[u8]) -> Result<Vec<u8>, Status> + Send + Sync>;

/// Answers calls until the listener fails.
pub(super) fn serve(listener: UnixListener, handler: &Handler) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = tokio::net::UnixListener::from_std(listener)?;
        loop {
            let ((socket, _), handler) = (listener.accept().await?, handler.clone());
            let socket = socket.into_std()?;
            socket.set_nonblocking(false)?;
            let socket = super::authority::filtered(socket)?;
            socket.set_nonblocking(true)?;
            let socket = tokio::net::UnixStream::from_std(socket)?;
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(socket).await?;
                while let Some((request, response)) = connection.accept().await.transpose()? {
                    tokio::spawn(answer(request, response, handler.clone()));
                }
                Ok::<_, h2::Error>(())
            });
        }
    })
}

async fn answer(
    request: Request<RecvStream>,
    mut response: SendResponse<Bytes>,
    handler: Handler,
) -> Result<(), h2::Error> {
    let (path, mut body, mut framed) = (request.uri().path().to_owned(), request.into_body(), Vec::new());
    while let Some(piece) = body.data().await.transpose()?.filter(|_| framed.len() <= MESSAGE_BYTES_MAX) {
        body.flow_control().release_capacity(piece.len())?;
        framed.extend_from_slice(&piece);
    }
    let handle = move || match framed.split_first_chunk::<FRAME_BYTES>() {
        Some(([0, len @ ..], message)) if u32::from_be_bytes(*len) as usize == message.len() => {
            handler(&path, message)
        }
        _ => Err(Status(
            Status::INVALID_ARGUMENT,
            "expected one message of at most 4 MiB, without compression".into(),
        )),
    };
    let outcome = tokio::task::spawn_blocking(handle)
        .await
        .unwrap_or_else(|panic| Err(Status(Status::INTERNAL, panic.to_string())));
    let head =
        Response::builder().header("content-type", "application/grpc").body(()).expect("a constant head");
    let mut stream = response.send_response(head, false)?;
    let Status(code, text) = match outcome {
        Ok(message) => {
            stream.send_data(
                [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into(),
                false,
            )?;
            Status(0, String::new())
        }
        Err(status) => status,
    };
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", u16::from(code).into());
    trailers.insert(
        "grpc-message",
        utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string().parse().expect("only ASCII"),
    );
    stream.send_trailers(trailers)
}
