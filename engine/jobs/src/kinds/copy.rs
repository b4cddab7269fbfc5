//! Copies objects to another bucket, and renames buckets.
//!
//! The owner of an object has one of its shards read it, and the destination's owner writes it. So no bytes pass
//! through this thread. A copy that exists with the same content is left alone, so a part can be repeated from its
//! beginning.
//!
//! A job that copies the latest versions first evicts cached objects that have changed at the source's origin. If the
//! source is also the destination, it then downloads them and is done.

mod gone;

use futures_util::{Stream, StreamExt, stream};
use weir_cluster::{CopyOrder, Selection};
use weir_store::{ListQuery, ListedObject};
use weir_types::limits::{JOB_OBJECTS_OF_DISK, JOB_SLOTS_OF_OBJECT_MAX};
use weir_types::{ObjectName, Template};
use weir_work::peer::{Listed, Outcome, What};

use crate::runner::origin_names::Stretch;
use crate::runner::share::Share;
use crate::runner::transform::Transform;
use crate::runner::walk::PAGE;
use crate::runner::window;

/// Fewest objects that a job transforms at a time while no client suffers.
const TRANSFORMS_MIN: usize = 16;

/// Carries out a part of a job that copies or transforms objects.
pub(crate) async fn objects(share: &Share<'_>, order: &CopyOrder) {
    let work = Work { share, order, transform: Transform::of(share.core, share.job) };
    if order.is_rename()
        && let Err(error) = share.core.backend.settle(&order.from).await
    {
        return share.progress.fail(error.to_string());
    }
    match &order.selection {
        Selection::Names(names) => work.names(names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.names(template.names()).await,
            None => share.progress.fail(format!("{text:?}: no template")),
        },
        Selection::Entries(_) => share.progress.fail("expected names, a template or one prefix".into()),
        Selection::Prefix(prefix) => {
            let mark = share.owners_mark();
            if order.outside || order.is_latest() {
                let names = share.listed(std::slice::from_ref(prefix), order.flat);
                names.shared_during(work.listed(prefix, names.stretches())).await;
            } else {
                work.stored(prefix).await;
            }
            let copies_cached = order.from.is_remote() && !order.outside && !order.is_update();
            if copies_cached && share.goes_on() && share.owners_changed(mark) {
                let why = "the owners changed meanwhile, and the cluster may have evicted cached objects that were not \
                           copied yet: copy all objects, or prefetch them first";
                share.progress.fail(why.into());
            }
            // Only the job's first part removes objects that the source lacks.
            if work.removes() && share.job.parts.keys().next() == Some(share.of) {
                work.remove_gone(prefix).await;
            }
        }
    }
}

struct Work<'w> {
    share: &'w Share<'w>,
    order: &'w CopyOrder,
    /// Set if the objects are transformed on their way.
    transform: Option<Transform<'w>>,
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String> + Send) {
        let asked = |name: ObjectName| Asked { name, size: None, listed: None };
        let page = move |names: Vec<ObjectName>| names.into_iter().map(asked).collect::<Vec<_>>();
        self.all(self.share.named(names).map(page)).await;
    }

    /// Copies all objects below a prefix that the cluster has whole, be they cached or pending.
    async fn stored(&self, prefix: &str) {
        let page = |objects: Vec<(ObjectName, ListedObject)>| {
            let whole = objects.into_iter().filter(|(_, object)| object.is_complete());
            whole
                .map(|(name, object)| Asked { name, size: Some(object.size), listed: None })
                .collect::<Vec<_>>()
        };
        let next = |mut at| async move { Some((self.share.readable(&mut at).await?, at)) };
        self.all(stream::unfold(Some(self.query(prefix)), next).map(page)).await;
    }

    /// Copies the objects that the origin of a remote bucket lists.
    async fn listed(&self, prefix: &str, stretches: impl Stream<Item = Stretch> + Send) {
        let page = |stretch: Stretch| async move {
            if self.order.is_update() && self.removes() {
                self.evict_gone(prefix, &stretch).await;
            }
            let asked = |listed: Listed| {
                let (name, size) = (listed.name.clone(), Some(listed.size));
                Asked { name, size, listed: Some(listed) }
            };
            stretch.names.into_iter().map(asked).collect::<Vec<_>>()
        };
        self.all(stretches.then(page)).await;
    }

    /// Whether the job removes objects that the source lacks.
    fn removes(&self) -> bool {
        self.order.synchronizes() && !self.order.dry_run
    }

    fn query(&self, prefix: &str) -> ListQuery {
        let delimiter = if self.order.flat { "/" } else { "" };
        ListQuery {
            prefix: prefix.to_owned(),
            delimiter: delimiter.into(),
            limit: PAGE,
            ..ListQuery::default()
        }
    }

    /// Copies the objects of these pages, several at a time.
    async fn all(&self, pages: impl Stream<Item = Vec<Asked>> + Send) {
        let wanted = pages.take_while(|_| std::future::ready(self.share.goes_on()));
        let slots = |asked: &Asked| if self.transform.is_some() { 1 } else { window::slots(asked.size) };
        window::each(|| self.width(), self.order.workers.into(), wanted, slots, |asked| self.copy(asked))
            .await;
    }

    /// The slots of the job's window.
    fn width(&self) -> usize {
        let pace = &self.share.core.parts.pace;
        if self.transform.is_some() {
            // Transformers need cores. More objects would only wait there, ahead of those of clients.
            let for_disks = pace.disks() * JOB_OBJECTS_OF_DISK / JOB_SLOTS_OF_OBJECT_MAX;
            return pace.width((2 * pace.shards()).max(for_disks).max(TRANSFORMS_MIN));
        }
        // An origin answers more slowly than a disk.
        let has_origin = self.order.from.is_remote() || self.order.to.is_remote();
        pace.slots(if has_origin { 4 * JOB_OBJECTS_OF_DISK } else { JOB_OBJECTS_OF_DISK })
    }

    /// Copies an object, and counts it or notes its gap.
    async fn copy(&self, asked: Asked) {
        let (name, progress) = (asked.name.as_str(), self.share.progress);
        match (self.copied(&asked).await, &self.transform) {
            (Some(Outcome::Done(0)), None) => progress.count(asked.size.unwrap_or(0)),
            (Some(Outcome::Done(size) | Outcome::Found { size, .. }), _) => progress.count(size),
            (Some(Outcome::Needless) | None, _) => {}
            (Some(Outcome::Missing), _) => self.missing(&asked.name).await,
            (Some(Outcome::Failed(why) | Outcome::NoRoom(why)), Some(transform)) => {
                transform.leave_out(name, &why, progress).await;
            }
            (Some(Outcome::Failed(why) | Outcome::NoRoom(why)), None) => progress.omit(name, &why),
        }
    }

    async fn copied(&self, asked: &Asked) -> Option<Outcome> {
        let (share, order, name) = (self.share, self.order, &asked.name);
        let as_name = match ObjectName::new(order.name_of(name.as_str())) {
            Ok(name) => name,
            Err(error) => return Some(Outcome::Failed(format!("the name of its copy: {error}"))),
        };
        // Of the objects that an origin lists, only the cached ones are copied, unless the order says otherwise.
        let must_be_cached = asked.listed.is_some() && !order.outside;
        if order.is_latest() && !order.dry_run {
            match share.step(&order.from, name, What::Refresh(asked.listed.clone())).await? {
                Outcome::Needless | Outcome::Found { is_whole: false, .. } if must_be_cached => {
                    return Some(Outcome::Needless);
                }
                Outcome::Needless | Outcome::Found { .. } => {}
                Outcome::Missing => {
                    share.step(&order.from, name, What::Remove).await?;
                    return Some(Outcome::Missing);
                }
                failed => return Some(failed),
            }
        }
        let what = match asked.size {
            _ if self.transform.is_some() => What::Copy(as_name),
            _ if order.dry_run && must_be_cached => {
                return Some(match share.step(&order.from, name, What::LookUp).await? {
                    Outcome::Missing | Outcome::Found { is_whole: false, .. } => Outcome::Needless,
                    other => other,
                });
            }
            Some(size) if order.dry_run => return Some(Outcome::Done(size)),
            None if order.dry_run => self.look_up(),
            _ if order.is_update() => What::Fetch,
            _ => What::Copy(as_name),
        };
        share.step(&order.from, name, what).await
    }

    /// The step that asks the source for an object.
    fn look_up(&self) -> What {
        if self.order.from.is_remote() { What::LookUpAtOrigin } else { What::LookUp }
    }

    /// Handles an object that the source does not have.
    async fn missing(&self, name: &ObjectName) {
        let (order, progress) = (self.order, self.share.progress);
        let goes_on = self.transform.as_ref().is_some_and(Transform::continues_on_error);
        match order.selection {
            // The user expects that some objects are gone. Those below a prefix are removed after all copies.
            Selection::Prefix(_) if order.synchronizes() => {}
            _ if order.synchronizes() => {
                if self.removes() && (!order.to.is_remote() || order.is_update()) {
                    self.remove_if_gone(name).await;
                }
            }
            // As in AIS, a missing object is an error only if the user gave its name.
            Selection::Names(_) if !goes_on => progress.omit(name.as_str(), "it does not exist"),
            Selection::Names(_) | Selection::Template(_) | Selection::Entries(_) => {
                progress.pass_over(name.as_str(), "it does not exist")
            }
            Selection::Prefix(_) if order.is_rename() => {
                progress.omit(name.as_str(), "it is listed, but not there")
            }
            Selection::Prefix(_) => progress.pass_over(name.as_str(), "it was listed, but is gone"),
        }
    }
}

/// An object to copy.
struct Asked {
    name: ObjectName,
    /// Its size, if a listing has it.
    size: Option<u64>,
    /// The object as its origin lists it, if the origin was asked.
    listed: Option<Listed>,
}
