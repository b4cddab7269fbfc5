//! A gateway and targets in front of the origin's bucket `b`, and the listings that clients get from them.

use serde_json::{Value, json};

use super::origin::Origin;
use crate::nodes::{Answer, Cluster, During, output_of, repeat, until, weir_at};

/// Names with their sizes. A common prefix has the size 0.
pub(crate) type Listing = Vec<(String, u64)>;

pub(crate) const BUCKET: &str = "/v1/buckets/b?provider=aws";

/// Flags of requests, and of entries.
pub(crate) const CACHED_ONLY: u64 = 1;
pub(crate) const NO_RECURSION: u64 = 1 << 11;
pub(crate) const DIFF: u64 = 1 << 12;
pub(crate) const CACHED: u64 = 1 << 6;

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) origin: Origin,
    pub(crate) dir: tempfile::TempDir,
}

impl World {
    /// Node 0 is the gateway.
    pub(crate) fn start(targets: usize) -> Self {
        let (dir, origin) = (tempfile::tempdir().unwrap(), Origin::start());
        let settings = format!(
            "[[origins]]\nprovider = \"s3\"\nendpoint = \"http://127.0.0.1:{}\"\ncredentials = \"anonymous\"\n",
            origin.port
        );
        std::fs::write(dir.path().join("weir.toml"), settings).unwrap();
        let world = Self { cluster: Cluster::start(dir.path(), 1, targets, false), origin, dir };
        world.ok(0, &format!("HEAD {BUCKET}"), b"");
        crate::nodes::set_default_ttl(world.cluster.nodes[0].port);
        world
    }

    pub(crate) fn nodes(&self) -> Vec<usize> {
        self.cluster.running().collect()
    }

    /// Sends a request that must succeed. On a loaded machine a node may lack its lease for a moment.
    pub(crate) fn ok(&self, node: usize, line: &str, body: &[u8]) -> Answer {
        let answer = repeat(During::Calm, line, || self.cluster.ask(node, line, &[], body));
        assert!(answer.status < 300, "{line}: {} {}", answer.status, answer.text());
        answer
    }

    pub(crate) fn get(&self, name: &str) -> Answer {
        self.cluster.of(0, &format!("GET /s3/b/{name}"), &[], b"")
    }

    /// Puts an object at the origin, and has its owner cache it.
    pub(crate) fn cached(&self, name: &str, content: &[u8]) {
        self.origin.state().put(name, content);
        until("the object is cached", || {
            assert!(self.ok(0, &format!("GET /s3/b/{name}"), b"").body == content);
            let (entries, _) = self.ais_page(0, json!({ "prefix": name, "flags": CACHED_ONLY }), &[]).ok()?;
            entries.iter().any(|entry| entry["name"] == name).then_some(())
        });
    }

    pub(crate) fn set_ttl(&self, ttl: &str) {
        self.ok(
            0,
            "PUT /v1/cache",
            json!({ "bucket": "s3://b", "metadata_ttl": ttl }).to_string().as_bytes(),
        );
    }

    /// Runs a job to its end, and returns the number of objects that it counted.
    pub(crate) fn job(&self, line: &str, action: &str, value: Value) -> u64 {
        let id = self.ok(0, line, json!({ "action": action, "value": value }).to_string().as_bytes()).text();
        let about = |what: &str| -> Value {
            let query = json!({ "ID": id }).to_string();
            serde_json::from_slice(
                &self.ok(0, &format!("GET /v1/cluster?what={what}"), query.as_bytes()).body,
            )
            .unwrap()
        };
        let status = until("the job ends", || Some(about("status")).filter(|status| status["end_time"] != 0));
        assert_eq!(status["err"], "", "{action}");
        let parts = about("qryxstats");
        parts.as_object().unwrap().values().map(|part| number(&part[0]["stats"]["loc-objs"])).sum()
    }

    /// All pages of an S3 listing. `query` chooses the version of the call.
    pub(crate) fn s3_with(&self, node: usize, query: &str, fields: &[&str]) -> Result<Listing, u16> {
        let (mut all, mut next) = (Listing::new(), String::new());
        loop {
            let answer = self.cluster.of(node, &format!("GET /s3/b?{query}{next}"), fields, b"");
            if answer.status != 200 {
                return Err(answer.status);
            }
            let text = answer.text();
            let objects = text.split("<Contents>").skip(1).map(|row| (inner(row, "Key"), inner(row, "Size")));
            all.extend(objects.map(|(name, size)| (name, size.parse().unwrap())));
            all.extend(text.split("<CommonPrefixes>").skip(1).map(|row| (inner(row, "Prefix"), 0)));
            all.sort();
            let encoded = |text: &str| {
                percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
            };
            next = match (inner(&text, "IsTruncated").as_str(), query.contains("list-type=2")) {
                ("false", _) => return Ok(all),
                (_, true) => {
                    format!("&continuation-token={}", encoded(&inner(&text, "NextContinuationToken")))
                }
                (_, false) => format!("&marker={}", encoded(&all.last().unwrap().0)),
            };
        }
    }

    pub(crate) fn s3(&self, node: usize, query: &str) -> Listing {
        self.s3_with(node, query, &[]).unwrap()
    }

    /// The entries of one AIS page, and its continuation token.
    pub(crate) fn ais_page(
        &self,
        node: usize,
        value: Value,
        fields: &[&str],
    ) -> Result<(Vec<Value>, String), u16> {
        let body = json!({ "action": "list", "value": value }).to_string();
        let answer = self.cluster.of(node, &format!("GET {BUCKET}"), fields, body.as_bytes());
        if answer.status != 200 {
            return Err(answer.status);
        }
        let page: Value = serde_json::from_slice(&answer.body).unwrap();
        Ok((page["entries"].as_array().unwrap().clone(), page["continuation_token"].as_str().unwrap().into()))
    }

    /// The entries of all pages of an AIS listing.
    pub(crate) fn entries(&self, node: usize, mut value: Value) -> Result<Vec<Value>, u16> {
        let mut all = Vec::new();
        loop {
            let (entries, token) = self.ais_page(node, value.clone(), &[])?;
            all.extend(entries);
            if token.is_empty() {
                return Ok(all);
            }
            value["continuation_token"] = token.into();
        }
    }

    pub(crate) fn ais(&self, node: usize, value: Value) -> Listing {
        let entry = |entry: &Value| (entry["name"].as_str().unwrap().to_owned(), number(&entry["size"]));
        self.entries(node, value).unwrap().iter().map(entry).collect()
    }

    /// The state and the name in each line of `weir ls`.
    pub(crate) fn ls(&self) -> Vec<String> {
        let text = output_of(weir_at(self.cluster.nodes[0].port).args(["ls", "s3://b"]));
        let last_two =
            |line: &str| line.split_whitespace().collect::<Vec<_>>().last_chunk::<2>().unwrap().join(" ");
        text.lines().map(last_two).collect()
    }
}

/// A number that AIS writes as text, or leaves out if it is 0.
pub(crate) fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| value.as_str().map_or(0, |text| text.parse().unwrap()))
}

/// The text of the first element with this name.
pub(crate) fn inner(xml: &str, name: &str) -> String {
    xml.split_once(&format!("<{name}>")).unwrap().1.split('<').next().unwrap().to_owned()
}

pub(crate) fn names(listing: &Listing) -> Vec<&str> {
    listing.iter().map(|(name, _)| name.as_str()).collect()
}
