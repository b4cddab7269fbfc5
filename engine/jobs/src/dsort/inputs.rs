//! Finds the input shards that this target reads, and notes the selected names that are no shards.

use std::collections::VecDeque;

use futures_util::{Stream, stream};
use weir_archive::Format;
use weir_cluster::{KeyMapSource, Selection, SortGap, hrw};
use weir_types::ObjectName;

use super::{Stop, Work};
use crate::kinds::archive_names::{Names, object_name};

/// A walk over the selected names.
struct Inputs<'i> {
    work: &'i Work<'i>,
    names: Names<'i>,
    page: VecDeque<String>,
    /// Whether the selection had no name so far.
    is_empty: bool,
}

/// The names of this target's shards.
pub(super) fn own<'i>(work: &'i Work<'i>) -> Result<impl Stream<Item = Result<ObjectName, Stop>>, Stop> {
    let names = Names::of(work.core, &work.order.from, &work.order.input, false).map_err(Stop::Failed)?;
    let inputs = Inputs { work, names, page: VecDeque::new(), is_empty: true };
    Ok(stream::try_unfold(
        inputs,
        |mut inputs| async move { Ok(inputs.next().await?.map(|name| (name, inputs))) },
    ))
}

impl Inputs<'_> {
    async fn next(&mut self) -> Result<Option<ObjectName>, Stop> {
        let work = self.work;
        loop {
            while let Some(name) = self.page.pop_front() {
                self.is_empty = false;
                if let Some(name) = self.take(name)? {
                    return object_name(name).map(Some).map_err(|error| Stop::Failed(error.to_string()));
                }
            }
            // Expanding a template never waits, so yield the thread to other tasks here.
            tokio::task::yield_now().await;
            let page = self.names.page(work.progress).await;
            work.goes_on()?;
            self.page = page.map_err(Stop::Failed)?;
            if self.page.is_empty() {
                if let (Selection::Prefix(prefix), true) = (&work.order.input, self.is_empty)
                    && work.sorts_for_all()
                {
                    work.leave_out_one(SortGap::MissingShard, prefix, "no object has this prefix")?;
                }
                return Ok(None);
            }
        }
    }

    /// The shard for which a selected name stands, if this target reads it.
    fn take(&self, name: String) -> Result<Option<String>, Stop> {
        let Work { order, live, .. } = self.work;
        let is_listed = matches!(order.input, Selection::Prefix(_));
        let Some(shard) = shard_name(&name, &order.input_extension, is_listed) else {
            if self.is_own(&name) && !self.has_no_samples(&name) {
                let why = match order.input_extension.as_str() {
                    "" => "its extension is not that of a shard".to_owned(),
                    stated => format!("its extension is not {stated}"),
                };
                self.work.leave_out_one(SortGap::OtherFormat, &name, &why)?;
            }
            return Ok(None);
        };
        live.change(|report| report.selected += 1);
        Ok(self.is_own(&shard).then_some(shard))
    }

    /// Whether a name is in this target's share. The shares stay as they were at the beginning of the attempt, even if
    /// the owners change.
    fn is_own(&self, name: &str) -> bool {
        self.work.is_picked(self.work.workers(), hrw::object_digest(&self.work.order.from, name))
    }

    /// Whether an object is the mark of a directory, or the sort's own key map.
    fn has_no_samples(&self, name: &str) -> bool {
        let order = self.work.order;
        let source = order.key_map.as_ref().map(|at| &at.source);
        name.ends_with('/')
            || matches!(source, Some(KeyMapSource::Object(bucket, map)) if *bucket == order.from && map.as_str() == name)
    }
}

/// The shard for which a name stands. `None` if its format is unknown, or not that of the stated `extension`. A name
/// that the user gave may lack the extension, but one from a listing is complete.
fn shard_name(name: &str, extension: &str, is_listed: bool) -> Option<String> {
    match Format::of_shard(name) {
        Some(format) => {
            Format::of_shard(extension).is_none_or(|stated| stated == format).then(|| name.into())
        }
        None => (!is_listed).then(|| format!("{name}{extension}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_input_shards() {
        for (name, extension, is_listed, expected) in [
            ("s-0", ".tar", false, Some("s-0.tar")),
            ("s-0", ".tar", true, None),
            ("s-0.tar", ".tar", false, Some("s-0.tar")),
            ("s-0.tgz", ".tar", false, None),
            ("s-0.tgz", ".tar.gz", true, Some("s-0.tgz")),
            ("s.0", ".tar.gz", false, Some("s.0.tar.gz")),
            ("s.tfrecord-00000-of-00002", ".tfrecord", true, Some("s.tfrecord-00000-of-00002")),
            ("s-0", "", false, Some("s-0")),
            ("s-0.zip", "", true, Some("s-0.zip")),
        ] {
            assert_eq!(shard_name(name, extension, is_listed).as_deref(), expected, "{name} {extension}");
        }
    }
}
