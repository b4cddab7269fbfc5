use weir_types::limits::CACHE_RULES_OF_BUCKET_MAX;
use weir_types::{BucketName, Provider};

use super::*;

/// The objects at the origin.
const OBJECTS: [(&str, u64); 5] = [("a/1", 10), ("a/b/1", 20), ("a/b/c/1", 40), ("ab", 80), ("z", 160)];

fn bucket() -> Bucket {
    Bucket::global(Provider::Aws, BucketName::new("b").unwrap())
}

/// Reads a change such as `a/ pin budget=5`. The prefix `*` is the whole bucket, and `-pin` unsets.
fn change(line: &str) -> CacheChange {
    let mut words = line.split(' ');
    let mut change = CacheChange {
        bucket: bucket(),
        prefix: words.next().unwrap().replace('*', ""),
        pin: Edit::Keep,
        budget: Edit::Keep,
        no_cache: Edit::Keep,
        max_age: Edit::Keep,
        metadata_ttl: Edit::Keep,
        sizes: None,
    };
    for word in words {
        match word.split_once('=').map_or((word, 0), |(word, n)| (word, n.parse().unwrap())) {
            ("pin" | "no-pin", _) => change.pin = Edit::Set(word == "pin"),
            ("cache" | "no-cache", _) => change.no_cache = Edit::Set(word == "no-cache"),
            ("-pin", _) => change.pin = Edit::Unset,
            ("budget", bytes) => change.budget = Edit::Set(bytes),
            ("age", seconds) => change.max_age = Edit::Set(Duration::from_secs(seconds)),
            ("ttl", seconds) => change.metadata_ttl = Edit::Set(Duration::from_secs(seconds)),
            other => panic!("{other:?}"),
        }
    }
    change
}

/// Applies changes in order, with room for 200 bytes of pins.
fn rules(lines: &[&str]) -> Result<CacheRules, String> {
    let mut rules = CacheRules::default();
    for line in lines {
        let (mut change, before) = (change(line), rules.clone());
        if let Some(mut count) = rules.pin_count(&change).map_err(|error| error.to_string())? {
            let prefix = count.prefix().to_owned();
            let listed =
                OBJECTS.iter().filter(|(name, _)| name.starts_with(prefix.trim_end_matches(KEY_END)));
            listed.for_each(|(name, size)| count.add(name, *size));
            change.sizes = Some(count.sizes(200));
        }
        rules.apply(&change).inspect_err(|_| assert_eq!(rules, before)).map_err(|error| error.to_string())?;
    }
    Ok(rules)
}

#[test]
fn each_setting_comes_from_the_longest_prefix_that_states_it() {
    let rules =
        rules(&["a/b/ no-pin no-cache", "* age=9 ttl=3", "a/ pin", "a/b/c/ age=1", "a/a age=2"]).unwrap();
    for (name, pinned, no_cache, age) in [
        ("a", false, false, 9),
        ("a/", true, false, 9),
        ("a/ab", true, false, 2),
        ("a/b", true, false, 9),
        ("a/b/c/x", false, true, 1),
        ("a/b/d", false, true, 9),
        ("a/c", true, false, 9),
        ("é", false, false, 9),
    ] {
        let max_age = Some(Duration::from_secs(age));
        assert_eq!(rules.of(&bucket(), name), Policy { pinned, no_cache, max_age }, "{name}");
    }
    assert_eq!(rules.metadata_ttl(&bucket()), Some(Duration::from_secs(3)));
    assert_eq!(rules.of(&Bucket { provider: Provider::Gcp, ..bucket() }, "a/"), Policy::default());
}

#[test]
fn no_object_counts_for_two_pins() {
    for (lines, bytes) in [
        (&["a/ pin", "a/b/ pin"][..], 70),
        (&["a/b/ pin", "a/ pin", "a pin"], 150),
        (&["a/ pin", "a/b/ pin", "a/ -pin"], 60),
        (&["a/b/ no-pin", "a/ pin"], 10),
        (&["a/b/ no-pin", "a/ pin", "a/b/c/ pin"], 50),
        (&["a/b/ no-pin", "a/ pin", "a/b/c/ pin", "a/b/ -pin"], 70),
        (&["a/b/ no-pin", "a/ pin", "a/b/ pin"], 70),
        (&["z no-pin", "* pin"], 150),
        (&["a/ pin", "a/ no-pin"], 0),
        (&["a\0 pin", "ab\0 pin"], 80),
        (&["a/1\0 no-pin", "a/ pin"], 60),
    ] {
        assert_eq!(rules(lines).unwrap().pinned_bytes(), bytes, "{lines:?}");
    }
}

#[test]
fn contradictions_are_refused() {
    for (lines, words) in [
        (&["a/ pin no-cache"][..], "s3://b/a/ cannot have both pin and no-cache: choose one"),
        (&["* no-cache", "a/ pin"], "needs cache too"),
        (&["a/b/ no-cache", "a/ pin"], "s3://b/a/b/ cannot have both pin and no-cache: it lies within a pin"),
        (&["a/ pin", "a/b/ no-pin no-cache", "a/b/ -pin"], "needs no-pin too"),
        (&["a/ pin budget=69"], "have 70 B or more, which exceeds its budget of 69 B"),
        (&["* budget=100", "a/ pin", "ab pin"], "the pins of s3://b have 150 B"),
        (&["a/ pin", "a/b/ budget=59"], "the pins of s3://b/a/b/ have 60 B"),
        (&["a/b/ budget=59", "a/ pin"], "the pins of s3://b/a/b/ have 60 B"),
        (
            &["a/ pin", "z pin"],
            "it has 160 B or more, other pins have 70 B, and the targets have space for 200 B",
        ),
        (&["z no-pin", "* pin", "z -pin"], "cannot pin s3://b: it has 310 B"),
        (&["a/ ttl=1"], "whole bucket"),
        (&["a/ budget=0"], "above 0"),
        (&["a/ pin", "a -pin"], "s3://b/a* has no such rule"),
    ] {
        let error = rules(lines).unwrap_err();
        assert!(error.contains(words), "{lines:?}: {error}");
    }
}

#[test]
fn rules_are_bounded_and_leave_nothing_behind() {
    assert!(rules(&["a/ pin", "* ttl=1", "a/ -pin", "* ttl=0"]).unwrap().is_empty());
    let lines: Vec<String> = (0..=CACHE_RULES_OF_BUCKET_MAX).map(|n| format!("{n} age=1")).collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    assert!(rules(&lines[1..]).is_ok());
    assert!(rules(&lines).unwrap_err().contains("too many"));
}

#[test]
fn a_rule_for_one_key_covers_no_other() {
    let mut rules = CacheRules::default();
    for line in ["* age=1", "a\0 age=2", "a/ age=3", "é\0 age=4"] {
        rules.apply(&change(line)).unwrap();
    }
    let ttl = |name| rules.of(&bucket(), name).max_age.unwrap().as_secs();
    assert_eq!(["a", "a.tmp", "a/b", "a2/b", "é", "éé", "0"].map(ttl), [2, 1, 3, 1, 4, 1, 1]);
}
