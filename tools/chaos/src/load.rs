//! Clients that all use the same few names, through all nodes, and record every answer.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use weir_faultdisk::rng::Rng;

use crate::asking::{Object, Outcome, Way, ask};
use crate::cluster::{BUCKETS, GATEWAYS};
use crate::content::{HOT, body, checksum, identify};
use crate::findings::Finding;
use crate::http::{Answer, Client};
use crate::register::{Record, Told};
use crate::scene::Scene;
use crate::unique::Key;

/// Pause of a client after a request without an answer.
const REST: Duration = Duration::from_millis(20);

/// The contended names of a round, and the checksums of all writes to them.
pub struct Names {
    names: Vec<String>,
    /// The number of each write by the checksum of its body. HEAD returns a checksum but no bytes.
    checksums: Mutex<HashMap<String, u64>>,
}

/// The records of one client, each with the index of its name.
pub type Records = Vec<(usize, Record)>;

impl Names {
    /// `count` names for a round.
    pub fn new(round: u64, count: usize, are_hot: bool) -> Self {
        let letter = if are_hot { HOT } else { 'r' };
        Self {
            names: (0..count).map(|i| format!("{letter}{round}-{i}")).collect(),
            checksums: Mutex::default(),
        }
    }

    /// All names with their indexes.
    pub fn all(&self) -> impl Iterator<Item = (usize, &str)> {
        self.names.iter().map(String::as_str).enumerate()
    }

    /// The bucket and name at this index.
    pub fn key(&self, at: usize) -> Key {
        (at % BUCKETS.len(), self.names[at].clone())
    }

    /// The object at this index. The names alternate between the buckets.
    pub fn object(&self, at: usize) -> Object<'_> {
        Object { bucket: at % BUCKETS.len(), name: &self.names[at] }
    }
}

/// Runs one client until the round is over.
pub fn work(scene: &Scene<'_>, names: &Names, number: usize) -> Records {
    let mut client = Register {
        scene,
        names,
        client: scene.client(),
        dice: Rng::new(scene.seed ^ (number as u64 + 1) << 32),
        number,
    };
    let mut records = Vec::new();
    while !scene.is_over() {
        let at = client.dice.below(names.names.len() as u64) as usize;
        let begun = scene.now();
        let (through, told) = client.one(at);
        let ended = scene.now();
        let known = match told {
            None | Some(Told::Put { sure: false, .. } | Told::Remove { sure: false }) => false,
            Some(_) => true,
        };
        records.extend(told.map(|told| (at, Record { begun, ended, client: number, through, told })));
        if known {
            scene.done.fetch_add(1, Ordering::Relaxed);
        } else {
            scene.failed.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(REST);
        }
    }
    records
}

struct Register<'s> {
    scene: &'s Scene<'s>,
    names: &'s Names,
    client: Client,
    dice: Rng,
    number: usize,
}

impl Register<'_> {
    /// Runs one operation. Returns the node that got the request, and the answer. `None` if a read failed, or
    /// the operation did not happen.
    fn one(&mut self, at: usize) -> (usize, Option<Told>) {
        let is_hot = self.names.object(at).name.starts_with(HOT);
        // Nine of ten operations on a hot object are GETs.
        let roll = if is_hot && self.dice.below(6) > 0 { 0 } else { self.dice.below(20) };
        let way = match roll {
            // These rolls send a HEAD. It uses the AIS API, because S3's HEAD does not return a checksum for every
            // object.
            8..11 => Way::Ais(self.dice.below(GATEWAYS as u64) as usize),
            _ => Way::by(self.dice.bits() >> 8, &self.scene.cluster.members()),
        };
        let told = match roll {
            0..8 => self.get(way, at),
            8..11 => self.head(way, at),
            11..17 => self.put(way, at),
            _ => self.delete(way, at),
        };
        (way.through(), told)
    }

    fn ask(&mut self, way: Way, method: &str, at: usize, body: &[u8]) -> Outcome {
        ask(self.scene.cluster, &mut self.client, way, method, self.names.object(at), body)
    }

    fn get(&mut self, way: Way, at: usize) -> Option<Told> {
        let name = self.names.object(at).name;
        let (answer, whole) = match self.ask(way, "GET", at, b"") {
            Outcome::Answer(answer) => (answer, true),
            Outcome::Cut(answer) => (answer, false),
            Outcome::Not(_) | Outcome::Unknown(_) => return None,
        };
        match (answer.status, identify(self.scene.content, name, &answer.body, whole)) {
            (200, Ok(got)) if whole => Some(Told::Read { got, stale: answer.is_stale() }),
            (200, Ok(_)) => None,
            (200, Err(wrong)) => {
                self.note(Finding::Wrong, way, "GET", at, &wrong);
                None
            }
            _ => self.absent(way, "GET", at, &answer),
        }
    }

    fn head(&mut self, way: Way, at: usize) -> Option<Told> {
        let Outcome::Answer(answer) = self.ask(way, "HEAD", at, b"") else { return None };
        if answer.status != 200 {
            return self.absent(way, "HEAD", at, &answer);
        }
        let sum = answer.field("ais-checksum-value").unwrap_or_default();
        let got = self.names.checksums.lock().get(sum).copied();
        if got.is_none() {
            self.note(Finding::Wrong, way, "HEAD", at, &format!("a checksum that no write has: {sum}"));
        }
        got.map(|number| Told::Read { got: Some(number), stale: answer.is_stale() })
    }

    fn put(&mut self, way: Way, at: usize) -> Option<Told> {
        let number = self.scene.next();
        let body = body(self.scene.content, self.names.object(at).name, number);
        self.names.checksums.lock().insert(checksum(&body), number);
        let sure = match self.ask(way, "PUT", at, &body) {
            Outcome::Not(_) => return None,
            Outcome::Unknown(_) | Outcome::Cut(_) => false,
            Outcome::Answer(answer) if answer.status == 200 => true,
            Outcome::Answer(answer) => {
                self.odd(way, "PUT", at, &answer);
                false
            }
        };
        Some(Told::Put { number, sure })
    }

    fn delete(&mut self, way: Way, at: usize) -> Option<Told> {
        match self.ask(way, "DELETE", at, b"") {
            Outcome::Not(_) => None,
            Outcome::Unknown(_) | Outcome::Cut(_) => Some(Told::Remove { sure: false }),
            Outcome::Answer(answer) if [200, 204].contains(&answer.status) => {
                Some(Told::Remove { sure: true })
            }
            Outcome::Answer(answer) => {
                // A DELETE that found nothing counts as a read that found nothing.
                self.absent(way, "DELETE", at, &answer).or(Some(Told::Remove { sure: false }))
            }
        }
    }

    /// Interprets an answer that should be a 404. Any other status is a finding.
    fn absent(&self, way: Way, method: &str, at: usize, answer: &Answer) -> Option<Told> {
        if answer.status == 404 {
            return Some(Told::Read { got: None, stale: answer.is_stale() });
        }
        self.odd(way, method, at, answer);
        None
    }

    fn odd(&self, way: Way, method: &str, at: usize, answer: &Answer) {
        self.note(Finding::Odd, way, method, at, &format!("{} {}", answer.status, answer.text()));
    }

    fn note(&self, finding: Finding, way: Way, method: &str, at: usize, what: &str) {
        let object = self.names.object(at);
        let ms = self.scene.now() / 1_000_000;
        self.scene.findings.note(finding, || {
            format!("at {ms} ms client {} {method} {object:?} by {way:?}: {what}", self.number)
        });
    }
}
