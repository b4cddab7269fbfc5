//! Lists the files of an archive, including those that cannot be read.

use std::borrow::Cow;

use futures_channel::oneshot;
use weir_ais::direct::{Address, Member, MemberPage, PAGE_MEMBERS_MAX};
use weir_archive::{Entry, Format};
use weir_store::StoreError;
use weir_types::{TarPadding, limits};

use super::{Archive, MemberError, Slot};

/// Names to handle before the shard's other tasks get a turn. Longer lists are sorted on a thread.
pub(super) const STEP: usize = 4096;
/// A page of members ends after this many bytes, so that it fits into the memory of a batch's small item.
const PAGE_BYTES: usize = limits::BATCH_SMALL_BYTES_MAX as usize - 2 * limits::MEMBER_NAME_BYTES_MAX;
/// The most bytes of a member in a page, without its name.
const ROW_BYTES: usize = 23;

/// A file with its size in bytes.
type File = (Vec<u8>, u64);

impl Archive {
    /// The encoded [`MemberPage`] that begins at member number `first`. The first page fails if members were lost.
    pub(crate) async fn page(mut self, first: u64) -> Result<Vec<u8>, MemberError> {
        let check = async |this: &Self| match first {
            0 => Box::pin(this.expect_intact()).await,
            _ => this.all().await.map(|_| TarPadding::Default),
        };
        let mut ended = check(&self).await;
        if self.fail_over(ended.as_ref().err()).await {
            ended = check(&self).await;
        }
        let has_doubtful_end = ended? == TarPadding::Doubtful;
        let (index, format) = (self.members.index(), self.members.format());
        let first = usize::try_from(first).unwrap_or(usize::MAX);
        let (mut end, mut bytes) = (first, 0);
        while end - first < PAGE_MEMBERS_MAX
            && bytes < PAGE_BYTES
            && let Some(entry) = index.get(end)
        {
            (end, bytes) = (end + 1, bytes + ROW_BYTES + entry.name.len());
        }
        let row = |number: usize| {
            let entry = index.get(number).filter(Entry::is_listed)?;
            let name = String::from_utf8_lossy(entry.name);
            Some(match format {
                _ if !entry.is_file() => (name, Address::Unreadable, entry),
                Format::Tar | Format::TfRecord | Format::MsgPack => {
                    (name, Address::Offset(entry.data), entry)
                }
                // Only its number identifies a record.
                _ if format.records().is_some() => (Cow::from(number.to_string()), Address::Name, entry),
                _ => (name, index.current(number).map_or(Address::Unreadable, |_| Address::Name), entry),
            })
        };
        let rows: Vec<_> = (first..end).filter_map(row).collect();
        let members = rows.iter().map(|&(ref name, address, Entry { size, crc32c, .. })| Member {
            name,
            address,
            size,
            crc32c,
        });
        let next = (end < index.len()).then_some(end as u64);
        Ok(MemberPage { members: members.collect(), next, has_doubtful_end }.write())
    }

    /// The files in the order of their names, from number `first` on and at most `most` of them, as
    /// [`encode`] writes them. Each name appears once.
    pub(crate) async fn files(&self, first: u64, most: Option<u64>) -> Result<Vec<u8>, MemberError> {
        self.all().await?;
        let (mut files, mut at) = (Vec::<File>::new(), 0);
        while at < self.members.index().len() {
            {
                let index = self.members.index();
                let entries = (at..at + STEP).filter_map(|number| index.current(number));
                let of_files = entries.filter(Entry::is_listed);
                files.extend(of_files.map(|entry| (entry.name.to_vec(), entry.size)));
            }
            at += STEP;
            self.shard.handle.yield_now().await;
        }
        let cut = move |mut files: Vec<File>| {
            files.sort();
            let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
            encode(files.iter().skip(number(first)).take(most.map_or(usize::MAX, number)))
        };
        if files.len() <= STEP {
            return Ok(cut(files));
        }
        let (tell, sorted) = oneshot::channel();
        // The receiver is gone if the client has disconnected.
        Slot::short().await?.run("sort", move || drop(tell.send(cut(files))))?;
        Ok(sorted.await.map_err(|_| StoreError::GivenUp("a list of members was not sorted"))?)
    }
}

/// Writes for each file: its size, the length of its name, and the name.
fn encode<'f>(files: impl Iterator<Item = &'f File>) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, size) in files {
        out.extend_from_slice(&size.to_le_bytes());
        out.extend_from_slice(&(name.len() as u32).to_le_bytes());
        out.extend_from_slice(name);
    }
    out
}

/// Reads the result of [`encode`]. Ends at the first file that is incomplete.
pub(crate) fn decode(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], u64)> {
    std::iter::from_fn(move || {
        let (size, rest) = bytes.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (name, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        bytes = rest;
        Some((name, u64::from_le_bytes(*size)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_round_trip() {
        let files: Vec<File> = vec![(b"a".to_vec(), 0), (b"".to_vec(), u64::MAX), (b"d/b".to_vec(), 7)];
        let bytes = encode(files.iter());
        let decoded =
            |bytes: &[u8]| decode(bytes).map(|(name, size)| (name.to_vec(), size)).collect::<Vec<_>>();
        assert_eq!(decoded(&bytes), files);
        assert_eq!(decoded(&bytes[..bytes.len() - 1]), files[..2]);
    }
}
