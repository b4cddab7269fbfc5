//! Keeps the documents about repositories in a node's memory. A thousand clients then cost their owners one read for
//! each node.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use weir_origin::LentToken;
use weir_store::clock::Clock;
use weir_types::hub::{self, Document, Head, Revision, is_commit};
use weir_types::limits::HUB_MEMORY_BYTES_MAX;

use super::Hub;
use super::errors::HubError;

/// Time for which memory has an error, or a document that may change and has a TTL. It adds to the age of the owner's copy.
const SHORT: Duration = Duration::from_secs(1);
/// The same for a document that does not change. After it, the node notices that an operator has evicted the document.
const LONG: Duration = Duration::from_secs(300);
/// Time for which files are served without a tree that the hub has failed to list. Each try costs all its pages again.
const AFTER_FAILURE: Duration = Duration::from_secs(30);
/// Memory of an entry besides its content, in bytes.
const ENTRY_BYTES: usize = 1024;

/// The caller that reads the document holds the lock.
type Entry = futures_util::lock::Mutex<Option<Kept>>;

/// A document or its error.
struct Kept {
    content: Result<Bytes, HubError>,
    /// When the read of it began.
    asked: Instant,
    until: Instant,
    /// The digest of the token with which the hub was asked. `None` for the origin's own.
    asker: Option<String>,
}

impl Kept {
    /// Whether it answers a caller with this token. The hub refuses and limits each token by itself.
    fn counts_for(&self, token: Option<&LentToken>) -> bool {
        let is_refusal = self.content.as_ref().is_err_and(|error| matches!(error.status, 403 | 429));
        Instant::now() < self.until && (!is_refusal || self.asker == token.map(LentToken::digest))
    }

    /// Whether it shows every change before this time. A failure of the hub shows nothing, and so hides nothing.
    fn is_current(&self, came: Instant) -> bool {
        self.asked >= came || self.content.as_ref().is_err_and(|error| error.status >= 429)
    }
}

struct Memory {
    entries: Mutex<Clock<(String, Arc<Entry>)>>,
    hasher: RandomState,
}

static MEMORY: LazyLock<Memory> = LazyLock::new(|| Memory {
    entries: Mutex::new(Clock::new([usize::MAX, HUB_MEMORY_BYTES_MAX])),
    hasher: RandomState::new(),
});

impl Memory {
    fn entry(&self, name: &str) -> Arc<Entry> {
        let (digest, mut entries) = (self.hasher.hash_one(name), self.entries.lock());
        if let Some((_, entry)) = entries.find(digest).filter(|(of, _)| of == name) {
            return entry.clone();
        }
        let entry = Arc::<Entry>::default();
        entries.keep(digest, [1, ENTRY_BYTES], (name.to_owned(), entry.clone()));
        entry
    }

    fn note_size(&self, name: String, entry: &Arc<Entry>, bytes: usize) {
        self.entries.lock().keep(
            self.hasher.hash_one(&name),
            [1, ENTRY_BYTES + bytes],
            (name, entry.clone()),
        );
    }
}

/// Whether the hub has lately failed to send a document.
pub(super) fn has_failed(document: &Document) -> bool {
    let is_failure = |kept: &Kept| {
        kept.content.as_ref().is_err_and(|error| error.status == 502)
            && Instant::now() < kept.until + AFTER_FAILURE
    };
    MEMORY.entry(&document.to_string()).try_lock().is_some_and(|kept| kept.as_ref().is_some_and(is_failure))
}

/// Remembers that a client is told this commit for a branch or a tag.
pub(super) async fn note_branch(asked: &Revision, head: &Head) {
    if !is_commit(&asked.name) {
        let now = Instant::now();
        let kept = Kept { content: Ok(asked.name.clone().into()), asked: now, until: now, asker: None };
        *MEMORY.entry(&branch_note(&head.commit)).lock().await = Some(kept);
    }
}

/// The branch or tag that has last led to a commit on this node.
pub(super) async fn branch_of(commit: &Revision) -> Option<String> {
    let entry = MEMORY.entry(&branch_note(commit));
    let name = entry.lock().await.as_ref().and_then(|kept| kept.content.clone().ok());
    name.map(|name| String::from_utf8_lossy(&name).into_owned())
}

/// It has no ID, because clients go on with the old name of a renamed repository. No document has such a name.
fn branch_note(commit: &Revision) -> String {
    format!("branch of {}", commit.name)
}

impl Hub<'_, '_> {
    /// The content of a document. The caller of this function decides whether the client may learn it.
    pub(super) async fn document(
        &self,
        document: Document,
        token: Option<&LentToken>,
    ) -> Result<Bytes, HubError> {
        self.document_unless(document, token, |_| false).await
    }

    /// Like [`Self::document`]. If the cached content `is_outdated`, the owner revalidates it within its TTL.
    pub(super) async fn document_unless(
        &self,
        document: Document,
        token: Option<&LentToken>,
        is_outdated: impl Fn(&[u8]) -> bool,
    ) -> Result<Bytes, HubError> {
        let is_outdated = |content: &Result<Bytes, HubError>| content.as_deref().is_ok_and(&is_outdated);
        let (name, came) = (document.to_string(), Instant::now());
        let ttl =
            hub::bucket(hub::API).and_then(|api| self.request.shard.view().cache.of(&api, &name).max_age);
        let entry = MEMORY.entry(&name);
        let mut kept = entry.lock().await;
        // Without a TTL, the callers that came during one read share the next.
        let usable = kept.as_ref().filter(|kept| ttl != Some(Duration::ZERO) || kept.is_current(came));
        if let Some(kept) = usable.filter(|kept| kept.counts_for(token) && !is_outdated(&kept.content)) {
            return kept.content.clone();
        }
        let asked = Instant::now();
        // Boxed: each request would hold the state of this future.
        let mut content = Box::pin(self.read_document(&name, token, false)).await;
        if is_outdated(&content) {
            content = Box::pin(self.read_document(&name, token, true)).await;
        }
        let time = if content.is_err() || document.may_change() { SHORT } else { LONG };
        MEMORY.note_size(name, &entry, content.as_ref().map_or(0, Bytes::len));
        *kept = Some(Kept {
            content: content.clone(),
            asked,
            until: Instant::now() + time,
            asker: token.map(LentToken::digest),
        });
        content
    }
}
