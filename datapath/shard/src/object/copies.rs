//! Copies objects: for clients one by one, and for jobs. The bytes go directly between the shards of the two
//! owners, and never through the control core.

use std::rc::Rc;

use weir_ais::mount;
use weir_auth::Grant;
use weir_cache::resolve::Resolved;
use weir_origin::{ChangeConditions, OriginError};
use weir_store::{Attrs, Condition, Record, StoreError, Terms};
use weir_types::{Access, Checksum, ChecksumKind, ObjectName, reserved};
use weir_work::{CopyCall, CopyWay};

use crate::fail::Failure;
use crate::http::answer::Answer;
use crate::http::fields::NEED_HEADER;
use crate::object::copy_attrs::attrs_of_copy;
pub use crate::object::copy_attrs::{former_etags, note_same_bytes};
use crate::object::place::{Place, PlaceError, There};
use crate::object::source::Source;
use crate::object::{cold, latest, lookup, opened, origin_copy, put, remote_write};
use crate::peers::{have_copied, pin};
use crate::shard::Shard;
use crate::task::Task;

/// The value of the `weir-copy` header field that skips the copy if any object has the new name.
const IF_ABSENT: &str = "absent";
/// The value of that field that never skips the copy.
pub const ALWAYS: &str = "always";
/// The same for the copy of a rename: see [`Place::for_rename`]. A size and checksums may follow, which skip it.
pub const RENAME: &str = "rename";

/// Copies an object of this node. The result is its size in bytes, or `None` if there is no such object.
pub fn task(call: CopyCall) -> Task<Option<u64>> {
    Task::new(async move |shard, _| Ok(copy(shard, &call).await?))
}

async fn copy(shard: &Rc<Shard>, call: &CopyCall) -> Result<Option<u64>, Failure> {
    let CopyCall { from, name, to, as_name, if_absent, way } = call;
    let needed = Access::GET | Access::PUT;
    let grant = Grant::of_job("job", [(from.clone(), needed), (to.clone(), needed)]);
    let forbidden = |_| Failure::Place(PlaceError::Masked);
    let place = shard.place(from, name, grant.require(Access::GET, from).map_err(forbidden)?).await?;
    let destination = async || {
        Ok::<_, Failure>(shard.place(to, as_name, grant.require(Access::PUT, to).map_err(forbidden)?).await)
    };
    if *way != CopyWay::Bytes && origin_copy::offer(shard, &place, to, as_name).await.is_some() {
        let copied = async {
            let size = if *way == CopyWay::Listed { 0 } else { latest::record(shard, &place).await?.size };
            Ok::<_, Failure>(match destination().await? {
                Err(PlaceError::Elsewhere(there)) => Some(
                    have_copied(shard, &grant, &there, (from, name), (to, as_name), &[])
                        .await
                        .map(|()| size)?,
                ),
                to => origin_copy::copy(shard, &place, &to?).await?.map(|_| size),
            })
        };
        match Box::pin(copied).await {
            // The other way tells whether the object is gone.
            Ok(None) => {}
            Err(failure) if failure.is_not_found() => {}
            done => return done,
        }
    }
    let source = match Source::here(shard, &place, to).await {
        Err(failure) if failure.is_not_found() => return Ok(None),
        opened => opened?,
    };
    let size = source.record().size;
    match destination().await? {
        Ok(to) => {
            let need = need(source.record(), *if_absent);
            if !is_needless(shard, &to, &need).await {
                let here = place.as_there().ok_or(StoreError::NotOwner)?;
                keep(shard, source, (&here, name), &to, *if_absent).await?;
            }
        }
        Err(PlaceError::Elsewhere(there)) => {
            let fields = [(NEED_HEADER, need(source.record(), *if_absent)), pin(source.record())];
            // Close the source. The owner of the new name makes the copy, and requests the object from this node.
            drop(source);
            match have_copied(shard, &grant, &there, (from, name), (to, as_name), &fields).await {
                Err(failure) if failure.is_not_found() => {
                    return match opened::head(shard, &place).await {
                        Err(error) if error.is_not_found() => Ok(None),
                        _ => Err(Failure::Overloaded("the copy's owner does not find the object yet")),
                    };
                }
                copied => copied?,
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(Some(size))
}

/// Stores a copy of an object, with its metadata, at a place. Only the rename of a bucket sets `if_absent`.
/// Returns the record of the copy, if it was stored.
pub async fn keep(
    shard: &Rc<Shard>,
    source: Source<'_>,
    from: (&There, &ObjectName),
    to: &Place,
    if_absent: bool,
) -> Result<Option<std::sync::Arc<Record>>, Failure> {
    // Lifecycle rules and syncs take the time for the age of the content, which a rename does not change.
    let modified_ns = if_absent.then_some(source.record().modified_ns);
    let mut attrs = Attrs { modified_ns, ..attrs_of_copy(source.record(), to) };
    if to.bucket.origin_kind().is_some_and(|kind| kind.speaks_s3()) {
        add_tags(shard, source.record(), from, &mut attrs).await?;
    }
    store(shard, source, to, attrs, if_absent).await
}

/// Like [`keep`], for a file of a mount. The copy has a new time, and the tags that the object `name` has at its origin.
pub async fn renamed(
    shard: &Rc<Shard>,
    source: Source<'_>,
    from: &There,
    name: &ObjectName,
    to: &Place,
    if_absent: bool,
) -> Result<Option<std::sync::Arc<Record>>, Failure> {
    let mut attrs = attrs_of_copy(source.record(), to);
    // An origin may give the copy another ETag.
    if to.bucket.is_remote() {
        note_same_bytes(source.record(), &mut attrs.custom);
    }
    add_tags(shard, source.record(), (from, name), &mut attrs).await?;
    store(shard, source, to, attrs, if_absent).await
}

/// The cache knows only how many tags an object has at its origin.
async fn add_tags(
    shard: &Shard,
    source: &Record,
    (from, name): (&There, &ObjectName),
    attrs: &mut Attrs,
) -> Result<(), Failure> {
    if weir_origin::OriginFields::stored(&source.custom).has_tags() {
        let tags = Box::pin(cold::tags_there(shard, from, name, None)).await?;
        let text = weir_types::tags_text(tags.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        attrs.custom.set(reserved::TAGS, text).map_err(StoreError::from)?;
    }
    Ok(())
}

/// The ETag and the size of the version that a successful answer says was copied.
pub fn source_in(answer: &Answer) -> Option<(String, u64)> {
    let field = |name| answer.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value);
    Some((field(mount::SOURCE_ETAG_HEADER)?.clone(), field(mount::SIZE_HEADER)?.parse().ok()?))
}

/// Deletes the source of a rename, if it is still the version that was copied.
pub async fn delete_source(shard: &Rc<Shard>, place: &Place, etag: &str, size: u64) -> Result<(), Failure> {
    let deleted = if place.bucket.is_remote() {
        Box::pin(delete_remote_source(shard, place, etag)).await
    } else {
        let if_match = Some(Condition::Etags(vec![etag.to_owned()]));
        let terms = Terms { if_match, if_size: Some(size), ..Terms::default() };
        let (bucket, name, durability) = (place.bucket.clone(), place.name.clone(), place.durability());
        let change = weir_store::Change::Delete { bucket, name, terms, durability };
        place.change(shard, change).await.map(drop).map_err(Failure::from)
    };
    deleted
        .or_else(|failure| if failure.is_not_found() || failure.is_unmet() { Ok(()) } else { Err(failure) })
}

async fn delete_remote_source(shard: &Rc<Shard>, place: &Place, etag: &str) -> Result<(), Failure> {
    // Under write-back, the condition of any other client would make the deletion wait for the origin.
    place.note_mount();
    let conditions = ChangeConditions { if_match: Some(format!("\"{etag}\"")), if_none_match: None };
    match remote_write::delete(shard, place, conditions).await {
        Err(Failure::Origin(OriginError::Denied { status: 501, .. })) => {
            remote_write::delete(shard, place, ChangeConditions::default()).await.map(drop)
        }
        deleted => deleted.map(drop),
    }
}

async fn store(
    shard: &Rc<Shard>,
    source: Source<'_>,
    to: &Place,
    attrs: Attrs,
    if_absent: bool,
) -> Result<Option<std::sync::Arc<Record>>, Failure> {
    crate::object::moves::own(shard, to).await?;
    put::room(to, Some(source.size())).await?;
    let all = source.all();
    if to.bucket.is_remote() {
        let prepared = source.copy_in(all, to, &remote_write::kinds(to, None)).await?;
        return Box::pin(remote_write::store(shard, to, prepared, attrs, if_absent)).await;
    }
    let prepared = source.copy_in(all, to, &put::kinds(to, None)).await?;
    let terms = Terms { if_none_match: if_absent.then_some(Condition::Any), ..Terms::default() };
    match put::commit(shard, to, prepared, attrs, terms, None).await {
        // Another request has written the object meanwhile.
        Err(Failure::Store(StoreError::Precondition { .. })) if if_absent => Ok(None),
        committed => committed.map(|committed| Some(committed.record)),
    }
}

/// The value of the `weir-copy` field, which says when the copy can be skipped. With `if_absent`, any existing object
/// suffices. Otherwise the existing object must have the size and one of the checksums of `record`.
pub(super) fn need(record: &Record, if_absent: bool) -> String {
    if if_absent {
        return IF_ABSENT.to_owned();
    }
    let sums = record.checksums.iter().map(|sum| format!(" {}:{}", sum.kind.as_str(), sum.hex()));
    format!("{}{}", record.size, sums.collect::<String>())
}

/// Whether any existing object must be kept.
pub fn is_if_absent(need: &str) -> bool {
    need == IF_ABSENT
}

/// Whether the object at `to` makes the copy unnecessary. `false` if its metadata cannot be read.
pub async fn is_needless(shard: &Shard, to: &Place, need: &str) -> bool {
    let need = need.strip_prefix(RENAME).unwrap_or(need);
    if matches!(need, "" | ALWAYS) {
        return false;
    }
    let (record, is_cached) = match lookup::state(shard, to).await {
        Ok(Resolved::Pending((opened, _), _)) => (opened.object.record().clone(), false),
        Ok(Resolved::Whole((opened, _)) | Resolved::Partial((opened, _))) => {
            (opened.object.record().clone(), to.bucket.is_remote())
        }
        _ => return false,
    };
    let suffices = is_if_absent(need) || has_content(&record, need);
    if !suffices || !is_cached {
        return suffices;
    }
    // A cached copy does not prove that the origin still has this object.
    Box::pin(lookup::head_origin(shard, to)).await.is_ok_and(|now| cold::is_same(&record, &now))
}

fn has_content(record: &Record, need: &str) -> bool {
    let mut words = need.split_ascii_whitespace();
    if words.next().and_then(|size| size.parse().ok()) != Some(record.size) {
        return false;
    }
    words.any(|word| {
        let sum = word.split_once(':').and_then(|(kind, hex)| {
            let kind = ChecksumKind::parse(kind)?;
            Checksum::from_hex(kind, hex)
        });
        sum.is_some_and(|sum| record.checksums.contains(&sum))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_of_equal_content_are_recognised() {
        let sum = |kind, text: &[u8]| weir_types::checksum::of(kind, text);
        let record = |text: &[u8], kinds: &[ChecksumKind]| Record {
            size: text.len() as u64,
            checksums: kinds.iter().map(|kind| sum(*kind, text)).collect(),
            ..Record::default()
        };
        let (xx, md5) = (ChecksumKind::XxHash2, ChecksumKind::Md5);
        let check = |there: &Record, here: &Record, same: bool| {
            let need = need(here, false);
            assert_eq!(has_content(there, &need), same, "{need}");
        };
        check(&record(b"abc", &[xx]), &record(b"abc", &[xx]), true);
        check(&record(b"abc", &[md5]), &record(b"abc", &[xx, md5]), true);
        check(&record(b"abc", &[md5]), &record(b"abc", &[xx]), false);
        check(&record(b"abc", &[xx]), &record(b"abd", &[xx]), false);
        check(&record(b"abc", &[xx]), &record(b"abcd", &[xx]), false);
        check(&record(b"", &[]), &record(b"", &[]), false);
        assert!(is_if_absent(&need(&record(b"", &[]), true)));
        for bad in ["", "x", "3 :", "3 md5:", "3 md5:zz", "-3"] {
            assert!(!has_content(&record(b"abc", &[md5]), bad), "{bad}");
        }
    }
}
