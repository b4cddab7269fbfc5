//! Removes many objects, each at its owner: one request to each owner, and a separate outcome for each
//! object.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use weir_agreement::{ControlError, PeerAnswer, PeerCall, runtime};
use weir_cache::bypass;
use weir_cluster::failover::{self, Bypass};
use weir_cluster::{ClusterView, Lease, Node, hrw};
use weir_store::{StoreError, Terms};
use weir_types::{Absent, Bucket, Class, Classified, Error, ObjectName, Reason};
use weir_work::peer::{Removed, WireTerms};
use weir_work::{Backend, unsupported};

use super::away::LOOK;
use crate::core::Core;

/// Concurrent removals of one request: enough to fill a committer's batch.
const REMOVALS_TOGETHER_MAX: usize = 64;
/// The pause after a failed removal. A probe of the owner ends meanwhile, and an SDK's retries outlast an election.
const FAILED_PAUSE: Duration = Duration::from_secs(2);

/// An object to remove if the terms hold.
pub(crate) type Removal = (ObjectName, Terms);

impl Core {
    /// Like [`Self::remove_objects`], and waits for the failover of protected keys.
    ///
    /// A removal with an unknown outcome is not sent again, because it could remove a newer object. SDKs do not retry
    /// the errors of single keys either. So the whole request fails, as soon as its retry will work. The same holds if
    /// the origin throttles: the owner cannot see whether the client still waits, and so sends no late retry.
    pub async fn remove_for_client(
        &self,
        bucket: &Bucket,
        objects: Vec<Removal>,
    ) -> Result<Vec<Result<bool, ControlError>>, ControlError> {
        let (began, view) = (runtime::now(), self.view()?);
        let is_protected =
            |name: &str| view.witnessed(bucket, name, hrw::object_digest(bucket, name)).is_some();
        let (places, names): (Vec<usize>, Vec<ObjectName>) = (objects.iter().enumerate())
            .filter(|(_, (name, _))| is_protected(name.as_str()))
            .map(|(place, (name, _))| (place, name.clone()))
            .unzip();
        let has_owners = !names.is_empty() && self.await_owners(bucket, &names, began).await?;
        let outcomes = self.remove_objects(bucket, objects).await;
        let mut failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        if let Some(error) = failures.find(|error| error.class().is_temporary())
            && bucket.is_remote()
            && names.is_empty()
        {
            if matches!(error, ControlError::Unreachable(_)) {
                runtime::sleep(FAILED_PAUSE).await;
            }
            return Err(error.clone());
        }
        let failure = (places.into_iter().filter_map(|place| outcomes.get(place)?.clone().err()))
            .find(|error| error.class() == Class::Unavailable);
        if has_owners && let Some(error) = failure {
            runtime::sleep(FAILED_PAUSE).await;
            if self.await_owners(bucket, &names, began).await? {
                return Err(error);
            }
        }
        Ok(outcomes)
    }

    /// Waits until all these protected keys have an owner that can write. Returns `false` if no failover brings that about.
    async fn await_owners(
        &self,
        bucket: &Bucket,
        names: &[ObjectName],
        began: Instant,
    ) -> Result<bool, ControlError> {
        let works = |owner: &Node| owner.holds_replicas() && self.links.silent_for(&owner.id).is_none();
        loop {
            let view = self.view()?;
            let is_ready = self.raft.lease().holds(runtime::now())
                && view.bmd.replicas().is_none_or(|replicas| !replicas.is_handing_over)
                && names.iter().all(|name| view.owner(bucket, name.as_str()).is_some_and(works));
            if is_ready || !self.may_fail_over(began) {
                return Ok(is_ready);
            }
            runtime::sleep(LOOK).await;
        }
    }

    /// Removes objects as a client's DELETE does. The outcomes are in the order of `objects`.
    pub async fn remove_objects(
        &self,
        bucket: &Bucket,
        objects: Vec<Removal>,
    ) -> Vec<Result<bool, ControlError>> {
        if self.raft.peers_state().is_none() {
            return match self.view() {
                Ok(view) => here(self.backend.as_ref(), None, &view, bucket, objects).await,
                Err(error) => objects.iter().map(|_| Err(error.clone())).collect(),
            };
        }
        let views = match self.raft.views() {
            Ok(views) => views,
            Err(error) => return objects.iter().map(|_| Err(error.clone())).collect(),
        };
        let view = views.load_full();
        let mut outcomes: Vec<Result<bool, ControlError>> = Vec::new();
        let mut of_owner: BTreeMap<_, (&Node, Vec<usize>, Vec<Removal>)> = BTreeMap::new();
        for (i, (name, terms)) in objects.into_iter().enumerate() {
            outcomes.push(Err(ControlError::Unreachable("no target is in service".into())));
            if let Some(owner) = remover(&view, bucket, &name) {
                let (_, places, theirs) =
                    of_owner.entry(&owner.id).or_insert((owner, Vec::new(), Vec::new()));
                places.push(i);
                theirs.push((name, terms));
            }
        }
        let asked = of_owner.into_values().map(|(owner, places, theirs)| {
            let view = &view;
            async move { (places, self.remove_at(view, owner, bucket, theirs).await) }
        });
        for (places, theirs) in join_all(asked).await {
            for (place, outcome) in places.into_iter().zip(theirs) {
                if let Some(at) = outcomes.get_mut(place) {
                    *at = outcome;
                }
            }
        }
        outcomes
    }

    async fn remove_at(
        &self,
        view: &ClusterView,
        owner: &Node,
        bucket: &Bucket,
        objects: Vec<Removal>,
    ) -> Vec<Result<bool, ControlError>> {
        if view.me.is(owner) {
            let count = objects.len();
            let removed = async {
                Ok(here(self.backend.as_ref(), Some(self.raft.views()?), view, bucket, objects).await)
            };
            let outcomes = self.until_failover(owner, bucket, Box::pin(removed)).await;
            return outcomes.unwrap_or_else(|error| vec![Err(error); count]);
        }
        let names: Vec<ObjectName> = objects.iter().map(|(name, _)| name.clone()).collect();
        let objects = objects.into_iter().map(|(name, terms)| (name, WireTerms::of(terms))).collect();
        let call = PeerCall::Remove { bucket: bucket.clone(), objects, index: view.index };
        let outcomes = match self.until_failover(owner, bucket, Box::pin(self.at_target(owner, call))).await {
            Ok(PeerAnswer::Removed(outcomes)) if outcomes.len() == names.len() => outcomes,
            Ok(_) => {
                vec![Removed::Failed(format!("{owner}: expected an outcome for each object")); names.len()]
            }
            Err(error) => return names.iter().map(|_| Err(error.clone())).collect(),
        };
        let outcome = |(outcome, name)| outcome_of(outcome, bucket, name);
        outcomes.into_iter().zip(names).map(outcome).collect()
    }
}

/// The target that removes an object: its owner, or a stand-in. That is this target if possible, because another one may
/// not have noticed the owner's failure yet.
fn remover<'v>(view: &'v ClusterView, bucket: &Bucket, name: &ObjectName) -> Option<&'v Node> {
    let owner = view.owner(bucket, name.as_str())?;
    let others = || view.smap.active_targets().filter(|target| !failover::is_down(view, target));
    let stand_in = || others().find(|target| view.me.is(target)).or_else(|| others().next());
    bypass::is_needed(view, bucket, name.as_str()).then(stand_in).flatten().or(Some(owner))
}

/// Refuses a deletion of remote objects that may have waited in the socket of a frozen process. Its sender had the log
/// `index`, and has given up if a stand-in has taken over since.
pub(crate) fn expect_timely(
    (view, lease): (&ClusterView, &Lease),
    bucket: &Bucket,
    objects: &[(ObjectName, WireTerms)],
    index: u64,
) -> Result<(), StoreError> {
    let is_overtaken = |(name, _): &(ObjectName, _)| matches!(bypass::of_own(view, bucket, name.as_str()), Some(Bypass::Open { index: opened }) if opened > index);
    match bucket.is_remote() && (!lease.holds(runtime::now()) || objects.iter().any(is_overtaken)) {
        true => Err(StoreError::NoLease),
        false => Ok(()),
    }
}

/// Removes objects for another node. This target's view is no older than the sender's, and it removes only
/// names that it owns or stands in for.
pub(crate) async fn removed(
    backend: &dyn Backend,
    views: &ArcSwap<ClusterView>,
    bucket: &Bucket,
    objects: Vec<(ObjectName, WireTerms)>,
) -> Vec<Removed> {
    let objects = objects.into_iter().map(|(name, terms)| (name, terms.terms())).collect();
    here(backend, Some(views), &views.load_full(), bucket, objects)
        .await
        .into_iter()
        .map(removed_of)
        .collect()
}

/// Call this before a removal: it moves the object here if another target may still hold it. Fails if this
/// target does not own the name. Also fails if the owners changed while the holders were asked, because there
/// may be further holders.
pub(crate) async fn own(
    backend: &dyn Backend,
    views: &ArcSwap<ClusterView>,
    bucket: &Bucket,
    name: &ObjectName,
) -> Result<(), Error> {
    let view = views.load_full();
    let is_own = view.owner(bucket, name.as_str()).is_some_and(|owner| view.me.is(owner));
    let has_copies = bucket.is_remote() && view.moving.is_some();
    if is_own && (has_copies || view.may_be_elsewhere(bucket, name.as_str())) {
        backend.own_object(bucket, name).await?;
    }
    let changed = views.load().has_moves_since(view.smap.version);
    match is_own && !changed {
        true => Ok(()),
        false => Err(StoreError::NotOwner.into()),
    }
}

/// Removes objects on this target. Each removal uses the view that is current when it begins, because the
/// last one of a long list begins late.
async fn here(
    backend: &dyn Backend,
    views: Option<&ArcSwap<ClusterView>>,
    view: &ClusterView,
    bucket: &Bucket,
    objects: Vec<Removal>,
) -> Vec<Result<bool, ControlError>> {
    if bucket.is_remote() {
        return at_origin(backend, views, view, bucket, objects).await;
    }
    let remove = |(name, terms): Removal| async move {
        if let Some(views) = views {
            own(backend, views, bucket, &name).await?;
        }
        backend.delete_object(bucket, &name, &terms).await.map_err(ControlError::from)
    };
    stream::iter(objects).map(remove).buffered(REMOVALS_TOGETHER_MAX).collect().await
}

/// Removes remote objects: all of them with one call, so that the origin gets few requests. Deletions under
/// write-back become pending changes.
async fn at_origin(
    backend: &dyn Backend,
    views: Option<&ArcSwap<ClusterView>>,
    view: &ClusterView,
    bucket: &Bucket,
    objects: Vec<Removal>,
) -> Vec<Result<bool, ControlError>> {
    let (mut outcomes, mut places, mut names) = (Vec::new(), Vec::new(), Vec::new());
    let (mut later_places, mut later) = (Vec::new(), Vec::new());
    let is_own_write_through = |name: &ObjectName| {
        view.is_own(bucket, name.as_str()) && view.write_back.of(bucket, name.as_str()).is_none()
    };
    for (name, terms) in objects {
        let owned = match views {
            _ if !terms.is_empty() => {
                Err(unsupported("a condition in a request that deletes many remote objects"))
            }
            // The shard invalidates the copies of former owners itself.
            Some(_) if bypass::is_needed(view, bucket, name.as_str()) || is_own_write_through(&name) => {
                Ok(())
            }
            Some(views) => own(backend, views, bucket, &name).await,
            None => Ok(()),
        };
        if owned.is_ok() {
            let (places, names) = match view.write_back.of(bucket, name.as_str()) {
                Some(_) => (&mut later_places, &mut later),
                None => (&mut places, &mut names),
            };
            places.push(outcomes.len());
            names.push(name);
        }
        outcomes.push(owned.map(|()| true).map_err(ControlError::from));
    }
    let count = names.len();
    let deleted = async { backend.remote()?.delete_remote(bucket, names).await }.await;
    let deleted = deleted.unwrap_or_else(|error| (0..count).map(|_| Err(error.clone())).collect());
    let accepted = match later.is_empty() {
        true => Ok(Vec::new()),
        false => async { backend.entries()?.delete_later(bucket, later).await }.await,
    };
    let accepted = accepted.unwrap_or_else(|error| vec![Err(error); later_places.len()]);
    for (place, outcome) in places.into_iter().zip(deleted).chain(later_places.into_iter().zip(accepted)) {
        if let (Err(error), Some(at)) = (outcome, outcomes.get_mut(place)) {
            *at = Err(error.into());
        }
    }
    outcomes
}

fn removed_of(outcome: Result<bool, ControlError>) -> Removed {
    let error = match outcome {
        Ok(there) => return Removed::Gone(there),
        Err(error) => error,
    };
    let text = error.to_string();
    match error.class() {
        Class::Absent(Absent::Object(_)) => Removed::NotFound,
        Class::Refused(Reason::Precondition(_)) => Removed::Precondition(text),
        // The client gets 503 for these classes too, as it would from the owner.
        Class::Blocked | Class::Origin(_) => Removed::Later(text),
        class if class.is_temporary() => Removed::Later(text),
        _ => Removed::Failed(text),
    }
}

fn outcome_of(outcome: Removed, bucket: &Bucket, name: ObjectName) -> Result<bool, ControlError> {
    let store = |error: StoreError| Err(Error::from(error).into());
    match outcome {
        Removed::Gone(there) => Ok(there),
        Removed::NotFound => store(StoreError::NotFound { bucket: bucket.clone(), name }),
        Removed::Precondition(got) => store(StoreError::Precondition { what: "the condition", name, got }),
        Removed::Later(why) => Err(ControlError::NoAgreement(why)),
        Removed::Failed(why) => Err(ControlError::Elsewhere(why)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_executor::block_on;
    use weir_cluster::{BucketPropsPatch, ClusterUuid, Me, NetInfo, NodeId, Role};
    use weir_store::Condition;
    use weir_types::{BucketName, Provider};

    use super::*;
    use crate::memory::Memory;
    use weir_agreement::Command;
    use weir_agreement::State;

    fn bucket() -> Bucket {
        Bucket::global(Provider::Ais, BucketName::new("b").unwrap())
    }

    fn node(role: Role, id: &str) -> Box<Node> {
        Box::new(Node::new(NodeId::new(id).unwrap(), role, NetInfo::new("h", 1)))
    }

    /// Two views of the second target: when it has joined, and when a third target has joined.
    fn views() -> [Arc<ClusterView>; 2] {
        let (mut log, mut index) = (State::default(), 0);
        let mut apply = |command| {
            index += 1;
            log.apply(index, command).unwrap();
            log.view().unwrap().clone()
        };
        let (uuid, primary) = (ClusterUuid::new("Yx3l2Jk9p").unwrap(), node(Role::Gateway, "gateway0"));
        apply(Command::Form { uuid, now_ns: 1, primary, config: Box::default() });
        apply(Command::Admit(node(Role::Target, "target01")));
        let props = BucketPropsPatch::new([], false).unwrap();
        apply(Command::CreateBucket { bucket: bucket(), props, now_ns: 1 });
        let me = Arc::new(Me { gateway: None, target: Some(NodeId::new("target02").unwrap()) });
        ["target02", "target03"].map(|id| {
            let view = apply(Command::Admit(node(Role::Target, id)));
            Arc::new(ClusterView { me: me.clone(), ..view })
        })
    }

    #[test]
    fn nothing_is_removed_where_the_owners_change_while_holders_are_asked() {
        let [before, after] = views();
        let name = |is_own| {
            let mut names = (0..).map(|n| format!("o{n}"));
            let found = names.find(|n| [&before, &after].iter().all(|v| v.is_own(&bucket(), n) == is_own));
            found.unwrap()
        };
        let (own, other) = (name(true), name(false));
        let (memory, views) = (Memory::default(), Arc::new(ArcSwap::new(before)));
        memory.put(&bucket(), &own, 1);
        memory.put(&bucket(), &other, 1);
        let remove = || {
            let named =
                |name: &String| (ObjectName::new(name.clone()).unwrap(), WireTerms::of(Terms::default()));
            block_on(removed(&memory, &views, &bucket(), [&own, &other].map(named).into()))
        };
        let published = views.clone();
        *memory.while_asked.lock() = Some(Box::new(move || published.store(after)));
        assert!(matches!(&remove()[..], [Removed::Later(_), Removed::Later(_)]));
        assert_eq!(memory.names(&bucket()).len(), 2);
        // This time the owners do not change during the removal. This target owns the second object in neither view.
        assert!(matches!(&remove()[..], [Removed::Gone(true), Removed::Later(_)]));
        assert_eq!(memory.names(&bucket()), [other.as_str()]);
    }

    #[test]
    fn terms_arrive_as_they_were() {
        let etags = Condition::Etags(vec!["a".into(), "b".into()]);
        for terms in [
            Terms::default(),
            Terms { if_match: Some(Condition::Any), if_none_match: Some(etags.clone()), ..Terms::default() },
            Terms {
                if_match: Some(etags),
                if_unmodified_since_ns: Some(1),
                if_modified_since_ns: Some(2),
                if_size: Some(3),
                ..Terms::default()
            },
        ] {
            let bytes = postcard::to_stdvec(&WireTerms::of(terms.clone())).unwrap();
            assert_eq!(postcard::from_bytes::<WireTerms>(&bytes).unwrap().terms(), terms);
        }
    }

    #[test]
    fn outcomes_keep_their_meaning() {
        let bucket = bucket();
        let name = ObjectName::new("o").unwrap();
        let precondition = StoreError::Precondition { what: "If-Match", name: name.clone(), got: "e".into() };
        let not_found = StoreError::NotFound { bucket: bucket.clone(), name: name.clone() };
        let store = |error: &StoreError| Err(ControlError::Backend(error.clone().into()));
        let through = |outcome| outcome_of(removed_of(outcome), &bucket, name.clone());
        assert!(matches!(through(Ok(true)), Ok(true)));
        let error = through(store(&not_found)).unwrap_err();
        assert!(matches!(error, ControlError::Backend(e) if e.is_not_found()));
        let error = through(store(&precondition)).unwrap_err();
        assert!(matches!(error.class(), Class::Refused(Reason::Precondition(_))));
        assert!(matches!(through(store(&StoreError::NoLease)), Err(ControlError::NoAgreement(_))));
    }
}
