//! The names that a selection stands for, page by page and in order, wherever the objects are.

use std::collections::VecDeque;

use weir_agreement::ControlError;
use weir_cluster::Selection;
use weir_store::ListQuery;
use weir_types::{Bucket, Classified, Error, ObjectName, Template};
use weir_work::LocalPage;

use crate::core::Core;
use crate::runner::away_limit::{Absence, is_any_away};
use crate::runner::parts::Progress;
use crate::runner::walk::{PAGE, Patience};

/// The names of a selection.
pub(crate) struct Names<'n> {
    core: &'n Core,
    bucket: &'n Bucket,
    source: Source<'n>,
}

enum Source<'n> {
    Given(Box<dyn Iterator<Item = String> + Send + 'n>),
    Listed {
        query: ListQuery,
        /// The origin's own mark of the next page.
        continuation: Option<String>,
        is_over: bool,
    },
}

impl<'n> Names<'n> {
    /// The names of a selection in a bucket. With `flat`, a prefix selects only names without a further slash.
    pub(crate) fn of(
        core: &'n Core,
        bucket: &'n Bucket,
        selection: &'n Selection,
        flat: bool,
    ) -> Result<Self, String> {
        let source = match selection {
            Selection::Names(names) => Source::Given(Box::new(names.iter().cloned())),
            Selection::Template(text) => {
                let template = Template::parse(text).ok_or_else(|| format!("{text:?}: no template"))?;
                let numbers = 0..template.count();
                Source::Given(Box::new(numbers.map(move |number| template.name(number))))
            }
            Selection::Entries(_) => return Err("expected names, a template or one prefix".into()),
            Selection::Prefix(prefix) => {
                let delimiter = if flat { "/" } else { "" }.into();
                let query =
                    ListQuery { prefix: prefix.clone(), delimiter, limit: PAGE, ..ListQuery::default() };
                Source::Listed { query, continuation: None, is_over: false }
            }
        };
        Ok(Self { core, bucket, source })
    }

    /// The next names; none at the end. Retries while a target or the origin cannot be reached.
    pub(crate) async fn page(&mut self, progress: &Progress) -> Result<VecDeque<String>, String> {
        let (mut patience, mut absence) = (Patience::default(), Absence::default());
        loop {
            let error = match self.next().await {
                Ok(Some(names)) if names.is_empty() && !progress.is_over() => continue,
                Ok(names) => return Ok(names.unwrap_or_default()),
                Err(error) => error,
            };
            let waits = !self.bucket.is_remote() && self.core.view().is_ok_and(|view| is_any_away(&view));
            if progress.is_over()
                || !error.is_temporary()
                || absence.is_too_long(waits)
                || !patience.again(self.core).await
            {
                return Err(error.to_string());
            }
        }
    }

    async fn next(&mut self) -> Result<Option<VecDeque<String>>, ControlError> {
        let (query, continuation, is_over) = match &mut self.source {
            Source::Given(names) => {
                let page: VecDeque<String> = names.take(PAGE).collect();
                return Ok(Some(page).filter(|page| !page.is_empty()));
            }
            Source::Listed { is_over: true, .. } => return Ok(None),
            Source::Listed { query, continuation, is_over } => (query, continuation, is_over),
        };
        if !self.bucket.is_remote() {
            let page = self.core.list_page(self.bucket, query).await?;
            let (objects, next) = LocalPage::read(page)?;
            match next {
                Some(next) => query.start_after = next,
                None => *is_over = true,
            }
            return Ok(Some(objects.into_iter().map(|(name, _)| name.to_string()).collect()));
        }
        let mut asked = self.core.remote_query(self.bucket, query.clone())?;
        asked.continuation = continuation.take();
        let page = self.core.job_page(self.bucket, &asked).await;
        if page.is_err() {
            *continuation = asked.continuation;
        }
        let page = page?;
        let last = page.entries.last().map(|entry| entry.name.to_string());
        if let Some(last) = last.max(page.common_prefixes.last().cloned()) {
            query.start_after = last;
        }
        (*continuation, *is_over) = (page.continuation, !page.more);
        Ok(Some(page.entries.into_iter().map(|entry| entry.name.to_string()).collect()))
    }
}

/// Converts `name` into an object name. Fails if no object can have this name.
pub(crate) fn object_name(name: String) -> Result<ObjectName, Error> {
    ObjectName::new(name).map_err(Error::invalid)
}
