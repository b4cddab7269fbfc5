//! Answers the calls that the plain documents about a commit cannot, such as those with `expand`. The hub's response to
//! each is a document of its own, so clients share it.

use bytes::Bytes;
use percent_encoding::utf8_percent_encode;
use weir_http::query_pairs;
use weir_types::hub::{Document, Head, NO_ENTRY, Subject};
use weir_types::limits::{HUB_PATHS_REQUESTS_MAX, OBJECT_NAME_BYTES_MAX};

use super::Hub;
use super::api::{document_about, no_entry};
use super::errors::HubError;
use super::parameters::pair;
use super::tree::{Tree, WORD};

/// Begins the form of a request for paths.
const EXPAND: &str = "expand=true";

impl Hub<'_, '_> {
    /// The hub's response to a query about a commit.
    pub(super) async fn passed(
        &self,
        head: &Head,
        subject: Subject,
        query: String,
    ) -> Result<Bytes, HubError> {
        self.shared(head, with_query(head, subject, query)?).await.map_err(unanswered)
    }

    /// The lines of one page of a directory, and the query of the next page.
    pub(super) async fn passed_page(
        &self,
        head: &Head,
        directory: &str,
        (query, cursor): (&str, &str),
    ) -> Result<(Bytes, Option<String>), HubError> {
        let from = |cursor: &str| match cursor {
            "" => query.to_owned(),
            _ => format!("{query}&{}", pair("cursor", cursor)),
        };
        let call = format!("{}?{}", utf8_percent_encode(directory, WORD), from(cursor));
        let page = match self.shared(head, with_query(head, Subject::Page, call)?).await {
            Err(error) if error.code == NO_ENTRY && !directory.is_empty() => {
                let is_absent = Tree(&self.tree(head).await?).within(directory, "", false).next().is_none();
                return Err(if is_absent { no_entry(head, directory) } else { unanswered(error) });
            }
            page => page.map_err(unanswered)?,
        };
        let next = page.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let lines = page.slice(page.len().min(next.len() + 1)..);
        if next.is_empty() {
            return Ok((lines, None));
        }
        let next = String::from_utf8_lossy(next);
        match query_pairs(&next).flatten().find(|(name, cursor)| name == "cursor" && !cursor.is_empty()) {
            Some((_, cursor)) => Ok((lines, Some(from(&cursor)))),
            None => {
                Err(HubError::new(502, "", format!("expected a cursor in the hub's next page, got {next}")))
            }
        }
    }

    /// The lines of these paths, with `expand`.
    pub(super) async fn passed_paths(
        &self,
        head: &Head,
        paths: impl Iterator<Item = &str>,
    ) -> Result<Vec<u8>, HubError> {
        let room =
            OBJECT_NAME_BYTES_MAX.saturating_sub(document_about(head, Subject::Paths).to_string().len() + 1);
        let mut forms = Vec::<String>::new();
        for field in paths.map(|path| format!("&{}", pair("paths", path))) {
            match forms.last_mut().filter(|form| form.len() + field.len() <= room) {
                Some(form) => form.push_str(&field),
                None => forms.push(format!("{EXPAND}{field}")),
            }
        }
        if forms.len() > HUB_PATHS_REQUESTS_MAX {
            return Err(HubError::new(
                413,
                "",
                "too many paths for one call with expand: split them among several calls",
            ));
        }
        let mut lines = Vec::new();
        for form in forms {
            lines.extend_from_slice(&self.passed(head, Subject::Paths, form).await?);
        }
        Ok(lines)
    }
}

fn with_query(head: &Head, subject: Subject, query: String) -> Result<Document, HubError> {
    let document = Document { query, ..document_about(head, subject) };
    match document.to_string().len() {
        0..=OBJECT_NAME_BYTES_MAX => Ok(document),
        bytes => {
            let text = format!(
                "the repository, path and parameters take {bytes} bytes, and Weir passes on at most {OBJECT_NAME_BYTES_MAX}: \
                 unset HF_ENDPOINT for this call"
            );
            Err(HubError::new(501, "", text))
        }
    }
}

/// The commit exists, so a missing document must not reach the client as a missing file.
fn unanswered(error: HubError) -> HubError {
    match error.code {
        NO_ENTRY => HubError::new(
            502,
            "",
            "no response to this call: the hub is a mirror that does not know its parameters",
        ),
        _ => error,
    }
}
