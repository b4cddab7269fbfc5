//! Reads by GET: single items, and one version of a large object in parallel.

use super::listing::has_version;
use super::parallel::THREADS_MAX;
use super::{Buffer, Item, Room, Version};
use crate::{Client, Download, Error, Method, Request, Result, To, Uri};

/// The smallest part of a parallel read, in bytes. A smaller one would not repay its request and its thread.
const PART_BYTES_MIN: usize = 16 << 20;
/// The largest part, in bytes, so that a slow connection cannot hold up much of the object.
const PART_BYTES_MAX: usize = 128 << 20;
/// A read checks for cancellation after this many bytes.
const STEP_BYTES: usize = 4 << 20;
/// How often the read of an item starts over if it cannot be resumed: a member, or an object that was replaced.
const RESTARTS_MAX: usize = 2;

/// A batch's answer about an item that is large or hot.
pub(super) struct Referral {
    /// The object's current version, which the origin need not confirm again.
    pub(super) version: Version,
    /// The ID of the target to ask. Empty for the owner.
    pub(super) replica: String,
}

impl Client {
    /// Fills all of `out` from `offset` on, with the bytes of one version: the given one, or else the current one.
    pub fn read_into(
        &self,
        object: &Uri,
        version: Option<Version>,
        offset: u64,
        out: &mut [u8],
    ) -> Result<()> {
        let len = out.len();
        let too_short =
            || Error::Config(format!("the object does not have {len} bytes from offset {offset} on"));
        offset.checked_add(len as u64).ok_or_else(too_short)?;
        let version = match version {
            None if len == 0 || len > PART_BYTES_MIN => self.info(object)?.version,
            version => version,
        };
        let part_bytes = len.div_ceil(THREADS_MAX).next_power_of_two().clamp(PART_BYTES_MIN, PART_BYTES_MAX);
        self.in_parallel(out.chunks_mut(part_bytes).enumerate(), |(number, part)| {
            let start = offset + (number * part_bytes) as u64;
            let item =
                Item { range: Some(start..start + part.len() as u64), version, ..object.clone().into() };
            let download =
                self.open_item(&item, None)?.filter(|download| download.left() == part.len() as u64);
            let mut download = download.ok_or_else(too_short)?;
            self.fill_in_steps(part, |room| download.fill(room))
        })
    }

    /// Reads an item by GET.
    pub(super) fn get_item(
        &self,
        item: &Item,
        referral: Option<&Referral>,
        room: &mut Option<Box<dyn Room>>,
    ) -> Result<Buffer> {
        for _ in 0..=RESTARTS_MAX {
            let Some(mut download) = self.open_item(item, referral)? else { return Ok(Buffer::default()) };
            let mut content = Buffer::within(room, download.left())?;
            match self.fill_in_steps(&mut content, |room| download.fill(room)) {
                Err(Error::Changed(_)) => {}
                filled => return filled.map(|()| content),
            }
        }
        Err(Error::Changed(item.to_string()))
    }

    /// Begins to read an item, and checks its version. `None` if its range has no bytes.
    fn open_item<'a>(&'a self, item: &'a Item, referral: Option<&Referral>) -> Result<Option<Download<'a>>> {
        let Uri { bucket, name } = &item.object;
        let mut request = Request::object(Method::Get, bucket, name);
        if let Some(member) = &item.member {
            // The node strips one leading `KEY/`, which would otherwise be the member's own.
            request = request.query("archpath", format!("{name}/{member}"));
        }
        if let Some(Version(version)) = item.version.or(referral.map(|referral| referral.version)) {
            request = request.header(weir_ais::mount::PIN_HEADER, version);
        }
        if let Some(referral) = referral
            && let Some(node) = self.owners(bucket)?.target(&referral.replica)
        {
            request = request.to(To::Near(node, bucket, name.into()));
        }
        // HTTP has no empty range, but the object must still exist and be readable. Positions have 63 bits.
        let range = item.range.as_ref().map(|range| range.start..range.end.min(u64::MAX >> 1));
        let is_empty = range.as_ref().is_some_and(|range| range.is_empty());
        let download = match self.download(request, if is_empty { Some(0..1) } else { range }) {
            Err(error) if error.status() == Some(416) => None,
            download => Some(download?),
        };
        let is_current = match (item.version, &download) {
            (None, _) => true,
            (Some(version), Some(download)) if item.member.is_none() => {
                has_version(download.version(), version)
            }
            // Neither a 416 nor a member's response names the object's version.
            (Some(version), _) => has_version(&self.head_object(bucket, name)?, version),
        };
        if is_current { Ok(download.filter(|_| !is_empty)) } else { Err(Error::Changed(item.to_string())) }
    }

    /// A transfer that never stalls would not notice its cancellation.
    pub(super) fn fill_in_steps(
        &self,
        room: &mut [u8],
        mut fill: impl FnMut(&mut [u8]) -> Result<()>,
    ) -> Result<()> {
        room.chunks_mut(STEP_BYTES).try_for_each(|step| self.check_cancelled().and_then(|()| fill(step)))
    }
}
