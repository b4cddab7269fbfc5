//! Reads the entries that a target owns, after a start, a change of owners, or a failed change.
//!
//! An interrupted commit or removal may have reached only some replicas. No later change of that entry's name would
//! mend this, and the next owner would send a change that is long done. So the owner first compares the names of its
//! entries with all other targets, and brings those in sync that differ.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use futures_util::{StreamExt, TryStreamExt, stream};
use weir_agreement::runtime;
use weir_cache::back::{Entry, Queue};
use weir_cluster::{ClusterView, Node, NodeId, WriteBack, hrw};
use weir_store::ListQuery;
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{EntryId, Error, ObjectName};
use weir_work::peer::PendingQuestion;

use super::rounds::rule_of;
use super::{LOOK, PATIENCE, again};
use crate::core::Core;

/// Targets that are asked at a time, and entries that are brought in sync at a time.
const TOGETHER_MAX: usize = 16;

/// Names of entries, and the name after which more may follow.
type Names = (Vec<ObjectName>, Option<String>);

impl Core {
    /// Keeps the table of a queue complete.
    pub(super) async fn load_forever(&self, queue: &Queue) {
        let (mut measured, mut known_loss) = (runtime::now(), None);
        while !queue.is_closed() {
            if runtime::since(measured) > PATIENCE {
                self.measure_disks().await;
                measured = runtime::now();
            }
            let _ = runtime::timeout(LOOK, queue.loads.bell.rung()).await;
            let mut loading = pin!(again(|| self.load(queue)));
            let loaded = loop {
                // A load of many entries may take longer than a request waits.
                let slow = Err(Error::unavailable("this target still reads its pending changes"));
                match runtime::timeout(PATIENCE + LOOK, &mut loading).await {
                    Ok(loaded) => break loaded,
                    Err(_) => queue.loads.take().into_iter().for_each(|answer| answer(&slow)),
                }
            };
            queue.loads.take().into_iter().for_each(|answer| answer(&loaded));
            let loss = self.loss_of(queue);
            if loss.is_some() && loss != known_loss && self.remove_reported(queue).await.is_ok() {
                known_loss = loss;
            }
        }
    }

    async fn measure_disks(&self) {
        let Ok(disks) = self.backend.mountpaths().await else { return };
        let in_service = disks.iter().filter(|disk| disk.disabled.is_none());
        let file_systems = BTreeMap::from_iter(in_service.map(|disk| (disk.fs_id, disk.total())));
        self.cache.pending().set_capacity(file_systems.values().sum());
    }

    async fn load(&self, queue: &Queue) -> Result<(), Error> {
        let view = self.view()?;
        let Ok((rule, epoch)) = rule_of(&view, &queue.bucket, &queue.prefix) else { return Ok(()) };
        let (Some(me), Some(replicas)) = (&view.me.target, view.bmd.replicas()) else { return Ok(()) };
        let Some(loading) = queue.begin_load(&view) else { return Ok(()) };
        let is_absent =
            |id: &NodeId| view.smap.targets.get(id).is_some_and(|target| !target.holds_replicas());
        if replicas.may_be_unsure(epoch.bid) && replicas.misses_last_replicas(is_absent) {
            return Err(Error::unavailable(
                "a target that is offline may have the last replica of a pending change",
            ));
        }
        self.measure_disks().await;
        self.check_damage(&view, queue, me).await?;
        let mut here = own_entries(self, &view, rule, me).await?;
        let names = BTreeSet::from_iter(here.iter().map(|entry| entry.id.name()));
        let others = view.smap.targets.values().filter(|target| target.id != *me);
        let others =
            others.filter(|target| target.has_responsive_disks() || replicas.has_all(target.id.as_str()));
        let compared =
            Vec::from_iter(others.map(|target| self.differing(&view, queue, (me, &names), target)));
        let differing: Vec<Vec<_>> = stream::iter(compared).buffered(TOGETHER_MAX).try_collect().await?;
        let is_at_rest = |name: &ObjectName| {
            EntryId::parse(name.as_str()).is_some_and(|id| !loading.changing.contains(&id))
        };
        let differing = differing.iter().flatten().filter(|(name, _)| is_at_rest(name));
        let synced = Vec::from_iter(
            differing.map(|(name, at)| self.backend.sync_replicas(&rule.entries, name, Some(at))),
        );
        if !synced.is_empty() {
            stream::iter(synced).buffered(TOGETHER_MAX).try_collect::<Vec<_>>().await?;
            here = own_entries(self, &view, rule, me).await?;
        }
        queue.load(&loading, epoch, here, self.cache.now() + self.cache.pending().late());
        Ok(())
    }

    /// The entries that a witness lacks, and those that only the other target has. Each comes with that target.
    async fn differing(
        &self,
        view: &ClusterView,
        queue: &Queue,
        (me, here): (&NodeId, &BTreeSet<ObjectName>),
        target: &Node,
    ) -> Result<Vec<(ObjectName, NodeId)>, Error> {
        let (mut there, mut next) = (BTreeSet::new(), Some(String::new()));
        while let Some(after) = next {
            let (rule, question) =
                ((&queue.bucket, queue.prefix.as_str()), PendingQuestion::Stored(me.clone(), after));
            let names;
            (names, next) = self.ask_about_pending::<Names>(view, target, rule, question).await?;
            there.extend(names);
        }
        let is_witness = |name: &&ObjectName| {
            let name = view.bmd.protected(&queue.entries, hrw::object_digest(&queue.entries, name.as_str()));
            name.is_some_and(|name| name.witnesses().contains(&&target.id))
        };
        let differing = there.difference(here).chain(here.difference(&there).filter(is_witness));
        Ok(differing.map(|name| (name.clone(), target.id.clone())).collect())
    }
}

/// Answers [`PendingQuestion::Stored`].
pub(super) async fn stored(
    core: &Core,
    view: &ClusterView,
    rule: &WriteBack,
    owner: &NodeId,
    after: String,
) -> Result<Names, Error> {
    let (entries, next) = page(core, view, rule, owner, after).await?;
    Ok((entries.iter().map(|entry| entry.id.name()).collect(), next))
}

async fn own_entries(
    core: &Core,
    view: &ClusterView,
    rule: &WriteBack,
    me: &NodeId,
) -> Result<Vec<Entry>, Error> {
    let (mut all, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let entries;
        (entries, next) = page(core, view, rule, me, after).await?;
        all.extend(entries);
    }
    Ok(all)
}

/// Some of a rule's entries on this target's disks, if `owner` owns them.
async fn page(
    core: &Core,
    view: &ClusterView,
    rule: &WriteBack,
    owner: &NodeId,
    start_after: String,
) -> Result<(Vec<Entry>, Option<String>), Error> {
    if start_after.is_empty() {
        // Changes that began under an earlier view must end first. Later ones of former owners are refused.
        core.backend.settle(&rule.entries).await?;
    }
    let query = ListQuery { start_after, limit: S3_PAGE_MAX, ..ListQuery::default() };
    let (objects, next) = core.backend.list_page(&rule.entries, &query).await?.read()?;
    let is_meant = |entry: &Entry| {
        let name = view.bmd.protected(&rule.entries, entry.id.digest);
        entry.name.as_str().starts_with(&rule.prefix) && name.is_some_and(|name| name.owner() == Some(owner))
    };
    let entries = objects.iter().filter_map(|(name, row)| Entry::of_row(name.as_str(), row));
    Ok((entries.filter(is_meant).collect(), next))
}
