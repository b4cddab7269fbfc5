//! Records the multipart uploads that this node begins by itself. If the node dies, their parts would stay at the
//! origin and cost money. So the node keeps a small file (a note) for each upload until the upload ends. Its next start
//! aborts the uploads that still have a note.
//!
//! Uploads that a client began are not noted, because the client may go on with them.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use percent_encoding::{percent_decode_str, utf8_percent_encode};
use weir_types::{BucketName, ChecksumKind, Classified, Namespace, ObjectName, Provider, checksum};

use crate::call::Call;
use crate::endpoint::QUERY;
use crate::{ObjectHeaders, OriginError, OriginsHandle, RemoteBucket};

/// Pause before an upload is aborted again, if its origin did not answer.
const AGAIN: Duration = Duration::from_secs(60);

/// The directory with the notes. Until it is set, nothing is noted.
#[derive(Debug, Default)]
pub(crate) struct Notes(OnceLock<PathBuf>);

impl Notes {
    fn path(&self, upload: &str) -> Option<PathBuf> {
        // An upload ID may be too long for the name of a file.
        let name = checksum::of(ChecksumKind::Md5, upload.as_bytes()).hex();
        self.0.get().map(|dir| dir.join(name))
    }

    /// Drops the note of an upload that has ended.
    pub(crate) fn forget(&self, upload: &str) {
        let removed = self.path(upload).map(fs::remove_file);
        // Uploads of clients have no note. A note that cannot be removed costs one request at the next start.
        if let Some(Err(error)) = removed
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!("cannot remove the note of an upload: {error}");
        }
    }
}

/// The fields of a note: provider with namespace, bucket, endpoint, region, object and upload ID, one in each line.
fn encode(bucket: &RemoteBucket, object: &ObjectName, upload: &str) -> String {
    let (endpoint, region) = (bucket.endpoint.as_deref(), bucket.region.as_deref());
    let provider =
        format!("{}@{}#{}", bucket.provider.as_str(), bucket.namespace.uuid, bucket.namespace.name);
    let fields = [
        &provider,
        bucket.name.as_str(),
        endpoint.unwrap_or_default(),
        region.unwrap_or_default(),
        object.as_str(),
        upload,
    ];
    fields.map(|field| utf8_percent_encode(field, QUERY).to_string()).join("\n")
}

/// The upload that a note names. `None` if the note is not complete, because the node died while it wrote it.
fn decode(text: &str) -> Option<(RemoteBucket, ObjectName, String)> {
    let fields = text.split('\n').map(|field| percent_decode_str(field).decode_utf8().ok().map(String::from));
    let [provider, name, endpoint, region, object, upload]: [String; 6] =
        fields.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    let name = BucketName::new(name).ok()?;
    let (provider, namespace) = provider.split_once('@').unwrap_or((&provider, ""));
    let (provider, namespace) = (Provider::parse(provider)?, Namespace::parse(namespace)?);
    let bucket = RemoteBucket::of(&weir_types::Bucket { provider, namespace, name });
    let object = ObjectName::new(object).ok()?;
    (!upload.is_empty()).then(|| (bucket.at(&endpoint).in_region(&region), object, upload))
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

fn read_all(dir: &Path) -> io::Result<Vec<(PathBuf, String)>> {
    fs::create_dir_all(dir)?;
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
    paths
        .map(|path: io::Result<PathBuf>| path.and_then(|p| Ok((p.clone(), fs::read_to_string(p)?))))
        .collect()
}

impl OriginsHandle {
    /// Starts to note uploads in this directory, and aborts the uploads that an earlier run of the node left
    /// unfinished. Keep the returned call until the node stops: dropping it cancels the aborts.
    pub fn note_uploads_in(&self, dir: PathBuf) -> Call<()> {
        let handle = self.clone();
        self.start(move |_| async move { abort_left(&handle, dir).await })
    }

    /// Begins a multipart upload that this node completes or aborts by itself. Returns its ID.
    pub fn begin_own_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        headers: ObjectHeaders,
    ) -> Call<String> {
        let (handle, bucket, object) = (self.clone(), bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move {
            let upload = origin.begin_upload((&bucket, &object), &headers).await?;
            if let Some(path) = handle.notes().path(&upload) {
                let text = encode(&bucket, &object, &upload);
                let noted = tokio::task::spawn_blocking(move || write(&path, &text)).await;
                // Continue without the note: parts then stay at the origin only if the node dies.
                if let Ok(Err(error)) = noted {
                    tracing::warn!("cannot write the note of an upload: {error}");
                }
            }
            Ok(upload)
        })
    }
}

async fn abort_left(handle: &OriginsHandle, dir: PathBuf) -> Result<(), OriginError> {
    let place = || format!("notes of uploads in {}", dir.display());
    let failed = |got: String| OriginError::Config { place: place(), got };
    let read = dir.clone();
    let notes = tokio::task::spawn_blocking(move || read_all(&read)).await;
    let mut left = notes.map_err(|e| failed(e.to_string()))?.map_err(|e| failed(e.to_string()))?;
    // This cannot fail, because no other code sets the directory.
    let _ = handle.notes().0.set(dir.clone());
    while !left.is_empty() {
        let mut again = Vec::new();
        for (path, text) in left {
            let done = match decode(&text) {
                Some((bucket, object, upload)) => handle.abort_upload(&bucket, &object, upload).await,
                None => Ok(()),
            };
            match done {
                Err(error) if error.is_temporary() => again.push((path, text)),
                // The next start tries again.
                Err(error) => {
                    tracing::warn!("cannot remove the parts of a broken upload from their origin: {error}")
                }
                Ok(()) => drop(fs::remove_file(path)),
            }
        }
        left = again;
        if !left.is_empty() {
            tokio::time::sleep(AGAIN).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_read_as_they_were_written() {
        let name = BucketName::new("b").unwrap();
        let bucket = RemoteBucket::of(&weir_types::Bucket::aliased("other", name));
        let object = ObjectName::new("a\n/ü %2F").unwrap();
        for bucket in [bucket.clone(), bucket.at("https://p@h?max-keys=5").in_region("eu-west-2")] {
            let text = encode(&bucket, &object, "id+/=");
            assert_eq!(decode(&text), Some((bucket, object.clone(), "id+/=".to_owned())));
            assert_eq!(decode(text.rsplit_once('\n').unwrap().0), None);
        }
        assert_eq!(decode(""), None);
    }
}
