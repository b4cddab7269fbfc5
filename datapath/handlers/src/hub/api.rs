//! Answers the calls about a repository, from the documents about its commit.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use weir_conn::Conn;
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::{HUB_PATH, Handled};
use weir_types::Access;
use weir_types::hub::{Document, Head, NO_ENTRY, Readers, Revision, Subject, TREE_TOO_LARGE};
use weir_types::limits::{HUB_DOCUMENT_BYTES_MAX, HUB_PAGE_ROWS_MAX};

use super::errors::{COMMIT_HEADER, HubError, Refusal};
use super::parameters::{Parameters, PathsBody};
use super::route::Call;
use super::tree::{Row, Tree, encoded};
use super::{Asked, Hub};
use crate::message::{Message, Unread};

const JSON: &str = "application/json";
/// The body of a request for paths, in bytes: about 10,000 of them.
const PATHS_BYTES_MAX: usize = 1 << 20;

/// The longest information that each request reads, in bytes: that of about 1,000 files.
const CORRECTED_BYTES_MAX: usize = 256 << 10;

impl Hub<'_, '_> {
    pub(super) async fn api(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        head: &Head,
        Asked { call, parameters, message, .. }: &mut Asked,
    ) -> Result<Handled, Refusal> {
        if *call == Call::Paths && message.is_none() {
            *message = Some(
                Message::receive(conn, body, &self.grant, PATHS_BYTES_MAX, || Ok(()))
                    .await
                    .map_err(unread)?,
            );
        }
        let message = message.get_or_insert_with(Message::empty);
        let answer = Answer::new(200).header(COMMIT_HEADER, &head.commit.name);
        let answer = match (&*call, &parameters.passed) {
            (Call::Info, Some(query)) => {
                answer.body(JSON, self.passed(head, Subject::Info, query.clone()).await?)
            }
            (Call::Info, None) => {
                answer.body(JSON, with_present_gate(self.about(head, Subject::Info).await?, head.readers))
            }
            (Call::Refs, _) => answer.body(JSON, self.about(head, Subject::Refs).await?),
            (Call::Tree(directory), _) => self.page(head, directory, parameters, answer).await?,
            (Call::Paths, _) => answer.body(JSON, self.paths(head, PathsBody::read(message)?).await?),
            (Call::Access | Call::File(_) | Call::Raw(_), _) => answer,
        };
        message.hold_answer(conn, &self.grant, &answer.body)?;
        Ok(self.request.answer(conn, Op::Control, answer).await?)
    }

    /// Answers the call with which clients check a token before they store it.
    pub(super) async fn account(&self, conn: &mut Conn) -> Result<Handled, Refusal> {
        self.grant.expect_somewhere(Access::GET).map_err(HubError::of)?;
        let invalid = || HubError::new(401, "", "Invalid user token: expected a token of the hub or of Weir");
        let account = match &self.token {
            Some(token) => {
                let account = self.document(Document::of_account(token.digest()), Some(token)).await;
                account.map_err(|error| if error.code == NO_ENTRY { invalid() } else { error })?
            }
            None if self.request.head.header("authorization").is_none() => return Err(invalid().into()),
            None => {
                let auth = json!({ "type": "access_token", "accessToken": { "displayName": "weir", "role": "read" } });
                json!({ "type": "user", "name": self.grant.principal().name(), "orgs": [], "auth": auth })
                    .to_string()
                    .into()
            }
        };
        Ok(self.request.answer(conn, Op::Control, Answer::new(200).body(JSON, account)).await?)
    }

    async fn about(&self, head: &Head, subject: Subject) -> Result<Bytes, HubError> {
        self.shared(head, document_about(head, subject)).await
    }

    /// The content of a document that all callers share who may read the commit.
    pub(super) async fn shared(&self, head: &Head, document: Document) -> Result<Bytes, HubError> {
        let lent = self.lent_for(head);
        match (self.document(document.clone(), lent).await, &self.token) {
            // The origin's own token has reached its limit. The caller's has another one.
            (Err(error), Some(token))
                if error.status == 429 && lent.is_none() && head.readers == Readers::All =>
            {
                self.document(document, Some(token)).await.map_err(|_| error)
            }
            (content, _) => content,
        }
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

    async fn paths(&self, head: &Head, PathsBody { paths, expand }: PathsBody) -> Result<Vec<u8>, HubError> {
        let paths = paths.iter().map(|path| path.trim_matches('/'));
        if expand {
            return Ok(array(Tree(&self.passed_paths(head, paths).await?).rows()));
        }
        let lines = self.tree(head).await?;
        Ok(array(paths.filter_map(|path| Tree(&lines).find(path))))
    }

    async fn page(
        &self,
        head: &Head,
        directory: &str,
        Parameters { recursive, cursor, passed }: &Parameters,
        answer: Answer,
    ) -> Result<Answer, HubError> {
        let (rows, next) = if let Some(query) = passed {
            let (lines, next) = self.passed_page(head, directory, (query, cursor)).await?;
            (array(Tree(&lines).rows()), next)
        } else {
            let lines = self.tree(head).await?;
            let mut rows = Tree(&lines).within(directory, cursor, *recursive).peekable();
            if rows.peek().is_none() && cursor.is_empty() && !directory.is_empty() {
                return Err(no_entry(head, directory));
            }
            let query = |next: Row<'_>| {
                format!("recursive={recursive}&cursor={}", String::from_utf8_lossy(next.path))
            };
            (array(rows.by_ref().take(HUB_PAGE_ROWS_MAX)), rows.next().map(query))
        };
        let answer = answer.body(JSON, rows);
        let Some(query) = next else { return Ok(answer) };
        // The link names the commit, so all pages are of one tree. Clients need an absolute URL.
        let (scheme, host) = (self.request.scheme(), self.request.head.host().unwrap_or_default());
        let (Revision { kind, id, name }, directory) = (&head.commit, encoded(directory));
        let link = format!(
            "<{scheme}://{host}{HUB_PATH}api/{kind}/{id}/tree/{name}/{directory}?{query}>; rel=\"next\""
        );
        Ok(answer.header("Link", link))
    }
}

/// The document that all callers share who may read the commit.
pub(super) fn document_about(head: &Head, subject: Subject) -> Document {
    let mut of = head.commit.clone();
    if subject == Subject::Refs {
        of.name = "main".into();
    }
    Document::new(of, subject)
}

/// The facts in a repository's information that its owner can change without a commit.
#[derive(Deserialize)]
struct Gate {
    #[serde(default)]
    gated: Value,
    #[serde(default)]
    private: bool,
}

/// The information about a commit is cached for ever. This corrects its gate, unless the text is too long to read.
fn with_present_gate(info: Bytes, readers: Readers) -> Bytes {
    let corrected = || {
        let Gate { gated, private } = serde_json::from_slice(&info).ok()?;
        if Readers::of(private, !matches!(gated, Value::Null | Value::Bool(false))) == readers {
            return None;
        }
        let mut fields: Map<String, Value> = serde_json::from_slice(&info).ok()?;
        fields.insert(
            "gated".into(),
            if readers == Readers::Accepted { "manual".into() } else { false.into() },
        );
        fields.insert("private".into(), (readers == Readers::Members).into());
        Some(Value::Object(fields).to_string().into())
    };
    (info.len() <= CORRECTED_BYTES_MAX).then(corrected).flatten().unwrap_or(info)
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
