//! Flags that say what a user or a key may do.

use std::str::FromStr;

use clap::Args;
use weir_ais::Right;

use crate::output::printable;
use crate::uri::Uri;

/// Rights, as flags of several commands.
#[derive(Args, Debug, Default)]
pub(crate) struct Rights {
    /// Read and list objects of a bucket, a directory or a prefix: ais://data, ais://data/train or 'ais://data/shard-*'.
    /// `*` means all buckets; may be repeated
    #[arg(long, value_name = "WHERE")]
    read: Vec<Place>,
    /// Create, replace and delete objects there
    #[arg(long, value_name = "WHERE")]
    write: Vec<Place>,
    /// Individual permissions (read, list, write, delete, admin), as in write=ais://backup for a client that must not
    /// delete
    #[arg(long, value_name = "RIGHTS=WHERE")]
    allow: Vec<Single>,
    /// Read the metrics and the cluster's overview, but no objects, listings or logs
    #[arg(long)]
    monitor: bool,
    /// Grant all permissions
    #[arg(long)]
    admin: bool,
}

/// A bucket with a directory or a prefix, or `*`.
#[derive(Clone, Debug)]
struct Place(String);

#[derive(Clone, Debug)]
struct Single(Vec<String>, Place);

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text != "*" {
            text.parse::<Uri>()?;
        }
        Ok(Self(text.to_owned()))
    }
}

impl FromStr for Single {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (words, place) =
            text.split_once('=').ok_or("expected RIGHTS=WHERE, as in read,list=ais://data")?;
        Ok(Self(words.split(',').map(str::to_owned).collect(), place.parse()?))
    }
}

impl Rights {
    /// The right to read one bucket or prefix, or all buckets.
    pub(crate) fn to_read(bucket: Option<&Uri>) -> Self {
        Self { read: vec![Place(bucket.map_or("*".into(), ToString::to_string))], ..Self::default() }
    }

    /// Whether no right is named.
    pub(crate) fn are_none(&self) -> bool {
        !self.admin && !self.monitor && self.read.is_empty() && self.write.is_empty() && self.allow.is_empty()
    }

    /// The rights as the cluster reads them.
    pub(crate) fn list(&self) -> Vec<Right> {
        let right = |allow: &[&str], on: &Place| Right {
            allow: allow.iter().map(ToString::to_string).collect(),
            on: on.0.clone(),
        };
        let everything = self.admin.then(|| right(&["admin"], &Place("*".into())));
        let monitor = self.monitor.then(|| right(&["monitor"], &Place("*".into())));
        let read = self.read.iter().map(|on| right(&["read", "list"], on));
        let write = self.write.iter().map(|on| right(&["write", "delete"], on));
        let single =
            self.allow.iter().map(|Single(words, on)| Right { allow: words.clone(), on: on.0.clone() });
        everything
            .into_iter()
            .chain(monitor)
            .chain(read)
            .chain(write)
            .chain(single)
            .flat_map(Right::explicit)
            .collect()
    }
}

/// Rights in a cell of a table.
pub(crate) fn shown(rights: &[Right]) -> String {
    let all = Vec::from_iter(
        rights.iter().map(|Right { allow, on }| format!("{}={}", allow.join(","), printable(on))),
    );
    if all.is_empty() { "none".into() } else { all.join(" ") }
}
