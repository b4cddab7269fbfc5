//! The metadata that an archive keeps when it grows: that of its user, its tags, and the jobs that have added to it.

use weir_archive::MADE_BY;
use weir_origin::OriginError;
use weir_s3::tags::Tags;
use weir_shard::object::latest;
use weir_shard::object::place::Place;
use weir_shard::{Failure, Shard};
use weir_types::{Class, CustomMeta, Error, RESERVED_META_PREFIX, reserved};

/// Replaces [`MADE_BY`] in a remote archive, because an origin gets only the metadata that clients see. Azure allows
/// neither dots nor hyphens in a key.
const APPENDED_BY: &str = "weir_appended_by";
/// Jobs that an archive remembers. A job that restarts after this many others have added to its archive adds its
/// members again.
const JOBS_MAX: usize = 16;

/// The metadata of an old archive that the new one gets.
pub(super) fn metadata(old: &CustomMeta) -> CustomMeta {
    let mut kept = old.clone();
    let is_dropped =
        |key: &&str| key.starts_with(RESERVED_META_PREFIX) && ![reserved::TAGS, MADE_BY].contains(key);
    old.iter().map(|(key, _)| key).filter(is_dropped).for_each(|key| kept.remove(key));
    kept
}

/// Records a job before the earlier ones. With `for_origin`, the record reaches the archive's origin.
pub(super) fn add_job(custom: &mut CustomMeta, job: &str, for_origin: bool) {
    let key = if for_origin { APPENDED_BY } else { MADE_BY };
    let earlier = custom.get(key).unwrap_or_default().to_owned();
    let mut jobs: Vec<&str> =
        [job].into_iter().chain(earlier.split_ascii_whitespace()).take(JOBS_MAX).collect();
    // Other metadata may leave room for fewer jobs.
    while !jobs.is_empty() && custom.set(key, jobs.join(" ")).is_err() {
        jobs.pop();
    }
}

pub(super) fn has_job(custom: &CustomMeta, job: &str) -> bool {
    let lists = [MADE_BY, APPENDED_BY].into_iter().filter_map(|key| custom.get(key));
    lists.flat_map(str::split_ascii_whitespace).any(|other| other == job)
}

/// The tags of a remote object, form-encoded. A cached copy has none, and a write at the origin drops them. Empty if
/// the object is missing, or if this cluster may not read tags.
pub(crate) async fn tags_at_origin(shard: &Shard, place: &Place) -> Result<String, Failure> {
    let pairs = match Box::pin(latest::tags(shard, place)).await {
        Err(Failure::Origin(OriginError::Denied { .. } | OriginError::NotFound { .. })) => Vec::new(),
        pairs => pairs?,
    };
    let invalid = |_| Error::new(Class::Blocked, "the object has tags at its origin that S3 does not allow");
    Ok(Tags::new(pairs, usize::MAX).map_err(invalid)?.to_text())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_jobs_and_the_tags_are_kept() {
        let mut custom = CustomMeta::default();
        for key in ["owner", reserved::TAGS, reserved::CHECKSUM] {
            custom.set(key, "value").unwrap();
        }
        for job in 0..=JOBS_MAX {
            custom = metadata(&custom);
            add_job(&mut custom, &format!("job{job}"), false);
        }
        assert_eq!(custom.iter().map(|(key, _)| key).collect::<Vec<_>>(), ["owner", reserved::TAGS, MADE_BY]);
        assert!(!has_job(&custom, "job0") && !has_job(&custom, "job"));
        assert!((1..=JOBS_MAX).all(|job| has_job(&custom, &format!("job{job}"))));
    }
}
