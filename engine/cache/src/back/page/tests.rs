//! Every mix of states of a few keys. The pages must add up to the keys that exist once the changes have arrived.

use std::collections::BTreeSet;

use super::*;

const KEYS: [&str; 4] = ["a-b/1", "a.b", "a/1", "b"];

/// For each key: whether the origin and the cache have it, and its pending change.
type World = Vec<(&'static str, bool, Option<Item>)>;
/// The rows of a page, and the start of the next one.
type Listed = (Vec<(String, bool)>, Option<String>);

fn worlds() -> impl Iterator<Item = World> {
    (0..6usize.pow(KEYS.len() as u32)).map(|number| {
        let changes = [
            None,
            Some(Item::Deleted),
            Some(Item::Object(Stored { size: 1, etag: "e".into(), created_ns: None }, 1)),
        ];
        let states = (0..).map(|at| number / 6usize.pow(at) % 6);
        KEYS.into_iter()
            .zip(states)
            .map(|(key, state)| (key, state < 3, changes[state % 3].clone()))
            .collect()
    })
}

/// `overlay` gets the pending changes, a page of the stored keys, whether more of these follow, and the limit.
fn check(overlay: impl Fn(PendingPage, &[&str], bool, usize) -> Listed) {
    for (world, limit) in worlds().flat_map(|world| [1, 2, 5].map(|limit| (world.clone(), limit))) {
        let (mut listed, mut next) = (Vec::new(), Some(String::new()));
        while let Some(start_after) = next {
            let query = ListQuery { start_after, limit, ..ListQuery::default() };
            let rest = || world.iter().filter(|(key, ..)| *key > query.start_after.as_str());
            let pending =
                PendingPage::of(rest().filter_map(|(key, _, item)| Some((*key, item.clone()?))), &query);
            let stored = Vec::from_iter(rest().filter(|(_, is_stored, _)| *is_stored).map(|(key, ..)| *key));
            let (rows, until) =
                overlay(pending, &stored[..limit.min(stored.len())], stored.len() > limit, limit);
            assert!(rows.len() <= limit && until.as_ref().is_none_or(|until| *until > query.start_after));
            listed.extend(rows);
            next = until;
        }
        let existing = world
            .iter()
            .filter(|(_, is_stored, item)| item.as_ref().map_or(*is_stored, |item| *item != Item::Deleted));
        let expected =
            BTreeSet::from_iter(existing.map(|(key, _, item)| ((*key).to_owned(), item.is_some())));
        assert_eq!(listed, Vec::from_iter(expected), "{world:?} in pages of {limit}");
    }
}

#[test]
fn a_listing_of_the_origin_has_pending_objects_and_no_pending_deletions() {
    check(|pending, stored, more, limit| {
        let entry = |key: &&str| RemoteEntry {
            name: ObjectName::new(*key).unwrap(),
            size: 0,
            etag: None,
            version: None,
            modified_ns: None,
            storage_class: None,
            created_ns: None,
            state: KeyState::Unknown,
        };
        let origin =
            RemotePage { entries: stored.iter().map(entry).collect(), more, ..RemotePage::default() };
        let Overlaid { page, until, .. } = pending.over(origin, limit);
        (
            page.entries.iter().map(|row| (row.name.to_string(), row.state == KeyState::Pending)).collect(),
            until,
        )
    });
}

#[test]
fn a_listing_of_the_cache_has_pending_objects_and_no_pending_deletions() {
    check(|pending, stored, more, limit| {
        let next = stored.last().filter(|_| more).map(|key| (*key).to_owned());
        let mut cached = LocalPage { next, ..LocalPage::default() };
        stored.iter().for_each(|key| cached.rows.push_record(key, 0, &Record::default()));
        let page = pending.over_cached(Provider::Aws, cached, limit);
        let rows = page.rows.iter().map(|row| {
            (row.name.to_owned(), page.place(&row).state_of(&row.object().unwrap()) == KeyState::Pending)
        });
        (rows.collect(), page.next.clone())
    });
}

#[test]
fn a_prefix_with_the_key_of_a_pending_change_must_be_verified() {
    let changes = [
        ("gone", Item::Deleted),
        ("new", Item::Object(Stored { size: 1, etag: "e".into(), created_ns: None }, 1)),
    ];
    let pending = PendingPage::of(changes.into_iter(), &ListQuery { limit: 9, ..ListQuery::default() });
    let common_prefixes = ["gone/", "new/", "other/"].map(String::from).into();
    assert_eq!(
        pending.over(RemotePage { common_prefixes, ..RemotePage::default() }, 9).thinned,
        ["gone/", "new/"]
    );
}
