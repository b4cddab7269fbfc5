//! The keys that a user means by a name, wherever more keys would do harm.
//!
//! `train` is that object and the directory `train/`, and never `train2/`. `train/` is the directory alone. A raw prefix
//! is explicit: `train*` is every key that begins with `train`.

use crate::{Bucket, KEY_END, OriginKind, hub};

/// The keys that a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The object with that very name, unless the name can only be a directory or a prefix.
    pub object: Option<String>,
    /// Literal prefixes: one, or two for a repository of the hub.
    pub prefixes: Vec<String>,
}

impl Keys {
    /// Reads the name that follows a bucket in a URI.
    pub fn named(bucket: &Bucket, name: &str) -> Self {
        let (object, prefixes) = match name.strip_suffix('*') {
            Some(prefix) => (None, vec![prefix.to_owned()]),
            None if is_directory(bucket, name) => (None, vec![name.to_owned()]),
            None if is_repository(bucket, name) => (None, vec![format!("{name}/"), format!("{name}@")]),
            None => (Some(name.to_owned()), vec![format!("{name}/")]),
        };
        Self { object, prefixes }
    }

    /// The prefix for a place that cannot be one object, such as the destination of many.
    pub fn directory(&self) -> &str {
        self.prefixes.first().map_or("", String::as_str)
    }

    /// Whether this key is one of them.
    pub fn contains(&self, key: &str) -> bool {
        self.object.as_deref() == Some(key) || self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The prefixes of the cache rules that cover these keys. The one for the object comes last.
    pub fn rule_prefixes(self) -> impl Iterator<Item = String> {
        self.prefixes.into_iter().chain(self.object.map(|key| format!("{key}{KEY_END}")))
    }

    /// The URI of a stored prefix, which [`Keys::named`] reads back. For a rule of one key, it is that key's.
    pub fn uri_of(bucket: &Bucket, prefix: &str) -> String {
        format!("{bucket}/{}", Self::name_of(bucket, prefix))
    }

    /// The same without the bucket.
    pub fn name_of(bucket: &Bucket, prefix: &str) -> String {
        match prefix.strip_suffix(KEY_END) {
            Some(key) => key.to_owned(),
            None if is_directory(bucket, prefix) => prefix.to_owned(),
            None => format!("{prefix}*"),
        }
    }
}

/// At the hub, `OWNER/NAME@` is the directory of a repository's revisions.
fn is_directory(bucket: &Bucket, name: &str) -> bool {
    name.is_empty()
        || name.ends_with('/')
        || name.strip_suffix('@').is_some_and(|name| is_repository(bucket, name))
}

fn is_repository(bucket: &Bucket, name: &str) -> bool {
    let begins_with_kind = bucket.is_of_hub(hub::GATED) || bucket.is_of_hub(hub::API);
    bucket.origin_kind() == Some(OriginKind::Hub)
        && !name.contains('@')
        && name.matches('/').count() == 1 + usize::from(begins_with_kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BucketName, Provider};

    fn data() -> Bucket {
        Bucket::global(Provider::Aws, BucketName::new("data").unwrap())
    }

    #[test]
    fn a_name_covers_no_neighbour() {
        let all = ["run1", "run1/a", "run10/a", "run1*/a", "run1@a"];
        for (name, expected) in [
            ("run1", &all[..2]),
            ("run1/", &all[1..2]),
            ("run1*", &all[..]),
            ("run1*/", &all[3..4]),
            ("run1**", &all[3..4]),
            ("run1@", &[]),
            ("", &all[..]),
        ] {
            let keys = Keys::named(&data(), name);
            assert_eq!(Vec::from_iter(all.into_iter().filter(|key| keys.contains(key))), expected, "{name}");
        }
    }

    #[test]
    fn a_repository_has_its_revisions() {
        for (bucket, name, expected) in [
            ("models", "org", &["org/", "org\0"][..]),
            ("models", "org/bert", &["org/bert/", "org/bert@"]),
            ("models", "org/bert@v1", &["org/bert@v1/", "org/bert@v1\0"]),
            ("gated", "models/org/bert", &["models/org/bert/", "models/org/bert@"]),
            ("gated", "models/org/bert@", &["models/org/bert@"]),
        ] {
            let keys = Keys::named(&hub::bucket(bucket).unwrap(), name);
            assert_eq!(Vec::from_iter(keys.rule_prefixes()), expected, "{name}");
        }
    }

    #[test]
    fn a_stored_prefix_is_read_back_from_its_name() {
        for prefix in ["", "a", "a/", "a*", "a/*", "a/b@"] {
            let keys = Keys::named(&data(), &Keys::name_of(&data(), prefix));
            assert_eq!(keys, Keys { object: None, prefixes: vec![prefix.into()] });
        }
    }
}
