//! The disks, the address and the origin of a new node: from the flags, or from a person at a terminal.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use weir_types::{Bucket, Provider};

use super::InitArgs;
use crate::error::ToolError;
use crate::output::Output;
use crate::uri::BucketUri;

/// The directories that a node makes on each of its disks at its first start.
pub(super) const OF_NODE: [&str; 2] = [".weir", "%wk"];
const LOOPBACK: &str = "127.0.0.1";

pub(super) struct Answers {
    pub(super) disks: Vec<PathBuf>,
    pub(super) host: String,
    pub(super) listen: SocketAddr,
    pub(super) bucket: Option<Bucket>,
    /// The endpoint of the origin, if the user has named one.
    pub(super) origin: Option<String>,
    /// Whether no other program replaces or deletes the objects of the bucket.
    pub(super) is_immutable: bool,
}

impl Answers {
    /// Asks only if no disk is given, so that a complete command never waits.
    pub(super) fn gather(args: &InitArgs, output: Output) -> Result<Self, ToolError> {
        let ask = |question: &str| if args.disks.is_empty() { output.line(question) } else { Ok(None) };
        let disks = match ask("Directories on the disks, separated by spaces:")? {
            Some(line) => line.split_whitespace().map(PathBuf::from).collect(),
            None => args.disks.clone(),
        };
        let disks = checked(&disks)?;
        let or_ask = |given: Option<String>, question: &str| {
            given.map_or_else(|| ask(question), |given| Ok(Some(given)))
        };
        let host =
            or_ask(args.host.clone(), &format!("Name or address of this host for clients [{LOOPBACK}]:"))?;
        let host = host.as_deref().unwrap_or(LOOPBACK).trim_matches(['[', ']']).to_owned();
        let listen = SocketAddr::new(args.address.map_or_else(|| address_of(&host), Ok)?, args.port);
        if listen.ip().is_unspecified() {
            return Err(ToolError::Usage(format!(
                "{}: expected one address, which other nodes can call",
                listen.ip()
            )));
        }
        let (mut bucket, mut origin) =
            (args.bucket.as_ref().map(|bucket| bucket.0.to_string()), args.origin.clone());
        let mut is_immutable = args.immutable;
        if args.join.is_none() {
            bucket = or_ask(bucket, "A bucket at the origin, as in s3://datasets [none]:")?;
            if bucket.is_some() {
                origin = or_ask(origin, "Its S3 endpoint [AWS]:")?;
                while !is_immutable {
                    let answer =
                        ask("Do other programs replace or delete its objects, not through Weir? [yes]:")?;
                    match answer.map(|answer| answer.to_lowercase()).as_deref() {
                        None | Some("y" | "yes") => break,
                        answer => is_immutable = matches!(answer, Some("n" | "no")),
                    }
                }
            }
        }
        let bucket = bucket
            .map(|text| text.parse::<BucketUri>())
            .transpose()
            .map_err(ToolError::Usage)?
            .map(|uri| uri.0);
        if let Some(other) = bucket.as_ref().filter(|bucket| bucket.provider != Provider::Aws) {
            let text = format!(
                "{other}: expected an s3:// bucket. Add other origins to the configuration afterwards"
            );
            return Err(ToolError::Usage(text));
        }
        Ok(Self { disks, host, listen, bucket, origin, is_immutable })
    }

    /// The address for control requests of other nodes.
    pub(super) fn intra_control(&self) -> SocketAddr {
        super::files::after(self.listen, 1)
    }

    /// The URL for clients.
    pub(super) fn endpoint(&self) -> String {
        match self.host.parse() {
            Ok(address) => format!("https://{}", SocketAddr::new(address, self.listen.port())),
            Err(_) => format!("https://{}:{}", self.host, self.listen.port()),
        }
    }
}

/// The absolute paths of disks that exist and belong to no node.
fn checked(disks: &[PathBuf]) -> Result<Vec<PathBuf>, ToolError> {
    if disks.is_empty() {
        return Err(ToolError::Call("expected at least one --disk".into()));
    }
    let check = |disk: &PathBuf| {
        let refused = |why: &str| Err(ToolError::Usage(format!("--disk {}: {why}", disk.display())));
        if !disk.is_dir() {
            return refused("expected a directory: mount the disk first");
        }
        if OF_NODE.iter().any(|name| disk.join(name).exists()) {
            return refused("it is a disk of a node already");
        }
        std::path::absolute(disk).map_err(ToolError::file(disk))
    };
    disks.iter().map(check).collect()
}

fn address_of(host: &str) -> Result<IpAddr, ToolError> {
    let found = (host, 0).to_socket_addrs().ok().and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
    let refused =
        |why: &str| Err(ToolError::Usage(format!("--host {host}: {why}: name the address with --address")));
    match found.map(|address| address.ip()) {
        None => refused("the name is not known here"),
        // Debian gives a host's own name the address 127.0.1.1, which no client could reach.
        Some(ip) if ip.is_loopback() && host != "localhost" && host.parse::<IpAddr>().is_err() => {
            refused(&format!("the name has the loopback address {ip} here"))
        }
        Some(ip) => Ok(ip),
    }
}
