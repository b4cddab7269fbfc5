//! The file, the choice of the newest state, and the rules for a state that is older than the disks.

use openraft::CommittedLeaderId;
use weir_cluster::{
    BucketPropsPatch, ClusterUuid, ClusterView, JobId, JobOrder, NetInfo, Node, NodeId, Role, Selection,
};
use weir_types::{Bucket, BucketName, Provider};

use super::saved::StateCopy;
use super::sources::Sources;
use super::*;
use crate::raft::state::State;
use crate::raft::types::LogId;
use crate::{Command, MemberConfig};

const NOW_NS: u64 = 1_800_000_000_000_000_000;

fn uuid() -> ClusterUuid {
    ClusterUuid::new("Yx3l2Jk9p").unwrap()
}

fn target(n: u16) -> Node {
    Node::new(NodeId::new(format!("target{n:02}")).unwrap(), Role::Target, NetInfo::new("h", n))
}

fn gateway() -> Node {
    Node::new(NodeId::new("gateway0").unwrap(), Role::Gateway, NetInfo::new("h", 100))
}

fn bucket(name: &str) -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
}

/// A backup of two targets, while the bucket `gone` is being removed and a job deletes the objects of `kept`.
/// A full disk may evict them too.
fn backup(term: u64, index: u64) -> Saved {
    let create = |name| {
        let props = BucketPropsPatch::new([], false).unwrap();
        Command::CreateBucket { bucket: bucket(name), props, now_ns: 1 }
    };
    let delete =
        JobOrder::RemoveObjects { bucket: bucket("kept"), bid: 1, selection: Selection::Prefix("".into()) };
    let evicting = BucketPropsPatch::new([("lru.enabled".into(), "true".into())], false).unwrap();
    let commands = [
        Command::Form { uuid: uuid(), now_ns: 1, primary: Box::new(gateway()), config: Box::default() },
        Command::Admit(Box::new(target(1))),
        Command::Admit(Box::new(target(2))),
        create("kept"),
        Command::SetBucketProps { bucket: bucket("kept"), props: evicting },
        create("gone"),
        Command::BeginRemoval { bucket: bucket("gone"), bid: None, mark: None },
        Command::DestroyMarked { bucket: bucket("gone"), bid: None, mark: None },
        Command::StartJob {
            id: JobId::new("job000001").unwrap(),
            order: Box::new(delete),
            now_ns: 1,
            caller: None,
        },
    ];
    let mut state = State::default();
    commands.into_iter().for_each(|command| drop(state.apply(index, command).unwrap()));
    let (last, bytes) = (LogId::new(CommittedLeaderId::new(term, 1), index), state.encode().unwrap());
    let state = StateCopy { last, committed: Some(last), is_fork: false, is_behind_disks: false, bytes };
    Saved { cluster: Some(uuid()), state: Some(state), ..Saved::default() }
}

/// The salvage of a target that has objects of the bucket `gone`.
fn salvaged(n: u16, has_state: bool) -> Saved {
    let found =
        FoundBucket { bucket: bucket("gone"), sample: [n.into()].into(), copies: 1, scheme: None, bid: None };
    let saved = backup(1, 9);
    Saved { nodes: vec![target(n)], buckets: vec![found], state: saved.state.filter(|_| has_state), ..saved }
}

fn named(files: impl IntoIterator<Item = Saved>) -> Vec<(String, Saved)> {
    files.into_iter().enumerate().map(|(n, file)| (n.to_string(), file)).collect()
}

fn rebuilt(files: impl IntoIterator<Item = Saved>, now_ns: u64) -> (ClusterView, String) {
    let (files, config) = (named(files), MemberConfig::new("", NetInfo::new("h", 100)));
    let sources = Sources::check(&files).unwrap();
    let keys = OwnKeys { node: None, opens_secrets: &|_| false };
    let (view, restored) =
        rebuild::rebuild(&sources, &[gateway()], &config, &keys, &AllowedGaps::default(), now_ns).unwrap();
    (view, restored.gaps.join("\n"))
}

#[test]
fn every_damage_of_a_file_is_seen() {
    let saved = salvaged(1, true);
    let bytes = saved.encode().unwrap();
    assert_eq!(Saved::decode(&bytes).unwrap(), saved);
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert!(Saved::decode(&damaged).is_err() && Saved::decode(&bytes[..at]).is_err(), "byte {at}");
    }
    let later = Saved::decode(&[b"WEIRST03", &bytes[8..]].concat()).unwrap_err();
    assert!(later.to_string().contains("has format 03, expected at most 02"), "{later}");
}

#[test]
fn a_file_replaces_only_an_older_state_of_its_cluster() {
    let foreign = Saved { cluster: ClusterUuid::new("another00").ok(), ..backup(9, 99) };
    for (file, may) in
        [(backup(2, 20), true), (backup(3, 21), true), (backup(2, 19), false), (backup(7, 12), false)]
    {
        assert_eq!(file.may_replace(&backup(2, 20)), may, "{}", file.describe());
    }
    assert!(!foreign.may_replace(&backup(2, 20)) && !Saved::default().may_replace(&backup(2, 20)));
}

#[test]
fn the_newest_state_counts_unless_it_began_with_an_old_copy() {
    let newest = |files: [Saved; 2]| Sources::check(&named(files)).unwrap().newest.unwrap().0.to_owned();
    let changed = |mut saved: Saved, change: fn(&mut StateCopy)| {
        change(saved.state.as_mut().unwrap());
        saved
    };
    assert_eq!(newest([backup(2, 20), backup(2, 19)]), "0");
    assert_eq!(newest([changed(backup(2, 30), |state| state.committed = None), backup(3, 21)]), "1");
    assert_eq!(newest([backup(2, 20), backup(900, 12)]), "0");
    assert_eq!(newest([backup(2, 20), changed(backup(900, 40), |state| state.is_fork = true)]), "0");
}

#[test]
fn a_current_state_goes_on_with_its_orders() {
    let (view, gaps) = rebuilt([salvaged(1, true), salvaged(2, true), salvaged(3, true)], NOW_NS);
    assert!(view.bmd.removing().contains(&bucket("gone")) && view.bmd.get(&bucket("gone")).is_none());
    assert!(view.jobs.get("job000001").unwrap().runs() && view.moving.is_none());
    assert_eq!(gaps, "target target03 is left out with its objects: the cluster has removed it");
}

#[test]
fn an_old_state_deletes_nothing_and_looks_for_objects_everywhere() {
    let (view, gaps) =
        rebuilt([backup(1, 9), salvaged(1, true), salvaged(2, false), salvaged(3, false)], NOW_NS);
    assert!(view.bmd.removing().is_empty() && view.jobs.is_empty());
    assert!(view.bmd.get(&bucket("gone")).is_some() && !view.bmd.is_protected(&bucket("gone")));
    assert!((0..50).all(|digest| view.holders_of(digest).len() == 2));
    for gap in ["valid again", "target03 is not in the saved state", "ais://gone was found", "job job000001"]
    {
        assert!(gaps.contains(gap), "{gap}: {gaps}");
    }
}

#[test]
fn eviction_goes_on_only_if_every_target_has_kept_the_state() {
    let config = MemberConfig::new("", NetInfo::new("h", 100));
    let keys = OwnKeys { node: None, opens_secrets: &|_| false };
    let allowed = AllowedGaps { without: vec!["target02".into()], from_disks: false };
    for (second, goes_on) in
        [(Some(salvaged(2, true)), true), (Some(salvaged(2, false)), false), (None, false)]
    {
        let files = named([salvaged(1, true)].into_iter().chain(second));
        let sources = Sources::check(&files).unwrap();
        let (view, restored) =
            rebuild::rebuild(&sources, &[gateway()], &config, &keys, &allowed, NOW_NS).unwrap();
        assert_eq!(view.bmd.get(&bucket("kept")).unwrap().props.lru.enabled, goes_on);
        assert_eq!(restored.gaps.iter().any(|gap| gap.contains("ais://kept lru.enabled=true")), !goes_on);
    }
}

#[test]
fn two_restores_of_one_backup_give_no_id_twice() {
    let ids = [NOW_NS, NOW_NS + 1_000_000_000].map(|now_ns| {
        let (view, _) = rebuilt([backup(1, 9), salvaged(1, false), salvaged(2, false)], now_ns);
        [view.bmd.get(&bucket("gone")).unwrap().bid, view.smap.version, view.index]
    });
    assert!(ids[0].iter().zip(ids[1]).all(|(first, second)| second == first + 1000), "{ids:?}");
}
