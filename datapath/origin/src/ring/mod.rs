//! Sends GET and HEAD requests on the ring of the shard that waits for them.
//!
//! The code of a read is the same on a shard and on an origin thread. Only its timers ([`crate::clock`]) and its connections
//! differ, and a thread finds those of its shard here. An origin thread still resolves the name, and opens the socket or the
//! proxy's tunnel.
//!
//! | file | job |
//! |---|---|
//! | `head.rs` | writes the head of a request, and parses that of a response. No I/O |
//! | `body.rs` | receives a body when its reader asks for the next bytes |

mod body;
mod head;

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use http::{Method, Request, Response};
use weir_conn::{Conn, ConnError, HELD_BYTES_MAX};
use weir_ring::Handle;
use weir_types::Reach;
use weir_types::limits::IO_BUFFER_BYTES;

pub(crate) use body::RingBody;

/// Time after which an idle connection is closed.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(60);
/// The callers have their own time limits, so that of a connection only has to be longer.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(86_400);

thread_local! {
    static OF_THREAD: RefCell<Weak<Links>> = const { RefCell::new(Weak::new()) };
}

/// The connections of one shard to origins. While this value lives, reads that begin on its thread run there.
pub struct OriginLinks(Rc<Links>);

pub(crate) struct Links {
    pub(crate) handle: Handle,
    /// For each server, the connection that was used last is at the end.
    idle: RefCell<HashMap<Server, Vec<(Instant, Conn)>>>,
    idle_max: usize,
}

/// The other end of a connection. Its address was checked for one reach, so requests of another reach must not use it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Server {
    pub(crate) authority: Box<str>,
    pub(crate) is_tls: bool,
    pub(crate) reach: Option<Reach>,
}

impl OriginLinks {
    /// Binds the calling thread, which is the shard with this number. Its other calls go to one origin thread, near its own core.
    /// It keeps at most `idle_max` idle connections to each server.
    pub fn bind(number: usize, handle: &Handle, idle_max: usize) -> Self {
        crate::threads::bind_thread(number);
        let links = Rc::new(Links { handle: handle.clone(), idle: RefCell::default(), idle_max });
        OF_THREAD.set(Rc::downgrade(&links));
        Self(links)
    }

    /// Closes the connections that were idle for too long.
    pub fn sweep(&self, now: Instant) {
        self.0.idle.borrow_mut().retain(|_, kept| {
            kept.retain(|(since, _)| now.saturating_duration_since(*since) < IDLE_MAX);
            !kept.is_empty()
        });
    }
}

impl Links {
    /// Those of the calling thread, if it is a shard.
    pub(crate) fn of_thread() -> Option<Rc<Self>> {
        OF_THREAD.with_borrow(Weak::upgrade)
    }

    /// An idle connection that the server has not closed.
    pub(crate) fn take(&self, server: &Server) -> Option<Conn> {
        let mut idle = self.idle.borrow_mut();
        let kept = idle.get_mut(server)?;
        std::iter::from_fn(|| kept.pop()).map(|(_, conn)| conn).find(Conn::is_quiet)
    }

    fn keep(&self, server: Server, mut conn: Conn) {
        let mut idle = self.idle.borrow_mut();
        let kept = idle.entry(server).or_default();
        if kept.len() < self.idle_max && !conn.is_worn_out() {
            conn.rest();
            kept.push((self.handle.now(), conn));
        }
    }

    /// Sends a request without a body, and returns the head of its response. A proxy that forwards it needs its whole URL.
    pub(crate) async fn exchange<B>(
        self: Rc<Self>,
        (server, mut conn): (Server, Conn),
        request: &Request<B>,
        is_forwarded: bool,
    ) -> Result<Response<RingBody>, String> {
        conn.send_in_turn(&head::write(request, is_forwarded), &[]).await.map_err(describe)?;
        loop {
            let room = if conn.pending().len() < HELD_BYTES_MAX { HELD_BYTES_MAX } else { IO_BUFFER_BYTES };
            conn.more(WAIT_MAX, room).await.map_err(describe)?;
            if let Some(parsed) = head::parse(conn.pending(), request.method() == Method::HEAD)? {
                conn.consume(conn.pending().len());
                conn.rest();
                let home = parsed.keeps_alive.then_some((self, server));
                return Ok(parsed.response.map(|first| RingBody::new(conn, home, parsed.framing, first)));
            }
        }
    }
}

/// The cause of a failed connection, for an error message.
pub(crate) fn describe(error: ConnError) -> String {
    match error {
        ConnError::Closed => "the server closed the connection before the end of its response".to_owned(),
        other => other.to_string(),
    }
}
