//! An HTTP client that never retries. So the caller always knows whether a request did not happen, or may
//! have happened.

use std::io::{ErrorKind, Read as _};
use std::net::SocketAddr;
use std::time::Duration;

use ureq::{Agent, Error, Timeout};

/// Time limit to connect.
const CONNECT: Duration = Duration::from_secs(2);
/// The state that `weir top` shows. It is HTML unless the request accepts JSON.
pub const LIVE_PAGE: &str = "/metrics/live";

/// A request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The method as sent.
    pub method: &'a str,
    /// Path and query.
    pub target: &'a str,
    /// The whole body.
    pub body: &'a [u8],
}

/// An answer whose head arrived completely.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Its status.
    pub status: u16,
    /// Its header fields, in order.
    pub fields: Vec<(String, String)>,
    /// The part of the body that arrived.
    pub body: Vec<u8>,
    /// Whether the body is complete.
    pub whole: bool,
}

impl Answer {
    /// The value of the first field with this name.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Whether the node answered without a lease, so that the answer may be outdated.
    pub fn is_stale(&self) -> bool {
        self.field("weir-stale").is_some()
    }
}

/// The request got no answer.
#[derive(Debug)]
pub enum Failed {
    /// Nothing was sent, so the operation did not happen.
    NotSent(String),
    /// Something was sent. The operation may have happened, may still happen, or never will.
    NoAnswer(String),
}

/// A client that keeps one connection to each server.
pub struct Client {
    agent: Agent,
    /// The value of `Authorization`, if any.
    bearer: Option<String>,
}

impl Client {
    /// A client with this time limit for each phase of a request.
    pub fn new(within: Duration, bearer: Option<String>) -> Self {
        let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
        let (config, limit) = (config.timeout_connect(Some(CONNECT)), Some(within));
        let config = config.timeout_send_request(limit).timeout_send_body(limit).timeout_recv_response(limit);
        Self { agent: config.timeout_recv_body(limit).build().into(), bearer }
    }

    /// Sends a request once.
    pub fn ask(&mut self, to: SocketAddr, request: &Request<'_>) -> Result<Answer, Failed> {
        let (agent, url) = (&self.agent, format!("http://{to}{}", request.target));
        let call = match request.method {
            "GET" => agent.get(url).force_send_body(),
            "HEAD" => agent.head(url).force_send_body(),
            "DELETE" => agent.delete(url).force_send_body(),
            "PUT" => agent.put(url),
            "POST" => agent.post(url),
            "PATCH" => agent.patch(url),
            other => return Err(Failed::NotSent(format!("{other} is no known method"))),
        };
        let fields = [
            ("Authorization", self.bearer.as_deref()),
            ("Accept", (request.target == LIVE_PAGE).then_some("application/json")),
        ];
        let call = fields.into_iter().fold(call, |call, (name, value)| {
            value.into_iter().fold(call, |call, value| call.header(name, value))
        });
        let mut response = call.send(request.body).map_err(|error| match is_unsent(&error) {
            true => Failed::NotSent(format!("{to}: {error}")),
            false => Failed::NoAnswer(format!("{to}: {error}")),
        })?;
        let fields = response
            .headers()
            .iter()
            .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()));
        let (status, fields, mut body) = (response.status().as_u16(), fields.collect(), Vec::new());
        let whole = response.body_mut().as_reader().read_to_end(&mut body).is_ok();
        Ok(Answer { status, fields, body, whole })
    }
}

/// Whether only a `connect` can fail in this way.
fn is_unsent(error: &Error) -> bool {
    use ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    match error {
        Error::Io(error) => matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable),
        error => matches!(error, Error::ConnectionFailed | Error::Timeout(Timeout::Connect)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;

    use super::*;

    /// The client's result if a server sends these bytes and closes the connection.
    fn said(bytes: &'static [u8]) -> Result<Answer, Failed> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut asked = [0; 1024];
            assert!(stream.read(&mut asked).unwrap() > 0);
            stream.write_all(bytes).unwrap();
        });
        let request = Request { method: "GET", target: "/", body: b"" };
        let answer = Client::new(Duration::from_secs(5), None).ask(to, &request);
        server.join().unwrap();
        answer
    }

    #[test]
    fn incomplete_answers_are_recognised() {
        let whole =
            said(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi").unwrap();
        assert_eq!((whole.status, whole.whole, whole.body), (200, true, b"hi".to_vec()));
        let cut = said(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nWeir-Stale: 5\r\n\r\nhi").unwrap();
        assert_eq!((cut.whole, cut.is_stale(), cut.body), (false, true, b"hi".to_vec()));
        assert!(matches!(said(b"HTTP/1.1 200 OK\r\nConte"), Err(Failed::NoAnswer(_))));
        assert!(matches!(said(b""), Err(Failed::NoAnswer(_))));
    }

    #[test]
    fn a_refused_connection_means_nothing_was_sent() {
        let to = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let request = Request { method: "PUT", target: "/", body: b"x" };
        let failed = Client::new(Duration::from_secs(5), None).ask(to, &request);
        assert!(matches!(failed, Err(Failed::NotSent(_))));
    }
}
