//! Follows a server's continuation tokens, and checks that they advance.

use std::collections::HashSet;

use weir_types::limits::S3_PAGE_MAX;

use super::order::{Order, descent, regression};
use super::{PROBE_ROWS, Pager, Run, Stop, keys};
use crate::{ListPage, ListQuery};

impl Pager<'_, '_> {
    /// The rows after `after`, from a server whose keys are in byte order. The first request has `token`, or else `start`.
    pub(super) async fn follow(
        &mut self,
        prefix: &str,
        after: &str,
        start: &str,
        token: Option<String>,
    ) -> Result<Run, Stop> {
        let is_minio = self.order == Order::Minio;
        let rows = match self.groups_keys() {
            true => S3_PAGE_MAX,
            false if is_minio => self.limit + PROBE_ROWS,
            false => self.limit,
        };
        let mut request = ListQuery { continuation: token, ..self.request(prefix, start, rows) };
        let (first, mut run, mut seen) = (request.clone(), Run::default(), HashSet::new());
        loop {
            let mut response = self.send(&request).await?;
            // Empty responses have no order, and the probes for it would have to pass them again.
            if !response.more || keys(&response).next().is_some() {
                self.check_order(if run.rows.is_empty() { &first } else { &request }, &response, after)
                    .await?;
            }
            // MinIO can call a full response the last one if it has met a directory marker.
            let has_more = response.more || is_minio && keys(&response).count() >= request.limit;
            run.until = keys(&response).max().filter(|last| has_more && *last > after).map(str::to_owned);
            let token = response.continuation.take();
            self.refused += response.refused;
            run.add(response);
            match token {
                Some(token) if run.until.is_none() => self.advance(&mut request, token, &mut seen)?,
                token => return Ok(Run { token, ..run }),
            }
        }
    }

    async fn check_order(
        &mut self,
        request: &ListQuery,
        response: &ListPage,
        after: &str,
    ) -> Result<(), Stop> {
        if self.is_whole_listing(request, response) {
            return Ok(());
        }
        self.learn_order(response, after).await?;
        match descent(response, str::cmp).or(regression(response, after, str::cmp)) {
            Some((key, after)) => Err(self.out_of_order(key, after)),
            None => Ok(()),
        }
    }

    /// Whether a response has all keys of its prefix, and fits into the page. Its order then does not matter.
    pub(super) fn is_whole_listing(&self, request: &ListQuery, response: &ListPage) -> bool {
        let is_first = request.start_after.is_empty() && request.continuation.is_none();
        is_first && !response.more && keys(response).count() <= self.limit
    }

    /// Reads the whole listing of a server without a usable order, and keeps the rows of the page.
    pub(super) async fn scan(&mut self) -> Result<Run, Stop> {
        let mut request = self.request(&self.query.prefix, "", S3_PAGE_MAX);
        let (mut run, mut seen) = (Run::default(), HashSet::new());
        loop {
            let mut response = self.send(&request).await?;
            let token = response.continuation.take();
            run.add(response);
            self.normalize(&mut run);
            let Some(token) = token else { return Ok(run) };
            self.advance(&mut request, token, &mut seen)?;
        }
    }

    /// The first response that has a row, or the last one.
    pub(super) async fn first_rows(&mut self, mut request: ListQuery) -> Result<ListPage, Stop> {
        let mut seen = HashSet::new();
        loop {
            let response = self.send(&request).await?;
            match response.continuation.clone().filter(|_| keys(&response).next().is_none()) {
                Some(token) => self.advance(&mut request, token, &mut seen)?,
                None => return Ok(response),
            }
        }
    }

    /// Moves a request on to the next token. If the tokens form a cycle, a listing without the delimiter may still end.
    fn advance(
        &mut self,
        request: &mut ListQuery,
        token: String,
        seen: &mut HashSet<String>,
    ) -> Result<(), Stop> {
        seen.extend(request.continuation.take());
        if !seen.contains(&token) {
            request.continuation = Some(token);
            return Ok(());
        }
        Err(match self.delimiter.take() {
            Some(_) => Stop::Restart,
            None => Stop::Failed(
                self.server.about.protocol("a page that advances", "a repeated continuation token"),
            ),
        })
    }
}
