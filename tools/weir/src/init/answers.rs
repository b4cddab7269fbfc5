//! The disks, the address and the origin of a new node: from the flags, or from a person at a terminal.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;

use weir_types::Provider;

use super::{InitArgs, disks};
use crate::error::ToolError;
use crate::output::Output;
use crate::uri::Uri;

const LOOPBACK: &str = "127.0.0.1";

pub(super) struct Answers {
    pub(super) disks: Vec<PathBuf>,
    pub(super) host: String,
    pub(super) listen: SocketAddr,
    /// The bucket, with a prefix that may be empty.
    pub(super) bucket: Option<Uri>,
    /// The endpoint of the origin, if the user has named one.
    pub(super) origin: Option<String>,
    /// Whether no other program replaces or deletes the objects of the bucket.
    pub(super) is_immutable: bool,
}

impl Answers {
    /// Asks only if no disk is given, so that a complete command never waits.
    pub(super) fn gather(args: &InitArgs, output: Output) -> Result<Self, ToolError> {
        let dialogue = Dialogue(args.disks.is_empty().then_some(output));
        let disks = dialogue.until_valid("Directories on the disks, separated by spaces:", |line| {
            disks::checked(&line.map_or_else(|| Ok(args.disks.clone()), disks::in_line)?)
        })?;
        let question = format!("Name or address of this host for clients [{LOOPBACK}]:");
        let (host, address) = dialogue.unless_given(args.host.as_deref(), &question, |host| {
            let host = bare_host(host.unwrap_or(LOOPBACK))?;
            Ok((host.to_owned(), args.address.map_or_else(|| address_of(host), Ok)?))
        })?;
        let listen = SocketAddr::new(address, args.port);
        if listen.ip().is_unspecified() {
            return Err(ToolError::Usage(format!(
                "{}: expected one address, which other nodes can call",
                listen.ip()
            )));
        }
        let dialogue = Dialogue(dialogue.0.filter(|_| args.join.is_none()));
        let question = "A bucket at the origin, as in s3://datasets [none]:";
        let bucket = dialogue
            .unless_given(args.bucket.as_deref(), question, |text| text.map(s3_bucket).transpose())?;
        let dialogue = Dialogue(dialogue.0.filter(|_| bucket.is_some()));
        let origin =
            dialogue.unless_given(args.origin.as_deref(), "Its S3 endpoint [AWS]:", |url| match url {
                Some(url) if !url.contains("://") => {
                    Err(ToolError::Usage(format!("{url}: expected a URL, as in https://{url}")))
                }
                url => Ok(url.map(str::to_owned)),
            })?;
        let question = "Do other programs replace or delete its objects, not through Weir? [yes]:";
        let is_immutable = args.immutable
            || dialogue.until_valid(question, |answer| match answer.map(str::to_lowercase).as_deref() {
                None | Some("y" | "yes") => Ok(false),
                Some("n" | "no") => Ok(true),
                Some(_) => Err(ToolError::Usage("expected yes or no".into())),
            })?;
        Ok(Self { disks, host, listen, bucket, origin, is_immutable })
    }

    /// The address for control requests of other nodes.
    pub(super) fn intra_control(&self) -> SocketAddr {
        super::files::after(self.listen, 1)
    }

    /// The URL for clients.
    pub(super) fn endpoint(&self) -> String {
        self.endpoint_at(&self.host)
    }

    /// The same under another name or address.
    pub(super) fn endpoint_at(&self, host: &str) -> String {
        match host.parse() {
            Ok(address) => format!("https://{}", SocketAddr::new(address, self.listen.port())),
            Err(_) => format!("https://{host}:{}", self.listen.port()),
        }
    }
}

/// The questions to a person. It asks none without an output.
struct Dialogue(Option<Output>);

impl Dialogue {
    /// Asks again until `read` accepts the answer. `read` gets `None` for an empty line, and if nobody is asked.
    fn until_valid<T>(
        &self,
        question: &str,
        read: impl Fn(Option<&str>) -> Result<T, ToolError>,
    ) -> Result<T, ToolError> {
        let Some(output) = self.0 else { return read(None) };
        loop {
            let line = output.line(question)?;
            match read(line.as_deref()) {
                Err(error) if line.is_some() => output.note(&error.to_string()),
                read => return read,
            }
        }
    }

    /// Asks only if no flag has given the answer.
    fn unless_given<T>(
        &self,
        given: Option<&str>,
        question: &str,
        read: impl Fn(Option<&str>) -> Result<T, ToolError>,
    ) -> Result<T, ToolError> {
        if given.is_some() { read(given) } else { self.until_valid(question, read) }
    }
}

fn s3_bucket(text: &str) -> Result<Uri, ToolError> {
    match text.parse::<Uri>().map_err(ToolError::Usage)? {
        uri if uri.bucket.provider != Provider::Aws => Err(ToolError::Usage(format!(
            "{}: expected an s3:// bucket. Add other origins to the configuration afterwards",
            uri.bucket
        ))),
        Uri { bucket, name } if !name.is_empty() && !name.ends_with('/') => {
            Ok(Uri { bucket, name: name + "/" })
        }
        uri => Ok(uri),
    }
}

/// A name or an address, without the brackets of IPv6.
fn bare_host(text: &str) -> Result<&str, ToolError> {
    let host = text.trim_matches(['[', ']']);
    match host.contains([':', '/']) && host.parse::<IpAddr>().is_err() {
        true => Err(ToolError::Usage(format!(
            "--host {text}: expected only a name or an address, without a scheme or a port: --port sets the port"
        ))),
        false => Ok(host),
    }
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
        // A new host may take the name of a lost one before DNS knows that.
        Some(ip) if is_foreign(ip) => refused(&format!("it leads to {ip}, which is no address of this host")),
        Some(ip) => Ok(ip),
    }
}

fn is_foreign(ip: IpAddr) -> bool {
    TcpListener::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
