//! Errors of requests and responses.

use weir_types::limits;

/// Why a request is refused, or why a response cannot be written. After each of them, answer with
/// [`status`](Self::status) and close the connection, because the start of the next message is uncertain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    /// A line does not end in CR LF, or a CR stands alone.
    #[error("byte {at} of the head: expected lines ended by CR LF, got a bare LF or a lone CR")]
    LineEnding {
        /// Offset in the head.
        at: usize,
    },
    /// The request line is not `METHOD SP target SP HTTP/1.x`.
    #[error("request line: {0}")]
    RequestLine(&'static str),
    /// The request line is too long.
    #[error("request line: expected at most {} bytes", limits::REQUEST_LINE_BYTES_MAX)]
    RequestLineTooLong,
    /// The version is neither 1.0 nor 1.1.
    #[error("version: expected HTTP/1.0 or HTTP/1.1")]
    Version,
    /// The method is not in [`crate::Method`].
    #[error("method is not known here")]
    UnknownMethod,
    /// The target is in no form that a server accepts.
    #[error("request target: {0}")]
    Target(&'static str),
    /// The head is too large.
    #[error("head: expected at most {} bytes", limits::HEAD_BYTES_MAX)]
    HeadTooLarge,
    /// Too many header lines.
    #[error("head: expected at most {} header lines", crate::head::HEADER_LINES_MAX)]
    TooManyHeaders,
    /// A header line is malformed, for example folded, without a name, or with a space before the colon.
    #[error("header line: {0}")]
    Header(&'static str),
    /// `Host` is missing, repeated or malformed.
    #[error("Host: {0}")]
    Host(&'static str),
    /// `Content-Length` is repeated or malformed.
    #[error("Content-Length: {0}")]
    ContentLength(&'static str),
    /// `Transfer-Encoding` is repeated or malformed, or sent with HTTP/1.0 or `Content-Length`.
    #[error("Transfer-Encoding: {0}")]
    TransferEncoding(&'static str),
    /// The transfer coding is not `chunked`.
    #[error("Transfer-Encoding: expected exactly \"chunked\"")]
    TransferCoding,
    /// `Expect` is not `100-continue`.
    #[error("Expect: only \"100-continue\" can be met")]
    Expectation,
    /// The framing of a chunked body is malformed.
    #[error("chunked body: {0}")]
    Chunk(&'static str),
    /// A chunk-size line is too long, or all extensions of the body together are.
    #[error("chunked body: chunk-size line or extensions are too long")]
    ChunkLineTooLong,
    /// A trailer field is malformed, or not allowed in trailers.
    #[error("trailer: {0}")]
    Trailer(&'static str),
    /// The trailer section is too large.
    #[error("trailers: expected at most {} bytes", limits::TRAILER_BYTES_MAX)]
    TrailersTooLarge,
    /// The body is larger than the receiver's limit.
    #[error("body: expected at most {max} bytes")]
    BodyTooLarge {
        /// The limit in bytes.
        max: u64,
    },
    /// The operation needs to know the body's length in advance.
    #[error("body: expected a Content-Length")]
    LengthRequired,
    /// A `%` is not followed by two hexadecimal digits.
    #[error("percent escape at byte {at}: expected two hexadecimal digits")]
    Escape {
        /// Offset of the `%`.
        at: usize,
    },
    /// The decoded text is not UTF-8.
    #[error("decoded text is not UTF-8")]
    NotUtf8,
    /// The head of a response is malformed.
    #[error("answer: {0}")]
    Reply(&'static str),
    /// A response field would break the response's framing, or the builder writes this field itself.
    #[error("response field: {0}")]
    ResponseField(&'static str),
}
