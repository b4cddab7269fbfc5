//! The cache rules of a run: `--immutable` and `--max-age`. They apply to the requests at the run's own port.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};
use weir_cluster::units::parse_duration;
use weir_cluster::{CacheChange, CacheRules, DefaultTtl, IMMUTABLE};
use weir_types::limits::CACHE_RULES_OF_BUCKET_MAX;
use weir_types::{Bucket, Keys};

use super::source::Source;
use crate::error::ToolError;
use crate::uri::Uri;

/// Most URIs after `--immutable`. Each takes up to two rules.
const URIS_MAX: usize = 100;
const _: () = assert!(2 * URIS_MAX <= CACHE_RULES_OF_BUCKET_MAX);

#[derive(Args, Debug)]
pub(super) struct Flags {
    /// Never revalidate this bucket, directory or object, as in s3://data/train/ or /lustre/imagenet; may be repeated. Use it only if nothing
    /// overwrites or deletes these objects, also between runs
    #[arg(long, value_name = "URI")]
    pub(super) immutable: Vec<Source>,
    /// TTL of all other cached objects, as in 30s or 10m. Within it, reads may miss the changes of other writers. By
    /// default every read revalidates
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    max_age: Option<Duration>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Rules {
    immutable: Vec<(Bucket, String)>,
    max_age: Option<Duration>,
}

impl Flags {
    /// The rules for a run with these directories.
    pub(super) fn rules(&self, directories: &[PathBuf]) -> Result<Rules, ToolError> {
        if self.immutable.len() > URIS_MAX {
            return Err(ToolError::Call(format!(
                "--immutable is given {} times: expected at most {URIS_MAX}. Name a common directory instead",
                self.immutable.len()
            )));
        }
        let uris = self.immutable.iter().flat_map(|source| source.uris(directories));
        Ok(Rules { immutable: uris.map(|uri| (uri.bucket, uri.name)).collect(), max_age: self.max_age })
    }
}

impl Rules {
    /// Whether a read may miss changes for some time.
    pub(super) fn has_ttl(&self) -> bool {
        self.max_age.is_some_and(|ttl| !ttl.is_zero())
    }

    /// Whether all objects below a directory are immutable.
    pub(super) fn freeze(&self, directory: &Uri) -> bool {
        let keys = Keys::named(&directory.bucket, &directory.name);
        let is_covered = |prefix: &String| {
            self.prefixes()
                .iter()
                .any(|(bucket, above)| **bucket == directory.bucket && prefix.starts_with(above))
        };
        keys.prefixes.iter().all(is_covered)
    }

    /// Whether the user has asked for the revalidation of every read.
    pub(super) fn has_zero_ttl(&self) -> bool {
        self.max_age == Some(Duration::ZERO)
    }

    /// Whether a read of this object at S3 may do without revalidation.
    pub(super) fn trust(&self, bucket: &str, key: &str) -> bool {
        let covers =
            |(of, name): &(Bucket, String)| of.name.as_str() == bucket && Keys::named(of, name).contains(key);
        self.has_ttl() || self.immutable.iter().any(covers)
    }

    /// A text that two runs share only if they have the same rules.
    pub(super) fn fingerprint(&self) -> String {
        let prefixes =
            Vec::from_iter(self.prefixes().into_iter().map(|(bucket, prefix)| format!("{bucket}/{prefix}")));
        format!("{:?} {prefixes:?}", self.max_age.unwrap_or_default())
    }

    /// The rules in the form of a node.
    pub(super) fn for_node(&self) -> Result<CacheRules, String> {
        let mut all = CacheRules::default();
        all.set_default_ttl(DefaultTtl::chosen(Some(self.max_age.unwrap_or_default())));
        for (bucket, prefix) in self.prefixes() {
            let change = CacheChange::of_ttl(bucket.clone(), prefix, IMMUTABLE);
            all.apply(&change).map_err(|error| format!("cannot set the cache rules: {error}"))?;
        }
        Ok(all)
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
        args.rules.rules(&[]).map_err(|error| error.to_string())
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
    fn a_mount_is_immutable_only_if_all_of_it_is() {
        let rules = rules("--immutable s3://data/train").unwrap();
        let uris =
            ["s3://data/train", "s3://data/train/a/", "s3://data", "s3://data/train2", "s3://other/train"];
        assert_eq!(uris.map(|uri| rules.freeze(&uri.parse().unwrap())), [true, true, false, false, false]);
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
