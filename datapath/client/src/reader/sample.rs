//! A sample of a dataset: one object, or the members of a shard that share a stem.

use serde::{Deserialize, Serialize};

use super::{Allocate, Buffer, Failure, Index, Item, Room, Version, parse};
use crate::{Client, Error};

/// Where a sample's bytes are.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// The object or the shard.
    pub uri: String,
    /// Its [`Version`] when it was listed.
    pub version: u64,
    /// The path of the members up to their extensions. Empty for an object.
    pub stem: String,
    /// The members, or the whole object.
    pub parts: Vec<Part>,
}

/// One buffer of a sample.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Part {
    /// The member's name after its first dot, or `data` for an object.
    pub extension: String,
    /// How to read it.
    pub location: Location,
    /// Its size in bytes.
    pub size: u64,
}

/// How to read a [`Part`].
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Location {
    /// As the whole object.
    Object,
    /// As a member, by its name.
    Member,
    /// As a range of the shard, which needs no index lookup at the node.
    Range {
        /// The checksum of the content.
        crc32c: Option<u32>,
        /// The position of the content in the shard.
        offset: u64,
    },
}

/// A sample, and the content of each of its parts.
pub type Loaded = (Sample, Vec<Buffer>);

impl Sample {
    /// The stem of the members, or the key of the object.
    pub fn key(&self) -> &str {
        if self.stem.is_empty() {
            self.uri.split_once("://").map_or("", |(_, path)| key_in(path))
        } else {
            &self.stem
        }
    }

    fn member(&self, part: &Part) -> String {
        format!("{}.{}", self.stem, part.extension)
    }

    fn item(&self, part: &Part) -> Result<Item, Failure> {
        let object = Item { version: Some(Version(self.version)), ..parse(&self.uri)?.into() };
        Ok(match part.location {
            Location::Object => object,
            Location::Member => Item { member: Some(self.member(part)), ..object },
            Location::Range { offset, crc32c } => {
                Item { range: Some(offset..offset.saturating_add(part.size)), crc32c, ..object }
            }
        })
    }

    fn checked(&self, part: &Part, read: Result<Buffer, Error>) -> Result<Buffer, Failure> {
        let error = match read {
            Ok(content) if content.len() as u64 == part.size => return Ok(content),
            Ok(_) => Error::Changed(self.uri.clone()),
            Err(error) => error,
        };
        let member = (part.location != Location::Object).then(|| self.member(part));
        Err(Failure::of(Item { member, ..self.item(part)? })(error))
    }
}

/// The room for each part of these samples.
pub(super) fn rooms_for(samples: &[Sample], allocate: Allocate) -> Vec<Option<Box<dyn Room>>> {
    allocate(&Vec::from_iter(samples.iter().flat_map(|sample| &sample.parts).map(|part| part.size)))
}

/// The key in `[NAMESPACE/]BUCKET/KEY`.
fn key_in(path: &str) -> &str {
    path.splitn(if path.starts_with(['@', '#']) { 3 } else { 2 }, '/').last().unwrap_or(path)
}

impl Client {
    /// Reads the samples with these numbers.
    pub fn read_samples(
        &self,
        index: &Index,
        numbers: &[u64],
        allocate: Allocate,
    ) -> Result<Vec<Loaded>, Failure> {
        let samples = numbers.iter().map(|number| index.sample(*number).map_err(Failure::of_index));
        let samples = samples.collect::<Result<Vec<_>, _>>()?;
        let rooms = rooms_for(&samples, allocate);
        self.load_samples(samples, rooms)?.into_iter().collect()
    }

    /// Each sample has its own result, so that a prefetch can deliver the samples before a failed one.
    pub(super) fn load_samples(
        &self,
        samples: Vec<Sample>,
        rooms: Vec<Option<Box<dyn Room>>>,
    ) -> Result<Vec<Result<Loaded, Failure>>, Failure> {
        let items = samples.iter().flat_map(|sample| sample.parts.iter().map(|part| sample.item(part)));
        let mut reads = self.read_many_into(&items.collect::<Result<Vec<_>, _>>()?, rooms).into_iter();
        let load = |sample: Sample| {
            // The sample takes all its reads, even if the first has failed.
            let own = Vec::from_iter(
                sample.parts.iter().zip(&mut reads).map(|(part, read)| sample.checked(part, read)),
            );
            Ok((sample, own.into_iter().collect::<Result<_, _>>()?))
        };
        Ok(samples.into_iter().map(load).collect())
    }
}
