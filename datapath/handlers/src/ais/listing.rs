//! Adds the members of archives to a page of a listing (AIS: flags `arch-dir` and `in-arch-only`).
//!
//! The control core lists the objects. The owner of each archive then lists its members, as many as fit on the page.

use std::rc::Rc;
use std::sync::Arc;

use weir_ais::{
    AisError, AisOp, BatchItem, BatchRequest, BucketGet, CONTENT_JSON, CONTENT_MSGPACK, EntryFlags,
    ItemRange, LsoEntry, LsoFlags, LsoMsg, LsoRes, accepts_msgpack, member_token,
};
use weir_archive::Format;
use weir_auth::Grant;
use weir_shard::http::answer::Answer;
use weir_types::{Bucket, ObjectName};

use super::Ais;
use super::batch::{Mode, Sources, Unread, Why};
use crate::archive::decode_files;

/// Objects whose members are asked for at a time.
const WINDOW: usize = 32;

/// A listing with the members of archives.
pub(super) struct WithMembers {
    bucket: Bucket,
    msg: LsoMsg,
}

impl WithMembers {
    /// Parses a request for a listing with members. `None` for any other request, or an invalid one: the control core
    /// reports that error.
    pub(super) fn read(op: &AisOp, body: &[u8]) -> Option<Self> {
        let AisOp::BucketGet(query) = op else { return None };
        let bucket = query.bucket()?;
        match BucketGet::read(body, bucket.name.as_str()) {
            Ok(BucketGet::ListObjects(msg)) if msg.flags.has(LsoFlags::ARCH_DIR) => {
                Some(Self { bucket, msg })
            }
            _ => None,
        }
    }
}

impl Ais<'_, '_> {
    /// Adds members to the page that the control core has answered.
    pub(super) async fn add_members(&self, wanted: WithMembers, page: Answer) -> Result<Answer, AisError> {
        let unreadable = || AisError::Internal("a page of a listing is not readable".into());
        let objects = LsoRes::read(&page.body).ok_or_else(unreadable)?;
        let page = self.page_with_members(&wanted, &self.grant, objects).await?;
        let accept = self.request.head.header("accept").unwrap_or_default();
        Ok(match accepts_msgpack(accept) {
            true => Answer::new(200).body(CONTENT_MSGPACK, page.msgpack()),
            false => Answer::new(200).body(CONTENT_JSON, weir_ais::json(&page)),
        })
    }

    async fn page_with_members(
        &self,
        wanted: &WithMembers,
        grant: &Grant,
        mut page: LsoRes,
    ) -> Result<LsoRes, AisError> {
        let (bucket, msg) = (Arc::new(wanted.bucket.clone()), &wanted.msg);
        let limit = msg.page_entries(&bucket);
        let objects = std::mem::take(&mut page.entries);
        let mut before = msg.token.clone();
        let mut within = msg.within.clone();
        for window in objects.chunks(WINDOW) {
            if page.entries.len() >= limit {
                page.continuation_token = before;
                return Ok(page);
            }
            let room = limit - page.entries.len();
            let mut items = Vec::new();
            for object in window.iter().filter(|object| is_archive(object)) {
                let Ok(name) = ObjectName::new(object.name.as_str()) else { continue };
                let start = within.as_ref().filter(|(archive, _)| *archive == object.name);
                let start = start.map_or(0, |(_, members)| *members as u64);
                // Ask for one more member than the page has room for. It shows whether the archive continues
                // on the next page.
                let range = Some(ItemRange { start, len: Some(room as u64 + 1) });
                items.push(BatchItem { range, ..BatchItem::whole(bucket.clone(), name) });
            }
            let all = (0..items.len()).collect();
            let request = Rc::new(BatchRequest { items, ..BatchRequest::default() });
            let mut members =
                Sources::plan(self.request.shard, grant, request.clone(), all, Mode::Members).await;
            let mut numbers = request.items.iter().enumerate().peekable();
            for object in window {
                if page.entries.len() >= limit {
                    page.continuation_token = before;
                    return Ok(page);
                }
                let next = numbers.next_if(|(_, item)| item.object.as_str() == object.name);
                let files = match next {
                    Some((number, _)) => files_of(object, members.collect(number, u64::MAX).await)?,
                    None => None,
                };
                let begun = within.take().filter(|(archive, _)| *archive == object.name).map(|(_, n)| n);
                if begun.is_none() && !msg.flags.has(LsoFlags::IN_ARCH_ONLY) {
                    let archive = if files.is_some() { EntryFlags::ARCHIVE } else { EntryFlags::default() };
                    page.entries.push(LsoEntry { flags: object.flags | archive, ..object.clone() });
                }
                let files = files.unwrap_or_default();
                for (sent, (name, size)) in (begun.unwrap_or(0)..).zip(decode_files(&files)) {
                    if page.entries.len() >= limit {
                        page.continuation_token = member_token(&before, &object.name, sent);
                        return Ok(page);
                    }
                    page.entries.push(LsoEntry {
                        name: format!(
                            "{}/{}",
                            object.name,
                            String::from_utf8_lossy(name).trim_start_matches('/')
                        ),
                        size: if msg.shown().size { size } else { 0 },
                        flags: object.flags | EntryFlags::IN_ARCHIVE,
                        ..LsoEntry::default()
                    });
                }
                before.clone_from(&object.name);
            }
        }
        Ok(page)
    }
}

/// The encoded files of an archive. `None` if it is damaged or gone, or if the caller may not read it: it is
/// then listed like any object. A passing
/// failure ends the listing, because the archive would look as if it had no members.
fn files_of(archive: &LsoEntry, read: Result<Vec<u8>, Unread>) -> Result<Option<Vec<u8>>, AisError> {
    match read {
        Err(Unread { why: Why::Failed | Why::Elsewhere, text, .. }) => {
            let what = format!("the members of {:?} cannot be listed: {text}", archive.name);
            Err(AisError::Unavailable { what, retry_s: 1 })
        }
        read => Ok(read.ok()),
    }
}

fn is_archive(object: &LsoEntry) -> bool {
    object.flags.0 & EntryFlags::DIR.0 == 0 && Format::of_name(&object.name).is_some()
}
