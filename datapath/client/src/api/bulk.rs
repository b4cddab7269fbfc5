//! Jobs on many objects. Each call returns the ID of its job.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_ais::{BckJson, PromoteMsg};
use weir_cluster::Selection;
use weir_types::Bucket;

use super::action;
use crate::{Client, Method, Request, Result};

/// A copy between buckets.
#[derive(Clone, Copy, Debug)]
pub struct CopyJob<'a> {
    /// The source.
    pub from: &'a Bucket,
    /// The destination.
    pub to: &'a Bucket,
    /// A prefix for the new keys.
    pub prepend: &'a str,
    /// Whether to revalidate cached objects first.
    pub latest: bool,
    /// Whether to do that, and also delete the objects that the source lacks.
    pub sync: bool,
}

/// A copy between buckets through transformers.
#[derive(Debug)]
pub struct TransformJob<'a> {
    /// The source.
    pub from: &'a Bucket,
    /// The destination.
    pub to: &'a Bucket,
    /// The transformers, in order.
    pub stages: &'a [&'a str],
    /// A prefix for the new keys.
    pub prepend: &'a str,
    /// Extensions of keys, and their replacements.
    pub extensions: BTreeMap<String, String>,
    /// Whether to discard the results.
    pub dry_run: bool,
    /// Whether to skip the objects that fail.
    pub continue_on_error: bool,
}

/// An archive to write.
#[derive(Debug)]
pub struct ArchiveJob<'a> {
    /// Its bucket.
    pub bucket: &'a Bucket,
    /// Its key, whose extension selects the format.
    pub key: &'a str,
    /// Whether to add to an existing archive.
    pub append: bool,
    /// Whether members are named after the last component of their keys.
    pub base_names: bool,
}

impl Client {
    /// Copies the objects with a prefix. `at_origin` includes those that are not cached.
    pub fn copy_bucket(&self, job: &CopyJob<'_>, prefix: &str, at_origin: bool) -> Result<String> {
        let message = json!({ "prefix": prefix, "prepend": job.prepend, "latest-ver": job.latest, "synchronize": job.sync });
        self.job(&between(job.from, job.to, at_origin).json(&action("copy-bck", message)))
    }

    /// Copies some objects.
    pub fn copy_objects(&self, job: &CopyJob<'_>, objects: &Selection) -> Result<String> {
        let to = BckJson::from(job.to);
        let message =
            json!({ "tobck": to, "prepend": job.prepend, "latest-ver": job.latest, "synchronize": job.sync });
        self.job(&Request::bucket(Method::Post, job.from).json(&selecting(
            "copy-listrange",
            objects,
            message,
        )))
    }

    /// Renames an `ais://` bucket.
    pub fn rename_bucket(&self, from: &Bucket, to: &Bucket) -> Result<String> {
        self.job(&between(from, to, false).json(&action("move-bck", Value::Null)))
    }

    /// Transforms the objects with a prefix. `at_origin` includes those that are not cached.
    pub fn transform_bucket(&self, job: &TransformJob<'_>, prefix: &str, at_origin: bool) -> Result<String> {
        let (first, more) = job.stages.split_first().unwrap_or((&"", &[]));
        let message = json!({ "id": first, "pipeline": more, "prefix": prefix, "prepend": job.prepend,
            "ext": job.extensions, "dry_run": job.dry_run, "coer": job.continue_on_error });
        self.job(&between(job.from, job.to, at_origin).json(&action("etl-bck", message)))
    }

    /// Puts objects into one archive.
    pub fn archive_objects(
        &self,
        from: &Bucket,
        objects: &Selection,
        job: &ArchiveJob<'_>,
    ) -> Result<String> {
        let to = BckJson::from(job.bucket);
        let message =
            json!({ "tobck": to, "archname": job.key, "aate": job.append, "bnonly": job.base_names });
        self.job(&Request::bucket(Method::Put, from).json(&selecting("archive", objects, message)))
    }

    /// Fetches remote objects into the cache. `latest` revalidates those that are there.
    pub fn prefetch_objects(&self, bucket: &Bucket, objects: &Selection, latest: bool) -> Result<String> {
        let message = selecting("prefetch-listrange", objects, json!({ "latest-ver": latest }));
        self.job(&Request::bucket(Method::Post, bucket).json(&message))
    }

    /// Removes cached objects.
    pub fn evict_objects(&self, bucket: &Bucket, objects: &Selection) -> Result<String> {
        self.job(&Request::bucket(Method::Delete, bucket).json(&selecting(
            "evict-listrange",
            objects,
            json!({}),
        )))
    }

    /// Turns files on the hosts of targets into objects. `None` if that is done already.
    pub fn promote(&self, bucket: &Bucket, files: &PromoteMsg) -> Result<Option<String>> {
        let value = json!({ "tid": files.node, "src": files.source, "obj": files.object, "rcr": files.recursive,
            "ovw": files.overwrite, "dls": files.delete_source });
        let request = Request::new(Method::Post, format!("/v1/objects/{}", bucket.name)).in_bucket(bucket);
        self.maybe_job(&request.json(&json!({ "action": "promote", "name": files.source, "value": value })))
    }
}

fn between(from: &Bucket, to: &Bucket, at_origin: bool) -> Request<'static> {
    let request = Request::bucket(Method::Post, from).query("bck_to", to.uname(""));
    if at_origin { request.query("presence", 0) } else { request }
}

/// An action on some objects. Nodes take a template without a range as a prefix.
fn selecting(name: &str, objects: &Selection, mut message: Value) -> Value {
    match objects {
        Selection::Names(names) => message["objnames"] = json!(names),
        Selection::Template(template) => message["template"] = json!(template),
        Selection::Prefix(prefix) => (message["template"], message["literal"]) = (json!(prefix), true.into()),
        Selection::Entries(_) => unreachable!("{name} takes names, a template or one prefix"),
    }
    action(name, message)
}
