//! Carries out an operator's changes to the node's disks, and takes failed disks out.

use std::path::Path;

use weir_disks::{Disk, Duty, WalkerPort};
use weir_types::{Class, Error, limits};
use weir_work::BY_COMMAND;

use super::loss::Loss;
use super::{DiskManager, duty, emptied, failed, refusal};
use crate::mounts;
use crate::overlap::Site;
use crate::registry::{Standing, holds_objects};

impl DiskManager {
    pub(super) fn attach(&mut self, path: &Path, label: &str, walker: &WalkerPort) -> Result<(), Error> {
        check_label(path, label)?;
        match self.registry.standing(path) {
            Some(Standing::Attached | Standing::Returning) => {
                return Err(refused(path, "is attached already"));
            }
            Some(Standing::Detaching | Standing::Disabling | Standing::Removed) => {
                self.registry.label(path, label);
                return self.stay(path);
            }
            Some(Standing::Disabled) => {
                return Err(refused(path, "is out of service: enable it, or detach it first"));
            }
            Some(Standing::Detached) | None => {}
        }
        self.check_new(path)?;
        self.take_in(path, Standing::Attached, Some(label), walker)
    }

    pub(super) fn enable(&mut self, path: &Path, walker: &WalkerPort) -> Result<(), Error> {
        match self.registry.standing(path) {
            Some(Standing::Attached | Standing::Returning) => {
                tracing::info!("{} is in service already", path.display());
                Ok(())
            }
            Some(Standing::Detaching | Standing::Disabling | Standing::Removed) => self.stay(path),
            Some(Standing::Disabled) => {
                let site = Site::of(path);
                let repeated =
                    self.disks.now().disks.iter().find_map(|disk| site.repeats(&Site::of(&disk.path)));
                if let Some(why) = repeated {
                    return Err(refused(path, &why));
                }
                self.take_in(path, Standing::Returning, None, walker)
            }
            Some(Standing::Detached) | None => {
                Err(refused(path, "is not a mountpath of this node: attach it"))
            }
        }
    }

    fn check_new(&self, path: &Path) -> Result<(), Error> {
        if !path.is_absolute() {
            return Err(refused(path, "is no absolute path"));
        }
        if !path.is_dir() {
            return Err(refused(path, if path.exists() { "is no directory" } else { "does not exist" }));
        }
        let max = limits::MOUNTPATHS_MAX;
        if self.registry.count() >= max {
            return Err(refused(path, &format!("cannot be attached: a node has at most {max} mountpaths")));
        }
        let (set, site) = (self.disks.now(), Site::of(path));
        let open = set.disks.iter().map(|disk| Site::of(&disk.path));
        let mut others = open.chain(set.away.iter().map(|away| Site::unread(&away.path)));
        let clash = others.find_map(|other| site.overlaps(&other));
        if let Some(why) = clash.or_else(|| site.holds_state(&self.config.dir)) {
            return Err(refused(path, &why));
        }
        // Refuse a disk with objects from an earlier use. The node cannot know which of them were deleted in the
        // meantime.
        match holds_objects(path) {
            Ok(false) => Ok(()),
            Ok(true) => Err(refused(
                path,
                "holds objects from an earlier use, which may be their last copy: move its directories @* elsewhere, then attach it",
            )),
            Err(error) => Err(refused(path, &error.to_string())),
        }
    }

    /// Opens a disk and adds it to the set, with a label if there is one.
    pub(super) fn take_in(
        &mut self,
        path: &Path,
        standing: Standing,
        label: Option<&str>,
        walker: &WalkerPort,
    ) -> Result<(), Error> {
        let epoch = self.registry.next_epoch();
        self.write().map_err(failed)?;
        let disk = self
            .start(path, epoch)
            .map_err(|error| refused(path, &refusal::why(path, &error, &self.registry)))?;
        let id = disk.id;
        let cleaned = self.drop_stale_pending(&disk, walker);
        if let Err(error) = cleaned.and_then(|()| walker.start(&disk).map_err(|error| error.to_string())) {
            drop(disk);
            self.let_go(id);
            return Err(refused(path, &format!("cannot be opened: {error}")));
        }
        self.registry.note(path, disk.mountpath.identity(), standing, false);
        self.registry.seat(path, emptied::seat(path, &self.config.dir));
        if let Some(label) = label {
            self.registry.label(path, label);
        }
        let now = self.disks.now();
        self.registry.settled = now.disks.is_empty() && now.away.is_empty();
        let mut disks = now.disks.clone();
        disks.push(Disk { duty: duty(standing), ..disk });
        if let Err(error) = self.publish(disks) {
            walker.follow();
            self.let_go(id);
            return Err(error);
        }
        tracing::info!("{} is attached", path.display());
        Ok(())
    }

    /// Keeps a disk that was about to leave.
    fn stay(&mut self, path: &Path) -> Result<(), Error> {
        self.registry.set(path, Standing::Attached);
        self.registry.settled = false;
        let as_is = self.disks.now().disks.clone();
        self.publish(with_duty(as_is, path, Duty::Serving))
    }

    /// Removes a disk: at once, or after its objects were moved to the others.
    pub(super) fn take_out(
        &mut self,
        path: &Path,
        resilver: bool,
        to: Standing,
        walker: &WalkerPort,
    ) -> Result<(), Error> {
        match self.registry.standing(path) {
            None | Some(Standing::Detached) => return Err(refused(path, "is not a mountpath of this node")),
            Some(Standing::Disabled) if to == Standing::Detached && resilver => {
                self.refuse_loss(path)?;
                return self.give_up(path);
            }
            Some(Standing::Disabled) if to == Standing::Detached => {
                self.note_loss(path);
                return self.give_up(path);
            }
            Some(Standing::Disabled) => return Ok(()),
            Some(_) => {}
        }
        if !resilver {
            self.close(path, to, BY_COMMAND, walker)?;
            if to == Standing::Detached {
                self.note_loss(path);
            }
            return Ok(());
        }
        let now = self.disks.now();
        let stays = now.disks.iter().filter(|d| d.duty == Duty::Serving && **d.path != *path);
        let free: u64 = stays.clone().map(|disk| disk.mountpath.space().free).sum();
        if stays.clone().next().is_none() {
            let why = "is the last one: no other could take its objects. With --no-resilver (dntres=true) it goes, \
                       and all of them with it";
            return Err(refused(path, why));
        }
        let leaving = now.find(path).ok_or_else(|| refused(path, "is not open"))?;
        let shared = stays.clone().any(|disk| mounts::same_file_system(&disk.path, path));
        let used = leaving.mountpath.space().used;
        if used > free && !shared {
            return Err(Error::new(
                Class::NoSpace,
                format!(
                    "mountpath {}: {used} bytes are in use, and the others have {free} free: they cannot take its objects",
                    path.display()
                ),
            ));
        }
        let leaves = if to == Standing::Detached { Standing::Detaching } else { Standing::Disabling };
        self.registry.set(path, leaves);
        self.registry.settled = false;
        tracing::info!("{} is emptied", path.display());
        self.publish(with_duty(now.disks.clone(), path, Duty::Leaving))
    }

    /// Takes a failed disk out of service. Does nothing if the disk has already left the set.
    pub(super) fn fail(&mut self, path: &Path, why: &str, walker: &WalkerPort) {
        if self.disks.load().find(path).is_none() {
            return;
        }
        tracing::error!("{} has failed and is out of service, its objects return 503: {why}", path.display());
        if let Err(error) = self.close(path, Standing::Disabled, why, walker) {
            tracing::error!("{}: {error}", path.display());
        }
    }

    /// Refuses to detach a disk that is out of service if objects would be lost. They cannot be moved away
    /// from such a disk.
    fn refuse_loss(&mut self, path: &Path) -> Result<(), Error> {
        let lost = match self.loss(path) {
            Loss::Objects(0) => return Ok(()),
            some => some,
        };
        Err(refused(
            path,
            &format!(
                "is out of service, and {lost}. To keep them, enable it first: detach then moves them. To give them up, \
                 detach it with --no-resilver (dntres=true)"
            ),
        ))
    }

    /// Logs how many objects are lost with a disk that an operator gives up.
    fn note_loss(&mut self, path: &Path) {
        let lost = self.loss(path);
        tracing::warn!("{} is given up by command: {lost}", path.display());
    }

    fn loss(&mut self, path: &Path) -> Loss {
        let (uuid, why) = self.registry.identity_of(path).unwrap_or_default();
        let others = self.disks.load().disks.iter().map(|disk| disk.path.to_path_buf()).collect();
        match self.counts.loss(path, uuid, others) {
            // If the disk failed, its journal may have objects that are not in its files.
            Loss::Objects(count) if !why.is_empty() && why != BY_COMMAND => Loss::AtLeast(count),
            other => other,
        }
    }

    /// Gives up a disk that is out of service, with all objects on it.
    fn give_up(&mut self, path: &Path) -> Result<(), Error> {
        self.registry.set(path, Standing::Detached);
        tracing::info!("{} is detached: its objects are given up", path.display());
        let as_is = self.disks.now().disks.clone();
        self.publish(as_is)
    }
}

fn with_duty(mut disks: Vec<Disk>, path: &Path, duty: Duty) -> Vec<Disk> {
    disks.iter_mut().filter(|disk| **disk.path == *path).for_each(|disk| disk.duty = duty);
    disks
}

fn check_label(path: &Path, label: &str) -> Result<(), Error> {
    let max = limits::MOUNTPATH_LABEL_BYTES_MAX;
    match label.len() <= max && !label.chars().any(char::is_control) {
        true => Ok(()),
        false => {
            Err(refused(path, &format!("has a label of more than {max} bytes, or with control characters")))
        }
    }
}

fn refused(path: &Path, why: &str) -> Error {
    Error::invalid(format!("mountpath {}: {why}", path.display()))
}
