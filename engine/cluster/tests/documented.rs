//! Compares the settings in docs/reference/configuration.md with the code. Each setting must have one row with its
//! default. A change of it must have an effect or be refused, as the row says.

use std::collections::BTreeMap;

use weir_cluster::{
    BucketProps, BucketPropsPatch, ClusterConfig, ClusterError, ConfigPatch, Scalar, Settings,
};

const PAGE: &str = include_str!("../../../docs/reference/configuration.md");

/// For each type, values that differ from every default.
const OTHERS: [(&str, &str); 7] = [
    ("boolean", "true false"),
    ("number", "7"),
    ("percent", "71"),
    ("size", "3GiB"),
    ("duration", "77s"),
    ("path", "/a/file"),
    ("text", "ro http://h:1"),
];
/// Values to try if the page gives no type. A setting without effect must refuse each one that is valid for
/// its type.
const ANY: &str = "true false 7 77s 3GiB always delayed aws http://h:1";

/// A row of a table: a setting with its type and default, or the names of settings that are refused.
#[derive(Debug)]
struct Row {
    names: Vec<&'static str>,
    /// Type and default; `None` if changes are refused.
    shown: Option<(&'static str, &'static str)>,
}

impl Row {
    fn fits(&self, name: &str) -> bool {
        self.names.iter().any(|known| match known.strip_suffix(".*") {
            Some(section) => name.strip_prefix(section).is_some_and(|rest| rest.starts_with('.')),
            None => *known == name,
        })
    }

    /// Values that differ from the default, if the type allows any.
    fn others(&self) -> Vec<&'static str> {
        let Some((kind, default)) = self.shown else { return ANY.split(' ').collect() };
        let of_type =
            OTHERS.iter().find(|(name, _)| *name == kind).map(|(_, values)| values.split(' ').collect());
        let others: Vec<&str> = of_type.unwrap_or_else(|| code(kind));
        others.into_iter().filter(|value| *value != default.trim_matches('`')).collect()
    }
}

/// The texts between backticks in a cell.
fn code(cell: &'static str) -> Vec<&'static str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// All rows below a heading, up to the next heading of the same level.
fn rows(heading: &str) -> Vec<Row> {
    let (_, section) = PAGE
        .split_once(&format!("\n## {heading}\n"))
        .expect("the heading is in docs/reference/configuration.md");
    let section = section.split("\n## ").next().unwrap_or_default();
    let lines = section.lines().filter(|line| line.starts_with("| `"));
    lines
        .map(|line| {
            let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
            let shown = match cells.as_slice() {
                [_, kind, default, _] => Some((*kind, *default)),
                [_, _] => None,
                other => panic!(
                    "docs/reference/configuration.md: {other:?} has {} cells: expected 2 or 4",
                    other.len()
                ),
            };
            Row { names: code(cells[0]), shown }
        })
        .collect()
}

/// The default values of all settings, as clients see them.
fn defaults(settings: &dyn Settings) -> BTreeMap<String, String> {
    let mut shown = BTreeMap::new();
    settings.walk("", &mut |name, value| {
        let text = match value {
            Scalar::Section => return,
            Scalar::Bool(value) => value.to_string(),
            Scalar::Int(value) => value.to_string(),
            Scalar::Text(value) => value,
            Scalar::List(values) => values.join(","),
        };
        shown.insert(name.to_owned(), text);
    });
    shown
}

/// Compares the tables below `heading` with all settings of `T`. `set` returns the result of a change.
fn compare<T: Settings + Default>(heading: &str, set: impl Fn(&str, &str) -> Result<(), ClusterError>) {
    let (rows, defaults) = (rows(heading), defaults(&T::default()));
    let mut names = Vec::new();
    T::names("", &mut |name| names.push(name.to_owned()));
    assert!(names.len() > 40, "only {} settings were found", names.len());
    for name in &names {
        let own: Vec<&Row> = rows.iter().filter(|row| row.fits(name)).collect();
        let [row] = own.as_slice() else {
            panic!("docs/reference/configuration.md, {heading}: {name} has {} rows: expected one", own.len())
        };
        if let Some((_, default)) = row.shown {
            let expected = defaults.get(name).map_or("", String::as_str);
            assert_eq!(
                default.trim_matches('`'),
                expected,
                "docs/reference/configuration.md, {heading}: the default of {name}"
            );
        }
        let mut tried = 0;
        for value in row.others() {
            match (set(name, value), row.shown) {
                (Err(ClusterError::BadValue { .. } | ClusterError::UnknownKey { .. }), _) => continue,
                (Err(ClusterError::NoEffect { .. }), None) | (Ok(()), Some(_)) => tried += 1,
                // The value is the default, which is always accepted.
                (Ok(()), None) => {}
                (Err(error), _) => {
                    panic!("docs/reference/configuration.md, {heading}: {name}={value}: {error}")
                }
            }
        }
        let is_map = name.starts_with("backend");
        assert!(
            tried > 0 || is_map,
            "docs/reference/configuration.md, {heading}: no value of {name} does what its row says"
        );
    }
    for row in &rows {
        for known in &row.names {
            let known = Row { names: vec![known], shown: None };
            assert!(
                names.iter().any(|name| known.fits(name)),
                "docs/reference/configuration.md, {heading}: no setting is {known:?}"
            );
        }
    }
}

#[test]
fn bucket_properties_are_documented() {
    compare::<BucketProps>("Bucket properties", |name, value| {
        let patch = BucketPropsPatch::new([(name.to_owned(), value.to_owned())], false)?;
        BucketProps::default().expect_effect(&patch)
    });
}

#[test]
fn cluster_settings_are_documented() {
    compare::<ClusterConfig>("Cluster settings", |name, value| {
        let patch = ConfigPatch::new([(name.to_owned(), value.to_owned())], false)?;
        // HTTPS can be switched on only after its files are named.
        let mut config = ClusterConfig::default();
        let http = &mut config.net.http;
        (http.server_crt, http.server_key, http.client_ca_tls) = ("/c".into(), "/k".into(), "/a".into());
        config.expect_effect(&patch)
    });
}
