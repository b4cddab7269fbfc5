use weir_types::{BucketName, Provider};

use super::*;

const SET: WriteBackEdit = WriteBackEdit::Set { bytes_max: 1, changes_max: 1, replicas: 2 };

fn bucket() -> Bucket {
    Bucket::global(Provider::Aws, BucketName::new("b").unwrap())
}

fn apply(all: &mut WriteBacks, prefix: &str, edit: WriteBackEdit, index: u64) -> bool {
    all.apply(&WriteBackChange { bucket: bucket(), prefix: prefix.into(), edit }, index, true).is_ok()
}

#[test]
fn a_name_has_at_most_one_rule() {
    let mut all = WriteBacks::default();
    assert!(["b/", "a/x", "a/y/"].iter().all(|prefix| apply(&mut all, prefix, SET, 1)));
    assert!(["", "a/", "a/xx", "b"].iter().all(|prefix| !apply(&mut all, prefix, SET, 2)));
    let of = |name| all.of(&bucket(), name).map(|rule| rule.prefix.as_str());
    assert_eq!(
        ["a/x", "a/xz", "a/y", "b/1", "c", "a"].map(of),
        [Some("a/x"), Some("a/x"), None, Some("b/"), None, None]
    );
}

#[test]
fn a_rule_ends_only_if_it_took_no_change_since_the_targets_were_asked() {
    let mut all = WriteBacks::default();
    assert!(apply(&mut all, "a/", SET, 1));
    assert!(!apply(&mut all, "a/", WriteBackEdit::End { changed: 1 }, 2));
    for (edit, index) in [(WriteBackEdit::Close, 3), (SET, 4), (WriteBackEdit::Close, 5)] {
        assert!(apply(&mut all, "a/", edit, index));
    }
    assert!(!apply(&mut all, "a/", WriteBackEdit::End { changed: 3 }, 6));
    assert!(apply(&mut all, "a/", WriteBackEdit::End { changed: 5 }, 7));
    assert!(
        all.of(&bucket(), "a/1").is_none() && all.has_had(&bucket(), "a/1") && !all.has_had(&bucket(), "b")
    );
}

fn discard(changed: u64, is_one_key: bool, held: Option<HeldDeletions>) -> WriteBackEdit {
    WriteBackEdit::DiscardHolding {
        scope: DiscardScope { keys: "a/x".into(), is_one_key, until: 5 },
        held,
        changed,
    }
}

#[test]
fn a_discard_takes_its_keys_and_holds_later_deletions_until_they_are_confirmed() {
    let (mut all, held) = (WriteBacks::default(), Some(HeldDeletions { after: 2, until: 9 }));
    assert!(apply(&mut all, "a/", SET, 1) && !apply(&mut all, "a/", discard(0, true, held), 2));
    assert!(apply(&mut all, "a/", discard(1, true, held), 3));
    let rule = all.at(&bucket(), "a/").unwrap();
    assert_eq!(
        [("a/x", 5), ("a/x", 6), ("a/x.index", 1)].map(|(key, stamp)| rule.discards(key, stamp)),
        [true, false, false]
    );
    assert_eq!([2, 3, 9, 10].map(|stamp| rule.holds_deletion(stamp)), [false, true, true, false]);
    assert!(apply(&mut all, "a/", WriteBackEdit::Resume, 4));
    assert!(!all.at(&bucket(), "a/").unwrap().holds_deletion(3));
}

#[test]
fn a_flush_learns_of_a_discard_even_after_the_rule_has_ended() {
    let mut all = WriteBacks::default();
    assert!(
        apply(&mut all, "a/", SET, 1)
            && apply(&mut all, "b/", SET, 2)
            && apply(&mut all, "a/", discard(1, false, None), 3)
    );
    assert!(
        all.has_dropped(&bucket(), "a/", 2)
            && !all.has_dropped(&bucket(), "a/", 3)
            && !all.has_dropped(&bucket(), "b/", 2)
    );
    assert!(
        apply(&mut all, "a/", WriteBackEdit::Close, 4)
            && apply(&mut all, "a/", WriteBackEdit::End { changed: 4 }, 5)
    );
    assert!(all.has_dropped(&bucket(), "a/", 2) && !all.has_dropped(&bucket(), "a/", 3));
}

#[test]
fn an_operator_accepts_only_the_loss_that_was_shown() {
    let (mut all, accept) =
        (WriteBacks::default(), |changed| WriteBackEdit::AcceptLoss { held: None, changed });
    assert!(apply(&mut all, "a/", SET, 1));
    all.distrust(&bucket(), 7, 2);
    all.distrust(&bucket(), 8, 3);
    assert!(!apply(&mut all, "a/", accept(2), 4) && !apply(&mut all, "b/", SET, 5));
    assert!(apply(&mut all, "a/", accept(3), 6) && !all.at(&bucket(), "a/").unwrap().may_have_lost());
    assert!(all.has_dropped(&bucket(), "a/", 1) && !all.has_dropped(&bucket(), "a/", 6));
}
