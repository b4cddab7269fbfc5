//! Multi-object delete.

use weir_agreement::ControlError;
use weir_s3::conditions::{EtagMatch, WriteConditions};
use weir_s3::documents::{DeleteTarget, parse_delete};
use weir_s3::{S3Code, S3Error, render};
use weir_store::{Condition, Terms};
use weir_types::policy::{Action, Need};
use weir_types::{Access, Bucket, Deleted, NULL_VERSION};
use weir_work::RemoteOrigin;

use super::{Answer, Asked, document};
use crate::core::ControlCore;

/// Deletes up to 1000 objects. Each key has its own outcome, in the order of the request.
pub(super) async fn objects(
    core: &ControlCore,
    (bucket, origin): (&Bucket, &RemoteOrigin),
    caller: &Asked<'_>,
) -> Answer {
    let request = parse_delete(&caller.body)?;
    let permitted = |DeleteTarget { name, version, conditions, .. }: &DeleteTarget| {
        let name = name.clone()?;
        if conditions.names_etag() && !caller.grant.may_know(bucket, name.as_str()) {
            return Err(S3Error::of(caller.grant.denial(Access::HEAD_OBJECT)));
        }
        let need = Need::of(Access::DELETE_OBJECT, Action::DeleteObject).of_version(version.is_some());
        let _permit = caller.grant.require_object(need, bucket, name.as_str()).map_err(S3Error::of)?;
        match version.as_deref() {
            // The shard passes headers and versions on to an origin. It has not found the bucket if they come here.
            _ if !origin.passed.is_empty() => Err(S3Code::SlowDown.into()),
            None => Ok(name),
            Some(_) if bucket.origin_kind().is_some_and(|kind| kind.speaks_s3()) => {
                Err(S3Code::SlowDown.into())
            }
            Some(NULL_VERSION) => Ok(name),
            Some(_) => Err(S3Code::NoSuchVersion.into()),
        }
    };
    let mut asked = Vec::new();
    let ask = |target| permitted(target).map(|name| asked.push((name, terms(&target.conditions))));
    let outcomes: Vec<Result<(), S3Error>> = request.objects.iter().map(ask).collect();
    let mut removed = core.remove_for_client(bucket, asked).await.map_err(S3Error::of)?.into_iter();
    let outcomes = outcomes.into_iter().map(|outcome| {
        outcome.and_then(|()| removed.next().map_or(Ok(()), judged)).map(|()| Deleted::default())
    });
    Ok(document(render::delete_result(request.objects.iter().zip(outcomes), request.quiet)))
}

/// The outcome of one key. A missing object counts as deleted whatever the conditions are, as in
/// DeleteObject.
fn judged(removed: Result<bool, ControlError>) -> Result<(), S3Error> {
    match removed {
        Ok(_) => Ok(()),
        Err(ControlError::Backend(e)) if e.is_not_found() => Ok(()),
        Err(e) => Err(S3Error::of(e)),
    }
}

/// Converts S3's conditions into the store's form.
fn terms(conditions: &WriteConditions) -> Terms {
    const SECOND_NS: u64 = 1_000_000_000;
    let condition = |m: &EtagMatch| match m {
        EtagMatch::Any => Condition::Any,
        EtagMatch::List(tags) => {
            // A weak tag never matches.
            Condition::Etags(tags.iter().filter(|t| !t.weak).map(|t| t.tag.clone()).collect())
        }
    };
    // The client sends whole seconds, so any time within that second matches.
    let second = conditions.if_match_mtime.map(|s| s.saturating_mul(SECOND_NS));
    Terms {
        if_match: conditions.if_match.as_ref().map(condition),
        if_none_match: conditions.if_none_match.as_ref().map(condition),
        if_unmodified_since_ns: second.map(|ns| ns.saturating_add(SECOND_NS - 1)),
        if_modified_since_ns: second.map(|ns| ns.saturating_sub(1)),
        if_size: conditions.if_match_size,
        ..Terms::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_become_terms() {
        let parsed = WriteConditions {
            if_match: Some(EtagMatch::parse("\"a\", W/\"b\"")),
            if_none_match: Some(EtagMatch::Any),
            if_match_mtime: Some(2),
            if_match_size: Some(7),
        };
        let terms = terms(&parsed);
        assert_eq!(terms.if_match, Some(Condition::Etags(vec!["a".into()])));
        assert_eq!(terms.if_none_match, Some(Condition::Any));
        assert_eq!(
            (terms.if_modified_since_ns, terms.if_unmodified_since_ns),
            (Some(1_999_999_999), Some(2_999_999_999))
        );
        assert_eq!(terms.if_size, Some(7));
    }
}
