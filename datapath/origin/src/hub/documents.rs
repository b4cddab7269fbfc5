//! Makes the objects of the bucket `hf://api` from the answers of the hub's API.

use std::time::Duration;

use http::{HeaderMap, Method};
use percent_encoding::{percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Map, Value};
use weir_types::hub::{
    Document, Head, KINDS, NO_REPOSITORY, NO_REVISION, Readers, Revision, Subject, TREE_TOO_LARGE, is_commit,
};
use weir_types::limits::{HUB_DOCUMENT_BYTES_MAX, HUB_PATIENCE_SECONDS};

use super::{Hub, Name, masks, next_query, said};
use crate::endpoint::{PATH, QUERY};
use crate::rest::{self, About, Asked, Outgoing, Said, Web};
use crate::{LentToken, OriginError};

/// Large documents that are made at the same time. Each is in memory until it is complete.
pub(super) const LARGE_TOGETHER_MAX: usize = 8;

/// The part of a repository's information that makes its [`Head`].
#[derive(Deserialize)]
struct Info {
    id: String,
    sha: String,
    /// `false`, or the way in which the owner accepts callers.
    #[serde(default)]
    gated: Value,
    #[serde(default)]
    private: bool,
}

impl Hub {
    /// The content of the document that `about` names.
    pub(super) async fn make(&self, web: &Web, about: About<'_>) -> Result<Vec<u8>, OriginError> {
        let document = Document::parse(about.object).ok_or_else(|| about.absent())?;
        let lent = about.bucket.and_then(|bucket| bucket.token.as_ref());
        let needs_token =
            document.caller.is_some() || matches!(document.subject, Subject::Access | Subject::Account);
        if needs_token && (lent.is_none() || document.caller != lent.map(LentToken::digest)) {
            return Err(about.forbidden("this document needs the token that its name stands for"));
        }
        let Revision { kind, id, name } = &document.of;
        let (repository, revision) = (format!("/api/{kind}/{id}"), utf8_percent_encode(name, QUERY));
        let small_by = async |said, target: String| {
            let patience = Duration::from_secs(HUB_PATIENCE_SECONDS);
            let answer =
                tokio::time::timeout(patience, self.api(web, Asked { said, ..self.asked(about) }, &target))
                    .await;
            let got = format!("no response within {patience:?}");
            let silent = OriginError::Unreachable { endpoint: self.site.url.clone(), got };
            Ok(answer.map_err(|_| self.site.unless_limited(about.bucket, silent))??.1)
        };
        let small =
            async |target: String| small_by(said_of_api as fn(&HeaderMap, &[u8]) -> Said, target).await;
        let of_api = Asked { said: said_of_api, ..self.asked(about) };
        match document.subject {
            Subject::Head => {
                let gated = if *kind == "spaces" { "" } else { "&expand=gated" };
                let whole = format!("{repository}/revision/{revision}");
                let answer =
                    match small_by(said_of_expand, format!("{whole}?expand=sha&expand=private{gated}")).await
                    {
                        Err(OriginError::Denied { status: 400 | 404, .. }) => small(whole).await,
                        answer => answer,
                    };
                head(about, kind, &answer?)
            }
            Subject::Account => match small("/api/whoami-v2".into()).await {
                Err(OriginError::Denied { status: 401 | 403, .. }) => Err(about.absent()),
                answer => account(about, &answer?),
            },
            Subject::Refs => small(format!("{repository}/refs?include_prs=1")).await,
            Subject::Access => match small(format!("{repository}/auth-check")).await {
                // An earlier permission is then dropped.
                Err(OriginError::Denied { status: 401 | 403, .. }) => Err(about.absent()),
                answer => answer.map(|_| b"yes".to_vec()),
            },
            Subject::Info => {
                let _turn = self.large.acquire().await;
                let query = if document.query.is_empty() { "blobs=true" } else { &document.query };
                let (_, info) =
                    self.api(web, of_api, &format!("{repository}/revision/{revision}?{query}")).await?;
                expect_hashes(about, Subject::Info, &info)?;
                Ok(info)
            }
            Subject::Tree => self.whole_tree(web, of_api, &format!("{repository}/tree/{revision}")).await,
            Subject::Page => {
                let (directory, query) = document.query.split_once('?').ok_or_else(|| about.absent())?;
                let directory =
                    about.path(&format!("/{}", percent_decode_str(directory).decode_utf8_lossy()))?;
                let target =
                    format!("{repository}/tree/{revision}{}?{query}", directory.trim_end_matches('/'));
                let _turn = self.large.acquire().await;
                let (head, rows) = self.api(web, of_api, &target).await?;
                Ok(format!("{}\n{}", next_query(&head).unwrap_or_default(), lines_of(about, &rows)?.concat())
                    .into_bytes())
            }
            Subject::Paths => {
                let target = format!("{repository}/paths-info/{revision}");
                let build = || {
                    let request = self.request(about, &target).method(Method::POST);
                    let request = request.header("content-type", "application/x-www-form-urlencoded");
                    let request = request.header("content-length", document.query.len());
                    request.body(Outgoing::memory(document.query.clone().into()))
                };
                web.ready(&self.site, about).await?;
                Ok(lines_of(about, web.document(of_api, build).await?.body())?.concat().into_bytes())
            }
        }
    }

    /// Fails if a caller's token would fetch a file of a gated or private repository into a bucket of public files. The
    /// cached state of the repository proves nothing, because it is served stale while the hub limits this node.
    pub(super) async fn expect_public(&self, web: &Web, about: About<'_>) -> Result<(), OriginError> {
        let lent = about.bucket.and_then(|bucket| {
            Some((KINDS.into_iter().find(|kind| *kind == bucket.name.as_str())?, bucket.token.as_ref()?))
        });
        let Some((kind, token)) = lent else { return Ok(()) };
        let (id, commit) = Name::of(about)?.top.split_once('@').ok_or_else(|| about.absent())?;
        let of = Revision { kind, id: id.into(), name: commit.into() };
        let name = Document { caller: Some(token.digest()), ..Document::new(of, Subject::Head) }.to_string();
        let line = self.make(web, About { object: &name, ..about }).await?;
        match std::str::from_utf8(&line).ok().and_then(Head::parse) {
            Some(head) if head.readers == Readers::All => Ok(()),
            _ => Err(about.forbidden("the repository is no longer public")),
        }
    }

    async fn api(
        &self,
        web: &Web,
        asked: Asked<'_>,
        target: &str,
    ) -> Result<(HeaderMap, Vec<u8>), OriginError> {
        let about = asked.about;
        web.ready(&self.site, about).await?;
        let build = || rest::for_bytes(self.request(about, target), None);
        let answer = web.large_document(asked, HUB_DOCUMENT_BYTES_MAX, build);
        let (head, body) = answer.await?.into_parts();
        Ok((head.headers, body))
    }

    async fn whole_tree(&self, web: &Web, asked: Asked<'_>, target: &str) -> Result<Vec<u8>, OriginError> {
        let (_turn, about) = (self.large.acquire().await, asked.about);
        let (mut lines, mut bytes, mut next) = (Vec::new(), 0, Some("recursive=true".to_owned()));
        while let Some(query) = next {
            let (head, body) = self.api(web, asked, &format!("{target}?{query}")).await?;
            let page = lines_of(about, &body)?;
            next = next_query(&head).filter(|_| !page.is_empty());
            bytes += page.iter().map(String::len).sum::<usize>();
            lines.extend(page);
            if bytes > HUB_DOCUMENT_BYTES_MAX {
                // The mark is cached too, so the hub is not asked for all pages again.
                return Ok(TREE_TOO_LARGE.to_vec());
            }
        }
        // The space after a path sorts before each of its characters.
        lines.sort_unstable();
        Ok(lines.concat().into_bytes())
    }
}

/// The lines of a tree for the hub's rows.
fn lines_of(about: About<'_>, rows: &[u8]) -> Result<Vec<String>, OriginError> {
    let line = |mut row: Map<String, Value>| {
        // With this field, clients would fetch the file from the hub's own storage.
        row.remove("xetHash");
        let path = row.get("path").and_then(Value::as_str);
        let path = path.ok_or_else(|| about.protocol("a path in each row of a tree", "none"))?;
        let path = utf8_percent_encode(path, PATH).to_string();
        let line = format!("{path} {}\n", Value::Object(row));
        expect_hashes(about, Subject::Tree, line.as_bytes()).map(|()| line)
    };
    about.json::<Vec<_>>(rows)?.into_iter().map(line).collect()
}

/// Fails if the hub has hidden a hash from this caller. The document would be cached for all callers.
fn expect_hashes(about: About<'_>, subject: Subject, content: &[u8]) -> Result<(), OriginError> {
    match masks::has_masked_hash(subject, content) {
        true => Err(about.forbidden(
            "the hub hides the hashes of this gated repository: use a token that its owner has accepted, as HF_TOKEN \
             or as `token` in [[origins]]",
        )),
        false => Ok(()),
    }
}

fn head(about: About<'_>, kind: &str, answer: &[u8]) -> Result<Vec<u8>, OriginError> {
    // The answer names every file of the repository, so its values have no limit. They are skipped.
    let Info { id, sha, gated, private } = serde_json::from_slice(answer)
        .map_err(|error| about.protocol("its response in JSON", error.to_string()))?;
    let readers = Readers::of(private, !matches!(gated, Value::Null | Value::Bool(false)));
    let commit = Revision::new(kind, &id, &sha).filter(|_| is_commit(&sha));
    let commit = commit.ok_or_else(|| about.protocol("an ID and a commit", format!("{id:?} and {sha:?}")))?;
    Ok(Head { commit, readers }.to_string().into_bytes())
}

/// The parts of an account that clients need for a login. The document is stored, so it leaves out the mail address.
fn account(about: About<'_>, answer: &[u8]) -> Result<Vec<u8>, OriginError> {
    let mut account: Map<String, Value> = about.json(answer)?;
    account.retain(|name, _| ["auth", "name", "orgs", "type"].contains(&name.as_str()));
    for group in account.get_mut("orgs").and_then(Value::as_array_mut).into_iter().flatten() {
        *group = serde_json::json!({ "name": group["name"] });
    }
    Ok(Value::Object(account).to_string().into_bytes())
}

/// Some mirrors answer 404 without a code to the parameter `expand`. That says nothing about the repository.
fn said_of_expand(head: &HeaderMap, body: &[u8]) -> Said {
    let said = said_of_api(head, body);
    Said { is_inconclusive: said.code.is_empty(), ..said }
}

/// A repository that is absent or hidden has no documents. Another status than 404 keeps the code for a revision.
fn said_of_api(head: &HeaderMap, body: &[u8]) -> Said {
    let said = said(head, body);
    let status = [(NO_REPOSITORY, 404), (NO_REVISION, 422)].into_iter().find(|(code, _)| *code == said.code);
    Said { status: status.map(|(_, status)| status), is_inconclusive: false, ..said }
}
