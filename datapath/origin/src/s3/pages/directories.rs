//! Reorders the listing of a server that walks directories, such as SeaweedFS.
//!
//! Only a directory and its [neighbours](super::is_neighbour) change places. So a response can lack keys only at its two ends:
//!
//! | the response | lacks | further request |
//! |---|---|---|
//! | ends in `train/` | `train-v2/`, which the server lists later | the prefix `train`, from behind `train/` |
//! | begins in `train-v2/` | `train/`, which the server has listed earlier | the prefix `train/` |
//! | ends with `log.1` | a versioned `log`, which SeaweedFS sorts as `log.versions` | the prefix `log`, from just before that |
//!
//! Requests continue after a key, because SeaweedFS's own tokens skip keys unless the prefix ends with a slash.

use std::cmp::{Ordering, max_by};

use weir_types::limits::S3_PAGE_MAX;

use super::order::{descent, regression};
use super::{LAST, PROBE_ROWS, Pager, Run, Stop, is_neighbour, keys, stems};

/// The order of a walk through directories.
pub(super) fn walk_order(a: &str, b: &str) -> Ordering {
    a.split('/').cmp(b.split('/'))
}

/// Like [`walk_order`], but a versioned key may also follow the keys that begin with it.
fn certain_order(key: &str, other: &str) -> Ordering {
    if other.starts_with(key) { Ordering::Equal } else { walk_order(key, other) }
}

/// The position between the directory `stem/` and its neighbours.
fn behind_directory(stem: &str) -> String {
    format!("{stem}\u{1}")
}

impl Pager<'_, '_> {
    /// The rows after a key in byte order.
    pub(super) async fn read_directories(&mut self, after: &str) -> Result<Run, Stop> {
        let prefix = &self.query.prefix;
        let after = self.delimiter.and(self.query.common_prefix(after)).unwrap_or(after);
        let mut run = Run::default();
        let mut last = self.walk(&mut run, prefix, if after == prefix { "" } else { after }).await?;
        // Earlier pages have shown the neighbours of the directories around the start.
        while let Some(shown) = last.take_if(|last| last.as_str() <= after) {
            let stem =
                stems(after, prefix.len(), |c| c == '/').into_iter().find(|stem| is_neighbour(&shown, stem));
            let behind = stem.map(|stem| format!("{stem}.{LAST}")).unwrap_or_default();
            last = self.walk(&mut run, prefix, &max_by(shown, behind, |a, b| walk_order(a, b))).await?;
        }
        run.until = self.add_neighbours(&mut run, last, prefix.len(), after).await?;
        // After the key `train`, SeaweedFS also skips the directory `train/`.
        for stem in stems(&behind_directory(after), prefix.len(), |c| c < '/').into_iter().rev() {
            let directory = format!("{stem}/");
            if run.until.as_ref().is_some_and(|until| *until < directory) {
                break;
            }
            if self.delimiter.is_some() {
                let request = self.request(&directory, "", PROBE_ROWS);
                run.add(self.first_rows(request).await?);
            } else {
                let last = self.walk(&mut run, &directory, "").await?;
                let until = self.add_neighbours(&mut run, last, directory.len(), after).await?;
                run.until = run.until.take().into_iter().chain(until).min();
            }
        }
        let until = run.until.clone().unwrap_or_default();
        for stem in stems(&until, prefix.len(), |c| c < '/') {
            if stem > after {
                let request = self.request(stem, &format!("{stem}.version"), PROBE_ROWS);
                run.add(self.first_rows(request).await?);
            }
        }
        Ok(run)
    }

    /// Adds the neighbours of the directories around `last`, whose slashes before `from` do not count. Returns the key up to
    /// which the rows are complete.
    async fn add_neighbours(
        &mut self,
        run: &mut Run,
        last: Option<String>,
        mut from: usize,
        after: &str,
    ) -> Result<Option<String>, Stop> {
        let Some(mut last) = last else { return Ok(None) };
        while let Some(stem) = stems(&last, from, |c| c == '/').first().map(|stem| (*stem).to_owned()) {
            from = stem.len() + 1;
            if after <= stem.as_str() {
                let end = self.walk(run, &stem, &behind_directory(&stem)).await?;
                last = end.filter(|end| is_neighbour(end, &stem)).unwrap_or(last);
            }
        }
        Ok(Some(last))
    }

    /// Adds the next rows in the server's order. Returns the last key if more may follow.
    async fn walk(&mut self, run: &mut Run, prefix: &str, start: &str) -> Result<Option<String>, Stop> {
        let last = self.walk_once(run, prefix, start).await?;
        // With the prefix `train` and a start in `train/`, SeaweedFS ends the listing with that directory.
        match last.is_none() && stems(start, prefix.len(), |c| c == '/').first() == Some(&prefix) {
            true => self.walk_once(run, prefix, &behind_directory(prefix)).await,
            false => Ok(last),
        }
    }

    async fn walk_once(&mut self, run: &mut Run, prefix: &str, start: &str) -> Result<Option<String>, Stop> {
        let request = self.request(prefix, start, S3_PAGE_MAX);
        let response = self.first_rows(request.clone()).await?;
        if let Some((key, after)) =
            descent(&response, certain_order).or(regression(&response, start, certain_order))
            && !self.is_whole_listing(&request, &response)
        {
            return Err(self.out_of_order(key, after));
        }
        // SeaweedFS can call a full response the last one if it ends with a directory marker.
        let has_more = response.more || keys(&response).count() >= request.limit;
        let last = keys(&response).max_by(|a, b| walk_order(a, b)).filter(|_| has_more).map(str::to_owned);
        self.refused += response.refused;
        run.add(response);
        Ok(last)
    }
}
