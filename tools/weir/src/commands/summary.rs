//! `weir summary`: counts the objects of buckets, and adds up their sizes.

use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};
use ureq::http::{Method, StatusCode};

use super::Context;
use crate::client::Payload;
use crate::complete;
use crate::error::ToolError;
use crate::output::{size, table};
use crate::uri::{Uri, bucket_target};

/// First and longest interval for polling a count. It starts short, because most buckets are small.
const LOOK_MIN: Duration = Duration::from_millis(20);
const LOOK_MAX: Duration = Duration::from_secs(1);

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
        [] => count(context, "/v1/buckets", "", args.origin)?
            .iter()
            .map(|found| Row::read(found, None))
            .collect(),
        uris => {
            let mut rows = Vec::with_capacity(uris.len());
            for uri in uris {
                let found = count(context, &bucket_target(&uri.bucket), &uri.name, args.origin)?;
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
    Ok(count(context, &bucket_target(bucket), "", false)?
        .iter()
        .map(|found| Row::read(found, None).bytes)
        .sum())
}

/// Asks the cluster to count objects and their sizes, and waits for the result.
fn count(context: &Context, target: &str, prefix: &str, origin: bool) -> Result<Vec<Value>, ToolError> {
    let ask = |id: &str| {
        let value = json!({ "uuid": id, "prefix": prefix, "cached": !origin, "present": true });
        let body = json!({ "action": "summary-bck", "value": value });
        let mut answer = context.client.send(Method::GET, target, &[], Payload::Json(&body))?;
        let (status, text) = (answer.status(), answer.body_mut().read_to_string());
        let wrong = |got: String| ToolError::Protocol { what: target.to_owned(), expected: "a summary", got };
        Ok::<_, ToolError>((status, text.map_err(|e| wrong(e.to_string()))?))
    };
    let (_, id) = ask("")?;
    let id = id.trim().trim_matches('"').to_owned();
    let mut look = LOOK_MIN;
    loop {
        sleep(look);
        look = (look * 2).min(LOOK_MAX);
        let (status, text) = ask(&id)?;
        if status == StatusCode::OK {
            return serde_json::from_str(&text).map_err(|e| ToolError::Protocol {
                what: target.to_owned(),
                expected: "a summary",
                got: e.to_string(),
            });
        }
    }
}

impl Row {
    fn read(found: &Value, uri: Option<&Uri>) -> Self {
        let text = |path: &str| found.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let number = |path: &str| match found.pointer(path) {
            Some(Value::String(text)) => text.parse().unwrap_or(0),
            other => other.and_then(Value::as_u64).unwrap_or(0),
        };
        let scheme = if text("/provider") == "aws" { "s3" } else { text("/provider") };
        let name = match uri {
            Some(uri) if uri.name.is_empty() => uri.bucket.to_string(),
            Some(uri) => format!("{}/{}", uri.bucket, uri.name),
            None => format!("{scheme}://{}", text("/name")),
        };
        Self {
            name,
            objects: number("/ObjCount/obj_count_present"),
            bytes: number("/TotalSize/size_all_present_objs"),
            on_disk: number("/TotalSize/size_on_disk"),
            origin: (number("/ObjCount/obj_count_remote"), number("/TotalSize/size_all_remote_objs")),
            sizes: ["min", "avg", "max"].map(|which| number(&format!("/ObjSize/obj_{which}_size"))),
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
            "TotalSize": { "size_on_disk": "12", "size_all_present_objs": "8", "size_all_remote_objs": "9" } });
        let row = Row::read(&found, None);
        assert_eq!((row.name.as_str(), row.objects, row.bytes, row.on_disk), ("s3://b", 3, 8, 12));
        assert_eq!((row.origin, row.sizes), ((4, 9), [1, 2, 5]));
        let uri: Uri = "s3://b/p".parse().unwrap();
        assert_eq!(Row::read(&found, Some(&uri)).value()["name"], "s3://b/p");
    }
}
