//! Clients that write and read while a test changes the disks. They check every answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use super::SIZES;
use super::node::object;
use crate::nodes::{During, ask, content, repeat, until};

/// Several clients. Each changes only its own names, so it knows which content it must read.
pub(crate) struct Load {
    end: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    refused: Arc<AtomicU64>,
    clients: Vec<JoinHandle<BTreeMap<String, Vec<u8>>>>,
}

impl Load {
    pub(crate) fn start(port: u16, clients: u64) -> Self {
        let (end, done, refused): (Arc<AtomicBool>, Arc<AtomicU64>, Arc<AtomicU64>) = Default::default();
        let client = |n: u64| {
            let (end, done, refused) = (end.clone(), done.clone(), refused.clone());
            std::thread::spawn(move || run(port, n, &end, &done, &refused))
        };
        let clients = (0..clients).map(client).collect();
        Self { end, done, refused, clients }
    }

    /// Waits until the clients have made this number of further operations.
    pub(crate) fn more(&self, operations: u64) {
        let from = self.done.load(Ordering::Relaxed);
        until("the load goes on", || {
            let dead = self.clients.iter().any(JoinHandle::is_finished);
            assert!(!dead, "a client found something wrong");
            (self.done.load(Ordering::Relaxed) >= from + operations).then_some(())
        });
    }

    /// Stops the clients. Returns the expected objects, and the number of requests that the node refused.
    pub(crate) fn stop(self) -> (BTreeMap<String, Vec<u8>>, u64) {
        self.end.store(true, Ordering::Relaxed);
        let all = self.clients.into_iter().flat_map(|client| client.join().unwrap()).collect();
        (all, self.refused.load(Ordering::Relaxed))
    }
}

fn run(
    port: u16,
    client: u64,
    end: &AtomicBool,
    done: &AtomicU64,
    refused: &AtomicU64,
) -> BTreeMap<String, Vec<u8>> {
    let mut there = BTreeMap::new();
    let mut random = client.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    // A repeated change gives the same result, whether or not the first one was applied. Tests that kill nothing
    // demand that the count is 0.
    let again = |line: &str, body: &[u8]| {
        let mut tries = 0;
        let answer = repeat(During::Kill, line, || {
            tries += 1;
            ask(port, line, &[], body)
        });
        refused.fetch_add(tries - 1, Ordering::Relaxed);
        answer
    };
    for round in 0u64.. {
        if end.load(Ordering::Relaxed) {
            break;
        }
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let name = format!("c{client}/n{}", random % 40);
        match random >> 32 & 7 {
            0 => {
                let answer = again(&object("DELETE", &name), b"");
                assert!([200, 404].contains(&answer.status), "{name}: {answer:?}");
                there.remove(&name);
            }
            1..4 => {
                let body = content(random ^ round, SIZES[1 + (random >> 40) as usize % 4]);
                let answer = again(&object("PUT", &name), &body);
                assert_eq!(answer.status, 200, "{name}: {answer:?}");
                there.insert(name, body);
            }
            _ => {
                let answer = again(&object("GET", &name), b"");
                match there.get(&name) {
                    Some(body) => assert!(
                        answer.status == 200 && answer.body == *body,
                        "{name}: {} with {} bytes, not the {} that were acknowledged",
                        answer.status,
                        answer.body.len(),
                        body.len()
                    ),
                    None => assert_eq!(answer.status, 404, "{name} was removed, or never was"),
                }
            }
        }
        done.fetch_add(1, Ordering::Relaxed);
    }
    there
}
