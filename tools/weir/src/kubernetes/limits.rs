//! Refuses values that would lose data, before anything is changed.

use serde_json::Value;
use weir_ais::live::{DiskRow, DiskState};
use weir_client::api::Redundancy;
use weir_types::Provider;

use super::Release;
use super::api::{CLAIMS, meta};
use super::pods::{ROLES, Role, number};
use crate::commands::cluster::Member;
use crate::commands::{Context, summary};
use crate::error::ToolError;
use crate::output::size;

pub(super) fn refused<T>(why: String) -> Result<T, ToolError> {
    Err(ToolError::Usage(format!("{why}. Nothing was changed")))
}

pub(super) fn lacks_volume(claim: &Value) -> bool {
    claim["spec"]["volumeName"].as_str().is_none_or(str::is_empty)
}

impl Release {
    /// Refuses another `fullnameOverride`, under which an empty cluster would take this one's place.
    pub(super) fn check_name(&self) -> Result<(), ToolError> {
        let is_foreign = |claim: &&Value| {
            meta(claim, "name") != format!("state-{}", self.pod_name(Role::Gateway, number(claim)))
        };
        match self.state_claims(Role::Gateway)?.iter().find(is_foreign) {
            Some(claim) => refused(format!(
                "fullnameOverride cannot change, because the claim {} holds this cluster",
                meta(claim, "name")
            )),
            None => Ok(()),
        }
    }

    /// Refuses to leave volumes without a pod, where no running cluster could empty them.
    pub(super) fn check_volumes(&self) -> Result<(), ToolError> {
        if self.is_paused() {
            return Ok(());
        }
        for role in ROLES {
            let runs = self.set(role)?.is_some_and(|set| set["spec"]["replicas"] != 0);
            let mut left = self.state_claims(role)?;
            left.retain(|claim| {
                !runs && number(claim) >= self.size(role) && !super::resize::is_drained(claim)
            });
            if let Some(claim) = left.iter().max_by_key(|claim| number(claim)) {
                let (name, role, size) = (meta(claim, "name"), role.word(), number(claim) + 1);
                return refused(format!(
                    "the claim {name} holds a node of this cluster: begin with {role}Spec.size={size}, and then lower it"
                ));
            }
        }
        if self.plan.pure_cache || self.claims(Role::Target)?.is_empty() {
            return Ok(());
        }
        self.check_paths()?;
        match self.surplus_claims()?.iter().find(|claim| !lacks_volume(claim)) {
            Some(claim) => refused(format!(
                "targetSpec.mounts lacks the disk of the claim {}, whose objects would be lost",
                meta(claim, "name")
            )),
            None => Ok(()),
        }
    }

    /// Refuses to mount a disk at another path than before.
    fn check_paths(&self) -> Result<(), ToolError> {
        let set = self.set(Role::Target)?.unwrap_or_default();
        let mounts = &set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"];
        for (at, path) in self.plan.disks.iter().enumerate() {
            let own = mounts.as_array().into_iter().flatten().find(|one| one["name"] == format!("disk-{at}"));
            if let Some(had) =
                own.map(|mount| mount["mountPath"].as_str().unwrap_or_default()).filter(|had| had != path)
            {
                return refused(format!(
                    "targetSpec.mounts has {path} in the place of {had}: keep the paths and their order, and append new disks"
                ));
            }
        }
        Ok(())
    }

    /// The claims of disks that the values do not name.
    fn surplus_claims(&self) -> Result<Vec<Value>, ToolError> {
        let mut claims = self.claims(Role::Target)?;
        claims.retain(|claim| {
            let disk = meta(claim, "name")
                .strip_prefix("disk-")
                .and_then(|rest| rest.split('-').next()?.parse().ok());
            disk.is_some_and(|disk: usize| disk >= self.plan.disks.len())
        });
        Ok(claims)
    }

    /// Deletes the claims of a withdrawn disk that never got a volume, so that the disk can be appended with another class.
    pub(super) fn delete_unmet_claims(&self) -> Result<(), ToolError> {
        let claims = self.surplus_claims()?;
        claims.iter().filter(|claim| lacks_volume(claim)).try_for_each(|claim| self.api.delete(CLAIMS, claim))
    }

    /// Whether the values stop all nodes. Their volumes and the map then stay as they are.
    pub(super) fn is_paused(&self) -> bool {
        ROLES.iter().all(|role| self.size(*role) == 0)
    }

    /// Refuses to take these nodes out if the others cannot do their work.
    pub(super) fn check_loss_of(
        &self,
        context: &Context,
        all: &[Member],
        leaving: &[Member],
    ) -> Result<(), ToolError> {
        if let Some(role) = ROLES.into_iter().find(|role| self.size(*role) == 0) {
            return refused(format!(
                "{}Spec.size is 0: a cluster needs both roles. To stop all nodes, set both sizes to 0",
                role.word()
            ));
        }
        if let Some(member) =
            all.iter().find(|one| one.is_away && !one.is_cache() && !one.is_in_maintenance())
        {
            return refused(format!(
                "{member} is offline, so objects or the quorum might be lost: bring it back first"
            ));
        }
        let live = context.client.live()?;
        for disk in live.disks.iter().filter(|disk| disk.state == DiskState::Out) {
            if let Some(member) = leaving.iter().find(|member| member.id == disk.node) {
                return refused(format!(
                    "the disk {} of {member} is out of service, so its objects cannot move: enable it, or give it up",
                    disk.path
                ));
            }
        }
        let stays = |one: &&Member| {
            one.is_target && !one.is_in_maintenance() && leaving.iter().all(|gone| gone.id != one.id)
        };
        match leaving.iter().any(|member| member.is_target) {
            true => check_targets(context, &live.disks, &Vec::from_iter(all.iter().filter(stays))),
            false => Ok(()),
        }
    }
}

/// Refuses targets that are too few for the replicas of a bucket, or too small for all objects.
fn check_targets(context: &Context, disks: &[DiskRow], staying: &[&Member]) -> Result<(), ToolError> {
    let client = &context.client;
    let mut needed = 0;
    for bucket in client.buckets(Some(Provider::Ais))?.iter().filter(|bucket| !bucket.is_remote()) {
        let Redundancy { ec, mirror, has_backend } = Redundancy::of(&client.bucket_props(bucket)?)?;
        if has_backend {
            continue;
        }
        let replicas = if ec.enabled { ec.parity_slices.unsigned_abs() + 1 } else { 1 };
        let copies = if mirror.enabled { mirror.copies.unsigned_abs() } else { 1 };
        if replicas > staying.len() as u64 {
            let remain = staying.len();
            return refused(format!(
                "{bucket} keeps each object on {replicas} targets, and {remain} would remain: lower its ec.parity_slices first"
            ));
        }
        // Slices take less, but become whole replicas if too few targets remain.
        needed += summary::bytes_of(context, bucket)? * replicas * copies;
    }
    let own = disks.iter().filter(|disk| staying.iter().any(|member| member.id == disk.node));
    let total: u64 = own.map(|disk| disk.total_bytes).sum();
    let room = total / 100 * client.watermarks()?.highwm.unsigned_abs();
    match needed <= room {
        true => Ok(()),
        false => refused(format!(
            "the objects of ais:// buckets take {}, and the remaining targets have space for {}",
            size(needed),
            size(room)
        )),
    }
}
