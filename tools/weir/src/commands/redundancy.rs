//! Flags that choose replication or erasure coding. They stand for `ec.*` properties.

use clap::Args;
use serde_json::Value;
use weir_types::Scheme;
use weir_types::limits::SLICED_BYTES_MIN;

use crate::error::ToolError;

/// Most data slices, and most parity slices, that the properties allow.
const SLICES_MAX: u8 = 32;

#[derive(Args, Debug)]
pub(crate) struct Redundancy {
    /// Keep each object on this many targets. 1 keeps a single copy, without mirroring. A new bucket
    /// has two by default, or two on the disks of a single target
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(SLICES_MAX) + 1))]
    replicas: Option<u8>,
    /// Store large objects as data and parity slices, as in 4+2. It needs one target for each slice, and one more
    #[arg(long, value_name = "DATA+PARITY", value_parser = scheme, conflicts_with = "replicas")]
    erasure_coding: Option<Scheme>,
}

fn scheme(text: &str) -> Result<Scheme, String> {
    let count = |text: &str| text.parse().ok().filter(|count| (1..=SLICES_MAX).contains(count));
    let scheme = text
        .split_once('+')
        .and_then(|(data, parity)| Some(Scheme { data: count(data)?, parity: count(parity)? }));
    match scheme {
        None => Err(format!("expected 1 to {SLICES_MAX} data and parity slices, as in 4+2")),
        Some(scheme) if scheme.slices() < usize::from(scheme.data) * usize::from(scheme.parity) => Ok(scheme),
        Some(Scheme { parity, .. }) => Err(format!(
            "it saves no space, because the owner also keeps a full copy: use --replicas {}, or more slices, as in 4+2",
            parity + 1
        )),
    }
}

impl Redundancy {
    /// Adds the flags' properties to those that the user has named.
    pub(super) fn add_to(&self, mut props: Vec<(String, Value)>) -> Result<Vec<(String, Value)>, ToolError> {
        let (flag, own): (_, &[(&str, Value)]) = match (self.replicas, self.erasure_coding) {
            (None, None) => return Ok(props),
            (Some(1), _) => ("--replicas", &[("enabled", false.into()), ("parity_slices", 0.into())]),
            (Some(replicas), _) => (
                "--replicas",
                &[
                    ("enabled", true.into()),
                    ("parity_slices", (replicas - 1).into()),
                    ("objsize_limit", (-1).into()),
                ],
            ),
            (None, Some(Scheme { data, parity })) => (
                "--erasure-coding",
                &[
                    ("enabled", true.into()),
                    ("data_slices", data.into()),
                    ("parity_slices", parity.into()),
                    // A bucket that had replicas has -1 here.
                    ("objsize_limit", SLICED_BYTES_MIN.into()),
                ],
            ),
        };
        if let Some((name, _)) = props.iter().find(|(name, _)| name.split('.').next() == Some("ec")) {
            return Err(ToolError::Usage(format!(
                "{flag} conflicts with {name}: use either the flag or the ec.* properties"
            )));
        }
        props.extend(own.iter().map(|(key, value)| (format!("ec.{key}"), value.clone())));
        if self.replicas == Some(1) && !props.iter().any(|(name, _)| name.split('.').next() == Some("mirror"))
        {
            props.push(("mirror.enabled".into(), false.into()));
        }
        Ok(props)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        redundancy: Redundancy,
    }

    fn outcome(flags: &str, named: &[&str]) -> String {
        let props = Line::try_parse_from(["weir"].into_iter().chain(flags.split(' ')))
            .map_err(|error| error.to_string());
        let named = named.iter().map(|name| ((*name).to_owned(), 1.into())).collect();
        match props.and_then(|line| line.redundancy.add_to(named).map_err(|error| error.to_string())) {
            Ok(props) => props.iter().map(|(name, value)| format!("{name}={value} ")).collect(),
            Err(error) => error,
        }
    }

    #[test]
    fn flags_become_properties_or_name_their_conflict() {
        for (flags, named, expected) in [
            (
                "--replicas 1",
                &["etag"][..],
                "etag=1 ec.enabled=false ec.parity_slices=0 mirror.enabled=false ",
            ),
            ("--replicas 3", &[], "ec.enabled=true ec.parity_slices=2 ec.objsize_limit=-1 "),
            (
                "--erasure-coding 4+2",
                &[],
                "true ec.data_slices=4 ec.parity_slices=2 ec.objsize_limit=262144 ",
            ),
            ("--replicas 0", &[], "1..=33"),
            ("--erasure-coding 4", &[], "as in 4+2"),
            ("--erasure-coding 4+0", &[], "1 to 32"),
            ("--erasure-coding 3+1", &[], "use --replicas 2"),
            ("--replicas 2 --erasure-coding 4+2", &[], "cannot be used with"),
            ("--replicas 2", &["ec.parity_slices"], "conflicts with ec.parity_slices"),
        ] {
            assert!(outcome(flags, named).contains(expected), "{flags}: {}", outcome(flags, named));
        }
    }
}
