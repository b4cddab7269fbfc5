//! The transformers (ETL) of a cluster, as the replicated state records them.
//!
//! A definition may contain a Python class, and so be longer than one log entry. It therefore arrives in pieces, which
//! are collected in a *draft*. A final change turns the draft into the transformer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::limits::{ETL_MESSAGE_BYTES_MAX, ETLS_MAX};

use crate::{JobId, NodeId, Smap};

/// Maximum number of incomplete definitions (drafts). Beyond that, the oldest one counts as abandoned and is dropped.
const DRAFTS_MAX: usize = 4;

/// A change of the transformers. New variants may only be added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EtlChange {
    /// Appends a piece to the draft definition for the run `run`.
    Draft {
        /// ID of the run.
        run: JobId,
        /// The next bytes.
        #[serde(with = "serde_bytes")]
        piece: Vec<u8>,
    },
    /// Defines a transformer by its draft, and starts it.
    Define {
        /// Its name.
        name: String,
        /// ID of its first run.
        run: JobId,
    },
    /// Starts a transformer that has ended.
    Start {
        /// Its name.
        name: String,
        /// ID of its next run.
        run: JobId,
    },
    /// Notes that a transformer is ready to accept objects on a target.
    Ready {
        /// ID of the run.
        run: JobId,
        /// The target.
        target: NodeId,
    },
    /// Ends a run: a user stopped it, or it failed on a target.
    End {
        /// ID of the run.
        run: JobId,
        /// The reason.
        why: String,
    },
    /// Removes a transformer.
    Remove {
        /// Its name.
        name: String,
    },
}

/// A transformer that the cluster knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Etl {
    /// Its definition, as AIS's API has it.
    #[serde(with = "serde_bytes")]
    pub message: Vec<u8>,
    /// ID of its latest run.
    pub run: JobId,
    /// Whether it runs.
    pub stage: EtlStage,
    /// The targets on which it takes objects.
    pub ready: BTreeSet<NodeId>,
    /// Why the latest run ended; empty while it goes on.
    pub why: String,
}

/// The stages of a transformer (AIS: `etl.Stage`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EtlStage {
    /// It starts on the targets.
    Initializing,
    /// It takes objects on every target.
    Running,
    /// It was stopped, or it failed.
    Aborted,
}

impl EtlStage {
    /// AIS's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Initializing => "Initializing",
            Self::Running => "Running",
            Self::Aborted => "Aborted",
        }
    }
}

/// All transformers by name, and the definitions that are arriving.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(from = "Stored")]
pub struct Etls {
    etls: BTreeMap<String, Arc<Etl>>,
    drafts: Vec<(JobId, Vec<u8>)>,
}

/// The form in a snapshot.
#[derive(Serialize, Deserialize)]
struct Stored {
    etls: BTreeMap<String, Etl>,
    drafts: Vec<(JobId, Vec<u8>)>,
}

impl From<Stored> for Etls {
    fn from(stored: Stored) -> Self {
        let etls = stored.etls.into_iter().map(|(name, etl)| (name, Arc::new(etl)));
        Self { etls: etls.collect(), drafts: stored.drafts }
    }
}

impl Serialize for Etls {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let etls = self.iter().map(|(name, etl)| (name.to_owned(), Etl::clone(etl))).collect();
        Stored { etls, drafts: self.drafts.clone() }.serialize(serializer)
    }
}

impl Etls {
    /// A transformer by its name.
    pub fn get(&self, name: &str) -> Option<&Arc<Etl>> {
        self.etls.get(name)
    }

    /// All transformers in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<Etl>)> {
        self.etls.iter().map(|(name, etl)| (name.as_str(), etl))
    }

    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.etls.is_empty() && self.drafts.is_empty()
    }

    /// Carries out a change, or says why the state does not allow it. A report about an old run changes nothing.
    pub fn apply(&mut self, change: EtlChange) -> Result<(), String> {
        match change {
            EtlChange::Draft { run, piece } => return self.draft(run, &piece),
            EtlChange::Define { name, run } => {
                let draft = self.drafts.iter().position(|(of, _)| *of == run);
                let draft = draft.ok_or("the definition of the etl has not arrived: send it again")?;
                let (_, message) = self.drafts.remove(draft);
                if self.etls.contains_key(&name) {
                    return Err(format!("etl job {name} already exists"));
                }
                if self.etls.len() >= ETLS_MAX {
                    return Err(format!("too many etls: at most {ETLS_MAX}"));
                }
                self.etls.insert(name, Arc::new(Etl::begin(message, run)));
            }
            EtlChange::Start { name, run } => {
                let etl = self.etls.get_mut(&name).ok_or_else(|| format!("etl job {name} does not exist"))?;
                if etl.stage != EtlStage::Aborted {
                    return Err(format!("etl job {name} is {}: expected Aborted", etl.stage.as_str()));
                }
                *etl = Arc::new(Etl::begin(etl.message.clone(), run));
            }
            EtlChange::Ready { run, target } => self.of_run(&run, |etl| {
                etl.ready.insert(target);
            }),
            EtlChange::End { run, why } => self.of_run(&run, |etl| {
                (etl.stage, etl.why) = (EtlStage::Aborted, why);
                etl.ready.clear();
            }),
            EtlChange::Remove { name } => drop(self.etls.remove(&name)),
        }
        Ok(())
    }

    fn draft(&mut self, run: JobId, piece: &[u8]) -> Result<(), String> {
        let at = match self.drafts.iter().position(|(of, _)| *of == run) {
            Some(at) => at,
            None => {
                if self.drafts.len() >= DRAFTS_MAX {
                    self.drafts.remove(0);
                }
                self.drafts.push((run, Vec::new()));
                self.drafts.len() - 1
            }
        };
        let message = &mut self.drafts[at].1;
        if message.len() + piece.len() > ETL_MESSAGE_BYTES_MAX {
            self.drafts.remove(at);
            return Err(format!("the definition of the etl is longer than {ETL_MESSAGE_BYTES_MAX} bytes"));
        }
        message.extend_from_slice(piece);
        Ok(())
    }

    /// Changes the transformer whose latest run is `run`, unless that run has ended.
    fn of_run(&mut self, run: &JobId, change: impl FnOnce(&mut Etl)) {
        if let Some(etl) =
            self.etls.values_mut().find(|etl| etl.run == *run && etl.stage != EtlStage::Aborted)
        {
            change(Arc::make_mut(etl));
        }
    }

    /// The starting transformers that are ready on every active target. A target that left during the start
    /// is not waited for.
    pub fn started(&self, smap: &Smap) -> Vec<String> {
        let is_started = |etl: &Etl| {
            let mut targets = smap.active_targets().peekable();
            etl.stage == EtlStage::Initializing
                && targets.peek().is_some()
                && targets.all(|target| etl.ready.contains(&target.id))
        };
        self.iter().filter(|(_, etl)| is_started(etl)).map(|(name, _)| name.to_owned()).collect()
    }

    /// Notes that these transformers take objects on every target.
    pub fn set_running(&mut self, names: &[String]) {
        for name in names {
            if let Some(etl) = self.etls.get_mut(name) {
                Arc::make_mut(etl).stage = EtlStage::Running;
            }
        }
    }
}

impl Etl {
    fn begin(message: Vec<u8>, run: JobId) -> Self {
        Self { message, run, stage: EtlStage::Initializing, ready: BTreeSet::new(), why: String::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterUuid, NetInfo, Node, Role};

    fn run(n: usize) -> JobId {
        JobId::new(format!("etl-run{n:02}")).unwrap()
    }

    fn define(etls: &mut Etls, name: &str, n: usize) -> Result<(), String> {
        etls.apply(EtlChange::Draft { run: run(n), piece: b"{".to_vec() })?;
        etls.apply(EtlChange::Draft { run: run(n), piece: b"}".to_vec() })?;
        etls.apply(EtlChange::Define { name: name.into(), run: run(n) })
    }

    #[test]
    fn a_transformer_runs_when_all_targets_have_it() {
        let node = |role, id: &str| Node::new(NodeId::new(id).unwrap(), role, NetInfo::new("127.0.0.1", 1));
        let mut smap = Smap::new(ClusterUuid::new("cluster01").unwrap(), 0, node(Role::Gateway, "gateway1"));
        let mut etls = Etls::default();
        define(&mut etls, "etl-one", 1).unwrap();
        assert!(etls.started(&smap).is_empty(), "no target");
        smap.put(node(Role::Target, "target01"));
        smap.put(node(Role::Target, "target02"));
        let ready = |etls: &mut Etls, n, id: &str| {
            etls.apply(EtlChange::Ready { run: run(n), target: NodeId::new(id).unwrap() }).unwrap();
        };
        ready(&mut etls, 1, "target01");
        ready(&mut etls, 9, "target02");
        assert!(etls.started(&smap).is_empty());
        ready(&mut etls, 1, "target02");
        let started = etls.started(&smap);
        etls.set_running(&started);
        assert_eq!(etls.get("etl-one").unwrap().stage, EtlStage::Running);
        assert_eq!(etls.get("etl-one").unwrap().message, b"{}");
    }

    #[test]
    fn reports_about_old_runs_change_nothing() {
        let mut etls = Etls::default();
        define(&mut etls, "etl-one", 1).unwrap();
        assert!(define(&mut etls, "etl-one", 2).unwrap_err().contains("already exists"));
        let end = |n, why: &str| EtlChange::End { run: run(n), why: why.into() };
        let start = |n| EtlChange::Start { name: "etl-one".into(), run: run(n) };
        assert!(etls.apply(start(3)).unwrap_err().contains("Initializing"));
        etls.apply(end(1, "stopped")).unwrap();
        etls.apply(end(1, "again")).unwrap();
        assert_eq!(etls.get("etl-one").unwrap().why, "stopped");
        etls.apply(start(3)).unwrap();
        etls.apply(end(1, "late")).unwrap();
        assert_eq!(etls.get("etl-one").unwrap().stage, EtlStage::Initializing);
        etls.apply(EtlChange::Remove { name: "etl-one".into() }).unwrap();
        assert!(etls.is_empty());
    }

    #[test]
    fn drafts_are_bounded() {
        let mut etls = Etls::default();
        let piece = |n, len: usize| EtlChange::Draft { run: run(n), piece: vec![0; len] };
        (0..=DRAFTS_MAX).for_each(|n| etls.apply(piece(n, 1)).unwrap());
        assert!(etls.apply(EtlChange::Define { name: "etl-one".into(), run: run(0) }).is_err());
        assert!(etls.apply(piece(1, ETL_MESSAGE_BYTES_MAX)).is_err());
        assert_eq!(etls.drafts.len(), DRAFTS_MAX - 1);
    }
}
