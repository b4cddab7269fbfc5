//! The work of one connection: one request at a time, redirects and stale connections included.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use weir_types::limits::{LOAD_CHUNK_BYTES, LOAD_ENDPOINTS_MAX, LOAD_ERROR_BYTES_MAX};
use xxhash_rust::xxh3::xxh3_64;

use crate::answer::Answer;
pub(crate) use crate::conn::Watch;
use crate::conn::{Conn, Scratch, Sink};
use crate::content::{Content, ContentKey};
use crate::endpoint;
use crate::error::{Failure, FailureKind};
use crate::plan::Plan;
use crate::request::{Ask, Requests, Target};

/// Most redirects that one request follows.
const REDIRECTS_MAX: usize = 3;
/// How long to wait for an answer to `Expect: 100-continue` before sending the body anyway (RFC 9110, 10.1.1).
const EXPECT_WAIT: Duration = Duration::from_secs(1);
/// Time to connect.
const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// The operation of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Read the object with this number.
    Get(u64),
    /// Read a range. The values are the object's number, the length and the offset.
    Range(u64, u64, u64),
    /// Write the object with this number.
    Put(u64),
    /// List the names after the object with this number.
    List(u64),
}

/// How an endpoint treats requests for objects, judging by its answers so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Unknown,
    /// The endpoint stores objects itself.
    Takes,
    /// The endpoint redirects to the node that stores the object.
    Redirects,
    /// The endpoint stores some objects and redirects others: it is both a gateway and a target.
    TakesItsOwn,
}

impl Role {
    /// The role after the endpoint has redirected a request.
    fn redirects(self) -> Self {
        if matches!(self, Self::Takes | Self::TakesItsOwn) { Self::TakesItsOwn } else { Self::Redirects }
    }

    /// The role after the endpoint has stored an object.
    fn takes(self) -> Self {
        if matches!(self, Self::Redirects | Self::TakesItsOwn) { Self::TakesItsOwn } else { Self::Takes }
    }
}

/// State that the connections of one thread share.
pub(crate) struct Shared {
    pub(crate) plan: Arc<Plan>,
    pub(crate) content: Arc<Content>,
    requests: Requests,
    roles: Vec<Cell<Role>>,
    scratch: Rc<RefCell<Scratch>>,
}

impl Shared {
    pub(crate) fn new(plan: Arc<Plan>, content: Arc<Content>) -> Rc<Self> {
        let requests = Requests::new(&plan, SystemTime::now());
        let roles = plan.endpoints.iter().map(|_| Cell::new(Role::Unknown)).collect();
        Rc::new(Self { plan, content, requests, roles, scratch: Scratch::new() })
    }
}

/// One logical connection of the load generator. It keeps at most one TCP connection to each server that it contacts.
pub(crate) struct Slot {
    shared: Rc<Shared>,
    pub(crate) watch: Rc<Watch>,
    conns: Vec<(String, Conn)>,
    target: Target,
    head: Vec<u8>,
    chunk: Vec<u8>,
    name: Vec<u8>,
    /// Least size of the body of a successful answer, in bytes.
    expected: u64,
}

impl Slot {
    pub(crate) fn new(shared: &Rc<Shared>) -> Self {
        Self {
            shared: shared.clone(),
            watch: Rc::default(),
            conns: Vec::new(),
            target: Target::default(),
            head: Vec::new(),
            chunk: Vec::new(),
            name: Vec::new(),
            expected: 0,
        }
    }

    /// Carries out one operation, and returns the bytes of content sent or received. A connection that fails is closed.
    pub(crate) async fn run(&mut self, operation: Operation) -> Result<u64, Failure> {
        let number = match operation {
            Operation::Get(n) | Operation::Put(n) | Operation::Range(n, ..) | Operation::List(n) => n,
        };
        self.name.clear();
        self.shared.plan.push_name(&mut self.name, number);
        let endpoints = self.shared.plan.endpoints.len();
        let at = match &self.shared.plan.owners {
            Some(owners) => owners.of(&self.name),
            None if endpoints > 1 => (xxh3_64(&self.name) % endpoints as u64) as usize,
            None => 0,
        };
        self.expected = 0;
        let outcome = match operation {
            Operation::Put(_) => self.put(at, number).await,
            Operation::List(_) => self.list(at, number).await,
            Operation::Get(_) => self.get(at, number, None).await,
            Operation::Range(_, length, offset) => self.get(at, number, Some((offset, length))).await,
        };
        outcome.map_err(|failure| Failure {
            message: format!("{}: {}", String::from_utf8_lossy(&self.name), failure.message),
            ..failure
        })
    }

    async fn get(&mut self, at: usize, number: u64, range: Option<(u64, u64)>) -> Result<u64, Failure> {
        let shared = self.shared.clone();
        shared.requests.object(&mut self.target, at, number);
        let ask = match range {
            Some((offset, length)) => Ask::Range(offset, (offset + length).saturating_sub(1)),
            None => Ask::Get,
        };
        let expected = match range {
            Some((_, length)) => Some(length),
            None => shared.plan.sizes.as_ref().map(|sizes| sizes.of(number, shared.plan.seed)),
        };
        let mut address = self.address(at)?;
        for hop in 0..=REDIRECTS_MAX {
            let role = shared.roles.get(at).filter(|_| hop == 0);
            // A redirect is short, so do not wait for as many bytes as the object has.
            let short = role.is_some_and(|role| matches!(role.get(), Role::Redirects | Role::TakesItsOwn));
            self.expected = expected.filter(|_| !short).unwrap_or(0);
            shared.requests.head(&mut self.head, &self.target, ask);
            let (mut conn, answer) = self.exchange(address).await?;
            if answer.is_redirect() {
                role.inspect(|role| role.set(role.get().redirects()));
                address = self.follow(conn, &answer).await?;
                continue;
            }
            if let (421, Some(owners), Some(id)) = (answer.status, &shared.plan.owners, &answer.location) {
                // The object is hot, and its owner names another target for this read.
                role.inspect(|role| role.set(Role::TakesItsOwn));
                conn.body(answer.body, Sink::Nowhere).await?;
                self.keep(conn, &answer);
                let named = owners.position(id).unwrap_or(at);
                shared.requests.object(&mut self.target, named, number);
                (address, self.target.is_redirected) = (self.address(named)?, true);
                continue;
            }
            if !answer.is_success() {
                return Err(self.refused(conn, &answer).await);
            }
            let sink = match shared.plan.verify {
                true => Sink::Check(&shared.content, self.key(), range.map_or(0, |(offset, _)| offset)),
                false => Sink::Nowhere,
            };
            let bytes = conn.body(answer.body, sink).await?;
            if let Some(expected) = expected.filter(|expected| *expected != bytes) {
                return Err(FailureKind::Content.with(format!("expected {expected} bytes, got {bytes}")));
            }
            self.keep(conn, &answer);
            return Ok(bytes);
        }
        Err(FailureKind::Redirect
            .with(format!("expected a response, got {REDIRECTS_MAX} redirects and one more")))
    }

    async fn list(&mut self, at: usize, number: u64) -> Result<u64, Failure> {
        let shared = self.shared.clone();
        shared.requests.list(&mut self.head, &mut self.target, at, number);
        let address = self.address(at)?;
        let (mut conn, answer) = self.exchange(address).await?;
        if !answer.is_success() {
            return Err(self.refused(conn, &answer).await);
        }
        let bytes = conn.body(answer.body, Sink::Nowhere).await?;
        self.keep(conn, &answer);
        Ok(bytes)
    }

    async fn put(&mut self, at: usize, number: u64) -> Result<u64, Failure> {
        let shared = self.shared.clone();
        let size = shared.plan.sizes.as_ref().map_or(0, |sizes| sizes.of(number, shared.plan.seed));
        shared.requests.object(&mut self.target, at, number);
        let mut address = self.address(at)?;
        for hop in 0..=REDIRECTS_MAX {
            let role = shared.roles.get(at).filter(|_| hop == 0);
            let (conn, answer) = match role.map(Cell::get) {
                Some(Role::Unknown) => self.put_expecting(address, size).await?,
                Some(Role::Redirects) => {
                    shared.requests.head(&mut self.head, &self.target, Ask::PutNowhere);
                    let (mut conn, answer) = self.exchange(address).await?;
                    if answer.is_success() {
                        let message = "expected the redirect that came before, got success: an empty object is there now";
                        return Err(FailureKind::Redirect.with(message));
                    }
                    if answer.status == 400 {
                        conn.body(answer.body, Sink::Nowhere).await?;
                        self.keep(conn, &answer);
                        role.inspect(|role| role.set(Role::TakesItsOwn));
                        self.put_whole(address, size).await?
                    } else {
                        (conn, answer)
                    }
                }
                Some(Role::Takes | Role::TakesItsOwn) | None => self.put_whole(address, size).await?,
            };
            if answer.is_redirect() {
                role.inspect(|role| role.set(role.get().redirects()));
                address = self.follow(conn, &answer).await?;
                continue;
            }
            if !answer.is_success() {
                return Err(self.refused(conn, &answer).await);
            }
            role.inspect(|role| role.set(role.get().takes()));
            let mut conn = conn;
            conn.body(answer.body, Sink::Nowhere).await?;
            self.keep(conn, &answer);
            return Ok(size);
        }
        Err(FailureKind::Redirect
            .with(format!("expected a response, got {REDIRECTS_MAX} redirects and one more")))
    }

    /// Sends the first PUT to an endpoint. `Expect: 100-continue` keeps the body from going to a server that redirects.
    async fn put_expecting(&mut self, address: SocketAddr, size: u64) -> Result<(Conn, Answer), Failure> {
        let shared = self.shared.clone();
        shared.requests.head(&mut self.head, &self.target, Ask::PutExpecting(size));
        let mut conn = self.conn(address).await?;
        conn.send(&self.head).await?;
        if conn.answers_within(EXPECT_WAIT).await {
            let answer = conn.answer().await?;
            if answer.status != 100 {
                // The server may still wait for a body, so this connection cannot be reused.
                return Ok((conn, Answer { close: true, ..answer }));
            }
        }
        let key = self.key();
        conn.send_object(&[], &shared.content, key, size, &mut self.chunk).await?;
        let mut answer = conn.answer().await?;
        // A busy server sends its permission after the wait has ended.
        if answer.status == 100 {
            answer = conn.answer().await?;
        }
        Ok((conn, answer))
    }

    /// Sends head and body together. Retries on a new connection if the server had closed the idle one.
    async fn put_whole(&mut self, address: SocketAddr, size: u64) -> Result<(Conn, Answer), Failure> {
        let shared = self.shared.clone();
        shared.requests.head(&mut self.head, &self.target, Ask::Put(size));
        let key = self.key();
        loop {
            let mut conn = self.conn(address).await?;
            let sent = conn.send_object(&self.head, &shared.content, key, size, &mut self.chunk).await;
            // Read the answer even if sending failed. A server that refuses may answer and close before it has the
            // whole body.
            let answer = conn.answer().await;
            match (sent, answer) {
                (_, Ok(answer)) if !answer.is_success() => {
                    return Ok((conn, Answer { close: true, ..answer }));
                }
                (Ok(()), Ok(answer)) => return Ok((conn, answer)),
                (Err(failure), _) | (Ok(()), Err(failure)) => stale(&conn, failure)?,
            }
        }
    }

    /// Sends the request's head, and reads the answer's head. Retries on a new connection if the server had closed the
    /// idle one.
    async fn exchange(&mut self, address: SocketAddr) -> Result<(Conn, Answer), Failure> {
        loop {
            let mut conn = self.conn(address).await?;
            let outcome = match conn.send(&self.head).await {
                Ok(()) => conn.answer().await,
                Err(failure) => Err(failure),
            };
            match outcome {
                Ok(answer) => return Ok((conn, answer)),
                Err(failure) => stale(&conn, failure)?,
            }
        }
    }

    /// Takes the idle connection to the request's server, or opens a new one. `keep` puts it back.
    async fn conn(&mut self, address: SocketAddr) -> Result<Conn, Failure> {
        let kept = self.conns.iter().position(|(authority, _)| *authority == self.target.authority);
        let mut conn = match kept {
            Some(at) => self.conns.swap_remove(at).1,
            None => {
                let mut conn = Conn::open(address, CONNECT_WAIT, &self.watch, &self.shared.scratch).await?;
                if let Some(settings) = &self.shared.plan.tls {
                    conn.shake_hands(settings, &self.target.authority).await?;
                }
                conn
            }
        };
        conn.stream_rate = self.shared.plan.stream_rate;
        conn.watched(self.expected);
        Ok(conn)
    }

    fn keep(&mut self, conn: Conn, answer: &Answer) {
        if !answer.close && self.conns.len() < LOAD_ENDPOINTS_MAX {
            self.conns.push((self.target.authority.clone(), conn));
        }
        if self.chunk.capacity() > 2 * LOAD_CHUNK_BYTES {
            self.chunk = Vec::new();
        }
    }

    /// Points the request at the destination of a redirect, and returns that address.
    async fn follow(&mut self, mut conn: Conn, answer: &Answer) -> Result<SocketAddr, Failure> {
        conn.body(answer.body, Sink::Nowhere).await?;
        self.keep(conn, answer);
        let nowhere = |got: &str| {
            FailureKind::Redirect.with(format!("expected a Location with the same scheme, got {got:?}"))
        };
        let location = answer.location.as_deref().ok_or_else(|| nowhere(""))?;
        // The query may hold a ticket, which belongs in no message.
        let (location, query) = location.split_once('?').unwrap_or((location, ""));
        // A redirect from HTTPS to HTTP would send the credential unencrypted.
        let split = endpoint::split(location)
            .ok()
            .filter(|(is_secure, ..)| *is_secure == self.shared.plan.tls.is_some());
        let (is_secure, authority, path) = split.ok_or_else(|| nowhere(location))?;
        let address = endpoint::lookup(authority, is_secure)
            .map_err(|e| FailureKind::Redirect.with(format!("{location}: {e}")))?;
        self.target = Target {
            authority: authority.to_owned(),
            path: path.into(),
            query: query.into(),
            is_redirected: true,
        };
        Ok(address)
    }

    /// Turns an unsuccessful answer into a failure that quotes the start of its body.
    async fn refused(&mut self, mut conn: Conn, answer: &Answer) -> Failure {
        let mut front = Vec::new();
        let read = conn.body(answer.body, Sink::Front(&mut front, LOAD_ERROR_BYTES_MAX)).await;
        let (status, authority) = (answer.status, self.target.authority.clone());
        if read.is_ok() {
            self.keep(conn, answer);
        }
        let said = String::from_utf8_lossy(&front);
        FailureKind::Status(status).with(format!("{authority} returned {status} {}", said.trim()))
    }

    fn address(&self, at: usize) -> Result<SocketAddr, Failure> {
        let endpoint = self.shared.plan.endpoints.get(at);
        endpoint.map(|e| e.address).ok_or_else(|| FailureKind::Connect.with("no endpoint"))
    }

    fn key(&self) -> ContentKey {
        self.shared.content.key(&self.name)
    }
}

/// Returns `Ok` if the request may be retried: its connection broke, but had carried an answer before. The server has
/// then closed the connection between two requests, which is not a failure. Any other failure is returned.
fn stale(conn: &Conn, failure: Failure) -> Result<(), Failure> {
    if failure.kind == FailureKind::Broken && conn.answers > 0 { Ok(()) } else { Err(failure) }
}
