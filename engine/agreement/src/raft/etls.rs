//! Transformers (ETL) in the replicated state. A transformer counts as running once every active target has
//! reported it ready. So either a target's report or a change of the map can complete its start.

use std::sync::Arc;

use weir_cluster::ClusterView;

/// Marks a starting transformer as running once every active target has reported it ready. Call this after a command.
pub(super) fn settle(view: &mut ClusterView) {
    let started = view.etls.started(&view.smap);
    if !started.is_empty() {
        Arc::make_mut(&mut view.etls).set_running(&started);
    }
}

#[cfg(test)]
mod tests {
    use weir_cluster::{ClusterUuid, EtlChange, EtlStage, JobId, NetInfo, Node, NodeId, Role};

    use super::super::command::{Command, Refused};
    use super::super::state::State;

    fn node(role: Role, id: &str) -> Node {
        Node::new(NodeId::new(id).unwrap(), role, NetInfo::new("h", 1))
    }

    fn run() -> JobId {
        JobId::new("etl-run01").unwrap()
    }

    fn formed() -> State {
        let mut state = State::default();
        let form = Command::Form {
            uuid: ClusterUuid::new("Yx3l2Jk9p").unwrap(),
            now_ns: 1,
            primary: Box::new(node(Role::Gateway, "gateway1")),
            config: Box::default(),
        };
        state.apply(1, form).unwrap();
        for target in ["target01", "target02"] {
            state.apply(2, Command::Admit(Box::new(node(Role::Target, target)))).unwrap();
        }
        state
    }

    fn stage(state: &State) -> EtlStage {
        state.view().unwrap().etls.get("etl-one").unwrap().stage
    }

    #[test]
    fn snapshots_have_transformers_and_keep_the_older_format_without_them() {
        let mut state = formed();
        let older = state.encode().unwrap();
        let change = |state: &mut State, change| state.apply(3, Command::Etl(Box::new(change)));
        change(&mut state, EtlChange::Draft { run: run(), piece: b"{}".to_vec() }).unwrap();
        assert_eq!(State::decode(&state.encode().unwrap()).unwrap(), state, "pieces are in it, too");
        change(&mut state, EtlChange::Define { name: "etl-one".into(), run: run() }).unwrap();
        assert_eq!(State::decode(&state.encode().unwrap()).unwrap(), state);
        let again = change(&mut state, EtlChange::Start { name: "etl-one".into(), run: run() });
        assert!(matches!(again, Err(Refused::Invalid(_))));
        change(&mut state, EtlChange::Remove { name: "etl-one".into() }).unwrap();
        state.advance(2);
        assert_eq!(state.encode().unwrap(), older);
    }

    #[test]
    fn a_transformer_runs_when_the_last_target_that_lacks_it_leaves() {
        let mut state = formed();
        let target = |id: &str| NodeId::new(id).unwrap();
        for change in [
            EtlChange::Draft { run: run(), piece: b"{}".to_vec() },
            EtlChange::Define { name: "etl-one".into(), run: run() },
            EtlChange::Ready { run: run(), target: target("target01") },
        ] {
            state.apply(3, Command::Etl(Box::new(change))).unwrap();
        }
        assert_eq!(stage(&state), EtlStage::Initializing);
        state.apply(4, Command::RemoveNode { node: target("target02") }).unwrap();
        assert_eq!(stage(&state), EtlStage::Running);
    }
}
