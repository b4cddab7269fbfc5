//! Notices the changes of names beyond the first page of a directory.
//!
//! No `stat` can wait for all pages. So a *survey* sums their names up as they pass by, in `readdir` or a few with each `stat`
//! of a program that polls the time. Two complete surveys that differ show a change.

use super::state::{FileSystem, Survey};
use crate::{Page, PageQuery, Retry, SECOND_NS, Tree};

/// The least step of a directory's time, in nanoseconds. Programs keep times in floating point.
pub(super) const STEP_NS: u64 = 1000;
/// The pages that one `stat` adds to a survey, at most once a second. The first `stat` adds none, because `ls -l` sends no other.
const POLLED_PAGES: usize = 4;

impl FileSystem {
    /// Adds the keys after `after` to a directory's survey, if it has got that far. The first page begins a new one.
    pub(super) fn survey(&self, tree: &mut Tree, node: u64, after: &str, page: &Page) {
        if after.is_empty() && page.until().is_none() {
            return;
        }
        let mut all = self.soft.surveys.lock();
        let survey = all.entry(node).or_insert_with(|| Survey {
            since_ns: self.host.wall_ns(),
            polled_ns: self.host.now_ns(),
            ..Survey::default()
        });
        if after.is_empty() {
            (survey.digest, survey.newest_ns) = (0, 0);
        } else if survey.after.as_deref() != Some(after) {
            return;
        }
        survey.digest = survey.digest.wrapping_add(page.digest(after));
        (survey.newest_ns, survey.after) =
            (survey.newest_ns.max(page.newest_ns), page.until().map(str::to_owned));
        let Survey { digest, newest_ns, since_ns, .. } = *survey;
        let has_changed =
            survey.after.is_none() && survey.last.replace(digest).is_some_and(|last| last != digest);
        drop(all);
        // An older name is news only to this mount, and `tar` fails if the time advances while it reads.
        if has_changed || newest_ns > since_ns {
            let step_ns = if has_changed { STEP_NS } else { 0 };
            tree.edit(node, |dir| dir.modified_ns = newest_ns.max(dir.modified_ns + step_ns));
        }
    }

    /// Begins a survey with a directory's first page, unless one is under way.
    pub(super) fn begin_survey(&self, tree: &mut Tree, node: u64, page: &Page) {
        if self.soft.surveys.lock().get(&node).is_none_or(|survey| survey.after.is_none()) {
            self.survey(tree, node, "", page);
        }
    }

    /// Continues the survey for a `stat`. After a failure, a later one does.
    pub(super) fn poll_survey(&self, node: u64) {
        let now_ns = self.host.now_ns();
        match self.soft.surveys.lock().get_mut(&node) {
            Some(survey) if survey.polled_ns + SECOND_NS <= now_ns => survey.polled_ns = now_ns,
            _ => return,
        }
        for _ in 0..POLLED_PAGES {
            let after = self.soft.surveys.lock().get(&node).and_then(|survey| survey.after.clone());
            let Some((after, dir)) = after.zip(self.path_of(node).ok()) else { return };
            let fetch = || self.fetch_page(&dir, &PageQuery::after(&after), Retry::Never);
            let Ok(page) = self.unless_down(&self.soft.undated_until_ns, fetch) else { return };
            self.survey(&mut self.tree(), node, &after, &page);
        }
    }
}
