//! The names under which Weir caches the Hugging Face hub (docs/decisions/0083-hub-endpoint.md).
//!
//! | bucket | names | has |
//! |---|---|---|
//! | `hf://models`, `datasets`, `spaces`, `kernels` | `ID[@REVISION]/PATH` | files |
//! | `hf://gated` | `KIND/ID@COMMIT/PATH` | files of gated and private repositories |
//! | `hf://api` | `KIND/ID@REVISION/SUBJECT[.CALLER][?QUERY]` | [`Document`]s about repositories |

use std::fmt;

use crate::{Bucket, BucketName, OriginKind};

/// The kinds of repositories. Each is the name of a bucket.
pub const KINDS: [&str; 4] = ["datasets", "kernels", "models", "spaces"];
/// The bucket with the files that not everybody may read.
pub const GATED: &str = "gated";
/// The bucket with the documents.
pub const API: &str = "api";
/// The content of a tree that is past the limit for documents.
pub const TREE_TOO_LARGE: &[u8] = b"too large";
/// The hub's code for a revision that a repository does not have.
pub const NO_REVISION: &str = "RevisionNotFound";
/// The hub's code for a repository that is absent or private.
pub const NO_REPOSITORY: &str = "RepoNotFound";
/// The hub's code for a path that a revision does not have.
pub const NO_ENTRY: &str = "EntryNotFound";
/// Longest ID or revision, in bytes. The hub allows 96 for each half of an ID.
const WORD_BYTES_MAX: usize = 200;

/// The bucket of the hub with this name. `None` if it has none.
pub fn bucket(name: &str) -> Option<Bucket> {
    let is_known = KINDS.contains(&name) || name == GATED || name == API;
    Some(Bucket::aliased(OriginKind::Hub.as_str(), BucketName::new(name).ok().filter(|_| is_known)?))
}

impl Bucket {
    /// Whether this is the hub's bucket with this name.
    pub fn is_of_hub(&self, name: &str) -> bool {
        self.name.as_str() == name && self.origin_kind() == Some(OriginKind::Hub)
    }

    /// Whether only administrators, and rules that name this bucket, give rights to it. Its objects were fetched with
    /// the tokens of single callers.
    pub fn is_guarded(&self) -> bool {
        self.is_of_hub(GATED) || self.is_of_hub(API)
    }
}

/// Whether a revision is a commit, whose files never change.
pub fn is_commit(revision: &str) -> bool {
    revision.len() == 40 && revision.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// A repository at a revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Revision {
    /// One of [`KINDS`].
    pub kind: &'static str,
    /// `OWNER/NAME`, or an old ID without an owner.
    pub id: String,
    /// A branch, a tag or a commit.
    pub name: String,
}

impl Revision {
    /// `None` if the hub can have no such repository or revision.
    pub fn new(kind: &str, id: &str, name: &str) -> Option<Self> {
        let is_word =
            |word: &str| (1..=WORD_BYTES_MAX).contains(&word.len()) && word != "." && !word.contains("..");
        let is_part = |part: &str| {
            is_word(part) && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        let is_valid = id.splitn(2, '/').all(is_part)
            && is_word(name)
            && !name.contains(|c: char| c.is_control() || c == '%');
        let kind = KINDS.into_iter().find(|known| *known == kind && is_valid)?;
        Some(Self { kind, id: id.to_owned(), name: name.to_owned() })
    }

    /// `ID@REVISION`, as the names of objects have it.
    pub fn top(&self) -> String {
        format!("{}@{}", self.id, self.name.replace('/', "%2F"))
    }
}

/// The subject of a document.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// A [`Head`].
    Head,
    /// The hub's information about the repository, in JSON.
    Info,
    /// All files and directories. Each has a line: its percent-encoded path, a space, and the hub's row in JSON. The
    /// lines are in the order of their paths.
    Tree,
    /// One page of a directory. Its first line is the query of the next page, or empty. The other lines are as in a
    /// tree, in the hub's order. The document's query begins with the percent-encoded directory and a question mark.
    Page,
    /// The entries that the document's query names, with lines as in a page.
    Paths,
    /// The branches and tags, in JSON.
    Refs,
    /// It exists if the caller's token may read the repository.
    Access,
    /// The account of the caller's token, in JSON. The document's revision has no meaning.
    Account,
}

impl Subject {
    const ALL: [Self; 8] = [
        Self::Head,
        Self::Info,
        Self::Tree,
        Self::Page,
        Self::Paths,
        Self::Refs,
        Self::Access,
        Self::Account,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Head => "head",
            Self::Info => "info",
            Self::Tree => "tree",
            Self::Page => "page",
            Self::Paths => "paths",
            Self::Refs => "refs",
            Self::Access => "access",
            Self::Account => "account",
        }
    }
}

/// An object of the bucket [`API`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Document {
    /// The revision that it describes.
    pub of: Revision,
    /// Its subject.
    pub subject: Subject,
    /// The SHA-256 of a token in hex, if the document is the hub's answer to that token alone.
    pub caller: Option<String>,
    /// The percent-encoded parameters of a client's call, if the plain documents cannot answer it. Otherwise empty.
    pub query: String,
}

impl Document {
    /// The plain document that all callers share.
    pub fn new(of: Revision, subject: Subject) -> Self {
        Self { of, subject, caller: None, query: String::new() }
    }

    /// Reads the name that `Display` writes.
    pub fn parse(name: &str) -> Option<Self> {
        let (kind, rest) = name.split_once('/')?;
        let (id, rest) = rest.split_once('@')?;
        let (revision, rest) = rest.split_once('/')?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let is_encoded =
            query.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~%&=?".contains(&byte));
        let (subject, caller) =
            rest.split_once('.').map_or((rest, None), |(subject, caller)| (subject, Some(caller)));
        Some(Self {
            of: Revision::new(kind, id, &revision.replace("%2F", "/"))?,
            subject: Subject::ALL.into_iter().find(|known| known.as_str() == subject)?,
            caller: caller.map(str::to_owned),
            query: is_encoded.then(|| query.to_owned())?,
        })
    }

    /// The document about the account of the token with this digest.
    pub fn of_account(caller: String) -> Self {
        let of = Revision { kind: "models", id: "-".into(), name: "main".into() };
        Self { caller: Some(caller), ..Self::new(of, Subject::Account) }
    }

    /// Whether it follows a branch or a tag. The other documents are about a commit, or about a caller.
    pub fn follows_branch(&self) -> bool {
        !is_commit(&self.of.name) && !matches!(self.subject, Subject::Access | Subject::Account)
    }

    /// Whether the hub's answer may change. The head of a commit does, because the owner may gate or rename the repository.
    /// The information stays, because only an accepted token could fetch that of a gated repository again.
    /// A query may ask for facts that change without a commit, such as the results of security scans.
    pub fn may_change(&self) -> bool {
        !matches!(self.subject, Subject::Info | Subject::Tree)
            || !is_commit(&self.of.name)
            || !self.query.is_empty()
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.of.kind, self.of.top(), self.subject.as_str())?;
        self.caller.iter().try_for_each(|caller| write!(f, ".{caller}"))?;
        if self.query.is_empty() { Ok(()) } else { write!(f, "?{}", self.query) }
    }
}

/// The callers that may read a repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Readers {
    /// Everybody.
    All,
    /// Those that its owner has accepted. Others can see that it exists.
    Accepted,
    /// The members of its owner.
    Members,
}

impl Readers {
    /// The readers of a repository with these settings.
    pub fn of(is_private: bool, is_gated: bool) -> Self {
        match (is_private, is_gated) {
            (true, _) => Self::Members,
            (false, true) => Self::Accepted,
            (false, false) => Self::All,
        }
    }
}

/// The commit that a revision stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// The commit, under the repository's present ID.
    pub commit: Revision,
    /// The callers that may read it.
    pub readers: Readers,
}

impl Head {
    const READERS: [(Readers, &str); 3] =
        [(Readers::All, "public"), (Readers::Accepted, "gated"), (Readers::Members, "private")];

    /// Reads the line that `Display` writes.
    pub fn parse(line: &str) -> Option<Self> {
        let [kind, id, commit, readers] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let (readers, _) = Self::READERS.into_iter().find(|(_, word)| *word == readers)?;
        Some(Self { commit: Revision::new(kind, id, commit).filter(|_| is_commit(commit))?, readers })
    }

    /// The name of a file's bucket, and its name there.
    pub fn file(&self, path: &str) -> (&'static str, String) {
        match self.readers {
            Readers::All => (self.commit.kind, format!("{}/{path}", self.commit.top())),
            Readers::Accepted | Readers::Members => {
                (GATED, format!("{}/{}/{path}", self.commit.kind, self.commit.top()))
            }
        }
    }
}

impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Revision { kind, id, name } = &self.commit;
        let readers = Self::READERS.into_iter().find(|(readers, _)| *readers == self.readers);
        write!(f, "{kind} {id} {name} {}", readers.map_or("", |(_, word)| word))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_read_as_it_was_written() {
        for (id, revision) in [("gpt2", "main"), ("a/b.c", "refs/pr/1"), ("a/b", "v1.0@é")] {
            for (subject, caller, query) in [
                (Subject::Tree, None, ""),
                (Subject::Access, Some("ab".to_owned()), ""),
                (Subject::Page, None, "a.b%2Fc?expand=true&limit=5"),
            ] {
                let of = Revision::new("models", id, revision).unwrap();
                let document = Document { of, subject, caller, query: query.into() };
                assert_eq!(Document::parse(&document.to_string()), Some(document));
            }
        }
    }

    #[test]
    fn no_id_or_revision_leads_to_another_repository() {
        for id in ["", "a/", "/b", "a/b/c", "../b", "a/.", "a@x/b", "a/b?c", "a b"] {
            assert_eq!(Revision::new("models", id, "main"), None, "{id}");
        }
        for revision in ["", ".", "../x", "a%2Fb", "a\nb"] {
            assert_eq!(Revision::new("models", "a/b", revision), None, "{revision}");
        }
    }
}
