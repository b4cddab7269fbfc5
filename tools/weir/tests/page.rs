//! Monitoring: the metrics of a node after some load, the dashboard and the alert rules that read them, and the live
//! page.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use crate::nodes;
use crate::nodes::{Answer, Cluster, until, weir_at};

/// Words of the query language.
const KEYWORDS: [&str; 13] = [
    "by",
    "without",
    "on",
    "ignoring",
    "group_left",
    "group_right",
    "and",
    "or",
    "unless",
    "bool",
    "offset",
    "inf",
    "nan",
];
/// Metrics that Prometheus makes itself.
const OF_PROMETHEUS: [&str; 2] = ["up", "weir:problems"];
/// Metrics of rules with write-back. `ci/clients/test_write_back.py` looks for them.
const OF_WRITE_BACK: [&str; 2] = ["weir_pending_bytes", "weir_pending_oldest_seconds"];
/// Metrics that exist only during a fault. `ci/clients/test_problems.py` looks for them.
const OF_FAULTS: [&str; 2] = ["weir_problems", "weir_origin_failing"];

/// Names of metrics in a query, each with the labels that select its series.
fn metrics_of(query: &str) -> Vec<(String, Vec<String>)> {
    let (mut found, mut rest): (Vec<(String, Vec<String>)>, _) = (Vec::new(), query);
    while let Some(c) = rest.chars().next() {
        let word: String =
            rest.chars().take_while(|c| c.is_ascii_alphanumeric() || "_:".contains(*c)).collect();
        if word.is_empty() {
            rest = match c {
                '[' => rest.split_once(']').unwrap().1,
                '"' => rest[1..].split_once('"').unwrap().1,
                '$' => rest.trim_start_matches(|c: char| c == '$' || c == '_' || c.is_ascii_alphanumeric()),
                '{' => {
                    let (inside, after) = rest[1..].split_once('}').unwrap();
                    let labels = inside.split(',').filter_map(|part| part.split(['=', '!']).next());
                    found.last_mut().unwrap().1.extend(labels.map(|label| label.trim().to_owned()));
                    after
                }
                _ => &rest[c.len_utf8()..],
            };
            continue;
        }
        rest = &rest[word.len()..];
        // `sum(...)`, `sum by (...) (...)`
        let is_call = ["(", "by ", "by(", "without"].iter().any(|next| rest.trim_start().starts_with(next));
        if KEYWORDS.contains(&word.as_str()) {
            // Skip the parentheses after `by` and similar keywords: they contain labels, not metrics.
            if is_call && !matches!(word.as_str(), "and" | "or" | "unless") {
                rest = rest.split_once(')').unwrap().1;
            }
        } else if !is_call && !word.starts_with(|c: char| c.is_ascii_digit()) {
            found.push((word, Vec::new()));
        }
    }
    found
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn queries_are_read() {
    let check = |query: &str, expected: &[(&str, &[&str])]| {
        let found = metrics_of(query);
        let found: Vec<(&str, Vec<&str>)> = found
            .iter()
            .map(|(name, labels)| (name.as_str(), labels.iter().map(String::as_str).collect()))
            .collect();
        assert_eq!(
            found,
            expected.iter().map(|(name, labels)| (*name, labels.to_vec())).collect::<Vec<_>>(),
            "{query}"
        );
    };
    check(
        "sum by (op) (rate(a_total{instance=~\"$node\",op!=\"x\"}[$__rate_interval]))",
        &[("a_total", &["instance", "op"])],
    );
    check(
        "1 - sum(a) / sum(b{c=\"d\"}) > bool 0.5 and on (e) f == 2",
        &[("a", &[]), ("b", &["c"]), ("f", &[])],
    );
}

/// All queries of a document, in whatever place.
fn queries(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("expr").and_then(Value::as_str).map(str::to_owned));
            fields.values().for_each(|value| queries(value, found));
        }
        Value::Array(values) => values.iter().for_each(|value| queries(value, found)),
        _ => {}
    }
}

/// The labels of all series, by the names of their metrics.
fn series(text: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let name = line.split(['{', ' ']).next().unwrap();
        let labels = line.split_once('{').map_or("", |(_, rest)| rest.rsplit_once('}').unwrap().0);
        let labels = labels.split(',').filter_map(|label| Some(label.split_once('=')?.0.to_owned()));
        all.entry(name.to_owned()).or_default().extend(labels);
    }
    all
}

fn deploy(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/deploy").join(name))
        .unwrap()
}

fn weir(cluster: &Cluster, args: &[&str]) -> String {
    let mut command = weir_at(cluster.nodes[0].port);
    command.args(args);
    if let Some(bearer) = &cluster.bearer {
        command.env("WEIR_TOKEN", bearer.rsplit(' ').next().unwrap());
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

const LIVE: &str = "GET /metrics/live";
const JSON: [&str; 1] = ["Accept: application/json"];

#[test]
#[ignore = "slow: cargo xtask ci"]
fn operators_see_data_after_some_load() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 2, true);
    cluster.create(0, "load");
    let mut read = BTreeMap::new();
    for i in 0..20 {
        let body = vec![b'x'; 1000 + i];
        let name = format!("o{i}");
        let owner = cluster.owner("load", &name);
        assert_eq!(cluster.of(owner, &format!("PUT /s3/load/{name}"), &[], &body).status, 200);
        assert_eq!(cluster.of(owner, &format!("GET /s3/load/{name}"), &[], b"").body, body);
        assert_eq!(cluster.of(0, &format!("GET /v1/objects/load/{name}"), &[], b"").status, 301);
        *read.entry(owner).or_insert(0) += 1;
    }
    let absent = cluster.owner("load", "none");
    assert_eq!(cluster.of(absent, "GET /s3/load/none", &[], b"").status, 404);
    // The metrics of the cache exist for each remote bucket, and some only after the first count of its objects.
    let remote = "POST /v1/buckets/far?provider=aws&dont_head_remote_bck=true";
    assert_eq!(cluster.of(0, remote, &[], br#"{"action":"create-bck"}"#).status, 200);
    until("the cached objects are counted", || {
        cluster.of(1, "GET /metrics", &[], b"").text().contains("weir_cache_bytes{").then_some(())
    });
    until("the problems are gathered", || {
        cluster.of(0, "GET /metrics", &[], b"").text().contains("weir_problems_age_seconds").then_some(())
    });
    let texts: Vec<String> = (0..3).map(|node| cluster.of(node, "GET /metrics", &[], b"").text()).collect();
    panels_and_alerts_find_their_metrics(&texts);
    // The redirects of the gateway, and the reads that each target served.
    let figure = |node: usize, name: &str| -> u64 {
        let line = texts[node].lines().find(|line| line.starts_with(&format!("{name}{{"))).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    };
    assert!(figure(0, "ais_proxy_get_count") >= 20);
    for (target, count) in &read {
        assert_eq!(figure(*target, "ais_target_get_count"), *count, "{}", texts[*target]);
        assert_eq!(figure(*target, "ais_target_put_count"), *count);
        assert_eq!(figure(*target, "ais_target_err_get_count"), 0, "an absent object is no error");
        assert!(figure(*target, "ais_target_get_bytes") >= count * 1000);
        assert!(figure(*target, "ais_target_get_ns_total") > 0);
    }
    the_page_shows_problems(&mut cluster);
}

fn panels_and_alerts_find_their_metrics(texts: &[String]) {
    let all = series(&texts.join("\n"));
    let mut found = Vec::new();
    queries(&serde_json::from_str(&deploy("grafana.json")).unwrap(), &mut found);
    let panels = found.len();
    let rules = deploy("alerts.yml");
    // Each rule has its query in one line, or folded into the lines after the key.
    let mut lines = rules.lines().peekable();
    while let Some(line) = lines.next() {
        let Some(query) = line.trim().strip_prefix("expr: ") else { continue };
        let indent = line.len() - line.trim_start().len();
        let mut query = query.trim_start_matches(">-").to_owned();
        while let Some(more) = lines.next_if(|next| next.len() - next.trim_start().len() > indent) {
            query += more;
        }
        found.push(query);
    }
    assert!(panels > 25 && found.len() > panels + 10, "{panels} {}", found.len());
    let is_of_every_node =
        |name: &str| ![&OF_PROMETHEUS[..], &OF_WRITE_BACK, &OF_FAULTS].concat().contains(&name);
    for query in found {
        let metrics = metrics_of(&query);
        assert!(!metrics.is_empty(), "{query}");
        for (name, labels) in metrics.into_iter().filter(|(name, _)| is_of_every_node(name)) {
            let Some(known) = all.get(&name) else { panic!("{query}: no node has {name}") };
            // Prometheus adds the instance and the job.
            let unknown = labels
                .iter()
                .find(|label| !known.contains(*label) && *label != "instance" && *label != "job");
            assert_eq!(unknown, None, "{query}");
        }
    }
}

#[test]
fn each_kind_of_problem_has_one_alert_and_one_row_in_the_manual() {
    let (rules, manual) = (deploy("alerts.yml"), deploy("../reference/monitoring.md"));
    for kind in weir_ais::live::Kind::ALL.iter().map(|kind| kind.as_str()) {
        assert_eq!(rules.matches(&format!("expr: weir:problems{{kind=\"{kind}\"}}")).count(), 1, "{kind}");
        assert!(manual.contains(&format!("`{kind}`")), "{kind}");
    }
    assert_eq!(rules.matches("expr: weir:problems").count(), weir_ais::live::Kind::ALL.len());
}

fn the_page_shows_problems(cluster: &mut Cluster) {
    let state = |cluster: &Cluster| -> Option<Value> {
        let answer = cluster.ask(0, LIVE, &JSON, b"").filter(Answer::is_whole)?;
        serde_json::from_slice(&answer.body).ok()
    };
    // Without a credential there is neither the page nor its state.
    let port = cluster.nodes[0].port;
    assert_eq!(nodes::ask(port, LIVE, &[], b"").unwrap().status, 401);
    assert_eq!(nodes::ask(port, LIVE, &JSON, b"").unwrap().status, 401);
    let page = cluster.of(0, LIVE, &["Accept: text/html"], b"");
    assert!(page.is_whole() && page.text().starts_with("<!doctype html>"), "{page:?}");
    let live = until("all nodes are well", || {
        state(cluster).filter(|live| live["problems"] == Value::Array(Vec::new()))
    });
    assert_eq!(
        (live["nodes"].as_array().unwrap().len(), live["disks"].as_array().unwrap().len()),
        (3, 2),
        "{live}"
    );
    let top = weir(cluster, &["top", "--once"]);
    assert!(top.contains("all well") && top.contains("mp1"), "{top}");
    let check = |cluster: &Cluster| cluster.of(0, "GET /v1/health?problems=true", &[], b"");
    // The check shares its list with `/metrics`, which was scraped while the cluster formed.
    until("the list is gathered again", || (check(cluster).status == 200).then_some(()));
    cluster.nodes[1].kill();
    let live = until("a problem is shown", || {
        let live = state(cluster)?;
        (live["problems"][0]["severity"] == "critical").then_some(live)
    });
    assert!(live["problems"][0]["action"].as_str().unwrap().contains("weir cluster remove --lost"), "{live}");
    assert!(weir(cluster, &["top", "--once"]).contains("CRITICAL: Target"));
    let series = r#"weir_problems{kind="host_offline",severity="critical",host="127.0.0.1"} 1"#;
    until("the metric has it", || {
        cluster.of(0, "GET /metrics", &[], b"").text().contains(series).then_some(())
    });
    assert!(check(cluster).status == 503 && check(cluster).text().contains("host_offline"));
    assert_eq!(
        serde_json::from_str::<Value>(&weir(cluster, &["top", "--json"])).unwrap()["problems"],
        live["problems"]
    );
}
