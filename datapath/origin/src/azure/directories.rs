//! Shows the directory `out` of a Data Lake account as the empty object `out/`, which S3 clients use as its marker.
//!
//! Azure drops the slash, so each change first makes sure that it does not hit a file named `out`.

use http::Method;
use weir_types::ObjectName;

use super::Azure;
use super::write::Fields;
use crate::backend::Object;
use crate::rest::{About, Outgoing, Reads, Web, text};
use crate::{ChangeConditions, ListEntry, ListQuery, OriginError, RemoteBucket};

/// The metadata with which Put Blob makes a directory.
pub(super) const IS_FOLDER: &str = "x-ms-meta-hdi_isfolder";

/// The directory that a key is the marker of.
pub(super) fn of_marker(name: &str) -> Option<&str> {
    name.strip_suffix('/').filter(|directory| !directory.split('/').any(str::is_empty))
}

/// Whether a key is a marker in an account that is, or may be, a Data Lake. An empty container does not show its kind.
pub(super) async fn may_be_one(
    origin: &Azure,
    web: &Web,
    (bucket, object): Object<'_>,
) -> Result<bool, OriginError> {
    Ok(of_marker(object.as_str()).is_some()
        && (origin.has_directories(web, bucket).await? || origin.is_lake.lock().is_none()))
}

/// Adds the headers with which the write of a marker makes a directory, and replaces no file.
pub(super) async fn prepare_put(
    origin: &Azure,
    web: &Web,
    object: Object<'_>,
    headers: &mut Fields,
) -> Result<(), OriginError> {
    let about = About::object(&origin.site, object.0, object.1.as_str());
    let path = origin.path_or_directory(web, object).await?;
    let build = || origin.request(Method::HEAD, &path, &[], &[], Outgoing::default());
    match web.ask(origin.asked(about), build).await {
        Ok(response) => match text(response.headers(), "x-ms-resource-type").as_deref() {
            // Only a Data Lake states the type.
            None => return Ok(()),
            Some("directory") => {}
            Some(_) => {
                return Err(
                    about.unsupported("Azure Data Lake cannot have a directory with the name of a file")
                );
            }
        },
        // The credentials may be for writes only.
        Err(OriginError::NotFound { .. } | OriginError::Denied { .. }) => {}
        Err(error) => return Err(error),
    }
    headers.retain(|(name, _)| name != IS_FOLDER);
    headers.push((IS_FOLDER.into(), "true".into()));
    if !headers.iter().any(|(name, _)| name.starts_with("if-")) {
        headers.push(("if-none-match".into(), "*".into()));
    }
    Ok(())
}

/// Deletes a marker. As in S3, everything below it stays, and then the directory does too.
pub(super) async fn delete(
    origin: &Azure,
    web: &Web,
    object: Object<'_>,
    terms: &ChangeConditions,
) -> Result<(), OriginError> {
    origin.head(web, object).await?;
    let path = origin.path_or_directory(web, object).await?;
    match origin.delete_path(web, object, &path, terms).await {
        Err(error) if is_not_empty(&error) => Ok(()),
        deleted => deleted,
    }
}

/// Whether Azure has refused to delete a directory that has content.
pub(super) fn is_not_empty(error: &OriginError) -> bool {
    matches!(error, OriginError::Denied { code, .. } if code == "DirectoryIsNotEmpty" || code == "DirectoryNotEmpty")
}

/// The entry for a listing that has found nothing, if its prefix is an empty directory. Hadoop looks for directories so.
pub(super) async fn listed_marker(
    origin: &Azure,
    web: &Web,
    bucket: &RemoteBucket,
    query: &ListQuery,
) -> Result<Option<ListEntry>, OriginError> {
    let is_wanted = *origin.is_lake.lock() != Some(false) && query.start_after < query.prefix;
    let name = ObjectName::new(query.prefix.as_str()).ok();
    let Some(name) = name.filter(|name| is_wanted && of_marker(name.as_str()).is_some()) else {
        return Ok(None);
    };
    match origin.head(web, (bucket, &name)).await {
        Ok(found) => {
            let (etag, last_modified) = (found.etag, found.last_modified);
            Ok(Some(ListEntry { name, size: 0, etag, last_modified, storage_class: None }))
        }
        Err(OriginError::NotFound { .. } | OriginError::Denied { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
