//! Servers that the command line adds:
//! `NAME=URL[,api=ais|s3][,admin=URL][,direct=ID][,key=ID:SECRET],start=PROGRAM`.

use std::path::Path;
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;

use super::hosts::TlsFiles;
use super::http::Client;
use super::process::{Server, Start};
use crate::error::Result;

const START_LIMIT: Duration = Duration::from_secs(120);

/// An endpoint to compare with Weir.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerSpec {
    pub(crate) name: String,
    pub(crate) url: String,
    /// `ais`, with which buckets are created too, or `s3`, for which the buckets must exist.
    pub(crate) api: String,
    /// URL for creating buckets, if another process does that.
    pub(crate) admin: String,
    /// If `url` is an AIS target: ID of the gateway from which the requests appear to be redirected.
    pub(crate) direct: Option<String>,
    /// ID and secret of the access key that signs S3 requests.
    pub(crate) key: Option<(String, String)>,
    /// A program that runs the server in the foreground on the server's core. Its environment has RIG_DISK,
    /// the directory of an empty file system, and RIG_RUN, a directory for its own files. RIG_KEY is the key,
    /// and RIG_URL repeats `url`. With `--https`, RIG_TLS_CERT, RIG_TLS_KEY and RIG_TLS_CA name the files with which it must serve HTTPS.
    pub(crate) start: String,
}

impl FromStr for PeerSpec {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        let wrong = |what: &str| format!("{what} in {text:?}; expected NAME=URL[,api=..],start=PROGRAM");
        let mut parts = text.split(',');
        let (name, url) = parts.next().and_then(|p| p.split_once('=')).ok_or_else(|| wrong("no name"))?;
        if name.is_empty() || !is_url(url) {
            return Err(wrong("no http:// or https:// URL"));
        }
        let mut peer = Self {
            name: name.into(),
            url: url.trim_end_matches('/').into(),
            api: "ais".into(),
            admin: url.trim_end_matches('/').into(),
            direct: None,
            key: None,
            start: String::new(),
        };
        for part in parts {
            match part.split_once('=') {
                Some(("api", api @ ("ais" | "s3"))) => peer.api = api.into(),
                Some(("admin", url)) if is_url(url) => peer.admin = url.trim_end_matches('/').into(),
                Some(("direct", id)) => peer.direct = Some(id.into()),
                Some(("key", key)) => {
                    let (id, secret) = key.split_once(':').ok_or_else(|| wrong("no ID:SECRET"))?;
                    peer.key = Some((id.into(), secret.into()));
                }
                Some(("start", program)) => peer.start = program.into(),
                _ => return Err(wrong(part)),
            }
        }
        if peer.start.is_empty() { Err(wrong("no program")) } else { Ok(peer) }
    }
}

fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

impl PeerSpec {
    /// Starts the peer and waits until it is ready.
    pub(crate) fn start(
        &self,
        run: &Path,
        disk: &Path,
        tls: Option<&TlsFiles>,
        cpus: &str,
    ) -> Result<Server> {
        let client = Client::of(tls.map(|tls| &*tls.authority))?;
        // An AIS gateway answers long before its nodes know each other, so its readiness is checked. Other
        // servers are ready when they answer with anything but a server error.
        let answers = || match self.api.as_str() {
            "ais" => client.status(&format!("{}/v1/health?prr=true", self.admin)) == Some(200),
            _ => client.status(&self.url).is_some_and(|status| status < 500),
        };
        let mut command = Command::new(&self.start);
        command.env("RIG_DISK", disk).env("RIG_RUN", run).env("RIG_URL", &self.url);
        command.envs(self.key.as_ref().map(|(id, secret)| ("RIG_KEY", format!("{id}:{secret}"))));
        if let Some(TlsFiles { authority, certificate, key }) = tls {
            command.envs([("RIG_TLS_CA", authority), ("RIG_TLS_CERT", certificate), ("RIG_TLS_KEY", key)]);
        }
        let mut server = Start { name: &self.name, cpus, cgroup: None, dir: run }.run(&command)?;
        server.wait_ready(START_LIMIT, answers)?;
        Ok(server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specifications_are_parsed() {
        let peer: PeerSpec = "ais=http://127.0.0.1:51081/,start=/x/start.sh".parse().unwrap();
        assert_eq!(
            (peer.name.as_str(), peer.url.as_str(), peer.api.as_str()),
            ("ais", "http://127.0.0.1:51081", "ais")
        );
        assert_eq!(peer.start, "/x/start.sh");
        let peer: PeerSpec = "m=http://h:1,api=s3,start=x,key=a:b:c".parse().unwrap();
        assert_eq!((peer.api.as_str(), peer.key), ("s3", Some(("a".into(), "b:c".into()))));
        for wrong in
            ["", "ais", "ais=ftp://x", "=http://x", "a=http://x,api=smb", "a=http://x", "a=http://x,y"]
        {
            assert!(wrong.parse::<PeerSpec>().is_err(), "{wrong}");
        }
    }
}
