//! `weir archive`: puts many objects into one archive. The bytes do not pass through this program.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use weir_client::api::ArchiveJob;
use weir_cluster::Selection;
use weir_types::Bucket;

use super::Context;
use super::jobs::Waiting;
use crate::complete;
use crate::error::ToolError;
use crate::template;
use crate::uri::{ObjectUri, Uri, keys};

/// The members have the order of the arguments.
#[derive(Args, Debug)]
#[command(override_usage = "weir archive [OPTIONS] <URI>... <ARCHIVE>")]
pub(crate) struct ArchiveArgs {
    /// Objects of one bucket, a template as in ais://data/{000..999}.jpg, or with -r a directory. The last argument is the
    /// archive, whose extension selects the format: .tar, .tgz, .tar.gz, .tar.lz4, .tar.zst or .zip
    #[arg(required = true, num_args = 2.., value_name = "URI", add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// Archive all objects below this directory, or with a prefix that ends with *
    #[arg(long, short)]
    recursive: bool,
    /// Add to the archive if it exists, instead of replacing it
    #[arg(long)]
    append: bool,
    /// Name each member after the last component of its object key
    #[arg(long)]
    base_names: bool,
    #[command(flatten)]
    waiting: Waiting,
}

pub(crate) fn run(context: &Context, mut args: ArchiveArgs) -> Result<(), ToolError> {
    let Some(to) = args.uris.pop() else { return Ok(()) };
    let archive = ObjectUri::new(&to.bucket, &to.name).map_err(ToolError::Usage)?;
    let (bucket, objects) = selection(&args.uris, args.recursive)?;
    let job = ArchiveJob {
        bucket: &archive.bucket,
        key: archive.name.as_str(),
        append: args.append,
        base_names: args.base_names,
    };
    args.waiting.follow(context, Some(&context.client.archive_objects(bucket, &objects, &job)?), "archived")
}

/// The bucket, and the selection of its objects.
fn selection(uris: &[Uri], recursive: bool) -> Result<(&Bucket, Selection), ToolError> {
    let wrong = |what: &str| ToolError::Usage(what.into());
    let first = uris.first().ok_or_else(|| wrong("expected objects before the archive"))?;
    if uris.iter().any(|uri| uri.bucket != first.bucket) {
        return Err(wrong("expected objects of one bucket: add those of another with --append"));
    }
    let is_set = |uri: &Uri| recursive || template::is_template(&uri.name);
    let value = match uris {
        [uri] if recursive && !template::is_template(&uri.name) => {
            Selection::Template(keys(uri).directory().into())
        }
        [uri] if is_set(uri) => Selection::Template(uri.name.clone()),
        _ if uris.iter().any(is_set) => {
            return Err(wrong("expected one template or prefix at a time: add more with --append"));
        }
        _ if uris.iter().any(|uri| uri.name.is_empty()) => {
            return Err(wrong("expected BUCKET/OBJECT; -r archives the whole bucket"));
        }
        _ => Selection::Names(uris.iter().map(|uri| uri.name.clone()).collect()),
    };
    Ok((&first.bucket, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selections() {
        let check = |uris: &[&str], recursive, expected: Option<Selection>| {
            let uris: Vec<Uri> = uris.iter().map(|uri| uri.parse().unwrap()).collect();
            assert_eq!(selection(&uris, recursive).ok().map(|(_, value)| value), expected, "{uris:?}");
        };
        check(&["ais://b/x", "ais://b/a"], false, Some(Selection::Names(vec!["x".into(), "a".into()])));
        check(&["ais://b/{1..3}"], false, Some(Selection::Template("{1..3}".into())));
        check(&["ais://b/d/"], true, Some(Selection::Template("d/".into())));
        check(&["ais://b/d"], true, Some(Selection::Template("d/".into())));
        check(&["ais://b/d*"], true, Some(Selection::Template("d".into())));
        check(&["ais://b"], true, Some(Selection::Template("".into())));
        check(&["ais://b"], false, None);
        check(&["ais://b/x", "ais://c/x"], false, None);
        check(&["ais://b/x", "ais://b/{1..3}"], false, None);
    }
}
