//! Spreads hot objects: a node that relays reads of one keeps its blocks, and is then a *keeper*
//! (docs/decisions/0082-hot-objects.md).
//!
//! | step | node | does |
//! |---|---|---|
//! | 1 | keeper | relays the client's read to the owner, as for any object |
//! | 2 | owner | opens the object, and checks rights and conditions. If the object [is hot](Heat::offers), it answers with a [`Part`] and no bytes |
//! | 3 | keeper | sends the bytes from its blocks. It gets missing ones by a [`Feed`] |
//! | 4 | owner | [refers](Want::referral) the feed to an earlier keeper, or sends the blocks if it still has [that version](Part::is_of) |
//! | 5 | owner | sends the bytes that the keeper could not, from the object that it opened in step 2 |
//!
//! So the owner alone decides which version a client gets, for every read. The name of a block contains its version.
//! No block is ever outdated, and no change has to reach a keeper.

mod heat;

use std::fmt;

use weir_cluster::{ClusterView, NodeId};
use weir_store::{CommitId, Record};
use weir_types::limits::{BLOCKS_OF_REQUEST_MAX, CACHE_BLOCK_BYTES};
use weir_types::{BlocksId, ByteRange, ObjectName, reserved};

use crate::injected::{Bug, injected};

pub use heat::Heat;

/// A range of one version of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Part {
    /// The version.
    pub id: BlocksId,
    /// The size of the whole object in bytes.
    pub size: u64,
    /// The range.
    pub range: ByteRange,
}

impl Part {
    /// A range of the object with this record, in the bucket with the ID `bid`. `None` if nothing tells its content from
    /// every other content of the name.
    pub fn of(bid: u64, name: &ObjectName, record: &Record, range: ByteRange) -> Option<Self> {
        // Each download of a remote object is a version of its own, because it may turn out to be damaged.
        let content = match record.remote.as_ref().and(record.custom.get(reserved::DOWNLOAD)) {
            _ if injected(Bug::VersionsMixed) => String::new(),
            Some(download) => format!("{download} {}", record.etag_text()),
            None if record.commit == CommitId::default() => return None,
            None => record.content_id().to_string(),
        };
        Some(Self {
            id: BlocksId::of(name, record.size, &content, &bid.to_string()),
            size: record.size,
            range,
        })
    }

    /// Whether the object with this record has the bytes.
    pub fn is_of(&self, bid: u64, name: &ObjectName, record: &Record) -> bool {
        Self::of(bid, name, record, self.range) == Some(*self)
            || injected(Bug::VersionUnchecked) && record.size == self.size
    }

    /// Reads the four words that `Display` writes.
    pub fn parse<'w>(words: &mut impl Iterator<Item = &'w str>) -> Option<Self> {
        let id = BlocksId::parse(words.next()?)?;
        let mut number = || words.next()?.parse::<u64>().ok();
        let (size, start, len) = (number()?, number()?, number()?);
        (len > 0 && start.checked_add(len)? <= size).then_some(Self {
            id,
            size,
            range: ByteRange { start, len },
        })
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.id, self.size, self.range.start, self.range.len)
    }
}

/// A keeper's request for blocks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Want {
    /// The bytes.
    pub part: Part,
    /// The target that offered them.
    pub owner: NodeId,
    /// The keeper that asks, if the owner may refer it to another one.
    pub asker: Option<NodeId>,
}

impl Want {
    /// The keeper that the owner refers this request to. `None` if the owner must send the bytes.
    pub fn referral(&self, heat: &Heat, view: &ClusterView, now: std::time::Instant) -> Option<NodeId> {
        let stripe = self.part.range.start / (BLOCKS_OF_REQUEST_MAX * CACHE_BLOCK_BYTES);
        heat.source(view, self.part.id, self.asker.as_ref()?, stripe, now)
    }

    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (part, owner) = (Part::parse(&mut words)?, NodeId::new(words.next()?).ok()?);
        Some(Self { part, owner, asker: words.next().map(NodeId::new).transpose().ok()? })
    }
}

impl fmt::Display for Want {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.part, self.owner)?;
        self.asker.iter().try_for_each(|asker| write!(f, " {asker}"))
    }
}

/// The answer to a [`Want`].
pub enum Supply<B> {
    /// The bytes follow.
    Bytes(B),
    /// This keeper has them, or gets them for the asker.
    Referral(NodeId),
}

/// The connections of a keeper to other nodes, for one object.
pub trait Suppliers {
    /// An answer whose bytes are arriving.
    type Body;
    /// Some of them.
    type Piece: AsRef<[u8]>;
    /// The error of a call.
    type Error;

    /// Sends a request to a node.
    async fn ask(&self, node: &NodeId, want: &Want) -> Result<Supply<Self::Body>, Self::Error>;
    /// The next bytes of an answer: at least one, and at most `most`.
    async fn read(&self, body: &mut Self::Body, most: u64) -> Result<Self::Piece, Self::Error>;
    /// The error for a referral that was not allowed.
    fn unwanted_referral(&self) -> Self::Error;
}

/// The bytes of a [`Want`], in order. If another keeper fails, the owner continues at the byte where it stopped.
pub struct Feed<B> {
    /// The bytes that have not arrived. Its asker is gone after the first request.
    rest: Want,
    /// The open answer, and whether it is the owner's.
    body: Option<(B, bool)>,
}

impl<B> Feed<B> {
    /// A feed that has not asked any node yet.
    pub fn new(want: Want) -> Self {
        Self { rest: want, body: None }
    }

    /// The next bytes before position `until` of the object. `None` if there are none.
    pub async fn next<S: Suppliers<Body = B>>(
        &mut self,
        suppliers: &S,
        until: u64,
    ) -> Result<Option<S::Piece>, S::Error> {
        loop {
            let ByteRange { start, len } = self.rest.part.range;
            let most = until.saturating_sub(start).min(len);
            if most == 0 {
                return Ok(None);
            }
            let Some((body, is_owners)) = &mut self.body else {
                self.body = self.open(suppliers).await?;
                continue;
            };
            match suppliers.read(body, most).await {
                Ok(piece) => {
                    let bytes = piece.as_ref().len() as u64;
                    assert!((1..=most).contains(&bytes), "a piece of {bytes} bytes: expected 1 to {most}");
                    self.rest.part.range = ByteRange { start: start + bytes, len: len - bytes };
                    return Ok(Some(piece));
                }
                Err(error) if *is_owners => return Err(error),
                Err(_) => self.body = None,
            }
        }
    }

    /// Asks the owner, and follows its referral. `None` if that keeper gives nothing.
    async fn open<S: Suppliers<Body = B>>(&mut self, suppliers: &S) -> Result<Option<(B, bool)>, S::Error> {
        let supply = suppliers.ask(&self.rest.owner, &self.rest).await?;
        match (supply, self.rest.asker.take()) {
            (Supply::Bytes(body), _) => Ok(Some((body, true))),
            (Supply::Referral(_), None) => Err(suppliers.unwanted_referral()),
            (Supply::Referral(keeper), Some(_)) => Ok(match suppliers.ask(&keeper, &self.rest).await {
                Ok(Supply::Bytes(body)) => Some((body, false)),
                Ok(Supply::Referral(_)) | Err(_) => None,
            }),
        }
    }
}

#[cfg(test)]
mod tests;
