//! `weir summary`: counts the objects of buckets, and adds up their sizes.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};
use weir_ais::BucketSummary;

use super::Context;
use super::job::report;
use crate::complete;
use crate::error::ToolError;
use crate::output::{size, table};
use crate::uri::Uri;

#[derive(Args, Debug)]
pub(crate) struct SummaryArgs {
    /// BUCKET[/PREFIX]. The default is all buckets that the cluster knows
    #[arg(add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// For a remote bucket, also count objects that are not cached. This lists the origin
    #[arg(long)]
    origin: bool,
}

/// The count of one bucket or prefix.
struct Row {
    name: String,
    objects: u64,
    bytes: u64,
    on_disk: u64,
    origin: (u64, u64),
    /// The smallest, the average and the largest object.
    sizes: [u64; 3],
}

pub(crate) fn run(context: &Context, args: SummaryArgs) -> Result<(), ToolError> {
    let rows = match args.uris.as_slice() {
        [] => context
            .client
            .summaries(None, "", args.origin)?
            .iter()
            .map(|found| Row::read(found, None))
            .collect(),
        uris => {
            let mut rows = Vec::with_capacity(uris.len());
            for uri in uris {
                let found = context.client.summaries(Some(&uri.bucket), &uri.name, args.origin)?;
                rows.extend(found.iter().map(|found| Row::read(found, Some(uri))));
            }
            rows
        }
    };
    if !args.origin && rows.iter().any(|row| !row.name.starts_with("ais://")) {
        context
            .output
            .note("of remote buckets only the cached objects are counted: --origin counts the others too");
    }
    for uri in &args.uris {
        let props = context.client.bucket_props(&uri.bucket).unwrap_or_default();
        if let Some(protection) = super::head::protection(&props) {
            context
                .output
                .note(&format!("the sizes are those at the owners. {} is {protection}", uri.bucket));
        }
    }
    context.output.result(&rows.iter().map(Row::value).collect::<Vec<_>>(), |out| {
        if rows.is_empty() {
            return writeln!(out, "there is no bucket: `weir create ais://NAME` makes one");
        }
        let origin = rows.iter().any(|row| row.origin.0 > 0);
        let mut headings = vec!["bucket", "objects", "size", "on disk", "average", "largest"];
        headings.extend(if origin { &["only at the origin"][..] } else { &[] });
        let mut table = table::<0>([]);
        table.set_header(headings);
        for row in &rows {
            let mut cells = vec![row.name.clone(), row.objects.to_string()];
            cells.extend([row.bytes, row.on_disk, row.sizes[1], row.sizes[2]].map(size));
            cells.extend(origin.then(|| format!("{} ({})", row.origin.0, size(row.origin.1))));
            table.add_row(cells);
        }
        writeln!(out, "{table}")
    })
}

/// The bytes of a bucket's objects at their owners.
pub(crate) fn bytes_of(context: &Context, bucket: &weir_types::Bucket) -> Result<u64, ToolError> {
    Ok(context.client.summaries(Some(bucket), "", false)?.iter().map(|found| found.total.present).sum())
}

impl Row {
    fn read(found: &BucketSummary, uri: Option<&Uri>) -> Self {
        let name = match uri {
            Some(uri) if uri.name.is_empty() => uri.bucket.to_string(),
            Some(uri) => format!("{}/{}", uri.bucket, uri.name),
            None => report::bucket(&found.bucket),
        };
        Self {
            name,
            objects: found.objects.present,
            bytes: found.total.present,
            on_disk: found.total.on_disk,
            origin: (found.objects.remote, found.total.remote),
            sizes: [found.sizes.min, found.sizes.avg, found.sizes.max],
        }
    }

    fn value(&self) -> Value {
        let [smallest, average, largest] = self.sizes;
        json!({ "name": self.name, "objects": self.objects, "bytes": self.bytes, "on_disk_bytes": self.on_disk,
            "smallest_bytes": smallest, "average_bytes": average, "largest_bytes": largest,
            "origin_objects": self.origin.0, "origin_bytes": self.origin.1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_is_read() {
        let found = json!({ "name": "b", "provider": "aws", "ObjCount": { "obj_count_present": "3", "obj_count_remote": "4" },
            "ObjSize": { "obj_min_size": 1, "obj_avg_size": 2, "obj_max_size": 5 },
            "TotalSize": { "size_on_disk": "12", "size_all_present_objs": "8", "size_all_remote_objs": "9",
                "total_disks_size": "99" },
            "used_pct": 12, "is_present": true });
        let found = serde_json::from_value(found).unwrap();
        let row = Row::read(&found, None);
        assert_eq!((row.name.as_str(), row.objects, row.bytes, row.on_disk), ("s3://b", 3, 8, 12));
        assert_eq!((row.origin, row.sizes), ((4, 9), [1, 2, 5]));
        let uri: Uri = "s3://b/p".parse().unwrap();
        assert_eq!(Row::read(&found, Some(&uri)).value()["name"], "s3://b/p");
    }
}
