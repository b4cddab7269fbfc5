//! Write-through: a change of a remote object reaches its origin before the client gets its answer.
//!
//! The owner's copy is the origin's object, or there is none. It is never a version from before an own write:
//!
//! | step | if it fails, or the node dies, the origin has | and the copy is |
//! |---|---|---|
//! | 1. register the change ([`WriteThrough::begin`]) | the old object | the old object |
//! | 2. receive the body into a work file, and send all but its last piece on | the old object | the old object |
//! | 3. check length and checksums | the old object | the old object |
//! | 4. delete all copies in the cluster, durably ([`WriteThrough::prepare`]) | the old object | none, or the old object again |
//! | 5. send the last piece, and wait for the answer ([`WriteThrough::answered`]) | either | none |
//! | 6. commit the work file under the identity that the origin gave ([`WriteThrough::keep`]) | the new object | none |
//! | 7. answer the client | the new object | the new object |
//!
//! Each request of steps 2 and 5 needs the change's [`SendPermit`]. If step 4 is impossible, a [bypass](crate::bypass) takes
//! its place. docs/decisions/0032-write-through.md has the reasons.

use weir_store::{Attrs, Record};
use weir_types::{Error, LoggedWrite, WriteOutcome};

use crate::cache::{Cache, Moment, Name};
use crate::guard::{GuardedWrite, KeepPermit};
use crate::injected::{Bug, injected};
use crate::order::{Client, SendPermit};
use crate::rule::Rule;
use crate::{migrate, version};

/// A change of a remote object, from its registration to the client's answer. Drop it before that answer.
pub struct WriteThrough {
    guarded: GuardedWrite,
    permit: SendPermit,
    keeps_copies: bool,
    /// Set once the origin may carry the change out. Its drop tells the stored listings.
    sent: Option<(Moment, LoggedWrite)>,
    is_answered: bool,
}

/// The origin's answer to a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// It has carried the change out.
    Done,
    /// It has refused the change, and has the object that it had before.
    Refused,
    /// It has refused the change, because its object is not the expected one.
    Differs,
    /// There was no clear answer. The change may still take effect.
    Lost,
}

/// The caller's next step after an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum Next {
    /// If the name has got another owner meanwhile, have that target delete its copy: it may have cached the old object.
    /// After a bypass, make sure that it is still open.
    TellNewOwner,
    /// Store the deleted copy again, if [`WriteThrough::restore`] allows it.
    Restore,
    /// Pass the error on.
    Fail,
}

impl WriteThrough {
    /// Step 1.
    pub fn begin(cache: &Cache, name: Name<'_>, client: Client) -> Self {
        cache.term_began(name);
        migrate::note_seen(cache, name, None);
        let guarded = cache.guard.write(name.bucket, name.name);
        let (permit, keeps_copies) =
            (SendPermit::new(cache, name, client), !name.stands_in && !Rule::of(name).no_cache);
        Self { guarded, permit, keeps_copies, sent: None, is_answered: false }
    }

    /// Decides whether a request of this change may leave.
    pub fn permit(&self) -> &SendPermit {
        &self.permit
    }

    /// Deletes the copies by `delete`, after the commit of any older one has ended.
    pub async fn delete_copies<T>(&self, delete: impl Future<Output = T>) -> T {
        self.guarded.no_copy_is_made().await;
        delete.await
    }

    /// Step 4. Afterwards the origin may carry out the change.
    pub async fn prepare<T, E: From<Error>>(
        &mut self,
        cache: &Cache,
        name: Name<'_>,
        delete: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let deleted = self.delete_copies(delete).await?;
        // An abandoned change must not overtake its client's retry.
        self.permit.client().expect_waiting().map_err(Error::from)?;
        self.guarded.sent().await;
        self.permit.note_ready(self.guarded.overtake());
        cache.sizes.forget(name.digest);
        self.sent = Some((cache.now(), name.view.ledger.writes.begin(name.bucket, name.name)));
        Ok(deleted)
    }

    /// Like [`Self::prepare`], for a change of tags. The copy stays, so the change needs no step 5.
    pub async fn prepare_to_amend<E>(
        &self,
        invalidate: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        self.delete_copies(invalidate).await?;
        self.permit.note_ready(self.guarded.overtake());
        Ok(())
    }

    /// The permission to give the copy the result of such a change.
    pub fn amend(&self) -> Option<KeepPermit> {
        self.guarded.keep()
    }

    /// Step 5.
    pub fn answered(&mut self, answer: Answer) -> Next {
        assert!(self.sent.is_some(), "a change is sent only after its copies are gone");
        if answer != Answer::Lost || injected(Bug::LostAnswerForgotten) {
            self.guarded.answered();
            self.is_answered = true;
        }
        match answer {
            Answer::Done => Next::TellNewOwner,
            Answer::Refused => Next::Restore,
            Answer::Differs | Answer::Lost => Next::Fail,
        }
    }

    /// Tells stored listings the effect of the change.
    pub fn log(&mut self, outcome: WriteOutcome) {
        if let Some((_, logged)) = &mut self.sent {
            logged.outcome = outcome;
        }
    }

    /// Notes that the origin has stored this object.
    pub fn stored(&mut self, object: &Record) {
        let remote = object.remote.as_ref();
        let (etag, modified_ns) = (remote.and_then(|r| r.etag.clone()), remote.and_then(|r| r.modified_ns));
        self.log(WriteOutcome::Stored { size: object.size, etag, modified_ns });
        self.guarded.saw(version::id(Some(object)));
    }

    /// Step 6: the permission to commit the [stored](Self::stored) object with this metadata, which gets its stamp.
    pub fn keep(&self, attrs: &mut Attrs) -> Option<KeepPermit> {
        assert!(self.is_answered && attrs.remote.is_some(), "a copy has the identity that the origin gave");
        version::stamp(&mut attrs.custom, self.sent.as_ref()?.0);
        self.guarded.keep().filter(|_| self.keeps_copies)
    }

    /// The permission to store the deleted copy again. It keeps its stamp.
    pub fn restore(&self, old: &Record) -> Option<KeepPermit> {
        assert!(self.is_answered, "a change without an answer may have replaced the object");
        self.guarded.saw(version::id(Some(old)));
        self.guarded.keep()
    }
}
