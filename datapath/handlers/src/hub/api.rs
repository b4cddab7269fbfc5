//! Answers the calls about a repository, from the documents about its commit.

use bytes::Bytes;
use weir_conn::Conn;
use weir_http::query_pairs;
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::serve::{HUB_PATH, Handled};
use weir_types::hub::{Document, Head, NO_ENTRY, Revision, Subject, TREE_TOO_LARGE};
use weir_types::limits::{HUB_DOCUMENT_BYTES_MAX, HUB_PAGE_ROWS_MAX};

use super::Hub;
use super::errors::{COMMIT_HEADER, HubError, Refusal};
use super::route::Call;
use super::tree::{Row, Tree, encoded};
use crate::message::{Message, Unread};

const JSON: &str = "application/json";
/// The body of a request for paths, in bytes: about 10,000 of them.
const PATHS_BYTES_MAX: usize = 1 << 20;

impl Hub<'_, '_> {
    pub(super) async fn api(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        head: &Head,
        call: Call,
    ) -> Result<Handled, Refusal> {
        let mut message = Message::empty();
        let answer = Answer::new(200).header(COMMIT_HEADER, &head.commit.name);
        let answer = match call {
            Call::Info => answer.body(JSON, self.about(head, Subject::Info).await?),
            Call::Refs => answer.body(JSON, self.about(head, Subject::Refs).await?),
            Call::Tree(directory) => self.page(head, &directory, answer).await?,
            Call::Paths => {
                message = Message::receive(conn, body, &self.grant, PATHS_BYTES_MAX, || Ok(()))
                    .await
                    .map_err(unread)?;
                let lines = self.tree(head).await?;
                let form = query_pairs(std::str::from_utf8(&message).unwrap_or_default()).flatten();
                let paths = form.filter(|(name, _)| name == "paths");
                answer.body(
                    JSON,
                    array(paths.filter_map(|(_, path)| Tree(&lines).find(path.trim_matches('/')))),
                )
            }
            Call::Access | Call::File(_) => answer,
        };
        message.hold_answer(conn, &self.grant, &answer.body)?;
        Ok(self.request.answer(conn, Op::Control, answer).await?)
    }

    async fn about(&self, head: &Head, subject: Subject) -> Result<Bytes, HubError> {
        let mut of = head.commit.clone();
        if subject == Subject::Refs {
            of.name = "main".into();
        }
        self.document(Document { of, subject, caller: None }, self.lent_for(head)).await
    }

    /// The lines of a commit's tree.
    pub(super) async fn tree(&self, head: &Head) -> Result<Bytes, HubError> {
        let lines = self.about(head, Subject::Tree).await?;
        if lines == TREE_TOO_LARGE {
            let (id, mib) = (&head.commit.id, HUB_DOCUMENT_BYTES_MAX >> 20);
            let text = format!(
                "the tree of {id} has more than {mib} MiB: name its files, or list it without HF_ENDPOINT"
            );
            return Err(HubError::new(501, "", text));
        }
        Ok(lines)
    }

    async fn page(&self, head: &Head, directory: &str, answer: Answer) -> Result<Answer, HubError> {
        let (lines, request) = (self.tree(head).await?, &self.request.head);
        let value = |wanted: &str| {
            query_pairs(request.query).flatten().find(|(name, _)| name == wanted).map(|(_, value)| value)
        };
        let recursive =
            value("recursive").is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
        let first = value("cursor").unwrap_or_default();
        let mut rows = Tree(&lines).within(directory, &first, recursive).peekable();
        if rows.peek().is_none() && first.is_empty() && !directory.is_empty() {
            return Err(no_entry(head, directory));
        }
        let answer = answer.body(JSON, array(rows.by_ref().take(HUB_PAGE_ROWS_MAX)));
        let Some(next) = rows.next() else { return Ok(answer) };
        // The link names the commit, so all pages are of one tree. Clients need an absolute URL.
        let (scheme, host) = (self.request.scheme(), request.host().unwrap_or_default());
        let (Revision { kind, id, name }, directory) = (&head.commit, encoded(directory));
        let query = format!("recursive={recursive}&cursor={}", String::from_utf8_lossy(next.path));
        let link = format!(
            "<{scheme}://{host}{HUB_PATH}api/{kind}/{id}/tree/{name}/{directory}?{query}>; rel=\"next\""
        );
        Ok(answer.header("Link", link))
    }
}

/// The error for a path that a commit does not have. Clients remember it under the commit.
pub(super) fn no_entry(head: &Head, path: &str) -> HubError {
    let error = HubError::new(404, NO_ENTRY, format!("{} has no {path}", head.commit.top()));
    HubError { field: Some((COMMIT_HEADER, head.commit.name.clone())), ..error }
}

fn array<'t>(rows: impl Iterator<Item = Row<'t>>) -> Vec<u8> {
    [&b"["[..], &Vec::from_iter(rows.map(|row| row.json)).join(&b','), b"]"].concat()
}

fn unread(why: Unread) -> Refusal {
    match why {
        Unread::TooLarge(bytes) => {
            HubError::new(413, "", format!("a body of {bytes} bytes: expected at most {PATHS_BYTES_MAX}"))
                .into()
        }
        Unread::Denied(denied) => HubError::of(denied).into(),
        Unread::Failed(failure) => failure.into(),
    }
}
