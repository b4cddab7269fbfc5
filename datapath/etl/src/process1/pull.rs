//! Serves transformers that fetch their objects (AIS: `hpull`). They expect a target at `AIS_TARGET_URL`, and this
//! server answers there instead. Only objects that are being transformed can be read, and nothing can be written.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use weir_http::{BodyLength, HeaderSlots, Method, ResponseHead, parse_head, percent_decode};
use weir_types::limits::{ETL_PIECE_BYTES_MAX, HEAD_BYTES_MAX};

use super::object::Object;
use super::pump::{gone, has_gone};

/// Pause between two checks whether the node still waits for an object.
const LOOK: Duration = Duration::from_millis(100);

/// The objects that are being transformed, by their paths.
#[derive(Default)]
pub(super) struct Pulls {
    offers: Mutex<HashMap<String, Offered>>,
    freed: Condvar,
}

type Body = Box<dyn Read>;

struct Offered {
    content: Content,
    size: u64,
    was_read: bool,
}

/// The bytes of an object.
pub(super) enum Content {
    /// The path of a copy.
    File(String),
    /// The bytes still arrive from the node, so they can be read only once. `None` after that read.
    Once(Option<Object>),
}

/// An object that the transformer may fetch until this guard is dropped.
pub(super) struct Offer<'p> {
    pulls: &'p Pulls,
    path: &'p str,
}

impl Offer<'_> {
    /// Whether the transformer has begun to read the object.
    pub(super) fn was_read(&self) -> bool {
        self.pulls.offers.lock().get(self.path).is_some_and(|offered| offered.was_read)
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.pulls.offers.lock().remove(self.path);
        self.pulls.freed.notify_all();
    }
}

impl Pulls {
    /// Starts to answer, and returns the URL.
    pub(super) fn start() -> io::Result<(Arc<Self>, String)> {
        let (pulls, listener) = (Arc::new(Self::default()), TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?);
        let url = format!("http://{}", listener.local_addr()?);
        let serving = pulls.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let pulls = serving.clone();
                // If the sandbox has reached its limit of processes, the thread does not start and the connection
                // closes.
                let _ = thread::Builder::new().spawn(move || {
                    if let Err(error) = pulls.answer(client) {
                        eprintln!("an object was not read completely: {error}");
                    }
                });
            }
        });
        Ok((pulls, url))
    }

    /// Lets the transformer read an object. The transformer's request names only the path. Two objects with the same
    /// path may differ in version, provider or pipeline stage, so the second offer of a path waits for the first to
    /// end.
    pub(super) fn offer<'p>(
        &'p self,
        path: &'p str,
        content: Content,
        size: u64,
        node: &UnixStream,
    ) -> io::Result<Offer<'p>> {
        let mut offers = self.offers.lock();
        while offers.contains_key(path) {
            if has_gone(node) {
                return Err(gone());
            }
            self.freed.wait_for(&mut offers, LOOK);
        }
        offers.insert(path.to_owned(), Offered { content, size, was_read: false });
        Ok(Offer { pulls: self, path })
    }

    fn answer(&self, mut client: TcpStream) -> io::Result<()> {
        let (mut bytes, mut piece) = (Vec::new(), [0; 4096]);
        loop {
            let mut slots = HeaderSlots::default();
            let parsed = parse_head(&bytes, &mut slots).map_err(io::Error::other)?;
            if let Some((head, _)) = parsed {
                let path = percent_decode(head.path).map_err(io::Error::other)?;
                return self.send(&mut client, head.method, path.trim_start_matches('/'));
            }
            match client.read(&mut piece)? {
                n @ 1.. if bytes.len() < HEAD_BYTES_MAX => bytes.extend_from_slice(&piece[..n]),
                _ => return Ok(()),
            }
        }
    }

    /// The status of the answer, the length of its body, and the body.
    fn find(&self, method: Method, path: &str) -> io::Result<(u16, u64, Option<Body>)> {
        let mut offers = self.offers.lock();
        let offered = match (method, offers.get_mut(path)) {
            (Method::Head, Some(offered)) => return Ok((200, offered.size, None)),
            (Method::Get, Some(offered)) => offered,
            (Method::Get | Method::Head, None) => return Ok((404, 0, None)),
            _ => return Ok((405, 0, None)),
        };
        offered.was_read = true;
        let body: Body = match &mut offered.content {
            Content::File(file) => Box::new(File::open(file)?),
            Content::Once(object) => match object.take() {
                Some(object) => Box::new(object),
                None => return Ok((410, 0, None)),
            },
        };
        Ok((200, offered.size, Some(body)))
    }

    fn send(&self, client: &mut TcpStream, method: Method, path: &str) -> io::Result<()> {
        let (status, size, body) = self.find(method, path)?;
        let mut out = Vec::new();
        ResponseHead::new(&mut out, status).finish(BodyLength::Length(size), false);
        client.set_nodelay(true).and_then(|()| client.write_all(&out))?;
        if let Some(body) = body {
            io::copy(&mut BufReader::with_capacity(ETL_PIECE_BYTES_MAX, body), client)?;
        }
        Ok(())
    }
}
