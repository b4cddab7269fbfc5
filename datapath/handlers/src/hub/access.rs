//! Finds the commit of a revision, and decides whether the caller may read it.
//!
//! | repository | the caller needs |
//! |---|---|
//! | public | Weir's right to read it in the bucket of its kind, such as `hf://models` |
//! | gated or private | that right, and a token that the hub accepts for it. Or Weir's right to read it in `hf://gated` |
//!
//! A denial in either bucket holds, whatever else the caller has.

use weir_auth::Principal;
use weir_origin::LentToken;
use weir_types::Access;
use weir_types::hub::{self, Document, Head, NO_ENTRY, NO_REPOSITORY, Readers, Revision, Subject};

use super::Hub;
use super::errors::{GATED, HubError};

impl Hub<'_, '_> {
    /// The commit of a revision, for a caller who may read the repository in the bucket of its kind. That suffices for a
    /// mount, which reads that bucket and so gets whatever the origin's own token may read.
    pub(super) async fn resolved(&self, revision: &Revision) -> Result<Head, HubError> {
        self.expect_right(revision)?;
        let head = self.head(revision, None).await?;
        // The hub may know the repository under another ID.
        self.expect_right(&head.commit)?;
        if head.readers != Readers::All {
            self.expect_no_denial(hub::GATED, &format!("{}/{}", head.commit.kind, head.commit.id))?;
        }
        Ok(head)
    }

    /// The commit of a revision. Fails unless the caller may read it.
    pub(super) async fn readable(&self, revision: &Revision) -> Result<Head, HubError> {
        let head = self.resolved(revision).await?;
        if head.readers == Readers::All || self.is_trusted_with(&head.commit) {
            return Ok(head);
        }
        let refusal = match head.readers {
            Readers::Accepted => {
                let text = format!(
                    "{} is gated: set HF_TOKEN to a token that its owner has accepted",
                    head.commit.id
                );
                HubError::new(if self.token.is_some() { 403 } else { 401 }, GATED, text)
            }
            Readers::All | Readers::Members => absent(revision),
        };
        let Some(token) = &self.token else { return Err(refusal) };
        let of = Revision { name: "main".into(), ..head.commit.clone() };
        match self
            .document(
                Document { caller: Some(token.digest()), ..Document::new(of, Subject::Access) },
                Some(token),
            )
            .await
        {
            Ok(_) => Ok(head),
            Err(error) if error.code == NO_ENTRY => Err(refusal),
            Err(error) => Err(error),
        }
    }

    /// Asks the hub for the commit of a branch, if the cached one is `vanished`.
    pub(super) async fn renew(&self, branch: &Revision, vanished: &str) -> Result<(), HubError> {
        self.expect_right(branch)?;
        self.head(branch, Some(vanished)).await.map(drop)
    }

    /// The token with which the hub is asked about a commit that the caller may read. `None` for the origin's own.
    pub(super) fn lent_for(&self, head: &Head) -> Option<&LentToken> {
        self.token.as_ref().filter(|_| head.readers != Readers::All && !self.is_trusted_with(&head.commit))
    }

    fn expect_right(&self, revision: &Revision) -> Result<(), HubError> {
        let bucket = hub::bucket(revision.kind).ok_or_else(|| absent(revision))?;
        match self.grant.require_below(Access::GET, &bucket, &format!("{}@", revision.id)) {
            Err(denied) if !self.is_trusted_with(revision) => Err(HubError::of(denied)),
            _ => self.expect_no_denial(revision.kind, &revision.id),
        }
    }

    /// Fails if a denial may concern a file of the repository. The names of files may have a revision or not.
    fn expect_no_denial(&self, bucket: &str, repository: &str) -> Result<(), HubError> {
        let Some(bucket) = hub::bucket(bucket) else { return Ok(()) };
        let expect = |end| self.grant.expect_no_denial(Access::GET, &bucket, &format!("{repository}{end}"));
        expect('@').and_then(|()| expect('/')).map_err(HubError::of)
    }

    /// Whether Weir's own rules let the caller read a gated repository. A node without credentials has no such rules.
    fn is_trusted_with(&self, Revision { kind, id, .. }: &Revision) -> bool {
        let may_read =
            |bucket| self.grant.require_below(Access::GET, &bucket, &format!("{kind}/{id}@")).is_ok();
        *self.grant.principal() != Principal::Anonymous && hub::bucket(hub::GATED).is_some_and(may_read)
    }

    async fn head(&self, revision: &Revision, vanished: Option<&str>) -> Result<Head, HubError> {
        let parse = |line: &[u8]| std::str::from_utf8(line).ok().and_then(Head::parse);
        let is_outdated = |line: &[u8]| {
            vanished.is_some_and(|commit| parse(line).is_some_and(|head| head.commit.name == commit))
        };
        let read = async |token: Option<&LentToken>| {
            let document = Document {
                caller: token.map(LentToken::digest),
                ..Document::new(revision.clone(), Subject::Head)
            };
            self.document_unless(document, token, is_outdated).await
        };
        let line = match (read(None).await, &self.token) {
            // The repository may be private. Each token has its own document then, so no caller gets another's refusal.
            (Err(error), Some(token)) if error.code != hub::NO_REVISION => read(Some(token)).await,
            (line, _) => line,
        };
        let line = line.map_err(|error| match error.code {
            NO_ENTRY => absent(revision),
            hub::NO_REVISION => {
                let message = format!("{} has no branch, tag or commit {}", revision.id, revision.name);
                HubError { message, ..error }
            }
            _ => error,
        })?;
        parse(&line).ok_or_else(|| {
            HubError::new(500, "", format!("the cached commit of {} is not valid", revision.top()))
        })
    }
}

/// The hub gives one answer for absent and for private repositories.
fn absent(revision: &Revision) -> HubError {
    let text = format!(
        "{} is not among the hub's {}, or it is private and HF_TOKEN may not read it",
        revision.id, revision.kind
    );
    HubError::new(404, NO_REPOSITORY, text)
}
