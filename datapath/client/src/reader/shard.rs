//! Lists the members of a shard, and groups them into samples by the convention of WebDataset.

use std::collections::HashMap;

use weir_ais::direct::{self, Address, Member, MemberPage};

use super::batch::finish;
use super::{Buffer, Item, Location, Part};
use crate::{Client, Error, Result, Tries};

/// The extensions of tars in which reading one member means decompressing all before it.
const COMPRESSED: [&str; 10] =
    [".tar.gz", ".tgz", ".tar.lz4", ".tar.zst", ".tar.zstd", ".tzst", ".tar.bz2", ".tbz2", ".tar.xz", ".txz"];

/// The samples of one shard.
#[derive(Default)]
pub(super) struct Grouped {
    /// With their stems, in the order of their first members.
    pub(super) samples: Vec<(String, Vec<Part>)>,
    /// The place of each stem in `samples`. The members of a sample need not be neighbours in the shard.
    places: HashMap<String, usize>,
    /// The members that are left out, although they may be data.
    pub(super) skipped: Vec<String>,
    /// Whether the zeros at the shard's end may have replaced members.
    pub(super) has_doubtful_end: bool,
}

impl Grouped {
    fn add(&mut self, Member { name, address, size, crc32c }: Member<'_>) -> Result<()> {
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
        let stem = &path[..path.len() - extension.len() - 1];
        let place = *self.places.entry(stem.into()).or_insert_with(|| {
            self.samples.push((stem.into(), Vec::new()));
            self.samples.len() - 1
        });
        let parts = &mut self.samples[place].1;
        if let Some(earlier) =
            parts.iter().position(|part| part.extension.to_lowercase() == extension.to_lowercase())
        {
            parts.remove(earlier);
            self.skipped.push(format!("{path}, which a later member of that name replaces"));
        }
        parts.push(Part { extension: extension.into(), size, location });
        Ok(())
    }
}

impl Client {
    /// The samples of a shard, which is pinned to a version. Its owner checks that it has lost no members.
    pub(super) fn samples_in(&self, shard: &Item) -> Result<Grouped> {
        if has_extension(&shard.object.name, &COMPRESSED) {
            return Err(compressed());
        }
        let (mut grouped, mut next) = (Grouped::default(), Some(0));
        while let Some(start) = next {
            let content = self.member_page(&Item { range: Some(start..u64::MAX), ..shard.clone() })?;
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
            grouped.has_doubtful_end |= page.has_doubtful_end;
            next = page.next;
        }
        Ok(grouped)
    }

    fn member_page(&self, page: &Item) -> Result<Buffer> {
        let (owner, mut tries) = (self.owners(&page.object.bucket)?.of(&page.object.name), Tries::default());
        loop {
            let mut response = self
                .post_items(direct::MEMBERS_PATH, owner.as_ref(), [page], &mut tries)
                .map_err(explain_refusal)?;
            match self
                .receive_frame(&mut response, 0, &mut None)
                .and_then(|(frame, content)| page.outcome(&frame, content))
            {
                Ok(content) => return finish(response).map(|()| content),
                Err(error) => self.pause(&mut tries, error)?,
            }
        }
    }
}

/// An ordinary listing of members is no substitute for a page: it does not show lost or replaced ones.
fn explain_refusal(error: Error) -> Error {
    match error.status() {
        Some(400 | 404 | 405 | 501) => {
            Error::Config(format!("a dataset of shards needs access to {}: {error}", direct::MEMBERS_PATH))
        }
        _ => error,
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
