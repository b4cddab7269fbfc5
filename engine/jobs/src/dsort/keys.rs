//! Reads sort keys from the content of samples: from members with a certain extension, or from fields of records.

use weir_archive::{ArchiveError, Content, Format, PieceOf, Records, records};
use weir_cluster::SortKey;
use weir_dsort::{Member, Position, Sample, SortError};
use weir_types::ByteRange;
use weir_types::limits::SORT_KEY_BYTES_MAX;
use weir_work::ReadWhat;

use super::{Stop, Work, on_worker};

/// Keys to read at a time.
const KEYS: usize = 256;
/// Bytes of records to read at a time. A longer record is read alone.
const RECORDS_BYTES: u64 = 8 << 20;

impl Work<'_> {
    /// The keys of a shard's samples. Empty if the sort key does not come from the samples' content.
    pub(super) async fn contents(&self, source: &PieceOf, samples: &[Sample]) -> Result<Vec<Vec<u8>>, Stop> {
        let SortKey::Content { extension, .. } = &self.order.algorithm.key else { return Ok(Vec::new()) };
        if let Some(form) = records_of(source) {
            return self.fields(source, form, samples, extension).await;
        }
        let mut contents = Vec::with_capacity(samples.len());
        for samples in samples.chunks(KEYS) {
            let members = samples.iter().map(|sample| {
                let member = sample.with_extension(extension).ok_or_else(|| missing(sample, extension))?;
                expect_short(&member.name, member.size).map(|()| member)
            });
            contents.extend(self.members(source, members.collect::<Result<_, Stop>>()?).await?);
        }
        Ok(contents)
    }

    /// The keys of samples that are records. Each record is read whole to find its field.
    async fn fields(
        &self,
        source: &PieceOf,
        form: Records,
        samples: &[Sample],
        extension: &str,
    ) -> Result<Vec<Vec<u8>>, Stop> {
        let (mut contents, mut left) = (Vec::with_capacity(samples.len()), samples);
        while let Some(first) = left.first() {
            let mut bytes = first.bytes();
            let more = left.iter().take(KEYS).skip(1).take_while(|sample| {
                bytes += sample.bytes();
                bytes <= RECORDS_BYTES
            });
            let (together, later) = left.split_at(1 + more.count());
            left = later;
            let read =
                self.members(source, together.iter().flat_map(|sample| &sample.members).collect()).await?;
            let name = extension.trim_start_matches('.').to_owned();
            let found =
                on_worker(move || read.iter().map(|record| field(form, record, &name)).collect::<Vec<_>>());
            for (sample, found) in together.iter().zip(found.await?) {
                let found = found.map_err(|error| Stop::Failed(format!("{}: {error}", sample.name())))?;
                let key = found.ok_or_else(|| missing(sample, extension))?;
                expect_short(sample.name(), key.len() as u64)?;
                contents.push(key);
            }
        }
        Ok(contents)
    }

    /// The contents of members of a shard.
    async fn members(&self, source: &PieceOf, members: Vec<&Member>) -> Result<Vec<Vec<u8>>, Stop> {
        let pieces: Vec<_> = members.into_iter().map(|member| content_of(source, member)).collect();
        let of_shard = pieces.iter().filter_map(Content::source).cloned().collect();
        let mut read = self.read(of_shard, ReadWhat::Content).await?.into_iter();
        let content = |piece| match piece {
            Content::Bytes(bytes) => bytes,
            _ => read.next().flatten().unwrap_or_default(),
        };
        Ok(pieces.into_iter().map(content).collect())
    }
}

/// The form of the records in an object. `None` if it is an archive.
pub(super) fn records_of(source: &PieceOf) -> Option<Records> {
    Format::of_shard(source.object.as_str()).and_then(Format::records)
}

/// The content of a member of a shard.
pub(super) fn content_of(shard: &PieceOf, member: &Member) -> Content {
    // A byte range cannot be empty, so an empty member is not read.
    if member.size == 0 {
        return Content::Bytes(Vec::new());
    }
    let (name, start, crc32c) = match member.position {
        Position::ByName => (Some(member.name.clone()), 0, None),
        Position::At(start) => (None, start, None),
        Position::Checked(start, sum) => (None, start, Some(u32::from_le_bytes(sum))),
    };
    let range = Some(ByteRange { start, len: member.size });
    Content::Of(PieceOf { member: name, range, crc32c, ..shard.clone() })
}

/// The content of a field. `None` if the record has no such field.
fn field(form: Records, record: &[u8], name: &str) -> Result<Option<Vec<u8>>, ArchiveError> {
    let fields = records::fields(form, record)?;
    fields.iter().find(|field| field.name == name).map(|field| field.text()).transpose()
}

fn missing(sample: &Sample, extension: &str) -> Stop {
    let (sample, extension) = (sample.name().into(), extension.into());
    Stop::Failed(SortError::MissingKey { sample, extension }.to_string())
}

fn expect_short(name: &str, size: u64) -> Result<(), Stop> {
    match size <= SORT_KEY_BYTES_MAX {
        true => Ok(()),
        false => Err(Stop::Failed(format!("{name}: expected a key of at most {SORT_KEY_BYTES_MAX} bytes"))),
    }
}
