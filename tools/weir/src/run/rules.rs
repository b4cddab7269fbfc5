//! The cache rules of a run: `--immutable` and `--max-age`. They are a part of the run's cluster, and end with it.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};
use weir_cluster::units::parse_duration;
use weir_cluster::{CacheChange, CacheRules, Edit, IMMUTABLE};
use weir_node::Node;
use weir_types::limits::{CACHE_RULES_OF_BUCKET_MAX, OBJECT_NAME_BYTES_MAX};
use weir_types::{Bucket, Keys, Provider, hub};

use crate::error::ToolError;
use crate::uri::{Uri, expect_no_pattern};

/// Most URIs after `--immutable`. Each takes up to two rules, and the cache gets them all in one argument of 128 KiB.
const URIS_MAX: usize = 100;
const _: () = assert!(2 * URIS_MAX <= CACHE_RULES_OF_BUCKET_MAX);

#[derive(Args, Clone, Debug, Serialize, Deserialize)]
pub(super) struct Rules {
    /// Never revalidate this bucket, directory or object, as in s3://data/train/; may be repeated. Use it only if nothing
    /// overwrites or deletes these objects, also between runs
    #[arg(long, value_name = "URI", value_parser = immutable)]
    immutable: Vec<(Bucket, String)>,
    /// TTL of all other cached objects, as in 30s or 10m. Within it, reads may miss the changes of other writers. By
    /// default every read revalidates
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    max_age: Option<Duration>,
}

impl Rules {
    pub(super) fn validate(&self) -> Result<(), ToolError> {
        match self.immutable.len() {
            0..=URIS_MAX => Ok(()),
            count => Err(ToolError::Call(format!(
                "--immutable is given {count} times: expected at most {URIS_MAX}. Name a common directory instead"
            ))),
        }
    }

    /// Whether the user has asked for the revalidation of every read.
    pub(super) fn has_zero_ttl(&self) -> bool {
        self.max_age == Some(Duration::ZERO)
    }

    /// Whether a read of this object at S3 may do without revalidation.
    pub(super) fn trust(&self, bucket: &str, key: &str) -> bool {
        let covers =
            |(of, name): &(Bucket, String)| of.name.as_str() == bucket && Keys::named(of, name).contains(key);
        self.max_age.is_some_and(|ttl| !ttl.is_zero()) || self.immutable.iter().any(covers)
    }

    /// A text that two runs share only if they have the same rules.
    pub(super) fn fingerprint(&self) -> String {
        let prefixes =
            Vec::from_iter(self.prefixes().into_iter().map(|(bucket, prefix)| format!("{bucket}/{prefix}")));
        format!("{:?} {prefixes:?}", self.max_age.unwrap_or_default())
    }

    /// Adds the rules to the node's cluster. The origin is not asked, so this also works while it is down.
    pub(super) fn set(&self, node: &Node) -> Result<(), String> {
        let changes = self.prefixes().into_iter().map(|(bucket, prefix)| CacheChange {
            bucket: bucket.clone(),
            prefix,
            pin: Edit::Keep,
            budget: Edit::Keep,
            no_cache: Edit::Keep,
            max_age: Edit::Set(IMMUTABLE),
            metadata_ttl: Edit::Keep,
            sizes: None,
        });
        node.set_cache_rules(self.max_age, changes)
            .map_err(|error| format!("cannot set the cache rules: {error}"))
    }

    /// Whether a cluster has all that [`Self::set`] adds.
    pub(super) fn are_in(&self, present: &CacheRules) -> bool {
        let has = |(bucket, prefix): &(&Bucket, String)| {
            present.rules(bucket).iter().any(|rule| rule.prefix == *prefix)
        };
        self.prefixes().iter().all(has)
            && self.max_age.is_none_or(|ttl| present.default_max_age() == Some(ttl))
    }

    /// The prefixes of the rules. `train` stands for that object and for `train/`, and not for `train2/`.
    fn prefixes(&self) -> BTreeSet<(&Bucket, String)> {
        let mut all = BTreeSet::new();
        for (bucket, name) in &self.immutable {
            all.extend(Keys::named(bucket, name).rule_prefixes().map(|prefix| (bucket, prefix)));
        }
        all
    }
}

fn immutable(text: &str) -> Result<(Bucket, String), String> {
    let form = "expected a bucket, directory or object at S3 or the Hugging Face Hub, as in s3://data/train/";
    let Uri { bucket, name } = text.parse().map_err(|error| match text.starts_with("s3://") {
        true => error,
        false => form.to_owned(),
    })?;
    let is_of_hub = hub::KINDS.iter().any(|kind| bucket.is_of_hub(kind));
    if !is_of_hub && bucket != Bucket::global(Provider::Aws, bucket.name.clone()) {
        return Err(form.into());
    }
    if name.len() >= OBJECT_NAME_BYTES_MAX {
        return Err(format!("expected a key of less than {OBJECT_NAME_BYTES_MAX} bytes, got {}", name.len()));
    }
    expect_no_pattern(&name)?;
    Ok((bucket, name))
}

/// A number without a unit would mean nanoseconds.
fn ttl(text: &str) -> Result<Duration, &'static str> {
    let ttl = parse_duration(text).filter(|_| text == "0" || text.contains(char::is_alphabetic));
    ttl.ok_or("expected 0, or a duration such as 30s, 10m or 24h")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Command};

    fn rules(flags: &str) -> Result<Rules, String> {
        let words = format!("weir run {flags} -- true");
        let cli = Cli::try_parse_from(words.split_whitespace()).map_err(|error| error.to_string())?;
        let Command::Run(args) = cli.command else { panic!("{words}") };
        args.settings.rules.validate().map_err(|error| error.to_string())?;
        Ok(args.settings.rules)
    }

    #[test]
    fn a_uri_is_a_directory_or_one_object() {
        for (uri, expected) in [
            ("s3://data", &[""][..]),
            ("s3://data/", &[""]),
            ("s3://data/a*/", &["a*/"]),
            ("s3://data/train", &["train\0", "train/"]),
            ("hf://models/org/", &["org/"]),
        ] {
            let rules = rules(&format!("--immutable {uri}")).unwrap();
            assert_eq!(
                Vec::from_iter(rules.prefixes().into_iter().map(|(_, prefix)| prefix)),
                expected,
                "{uri}"
            );
        }
    }

    #[test]
    fn wrong_flags_are_explained() {
        for (flags, expected) in [
            ("--immutable data/train".to_owned(), "as in s3://data/train/"),
            ("--immutable ais://data".into(), "as in s3://data/train/"),
            ("--immutable gs://data".into(), "as in s3://data/train/"),
            ("--immutable hf://api".into(), "as in s3://data/train/"),
            ("--immutable s3://".into(), "bucket"),
            ("--immutable s3://data/*.tar".into(), "patterns"),
            (format!("--immutable s3://data/{}", "x".repeat(1024)), "1024 bytes"),
            ("--immutable s3://data ".repeat(101), "at most 100"),
            ("--max-age 60".into(), "such as 30s"),
            ("--max-age none".into(), "such as 30s"),
            ("--max-age=".into(), "such as 30s"),
        ] {
            let error = rules(&flags).unwrap_err();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }

    #[test]
    fn only_equal_rules_have_one_fingerprint() {
        let of = |flags| rules(flags).unwrap().fingerprint();
        assert_eq!(
            of("--immutable s3://a --immutable s3://b"),
            of("--immutable s3://b/ --immutable s3://a --max-age 0")
        );
        let all = [
            "",
            "--max-age 1s",
            "--max-age 2s",
            "--immutable s3://a",
            "--immutable s3://a/b",
            "--immutable s3://b",
        ];
        assert_eq!(BTreeSet::from_iter(all.map(of)).len(), all.len());
    }
}
