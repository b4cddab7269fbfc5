//! The requests about listings that nodes send each other. New variants may only be added at the end.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_agreement::{ControlError, PeerAnswer, PeerCall, runtime};
use weir_cluster::Node;
use weir_types::{Absent, Bucket, Class, Classified, Error, Reason, Upstream, tagged};
use weir_work::no_remote_bucket;
use weir_work::peer::ListingCall;

use super::{spans, stored};
use crate::Caller;
use crate::core::Core;

/// Concurrent evictions: enough to fill a committer's batch.
const TOGETHER_MAX: usize = 64;

/// An origin's refusal or failure, which the client gets as if its own node had asked the origin.
#[derive(Serialize, Deserialize)]
pub(super) enum Refusal {
    NoBucket,
    Denied(String),
    Origin(String),
    Busy(String),
    /// The origin has sent only empty pages so far, and the search goes on. A node of 0.5.0 cannot read this, and then
    /// lists by itself.
    Unfinished,
}

impl Refusal {
    /// Returns the error itself if the origin did not cause it.
    fn of(error: ControlError) -> Result<Self, ControlError> {
        match error.class() {
            Class::Absent(Absent::Bucket(_)) => Ok(Self::NoBucket),
            Class::Refused(Reason::Forbidden) => Ok(Self::Denied(error.to_string())),
            Class::Origin(_) | Class::Blocked => Ok(Self::Origin(error.to_string())),
            Class::Busy => Ok(Self::Busy(error.to_string())),
            _ => Err(error),
        }
    }

    pub(super) fn error(self, bucket: &Bucket) -> Error {
        match self {
            Self::NoBucket => no_remote_bucket(bucket),
            Self::Denied(what) => Error::new(Reason::Forbidden, what),
            Self::Origin(why) => Error::new(Upstream::Down, why),
            Self::Busy(why) => Error::busy(why),
            Self::Unfinished => {
                Error::busy(format!("the origin of {bucket} has sent only empty pages so far"))
            }
        }
    }
}

impl Core {
    /// Sends a request to a target, which may be this process. Gives up when the target is marked away.
    pub(super) async fn ask_about_listing<T: DeserializeOwned>(
        &self,
        target: &Node,
        call: ListingCall,
    ) -> Result<T, ControlError> {
        let asked = self.at_target(target, PeerCall::Listing(Box::new(call)));
        let answer = match self.unless_away(target, asked).await? {
            PeerAnswer::Page(bytes) => tagged::decode_either(&bytes).ok(),
            _ => None,
        };
        answer.ok_or_else(|| crate::gather::unexpected(target))
    }
}

/// Carries out a request, and encodes its answer. The future is boxed, because it sends such requests itself.
pub(crate) fn answer(
    core: Arc<Core>,
    call: ListingCall,
) -> BoxFuture<'static, Result<Vec<u8>, ControlError>> {
    Box::pin(async move {
        let inventories = &core.listings.inventories;
        match call {
            ListingCall::Page { bucket, part, ttl } => {
                let query: weir_store::ListQuery = part.into();
                let page = Box::pin(stored::page(&core, &bucket, &query, ttl));
                match core.listings.waits.unless_empty((&bucket, &query.prefix), page).await {
                    Some(Ok(page)) => encoded(&Ok::<_, Refusal>(page)),
                    Some(Err(error)) => encoded(&Err::<(), _>(Refusal::of(error)?)),
                    None => encoded(&Err::<(), _>(Refusal::Unfinished)),
                }
            }
            ListingCall::Writes { bucket, since } => {
                let random = u64::from_le_bytes(runtime::random());
                encoded(&core.view()?.ledger.writes.since(&bucket, since, random))
            }
            ListingCall::Evict { bucket, names } => {
                let (backend, bucket) = (&core.backend, &bucket);
                for name in &names {
                    core.cache.note_outdated(weir_cluster::hrw::object_digest(bucket, name.as_str()));
                }
                let evict = |name| async move { backend.evict_object(bucket, &name).await.map(drop) };
                let evicted =
                    stream::iter(names).map(Ok).try_for_each_concurrent(TOGETHER_MAX, evict).boxed();
                crate::gather::unless_stalled(&core.raft, evicted).await?;
                encoded(&())
            }
            ListingCall::Span(call) => {
                // Only the tagged format carries the quota, and the refund in the response.
                let is_tagged = call.requests_max.is_some();
                encoded_as(is_tagged, &spans::marks(&core, call).await)
            }
            ListingCall::Listed(news) => {
                core.hear(news);
                encoded(&())
            }
            ListingCall::ListedIsVacant { news, owners, caller } => {
                encoded(&Caller(caller).scope(core.hear_is_vacant(news, owners)).await?)
            }
            ListingCall::Clock => encoded(&core.cache.now()),
            ListingCall::Confirm { asked, marks } => {
                core.cache.note_listed(&marks, asked);
                encoded(&())
            }
            ListingCall::Changed { bucket, names } => {
                encoded(&core.backend.remote()?.note_events(&bucket, names).await?)
            }
            ListingCall::Inventories { bid } => encoded(&inventories.described(bid).await?),
            ListingCall::InventoryPage { bid, name, part } => {
                encoded(&inventories.page(bid, name, part.into()).await?)
            }
            ListingCall::DestroyInventory { bid } => {
                encoded(&inventories.retain(move |other| other != bid).await?)
            }
        }
    })
}

fn encoded(answer: &impl Serialize) -> Result<Vec<u8>, ControlError> {
    encoded_as(false, answer)
}

fn encoded_as(is_tagged: bool, answer: &impl Serialize) -> Result<Vec<u8>, ControlError> {
    if is_tagged { tagged::encode(answer) } else { tagged::encode_positional(answer) }
        .map_err(|error| ControlError::Elsewhere(format!("a listing's response: {error}")))
}
