//! A proxy that makes a server on loopback seem distant. Each exchange takes a round trip, and each connection has a limited rate.

use std::io::{self, BufRead as _, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use clap::Args;

/// A connection that has paused may catch up by this much.
const BURST: Duration = Duration::from_millis(10);

static EXCHANGES: AtomicU64 = AtomicU64::new(0);

/// It prints its port, and for each line of input the exchanges since the last one. It ends with its input.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct FarArgs {
    /// The server
    to: SocketAddr,
    /// The round-trip time in milliseconds
    delay_ms: u64,
    /// The rate of a connection in each direction, in bytes per second
    rate: f64,
}

pub(crate) fn serve(args: FarArgs) -> io::Result<()> {
    let (listener, mut out) = (TcpListener::bind("127.0.0.1:0")?, io::stdout());
    // The default backlog would drop connections of a wide client.
    nix::sys::socket::listen(&listener, nix::sys::socket::Backlog::MAXCONN)?;
    writeln!(out, "{}", listener.local_addr()?.port())?;
    spawn(move || {
        listener.incoming().flatten().for_each(|client| drop(spawn(move || connect(client, args))))
    });
    io::stdin().lock().lines().try_for_each(|_| writeln!(out, "{}", EXCHANGES.swap(0, SeqCst)))
}

fn connect(client: TcpStream, args: FarArgs) -> io::Result<()> {
    let (server, has_answered) = (TcpStream::connect(args.to)?, Arc::new(AtomicBool::new(true)));
    let (from, to, answered) = (server.try_clone()?, client.try_clone()?, has_answered.clone());
    spawn(move || pass(from, to, args.rate, || answered.store(true, SeqCst)));
    pass(client, server, args.rate, || {
        if has_answered.swap(false, SeqCst) {
            EXCHANGES.fetch_add(1, SeqCst);
            sleep(Duration::from_millis(args.delay_ms));
        }
    })
}

/// Copies one direction, and calls `before` ahead of each write.
fn pass(mut from: TcpStream, mut to: TcpStream, rate: f64, before: impl Fn()) -> io::Result<()> {
    let (mut buffer, mut due) = (vec![0; 256 << 10], Instant::now());
    to.set_nodelay(true)?;
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        before();
        if to.write_all(&buffer[..len]).is_err() {
            return from.shutdown(Shutdown::Both);
        }
        due = due.max(Instant::now() - BURST) + Duration::from_secs_f64(len as f64 / rate);
        sleep(due.saturating_duration_since(Instant::now()));
    }
    to.shutdown(Shutdown::Write)
}
