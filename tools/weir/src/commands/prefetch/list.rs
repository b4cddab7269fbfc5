//! `weir prefetch --from`: fetches the keys of a list of any length, by one job for each batch of them.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Read, Write as _};
use std::path::Path;

use parking_lot::Mutex;
use serde_json::json;
use weir_cluster::{Gap, Selection};
use weir_types::limits::COMMAND_BYTES_MAX;
use weir_types::{Bucket, ObjectName};

use super::lines::Lines;
use super::paths::{Directories, UNKNOWN};
use crate::commands::jobs::Waiting;
use crate::commands::{Context, job, parallel};
use crate::error::ToolError;
use crate::output::{printable, size};
use crate::progress::Parts;
use crate::uri::{Uri, keys};

/// The keys of one job, and their bytes. The cluster's log holds them.
const BATCH_KEYS_MAX: usize = 10_000;
const BATCH_BYTES_MAX: usize = COMMAND_BYTES_MAX / 2;
/// The jobs that run at a time, so that the origin stays busy while one of them ends.
const JOBS_MAX: usize = 3;
/// The requests that look for the keys that a job has left out.
const LOOKS_MAX: usize = 16;

struct Loader<'c> {
    /// It shows no bar for the single jobs.
    context: Context,
    latest: bool,
    bar: &'c Parts,
    directories: &'c Directories<'c>,
    /// The number of keys in the list, as far as it is known.
    all: usize,
    waiting: BTreeMap<Bucket, Vec<String>>,
    waiting_size: (usize, usize),
    running: VecDeque<(String, Bucket, Vec<String>)>,
    done: usize,
    failed: usize,
    fetched: job::report::Tally,
}

pub(super) fn run(
    context: &Context,
    file: &Path,
    base: Option<&Uri>,
    directories: &Directories<'_>,
    (latest, waiting): (bool, Waiting),
) -> Result<(), ToolError> {
    let open = || -> io::Result<Box<dyn Read>> {
        Ok(if file == "-" { Box::new(io::stdin()) } else { Box::new(File::open(file)?) })
    };
    let lines = || {
        Ok(Lines::new(open()?).filter(|line| !line.as_ref().is_ok_and(|(_, text)| text.trim().is_empty())))
    };
    // A file is read twice, so that a wrong encoding shows before any work.
    let count = || lines()?.try_fold(0, |count, line| line.map(|_| count + 1));
    let all = if file != "-" && file.is_file() { count().map_err(ToolError::file(file))? } else { 0 };
    let bar = Parts::start(context.progress, "keys").or_lines(waiting.progress);
    let mut loader = Loader {
        context: Context { client: context.client.clone(), output: context.output, progress: false },
        latest,
        bar: &bar,
        directories,
        all,
        waiting: BTreeMap::new(),
        waiting_size: (0, 0),
        running: VecDeque::new(),
        done: 0,
        failed: 0,
        fetched: job::report::Tally::default(),
    };
    loader.show();
    let base = base.map(|uri| Uri { bucket: uri.bucket.clone(), name: keys(uri).directory().into() });
    for (read, line) in lines().map_err(ToolError::file(file))?.enumerate() {
        let (number, text) = line.map_err(ToolError::file(file))?;
        loader.all = loader.all.max(read + 1);
        match object_in(&text, base.as_ref(), directories) {
            Ok(Some(uri)) => loader.add(uri)?,
            Ok(None) => loader.done += 1,
            Err(why) if read == 0 && base.is_none() => {
                return Err(ToolError::Usage(printable(&format!("line {number}, {text:?}: {why}"))));
            }
            Err(why) => {
                loader.done += 1;
                loader.fail(&format!("line {number}, {text:?}"), &why);
            }
        }
    }
    loader.start_jobs()?;
    loader.wait_until_at_most(0)?;
    bar.end();
    let Loader { all, failed, fetched, .. } = loader;
    let spared = all.saturating_sub(failed + fetched.objects as usize);
    context.output.result(
        &json!({ "keys": all, "objects": fetched.objects, "bytes": fetched.bytes, "failed": failed }),
        |out| {
            writeln!(
                out,
                "fetched {} of {all} keys, {}; {spared} needed no download",
                fetched.objects,
                size(fetched.bytes)
            )
        },
    )?;
    match failed == 0 || waiting.allow_gaps {
        true => Ok(()),
        false => Err(ToolError::Usage(format!(
            "{failed} of {all} keys were not loaded (--allow-gaps accepts an incomplete result)"
        ))),
    }
}

/// The object that a line names. `None` for the name of a directory, which listings have too.
fn object_in(line: &str, base: Option<&Uri>, directories: &Directories<'_>) -> Result<Option<Uri>, String> {
    let as_uri =
        line.split_once("://").filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let uri = match (line.starts_with('/').then(|| directories.locate(Path::new(line))).flatten(), base) {
        (Some(uri), _) => uri,
        _ if as_uri.is_some() => line.parse()?,
        (None, Some(base)) => Uri { bucket: base.bucket.clone(), name: format!("{}{}", base.name, line.strip_prefix("./").unwrap_or(line)) },
        (None, None) if line.starts_with('/') => return Err(format!("it {UNKNOWN}")),
        (None, None) => return Err("expected a URI. For a list of keys, name their bucket, as in `weir prefetch s3://data --from FILE`".into()),
    };
    if !uri.bucket.is_remote() {
        return Err(format!("{} has no origin to fetch from", uri.bucket));
    }
    if uri.name.is_empty() || line.ends_with('/') || line == "." {
        return Ok(None);
    }
    ObjectName::new(uri.name.clone()).map(|_| Some(uri)).map_err(|error| error.to_string())
}

/// A likely reason why no object has this key.
fn advice(key: &str) -> &'static str {
    let last = key.rsplit('/').next().unwrap_or(key);
    match () {
        () if key.trim() != key || key.contains("/ ") => ". Its line has spaces at one end",
        () if last.contains(['\t', ',', '"']) || key.contains(['\t', '"']) || key.contains("  ") => {
            ". A line must have only the key, without quotes or columns"
        }
        () if key.contains('\\') => ". Keys have forward slashes",
        () => "",
    }
}

impl Loader<'_> {
    fn add(&mut self, Uri { bucket, name }: Uri) -> Result<(), ToolError> {
        let (keys, bytes) = self.waiting_size;
        self.waiting_size = (keys + 1, bytes + name.len() + 4);
        self.waiting.entry(bucket).or_default().push(name);
        if keys + 1 >= BATCH_KEYS_MAX || bytes >= BATCH_BYTES_MAX { self.start_jobs() } else { Ok(()) }
    }

    fn start_jobs(&mut self) -> Result<(), ToolError> {
        self.waiting_size = (0, 0);
        for (bucket, names) in std::mem::take(&mut self.waiting) {
            self.wait_until_at_most(JOBS_MAX - 1)?;
            match self
                .context
                .client
                .prefetch_objects(&bucket, &Selection::Names(names.clone()), self.latest)
                .map_err(ToolError::from)
            {
                Ok(id) => self.running.push_back((id, bucket, names)),
                // The list may have other buckets too.
                Err(error @ ToolError::Refused { status: 403 | 404, .. }) => {
                    names.iter().for_each(|name| self.fail(&format!("{bucket}/{name}"), &error.to_string()));
                    self.done += names.len();
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Fails if a job has given up, because the cache is full or the origin is down.
    fn wait_until_at_most(&mut self, jobs: usize) -> Result<(), ToolError> {
        while self.running.len() > jobs
            && let Some((id, bucket, names)) = self.running.pop_front()
        {
            let (status, done) = job::watch(&self.context, &id, &|so_far| self.show_with(so_far))?;
            self.fetched = [self.fetched, done].into_iter().sum();
            if let Err(error) = job::report::expect_no_error(&status) {
                self.running.iter().for_each(|(id, ..)| {
                    drop(self.context.client.stop_jobs(weir_client::api::Jobs::Id(id), None))
                });
                return Err(ToolError::Usage(format!(
                    "stopped after {} keys, and the others may be missing: {error}",
                    self.done
                )));
            }
            self.done += names.len();
            if let Some(left_out) = status.left_out {
                for Gap { name, why } in self.name_all(&bucket, names, left_out.count, left_out.first)? {
                    if !self.directories.is_directory(&bucket, &name) {
                        self.fail(&format!("{bucket}/{name}"), &format!("{why}{}", advice(&name)));
                    }
                }
            }
            self.show();
        }
        Ok(())
    }

    /// A job names only its first gaps. The others are the keys that the cache lacks.
    fn name_all(
        &self,
        bucket: &Bucket,
        names: Vec<String>,
        count: u64,
        first: Vec<Gap>,
    ) -> Result<Vec<Gap>, ToolError> {
        if first.len() as u64 == count && first.iter().all(|gap| names.contains(&gap.name)) {
            return Ok(first);
        }
        let (client, absent) = (&self.context.client, Mutex::new(Vec::new()));
        parallel::run(LOOKS_MAX, names.into_iter().enumerate().map(Ok), |(at, name)| {
            if !client.is_cached(bucket, &name)? {
                let known = first.iter().find(|gap| gap.name == name).map(|gap| gap.why.clone());
                absent.lock().push((at, Gap { name, why: known.unwrap_or("it is not in the cache".into()) }));
            }
            Ok(0)
        })?;
        Ok(BTreeMap::from_iter(absent.into_inner()).into_values().collect())
    }

    fn fail(&mut self, what: &str, why: &str) {
        self.failed += 1;
        let line = match self.context.output.json {
            true => json!({ "not_loaded": what, "error": why }).to_string(),
            false => printable(&format!("not loaded: {what}: {why}")),
        };
        self.bar.beside(|| drop(writeln!(io::stderr(), "{line}")));
    }

    fn show(&self) {
        self.show_with(job::report::Tally::default());
    }

    fn show_with(&self, so_far: job::report::Tally) {
        self.bar.show(self.done + so_far.objects as usize, self.all, size(self.fetched.bytes + so_far.bytes));
    }
}
