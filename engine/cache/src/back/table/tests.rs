//! The order at the origin, with one table for each of three owners.

use proptest::prelude::*;
use weir_cluster::{WriteBackChange, WriteBackEdit, WriteBacks};
use weir_types::{BucketName, Error, Provider};

use super::*;
use crate::back::Stored;

/// Drains changes such as `+a` (a write), `!a` (a write that the origin refuses) and `-a`. Returns the positions of those
/// that arrive, and whether the rule is left blocked.
fn drain(changes: &[&str]) -> (Vec<usize>, bool) {
    let (bucket, mut rules) =
        (Bucket::global(Provider::Aws, BucketName::new("b").unwrap()), WriteBacks::default());
    let edit = WriteBackEdit::Set { bytes_max: 1, changes_max: 1, replicas: 2 };
    rules.apply(&WriteBackChange { bucket: bucket.clone(), prefix: String::new(), edit }, 1, true).unwrap();
    let (rule, mut tables, mut arrived) = (&rules.rules(&bucket)[0], <[Table; 3]>::default(), Vec::new());
    for (change, after) in changes.iter().zip(0..) {
        let object =
            (!change.starts_with('-')).then(|| Stored { size: 1, etag: String::new(), created_ns: None });
        let (id, name) =
            (EntryId { digest: 0, map_version: 1, nonce: after }, ObjectName::new(&change[1..]).unwrap());
        let entry = Entry { stamp: after + 1, after, id, name, object, accepted_ns: 0, has_parts: false };
        tables[usize::from(change.as_bytes()[1]) % 3].insert(entry);
    }
    let sums = |tables: &[Table]| {
        tables.iter().map(|table| table.sums(rule, None)).fold(Sums::default(), Sums::with)
    };
    for owner in (0..3).cycle().take(12 * changes.len()) {
        let (sums, table) = (sums(&tables), &mut tables[owner]);
        table.end_round(table.order.begin_round(), &sums);
        for step in table.next_steps(&bucket, rule, 0) {
            match step {
                Step::Send(call, _) if changes[call.id.nonce as usize].starts_with('!') => {
                    let done = if call.is_replaced { Done::Refused } else { Done::Failed };
                    table.end_step(call.id, done(Error::invalid("refused")), None, 0);
                }
                Step::Send(call, _) => {
                    arrived.push(call.id.nonce as usize);
                    table.end_step(call.id, Done::Arrived, None, 0);
                }
                Step::Remove(id) => table.end_change(id, Some(None)),
                Step::Stage(_) | Step::Abandon(..) => unreachable!("no change has parts"),
            }
        }
    }
    let sums = sums(&tables);
    assert_eq!(sums.stored.changes > 0, sums.stuck.is_some(), "a rule drains, or says why it does not");
    (arrived, sums.stuck.is_some())
}

#[test]
fn a_refusal_is_repaired_by_the_next_change_of_its_key() {
    for (changes, expected, is_blocked) in [
        ("+a +marker +a", "+a +marker +a", false),
        ("!data +marker", "", true),
        ("!data +marker !data +data", "+data +marker", false),
        ("!bad -source +good -bad", "+good -bad -source", false),
        ("!bad -meta +meta -bad +later", "+meta -bad +later", false),
        // An origin that takes no large writes keeps its last checkpoint.
        ("!1 -0 !2 -1 !3 -2", "", true),
    ] {
        let changes = Vec::from_iter(changes.split(' '));
        let (arrived, blocked) = drain(&changes);
        assert_eq!(
            (&*Vec::from_iter(arrived.iter().map(|at| changes[*at])).join(" "), blocked),
            (expected, is_blocked)
        );
    }
}

#[test]
fn a_change_of_owners_restarts_the_wait_only_for_keys_that_may_have_moved() {
    let (id, name) = (EntryId { digest: 0, map_version: 1, nonce: 0 }, ObjectName::new("latest").unwrap());
    let entry = || Entry {
        stamp: 1,
        after: 0,
        id,
        name: name.clone(),
        object: None,
        accepted_ns: 0,
        has_parts: false,
    };
    // The time is the map version.
    let load = |table: &mut Table, owners, sync: Option<u64>| {
        let loading = table.begin_load(sync.map(|sync| Versions { map: owners, sync }));
        table.load(&loading, Epoch { bid: 1, plan: owners, owners }, vec![entry()], owners);
        table.held[&id].late_until
    };
    let table = &mut Table::default();
    assert_eq!(load(table, 1, Some(1)), 1, "the start");
    assert_eq!(load(table, 5, Some(1)), 1, "only losses");
    assert_eq!(load(table, 6, Some(5)), 1, "only a sync");
    assert_eq!(load(table, 8, Some(7)), 8, "both");
    table.begin_commit(id, 0);
    assert_eq!([9, 10].map(|owners| load(table, owners, Some(7))), [8, 10], "a commit during a load");
    table.end_change(id, Some(Some(entry())));
    assert_eq!([11, 12].map(|owners| load(table, owners, None)), [11, 12], "too many losses");
}

proptest! {
    #[test]
    fn the_origin_ends_with_the_last_change_of_each_key(changes in prop::collection::vec("[-+!][a-e]", 1..14)) {
        let changes = Vec::from_iter(changes.iter().map(String::as_str));
        let (arrived, is_blocked) = drain(&changes);
        let last = BTreeMap::from_iter(changes.iter().enumerate().map(|(at, change)| (&change[1..], at)));
        prop_assert_eq!(is_blocked, last.values().any(|at| changes[*at].starts_with('!')));
        let mut origin = BTreeMap::new();
        for at in arrived {
            // A deletion never overtakes a write that is still its key's state.
            let is_met = |(key, write): (&&str, &usize)| *write > at || changes[*write].starts_with('-') || origin.get(key) == Some(write);
            prop_assert!(!changes[at].starts_with('-') || last.iter().all(is_met));
            prop_assert!(origin.insert(&changes[at][1..], at) < Some(at));
        }
        prop_assert!(is_blocked || origin == last);
    }
}
