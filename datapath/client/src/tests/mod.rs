//! Tests against listeners that play nodes.

mod routing;
mod transport;

use crate::{Client, Credential, Options, Profile, Uri};

fn direct(endpoint: &str) -> Client {
    Client::of(Profile::new(endpoint, Credential::Anonymous, || unreachable!()).unwrap(), Options::direct())
}

fn bucket(uri: &str) -> weir_types::Bucket {
    uri.parse::<Uri>().unwrap().bucket
}

/// A listener that accepts connections and never responds, and its URL.
fn hung() -> (std::net::TcpListener, String) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}
