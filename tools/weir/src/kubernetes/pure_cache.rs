//! The jobs' part in a pure cache, whose targets lose their disks with their pods.
//!
//! The cluster itself keeps local data and ephemeral targets apart. These steps only refuse early, and keep the cache warm.

use serde_json::Value;
use weir_ais::NodeActionKind::StopMaintenance;
use weir_client::Client;
use weir_types::Provider;

use super::Release;
use super::api::{CLAIMS, PODS, meta};
use super::limits::refused;
use super::pods::{Role, is_ephemeral, is_ready, number};
use super::resize::{drain_further, is_marked};
use crate::commands::cluster::Member;
use crate::error::ToolError;

impl Release {
    /// Refuses to turn a cluster with data of its own into a pure cache, before the first target is replaced.
    pub(super) fn check_purity(&self) -> Result<(), ToolError> {
        if !self.plan.pure_cache || self.claims(Role::Target)?.is_empty() {
            return Ok(());
        }
        let client = match self.gateway() {
            Ok(context) => context.client,
            Err(error) => return refused(format!("only a running cluster can become a pure cache: {error}")),
        };
        let (buckets, cache) = (client.buckets(Some(Provider::Ais))?, client.cache(None)?);
        refused(if let Some(bucket) = buckets.iter().find(|bucket| !bucket.is_remote()) {
            format!(
                "a pure cache would lose the local bucket {bucket}: copy its objects to an origin, and remove it"
            )
        } else if let Some(rule) = cache.buckets.iter().find_map(|bucket| bucket.write_back.first()) {
            format!(
                "a pure cache would lose the pending changes of {}/{}: end its write-back first",
                rule.bucket, rule.prefix
            )
        } else {
            return Ok(());
        })
    }

    /// Moves the objects off a target whose next pod gets other disks. Returns the reason if it must be called again.
    pub(super) fn hand_over(
        &self,
        client: &Client,
        all: &[Member],
        pod: &Value,
    ) -> Result<Option<String>, ToolError> {
        let name = meta(pod, "name");
        let (leaving, others): (Vec<_>, Vec<_>) =
            all.iter().filter(|one| one.is_target).cloned().partition(|one| one.is_on(name));
        let keeps_disks = !self.plan.pure_cache && !is_ephemeral(pod);
        if keeps_disks || leaving.is_empty() || others.iter().all(Member::is_in_maintenance) {
            return Ok(None);
        }
        self.mark(name, Some("begun"))?;
        self.mark_ephemeral(&leaving)?;
        drain_further(client, all, &leaving)
    }

    /// Marks the pods of the ephemeral targets that the job is about to drain. They have no claim that could bear a mark.
    pub(super) fn mark_ephemeral(&self, leaving: &[Member]) -> Result<(), ToolError> {
        let active = Vec::from_iter(leaving.iter().filter(|one| !one.is_in_maintenance()));
        let pods = if active.is_empty() { Vec::new() } else { self.pods(Role::Target)? };
        let names = pods.iter().filter(|pod| is_ephemeral(pod)).map(|pod| meta(pod, "name"));
        names
            .filter(|name| active.iter().any(|one| one.is_on(name)))
            .try_for_each(|name| self.set_mark(PODS, name, Some("begun")))
    }

    /// Ends the maintenance that an abandoned upgrade has begun, but not that of an operator.
    pub(super) fn resume_ephemeral(&self) -> Result<Option<String>, ToolError> {
        for pod in
            self.pods(Role::Target)?.iter().filter(|pod| is_marked(pod) && number(pod) < self.plan.targets)
        {
            let (name, client) = (meta(pod, "name"), self.gateway()?.client);
            for member in Member::all(&client)?.iter().filter(|one| one.is_on(name) && !one.is_away) {
                if member.is_in_maintenance() {
                    member.undergo(&client, StopMaintenance)?;
                }
                self.set_mark(PODS, name, None)?;
            }
        }
        Ok(None)
    }

    /// Deletes the claims of the durable targets that ephemeral ones have replaced. A ready ephemeral target proves that the
    /// cluster has no local data.
    pub(super) fn delete_replaced_claims(&self) -> Result<(), ToolError> {
        let claims = if self.plan.pure_cache { self.claims(Role::Target)? } else { Vec::new() };
        if claims.is_empty() {
            return Ok(());
        }
        let pods = self.pods(Role::Target)?;
        let is_replaced = |claim: &&Value| {
            pods.iter().any(|pod| number(pod) == number(claim) && is_ephemeral(pod) && is_ready(pod))
        };
        claims.iter().filter(is_replaced).try_for_each(|claim| self.api.delete(CLAIMS, claim))
    }
}
