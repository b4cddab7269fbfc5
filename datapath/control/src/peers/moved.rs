//! Reaches a node that has returned at a new address, while the name servers still give the old one.
//!
//! The map has the node's new address for data as soon as the leader has heard from it. A node that listens on all its
//! addresses takes control requests there too. Every request names its receiver, so a wrong guess reaches no other node.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use weir_agreement::Published;

/// How long the address of the name is tried alone, and the pause between two tries of the mapped address.
const HEAD_START: Duration = Duration::from_millis(250);
/// Time limit of one try. The map may have another address by then.
const TRY_MAX: Duration = Duration::from_secs(1);

/// The address of a node on the map. `None` unless others know its control listener by a name.
pub(super) fn mapped(published: &Published, id: &str) -> Option<SocketAddr> {
    let view = published.views()?.load();
    let node = view.smap.node(id).filter(|node| node.intra_control.host.parse::<IpAddr>().is_err())?;
    Some(SocketAddr::new(node.intra_data.host.parse().ok()?, node.intra_control.port))
}

/// Waits for `by_name`. If that is slow or fails, the `mapped` address is tried too. An error is that of the name.
pub(super) async fn connect<E>(
    by_name: impl Future<Output = Result<TcpStream, E>>,
    mapped: impl Fn() -> Option<SocketAddr>,
) -> Result<TcpStream, E> {
    let by_map = async {
        loop {
            sleep(HEAD_START).await;
            if let Some(socket) = try_once(mapped()).await {
                return socket;
            }
        }
    };
    match select(pin!(by_name), pin!(by_map)).await {
        Either::Left((Ok(socket), _)) | Either::Right((socket, _)) => Ok(socket),
        Either::Left((Err(error), _)) => try_once(mapped()).await.ok_or(error),
    }
}

async fn try_once(address: Option<SocketAddr>) -> Option<TcpStream> {
    let socket = timeout(TRY_MAX, TcpStream::connect(address?)).await.ok()?.ok()?;
    socket.set_nodelay(true).ok().map(|()| socket)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_map_stands_in_for_an_old_name() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let reached =
            |socket: Result<TcpStream, &'static str>| socket.map(|socket| socket.peer_addr().unwrap());
        assert_eq!(reached(connect(pending(), || Some(at)).await), Ok(at), "the old address is silent");
        assert_eq!(reached(connect(ready(Err("refused")), || Some(at)).await), Ok(at));
        assert_eq!(reached(connect(ready(Err("refused")), || None).await), Err("refused"));
    }
}
