//! `weir download`: has the targets fetch objects from URLs, and shows their progress.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::{DownloadCounts, DownloadError, DownloadPart};

use super::Context;
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::progress::Parts;
use crate::template;
use crate::uri::Uri;

/// Interval for polling a download.
const LOOK: Duration = Duration::from_millis(500);
/// Most objects of one command, because a single request carries all their names.
const OBJECTS_MAX: usize = 100_000;

#[derive(Args, Debug)]
#[command(override_usage = "weir download [OPTIONS] <URL>... <DEST>")]
pub(crate) struct DownloadArgs {
    /// URLs, or a template as in https://example.com/shard-{000..127}.tar. The last argument is the destination:
    /// BUCKET[/PREFIX/], or BUCKET/OBJECT for a single URL
    #[arg(required = true, num_args = 2.., value_name = "URL", add = ArgValueCompleter::new(complete::uris))]
    urls: Vec<String>,
    /// Number of parallel downloads on each target
    #[arg(long, value_name = "N")]
    connections: Option<u32>,
    /// Allow addresses of the targets' own hosts and of private networks. Requires the admin permission
    #[arg(long)]
    allow_private: bool,
    /// Do not wait: print the ID of the download, which continues in the background
    #[arg(long)]
    no_wait: bool,
    /// Succeed even if some files cannot be downloaded
    #[arg(long, conflicts_with = "no_wait")]
    allow_gaps: bool,
}

pub(crate) fn run(context: &Context, mut args: DownloadArgs) -> Result<(), ToolError> {
    let to: Uri = args.urls.pop().unwrap_or_default().parse().map_err(|why| {
        ToolError::Call(format!("invalid value for the destination, the last argument: {why}"))
    })?;
    let objects = objects(&args.urls, &to)?;
    let id = context.client.start_download(&to.bucket, &objects, args.connections, args.allow_private)?;
    if args.no_wait {
        return context.output.result(&json!({ "download": id }), |out| {
            writeln!(out, "download {id} has begun: `weir job ls download` shows how far it is")
        });
    }
    wait(context, &id, args.allow_gaps)
}

/// Maps the name of each object to its URL.
fn objects(urls: &[String], to: &Uri) -> Result<BTreeMap<String, String>, ToolError> {
    let mut objects = BTreeMap::new();
    for text in urls {
        for url in template::expand(text)? {
            let (path, is_web) = match url.split_once("://") {
                Some((scheme, rest)) => (rest, matches!(scheme, "http" | "https")),
                None => ("", false),
            };
            if !is_web {
                return Err(ToolError::Usage(format!("{url:?} is not a URL: expected https://HOST/PATH")));
            }
            let path = path.split(['?', '#']).next().unwrap_or_default();
            let own = path.split_once('/').and_then(|(_, path)| path.rsplit('/').next()).unwrap_or_default();
            let name = match to.name.is_empty() || to.name.ends_with('/') {
                true if own.is_empty() => {
                    return Err(ToolError::Usage(format!(
                        "{url} ends without a name: give one, as in {}/NAME",
                        to.bucket
                    )));
                }
                true => format!("{}{own}", to.name),
                false => to.name.clone(),
            };
            if let Some(other) = objects.insert(name.clone(), url.clone()).filter(|other| *other != url) {
                let text = format!("{other} and {url} would both become {}/{name}", to.bucket);
                return Err(ToolError::Usage(text));
            }
            if objects.len() > OBJECTS_MAX {
                return Err(ToolError::Usage(format!(
                    "more than {OBJECTS_MAX} objects: use several commands"
                )));
            }
        }
    }
    Ok(objects)
}

/// Waits for the end of a download, and prints its outcome.
fn wait(context: &Context, id: &str, allows_gaps: bool) -> Result<(), ToolError> {
    let bar = Parts::start(context.progress, "objects");
    loop {
        let job = context.client.download_status(id)?;
        let DownloadCounts { finished: done, errors: failed, scheduled: all, all_dispatched, .. } =
            job.part.counts;
        bar.show(
            usize::try_from(done + failed).unwrap_or(0),
            usize::try_from(all).unwrap_or(0),
            format!("download {id}"),
        );
        if job.aborted {
            return Err(ToolError::Job { id: id.to_owned(), state: "aborted".into() });
        }
        if all_dispatched && done + failed >= all {
            bar.end();
            return outcome(context, id, &job.part, allows_gaps);
        }
        sleep(LOOK);
    }
}

fn outcome(context: &Context, id: &str, work: &DownloadPart, allows_gaps: bool) -> Result<(), ToolError> {
    let DownloadCounts { finished: done, errors: failed, skipped, .. } = work.counts;
    let shown = |DownloadError { name, error }: &DownloadError| printable(&format!("{name}: {error}"));
    let errors = Vec::from_iter(work.errors.iter().map(shown).map(ToolError::Usage));
    let mut value = json!({ "download": id, "objects": done, "skipped": skipped, "failed": failed });
    // Gaps that are not allowed are named in the error.
    let allowed: Vec<String> = errors.iter().filter(|_| allows_gaps).map(ToString::to_string).collect();
    if !allowed.is_empty() {
        value["errors"] = json!(allowed);
    }
    context.output.result(&value, |out| {
        let kept = if skipped > 0 { format!(", {skipped} of them were here already") } else { String::new() };
        writeln!(out, "downloaded {done} objects{kept}")?;
        if !allowed.is_empty() {
            writeln!(out, "left out {failed}:\n{}", allowed.join("\n"))?;
        }
        Ok(())
    })?;
    let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    match failed {
        0 => Ok(()),
        _ if allows_gaps => Ok(()),
        _ => Err(ToolError::Some { failed: number(failed), all: number(done + failed), untried: 0, errors }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_become_objects() {
        let names = |urls: &[&str], to: &str| {
            let urls: Vec<_> = urls.iter().map(|url| (*url).to_owned()).collect();
            objects(&urls, &to.parse().unwrap())
                .map(|found| found.into_keys().collect::<Vec<_>>())
                .map_err(|e| e.to_string())
        };
        assert_eq!(names(&["https://h/d/a.tar?x=/y"], "ais://b").unwrap(), ["a.tar"]);
        assert_eq!(
            names(&["https://h/a-{1..3}", "http://h/b"], "ais://b/p/").unwrap(),
            ["p/a-1", "p/a-2", "p/a-3", "p/b"]
        );
        assert_eq!(names(&["https://h/"], "ais://b/o").unwrap(), ["o"]);
        assert!(names(&["https://h"], "ais://b").unwrap_err().contains("without a name"));
        assert!(names(&["https://h/1/x", "https://h/2/x"], "ais://b").unwrap_err().contains("both become"));
        assert!(names(&["file"], "ais://b").unwrap_err().contains("not a URL"));
    }
}
