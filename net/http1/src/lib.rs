//! HTTP/1.1 without sockets: parses request heads and body framing from bytes, and writes responses as bytes.
//!
//! The parser refuses input that two implementations could read differently. After any error, the caller
//! answers and closes the connection. This crate knows no sockets, clocks or files, nor the
//! meaning of a request.
//!
//! ```
//! # use weir_http::{parse_head, Framing, HeaderSlots};
//! let bytes = b"GET /v1/health?prr=true HTTP/1.1\r\nHost: a\r\n\r\nnext";
//! let mut slots = HeaderSlots::default();
//! let (head, used) = parse_head(bytes, &mut slots).unwrap().unwrap();
//! assert_eq!((head.path, head.query, head.framing()), ("/v1/health", "prr=true", Framing::None));
//! assert_eq!(&bytes[used..], b"next");
//! ```

mod chunk;
mod date;
mod error;
mod fields;
mod head;
mod lines;
mod method;
mod parse;
pub mod prometheus;
mod received;
mod reply;
mod request;
mod response;
mod status;
mod target;
mod trailer;
mod uri;

pub use chunk::{ChunkDecoder, ChunkStep};
pub use date::{DateText, retry_after};
pub use error::HttpError;
pub use fields::Framing;
pub use head::{HEADER_LINES_MAX, Head, HeaderSlots, OwnedHead};
pub use method::Method;
pub use parse::{Parsed, parse, parse_head};
pub use received::{BodyEnd, RESPONSE_LINES_MAX, ReceivedHead, parse_response};
pub use reply::{Reply, parse_reply};
pub use request::RequestHead;
pub use response::{BodyLength, CHUNK_END, CONTINUE, FieldLines, LAST_CHUNK, ResponseHead, write_chunk_head};
pub use status::reason;
pub use trailer::Trailers;
pub use uri::{Escapes, Plus, QueryPairs, percent_decode, percent_decode_bytes, query_pairs};
