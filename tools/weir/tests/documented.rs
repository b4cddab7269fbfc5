//! Compares docs/reference/configuration.md with the code. Each key of the configuration file must have one row
//! with its default, and the tables must name the flags of `weir serve`.

use std::collections::BTreeSet;
use std::process::Command;

use toml::{Table, Value};
use weir_node::NodeConfig;

const PAGE: &str = include_str!("../../../docs/reference/configuration.md");

/// The cells of each row, in the tables whose first column has this heading.
fn rows(heading: &str) -> Vec<Vec<&'static str>> {
    let start = format!("| {heading} |");
    let tables = PAGE.split("\n\n").filter(|block| block.starts_with(&start));
    let lines = tables.flat_map(|table| table.lines().skip(2));
    lines.map(|line| line.split('|').skip(1).map(str::trim).collect()).collect()
}

/// The keys that the parser accepts after this header of a section. Its error for an unknown key lists them, the
/// optional ones too. `None` if the header names no section.
fn accepted(header: &str) -> Option<Vec<String>> {
    let error = toml::from_str::<NodeConfig>(&format!("{header}\nunknown = 1\n")).err()?;
    let (_, expected) = error.message().split_once("unknown field `unknown`")?;
    Some(expected.split('`').skip(1).step_by(2).map(str::to_owned).collect())
}

/// The full names of these keys, with each section replaced by its own keys.
/// `above` has the headers of the sections around them.
fn expanded(above: &str, prefix: &str, keys: &[String]) -> Vec<String> {
    let mut names = Vec::new();
    for key in keys {
        let name = format!("{prefix}{key}");
        let headers = [format!("{above}[{name}]\n"), format!("{above}[[{name}]]\n")];
        match headers.iter().find_map(|headers| Some((headers, accepted(headers)?))) {
            Some((headers, inner)) => names.extend(expanded(headers, &format!("{name}."), &inner)),
            None => names.push(name),
        }
    }
    names
}

/// The value of a key. In a list of sections, the first section counts.
fn value_of<'a>(table: &'a Table, name: &str) -> Option<&'a Value> {
    let Some((section, rest)) = name.split_once('.') else { return table.get(name) };
    let section = match table.get(section)? {
        Value::Array(list) => list.first()?,
        single => single,
    };
    value_of(section.as_table()?, rest)
}

#[test]
fn each_key_has_one_row() {
    let known = expanded("", "", &accepted("").expect("the error for an unknown key lists the known ones"));
    let shown: Vec<&str> = rows("key").iter().map(|row| row[0].trim_matches('`')).collect();
    for name in &known {
        let count = shown.iter().filter(|key| **key == name.as_str()).count();
        assert_eq!(count, 1, "docs/reference/configuration.md: {name} has {count} rows: expected one");
    }
    for key in shown {
        assert!(
            known.iter().any(|name| name == key),
            "docs/reference/configuration.md: a node refuses {key}"
        );
    }
}

#[test]
fn each_row_has_the_default_of_its_key() {
    let config: NodeConfig = toml::from_str("[tls]\n[[origins]]\n[[etl.images]]\n").unwrap();
    let defaults: Table = toml::from_str(&toml::to_string(&config).unwrap()).unwrap();
    for row in rows("key") {
        let name = row[0].trim_matches('`');
        let default = value_of(&defaults, name);
        let is_right = match row[1] {
            "unset" => default.is_none(),
            "required" => default.is_none_or(|value| value.as_str() == Some("")),
            cell => {
                let shown: Table = toml::from_str(&format!("value = {}", cell.trim_matches('`'))).unwrap();
                default == shown.get("value")
            }
        };
        assert!(
            is_right,
            "docs/reference/configuration.md: the default of {name} is {default:?}, not {}",
            row[1]
        );
    }
}

#[test]
fn the_tables_name_the_flags_of_serve() {
    let output = Command::new(env!("CARGO_BIN_EXE_weir")).args(["serve", "--help"]).output().unwrap();
    let help = String::from_utf8(output.stdout).unwrap();
    let own = help.split("Options of every command").next().unwrap();
    let options = own.lines().filter(|line| line.trim_start().starts_with('-'));
    let flags = options.filter_map(|line| line.split(' ').find(|word| word.starts_with("--")));
    let known: BTreeSet<&str> = flags.filter(|flag| !["--help", "--version"].contains(flag)).collect();

    let of_keys = rows("key").into_iter().map(|row| row[2]);
    let cells = of_keys.chain(rows("option of `weir serve`").into_iter().map(|row| row[0]));
    let shown: BTreeSet<&str> = cells.filter(|c| !c.is_empty()).map(|c| c.trim_matches('`')).collect();
    assert_eq!(shown, known, "the flags in docs/reference/configuration.md, and those of the program");
}

#[test]
fn the_example_is_valid() {
    let (_, rest) = PAGE.split_once("```toml\n").expect("docs/reference/configuration.md has an example");
    let config: NodeConfig = toml::from_str(rest.split("```").next().unwrap()).unwrap();
    config.check().unwrap();
}
