//! The states of clusters that were not finalized on release 0.6.0 (docs/decisions/0121-one-behaviour.md).
//!
//! Their snapshots and log entries are still read, and nothing writes their formats. The first leader of such a cluster
//! finalizes it, and no process serves before it has applied that entry.

use std::time::Duration;

use serde::de::DeserializeOwned;
use weir_cluster::{ClusterView, Format};

use super::db::{Db, key};
use super::history::stored_membership;
use super::node::{RaftNode, state_error};
use super::snapshot::Image;
use crate::{Command, ControlError, MemberConfig, runtime};

/// Pause between two looks at the state of a process that waits for the migration.
const POLL: Duration = Duration::from_millis(50);
/// It logs why it waits after this many, and then after twice as many.
const QUIET_POLLS: u64 = 256;

/// Whether a log entry was first applied by a release up to 0.4.0, or in a cluster that still had its format. The replay must
/// have the result that it had then, so the rules for such entries never change.
pub(super) fn is_positional(view: &ClusterView) -> bool {
    view.format == Format::POSITIONAL
}

/// Decodes a positional snapshot: the fields of release 0.1.0, and then the parts that releases up to 0.4.0 appended.
pub(super) fn positional_image(bytes: &[u8]) -> Result<Option<Image>, postcard::Error> {
    let (Some(mut image), mut rest) = postcard::take_from_bytes::<Option<Image>>(bytes)? else {
        return Ok(None);
    };
    image.removing = part(&mut rest)?;
    image.jobs = part(&mut rest)?;
    image.moving = part(&mut rest)?;
    image.replicas = part(&mut rest)?;
    image.etls = part(&mut rest)?;
    image.users = part(&mut rest)?;
    image.budgets = part(&mut rest)?;
    (image.domains, image.replica_domains) = part(&mut rest)?;
    image.is_handing_over = part(&mut rest)?;
    image.keys = part(&mut rest)?;
    image.cache = part(&mut rest)?;
    image.documents = part(&mut rest)?;
    image.default_max_age = part(&mut rest)?;
    image.write_back = part(&mut rest)?;
    Ok(Some(image))
}

/// Takes the next part of a positional snapshot. A part that is left out is empty.
fn part<T: Default + DeserializeOwned>(rest: &mut &[u8]) -> Result<T, postcard::Error> {
    if rest.is_empty() {
        return Ok(T::default());
    }
    let (part, left) = postcard::take_from_bytes(rest)?;
    *rest = left;
    Ok(part)
}

/// The control addresses of the members that a process knows, unless its state file shows that their cluster is finalized.
/// It changes nothing, so the previous release can still start.
pub fn unfinalized_members(db: &Db, config: &MemberConfig) -> Result<Option<Vec<String>>, ControlError> {
    let failed = |error| state_error(config, &error);
    if db.value_now(key::FORMAT).map_err(failed)? == Some(Format::NEWEST) {
        return Ok(None);
    }
    let members = stored_membership(db).map_err(failed)?;
    Ok(Some(members.nodes().map(|(_, peer)| peer.endpoint.clone()).collect()))
}

impl RaftNode {
    fn old_view(&self) -> Option<std::sync::Arc<ClusterView>> {
        self.view().ok().filter(|view| view.format < Format::NEWEST)
    }

    /// The command with which a leader finalizes an old cluster. A quorum is enough: a node of an earlier release is refused
    /// afterwards, and catches up once it runs this one.
    pub(crate) fn migration(&self) -> Option<Command> {
        let smap = self.old_view()?.smap.clone();
        let checked = smap.gateways.keys().chain(smap.targets.keys()).cloned().collect();
        Some(Command::Finalize { format: Format::NEWEST, checked })
    }

    /// Waits until this process has applied that command, or Raft has stopped.
    pub(super) async fn await_migration(&self) {
        for polls in (1..).take_while(|_| self.old_view().is_some() && self.stopped().is_none()) {
            if polls >= QUIET_POLLS && u64::is_power_of_two(polls) {
                tracing::warn!(
                    "this node serves nothing until the cluster's state is migrated: stop the nodes of earlier releases, \
                     and start this release on a majority of the gateways"
                );
            }
            runtime::sleep(POLL).await;
        }
    }
}
