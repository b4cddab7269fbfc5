//! Lists the members of a shard, and groups them into samples by the convention of WebDataset.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_ais::direct::{self, Address, Member, MemberPage};
use weir_ais::{EntryFlags, LsoFlags};
use weir_types::TarPadding;

use super::batch::finish;
use super::tar::{self, BLOCK_BYTES};
use super::{Buffer, Item, Location, Part};
use crate::{Client, Error, Result, Tries};

/// The longest wait for a node that fetches a whole shard before it responds.
const FETCH_TIMEOUT: Duration = Duration::from_secs(600);
/// The extensions of tars in which reading one member means decompressing all before it.
const COMPRESSED: [&str; 10] =
    [".tar.gz", ".tgz", ".tar.lz4", ".tar.zst", ".tar.zstd", ".tzst", ".tar.bz2", ".tbz2", ".tar.xz", ".txz"];

/// The samples of one shard.
#[derive(Default)]
pub(super) struct Grouped {
    /// By their stems. The members of a sample need not be neighbours in the shard.
    pub(super) samples: BTreeMap<String, Vec<Part>>,
    /// The members that are left out, although they may be data.
    pub(super) skipped: Vec<String>,
    /// Whether the zeros at the shard's end may have replaced members.
    pub(super) has_doubtful_end: bool,
    /// The end of the last member that has an offset. A node that tells offsets has checked that the members are adjacent.
    checked: u64,
}

impl Grouped {
    fn add(&mut self, Member { name, address, size, crc32c }: Member<'_>) -> Result<()> {
        if let Address::Offset(offset) = address {
            self.checked = self.checked.max((offset + size).next_multiple_of(BLOCK_BYTES));
        }
        let path = name.trim_start_matches("./").trim_start_matches('/');
        if is_clutter(path) {
            return Ok(());
        }
        let Some((_, extension)) = file_name(path).split_once('.').filter(|(base, _)| !base.is_empty())
        else {
            self.skipped.push(format!("{path}, which is not named KEY.EXTENSION"));
            return Ok(());
        };
        let location = match address {
            Address::Offset(offset) => Location::Range { offset, crc32c },
            Address::Name => Location::Member,
            Address::Unreadable => {
                return Err(Error::Config(format!(
                    "member {path} is a symbolic link or otherwise unreadable; `tar -h` stores files for links"
                )));
            }
        };
        let parts = self.samples.entry(path[..path.len() - extension.len() - 1].into()).or_default();
        if let Some(earlier) = parts.iter().position(|part| part.extension == extension) {
            parts.remove(earlier);
            self.skipped.push(format!("{path}, which a later member of that name replaces"));
        }
        parts.push(Part { extension: extension.into(), size, location });
        Ok(())
    }
}

impl Client {
    /// The samples of a shard of `size` bytes, which is pinned to a version.
    pub(super) fn samples_in(&self, shard: &Item, size: u64) -> Result<Grouped> {
        let mut grouped = self.samples_by_pages(shard)?;
        let is_complete =
            grouped.checked > 0 && TarPadding::of(grouped.checked, size) == Some(TarPadding::Default);
        if has_extension(&shard.object.name, &[".tar"]) && !is_complete {
            let read = |range| self.get_item(&Item { range: Some(range), ..shard.clone() }, None);
            grouped.has_doubtful_end = tar::padding(grouped.checked, size, read)? == TarPadding::Doubtful;
        }
        Ok(grouped)
    }

    fn samples_by_pages(&self, shard: &Item) -> Result<Grouped> {
        if has_extension(&shard.object.name, &COMPRESSED) {
            return Err(compressed());
        }
        let (mut grouped, mut next) = (Grouped::default(), Some(0));
        while let Some(start) = next {
            let Some(content) = self.member_page(&Item { range: Some(start..u64::MAX), ..shard.clone() })?
            else {
                return self.samples_by_listing(shard);
            };
            let page =
                MemberPage::read(&content).ok().filter(|page| page.next.is_none_or(|next| next > start));
            let page = page.ok_or_else(|| Error::Protocol {
                what: shard.to_string(),
                expected: "the next members",
                got: "a malformed page".into(),
            })?;
            if !has_extension(&shard.object.name, &[".zip"])
                && page.members.iter().any(|member| member.address == Address::Name)
            {
                return Err(compressed());
            }
            page.members.into_iter().try_for_each(|member| grouped.add(member))?;
            next = page.next;
        }
        Ok(grouped)
    }

    fn member_page(&self, page: &Item) -> Result<Option<Buffer>> {
        let (owner, mut tries) = (self.owners(&page.object.bucket)?.of(&page.object.name), Tries::default());
        while let Some(mut response) =
            self.post_items(direct::MEMBERS_PATH, owner.as_ref(), [page], &mut tries)?
        {
            match self
                .receive_frame(&mut response, 0)
                .and_then(|(frame, content)| page.outcome(&frame, content))
            {
                Ok(content) => return finish(response).map(|()| Some(content)),
                Err(error) => self.pause(&mut tries, error)?,
            }
        }
        Ok(None)
    }

    /// For a cluster without direct batches. Its listing has the shard first, and then its members without offsets.
    fn samples_by_listing(&self, shard: &Item) -> Result<Grouped> {
        let (mut grouped, mut token, mut is_archive) = (Grouped::default(), String::new(), false);
        // Only a cached shard lists its members. A request for any member fetches the shard.
        if self.owners(&shard.object.bucket)?.bucket().is_remote() {
            drop(
                self.waiting(FETCH_TIMEOUT)
                    .get_item(&Item { member: Some("-".into()), ..shard.clone() }, None),
            );
        }
        let inside = format!("{}/", shard.object.name);
        loop {
            let page = self.listing_page(&shard.object, LsoFlags::ARCH_DIR, &token, 0)?;
            for row in &page.entries {
                is_archive |= row.name == shard.object.name && row.flags.has(EntryFlags::ARCHIVE);
                if let Some(name) =
                    row.name.strip_prefix(&inside).filter(|_| row.flags.has(EntryFlags::IN_ARCHIVE))
                {
                    grouped.add(Member { name, address: Address::Name, size: row.size, crc32c: None })?;
                }
            }
            token = page.continuation_token;
            if token.is_empty() {
                break;
            }
        }
        // The listing tells neither a denial from damage, nor the version of the members. A read does.
        self.get_item(&Item { range: Some(0..0), ..shard.clone() }, None)?;
        if is_archive {
            Ok(grouped)
        } else {
            Err(Error::refused(422, "damaged archive: expected a tar or a zip"))
        }
    }
}

fn compressed() -> Error {
    Error::Config("a compressed tar has no random access; convert the shards to plain .tar, for example with `weir dsort`".into())
}

/// Whether a key names a shard, rather than the metadata that tools write beside shards.
pub(super) fn is_shard(key: &str) -> bool {
    has_extension(key, &[".tar", ".zip"]) || has_extension(key, &COMPRESSED)
}

/// Whether a path is a directory marker, or a file that macOS or Windows adds.
pub(super) fn is_clutter(path: &str) -> bool {
    let name = file_name(path);
    name.starts_with("._") || matches!(name, "" | ".DS_Store" | "Thumbs.db" | "desktop.ini")
}

fn has_extension(key: &str, extensions: &[&str]) -> bool {
    let key = key.to_ascii_lowercase();
    extensions.iter().any(|extension| key.ends_with(extension))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
