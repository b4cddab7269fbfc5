//! A listener on loopback that plays a node.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};

use crate::Client;

/// Responds to the n-th request with the n-th text. The channel gets each request, head and body.
pub(crate) fn node(answers: Vec<String>) -> (Client, Receiver<String>) {
    let answers = Mutex::new(answers.into_iter());
    let (url, requests) = serve(move |_| answers.lock().unwrap().next().unwrap_or_default());
    (Client::new(&url, Some("secret-token".into())).unwrap(), requests)
}

/// Responds by a function, in whose text `{here}` is the listener's URL. An empty text closes the connection.
pub(crate) fn serve(respond: impl Fn(&str) -> String + Send + Sync + 'static) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, (seen, requests)) = (format!("http://{}", listener.local_addr().unwrap()), channel());
    let here = url.clone();
    let converse = Arc::new(move |mut socket: TcpStream| {
        while let Some(request) = receive(&mut socket) {
            drop(seen.send(request.clone()));
            let text = respond(&request).replace("{here}", &here);
            if socket.write_all(text.as_bytes()).is_err()
                || text.is_empty()
                || text.contains("Connection: close")
            {
                break;
            }
        }
    });
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let converse = converse.clone();
            std::thread::spawn(move || converse(socket.unwrap()));
        }
    });
    (url, requests)
}

pub(crate) fn answer(status: &str, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

fn receive(socket: &mut TcpStream) -> Option<String> {
    let head = until(socket, "\r\n\r\n")?;
    if head.contains("Expect: 100-continue") {
        socket.write_all(weir_http::CONTINUE).ok()?;
    }
    if head.contains("Transfer-Encoding: chunked") {
        return Some(head + &until(socket, "0\r\n\r\n")?);
    }
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    socket.read_exact(&mut body).ok()?;
    Some(head + &String::from_utf8_lossy(&body))
}

fn until(socket: &mut TcpStream, end: &str) -> Option<String> {
    let (mut text, mut byte) = (String::new(), [0]);
    while !text.ends_with(end) {
        socket.read_exact(&mut byte).ok()?;
        text.push(byte[0].into());
    }
    Some(text)
}
