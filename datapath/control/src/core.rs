//! The state of the control core, shared by all requests.

use std::ops::Deref;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use weir_agreement::{ControlError, PeerAnswer, PeerCall, runtime};
use weir_cluster::Node;
use weir_jobs::{Core, PeerService};

use crate::disks::DiskRates;
use crate::download::Downloads;
use crate::metrics_text::Figures;
use crate::mounts::Mounts;
use crate::service::Service;
use crate::sessions::Sessions;
use crate::users::{self, Follower};
use crate::{ControlConfig, api};

/// The listener's link to the control core, which starts later.
pub(crate) type Link = Arc<OnceLock<Weak<ControlCore>>>;

/// The control core of a node: the [`Core`] of its jobs, and the state of its APIs.
pub(crate) struct ControlCore {
    pub(crate) jobs: Arc<Core>,
    /// The local part of the node's configuration.
    pub(crate) config: ControlConfig,
    /// The users as this process's gates know them.
    pub(crate) users: Arc<Follower>,
    /// The files that this target downloads from URLs.
    pub(crate) downloads: Arc<Downloads>,
    /// Bucket summaries in progress or waiting for their client.
    pub(crate) sessions: Sessions,
    pub(crate) figures: Figures,
    pub(crate) disks: DiskRates,
    pub(crate) mounts: Mounts,
    pub(crate) service: Service,
    /// Time at which this control core was ready.
    pub(crate) started: Instant,
}

impl Deref for ControlCore {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.jobs
    }
}

impl ControlCore {
    /// Creates the core and starts its background work: see [`Core::begin`].
    pub(crate) fn begin(hub: PeerService, config: ControlConfig, users: Arc<Follower>) -> Arc<Self> {
        let downloads = Arc::new(Downloads::default());
        let core = Arc::new(Self {
            jobs: Core::begin(hub, &config.member, config.sizes, config.cache.clone(), downloads.clone()),
            config,
            users,
            downloads,
            sessions: Sessions::default(),
            figures: Figures::default(),
            disks: DiskRates::default(),
            mounts: Mounts::default(),
            service: Service::default(),
            started: Instant::now(),
        });
        runtime::spawn(users::share_seals(core.clone()));
        runtime::spawn(api::enforce_forever(core.clone()));
        runtime::spawn(crate::clock::watch_forever(core.clone()));
        runtime::spawn(crate::labels::free_forever(core.clone()));
        core.figures.history.keep(&core);
        if core.raft.peers_state().is_some() {
            if let Ok(view) = core.view() {
                view.inherit_promises(core.started);
            }
            runtime::spawn(crate::contact::watch_forever(core.clone()));
            runtime::spawn(crate::contact::confirm_forever(core.clone()));
            runtime::spawn(crate::usage_copies::send_forever(core.jobs.clone()));
            runtime::spawn(crate::membership::confirm_forever(core.clone()));
        }
        crate::cache::events::follow_queues(&core.jobs);
        if core.raft.peers_state().is_some() && core.config.member.roles.may_vote() {
            runtime::spawn(crate::predecessors::expire_forever(core.jobs.clone()));
        }
        if core.config.replaces_predecessors {
            runtime::spawn(crate::predecessors::remove_forever(core.jobs.clone()));
        }
        core
    }

    /// Carries out a request for work. The AIS API answers those that a node forwards for its client.
    pub(crate) async fn answer(&self, call: PeerCall) -> PeerAnswer {
        match call {
            PeerCall::About { node, what, body } => api::told(self, &node, what, &body).await,
            PeerCall::ChangeMountpath(change) => api::told_change(self, &change).await,
            PeerCall::Bypassed(digests) => {
                self.config.cache.note_bypassed(&digests);
                PeerAnswer::Done
            }
            call => self.hub().answer(call).await,
        }
    }

    /// Sends a request to the AIS API of a node, which may be this process.
    pub(crate) async fn ask_api(
        &self,
        node: &Node,
        call: PeerCall,
        within: Duration,
    ) -> Result<PeerAnswer, ControlError> {
        match self.raft.peers_state() {
            Some(_) if !self.raft.published().me().is(node) => self.ask(node, call, within).await,
            _ => Ok(self.answer(call).await),
        }
    }
}
