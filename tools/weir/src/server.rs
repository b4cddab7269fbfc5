//! `weir server`: runs one node from variables, for a compose file. It takes the command line and the variables of MinIO.

mod data_dir;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use weir_node::{AccessKey, NodeConfig, Open, parse_address, read_configs};
use weir_types::CorsRule;

use self::data_dir::DataDir;
use crate::commands::env;
use crate::error::ToolError;
use crate::{logging, node};

/// Gives the first of some variables that is set and not empty.
type Variables = dyn Fn(&[&str]) -> Option<String>;

/// The names of each variable: Weir's, MinIO's, and those of its older releases.
const USER: [&str; 3] = ["WEIR_ROOT_USER", "MINIO_ROOT_USER", "MINIO_ACCESS_KEY"];
const PASSWORD: [&str; 3] = ["WEIR_ROOT_PASSWORD", "MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY"];
const BUCKETS: [&str; 2] = ["WEIR_DEFAULT_BUCKETS", "MINIO_DEFAULT_BUCKETS"];
const DOMAIN: [&str; 2] = ["WEIR_DOMAIN", "MINIO_DOMAIN"];
const ADDRESS: [&str; 2] = ["WEIR_ADDRESS", "MINIO_ADDRESS"];
const CORS: [&str; 2] = ["WEIR_API_CORS_ALLOW_ORIGIN", "MINIO_API_CORS_ALLOW_ORIGIN"];
const PUBLIC_POLICIES: &str = "WEIR_PUBLIC_POLICIES";
const ENCRYPTED: &str = "WEIR_DISKS_ENCRYPTED";
/// MinIO's own directory on each of its disks.
const OF_MINIO: &str = ".minio.sys";

#[derive(Args, Debug)]
#[command(
    after_long_help = "Environment: WEIR_ROOT_USER and WEIR_ROOT_PASSWORD are the root credentials. WEIR_DEFAULT_BUCKETS is \
    a comma-separated list of buckets to create. WEIR_DOMAIN is the domain of virtual-hosted buckets. WEIR_ADDRESS is the \
    default of --address. WEIR_API_CORS_ALLOW_ORIGIN lists the CORS origins of buckets without their own rules. Each may \
    begin with MINIO_ instead, and may end with _FILE to name a file. WEIR_DISKS_ENCRYPTED=true declares the disk \
    encrypted. WEIR_PUBLIC_POLICIES=true, at the first start, allows public bucket policies."
)]
pub(crate) struct ServerArgs {
    /// The directory for the objects and the node's state. Empty directories in it are converted to buckets
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// Address for clients and the console. With :PORT, the node listens on all addresses. The default is
    /// 127.0.0.1:9000, or :9000 in the container image
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = address)]
    address: Option<SocketAddr>,
    /// Has no effect: the console is at the address for clients
    #[arg(long, value_name = "ADDRESS:PORT")]
    console_address: Option<String>,
    /// A configuration file with further settings, such as HTTPS and origins; may be repeated
    #[arg(long, short, value_name = "FILE")]
    config: Vec<PathBuf>,
}

fn address(text: &str) -> Result<SocketAddr, String> {
    match text.split_once(':') {
        Some(("", port)) => parse_address(&format!("0.0.0.0:{port}")),
        Some(("localhost", port)) => parse_address(&format!("127.0.0.1:{port}")),
        _ => parse_address(text),
    }
    .map_err(|error| error.to_string())
}

pub(crate) fn run(args: &ServerArgs) -> Result<(), ToolError> {
    let dir = directory(&args.dirs)?;
    let mut config = config(args, &env)?;
    logging::start("info");
    let data = DataDir::prepare(dir, &mut config)?;
    // After the first start, the setting belongs to the administrator.
    config.allow_public_policies &= data.is_new();
    let known = [&USER[..], &PASSWORD, &BUCKETS, &DOMAIN, &ADDRESS, &CORS].concat();
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("MINIO_") && !known.contains(&name.trim_end_matches("_FILE")) {
            tracing::warn!("the variable {name} has no effect in Weir");
        }
    }
    if config.first_buckets.iter().any(|name| name == "minio") {
        tracing::warn!(
            "the bucket minio hides the paths below /minio/health/: use /v1/health or `weir ready`"
        );
    }
    if args.console_address.is_some() {
        tracing::warn!("--console-address has no effect: the console is at port {}", config.listen.port());
    }
    if config.listen.ip().is_loopback() {
        tracing::info!(
            "only this host reaches the node: in a container, add --address :{}",
            config.listen.port()
        );
    }
    let running = node::Running::start(config).map_err(|error| ToolError::Node(error.to_string()))?;
    if let Err(error) = data.finish() {
        running.stop();
        return Err(error);
    }
    tracing::info!("S3 and the console are at {}", running.endpoints().join(" "));
    running.wait()
}

fn config(args: &ServerArgs, env: &Variables) -> Result<NodeConfig, ToolError> {
    let mut config = read_configs(&args.config).map_err(|error| ToolError::Node(error.to_string()))?;
    match (value(env, &USER)?, value(env, &PASSWORD)?) {
        (Some(id), Some(secret)) if secret.len() >= 8 => {
            config.auth.access_keys.push(AccessKey { id, secret })
        }
        _ => {
            return Err(ToolError::Usage(format!(
                "expected a first key in {} and {}, or in {} and {}, with a password of 8 bytes or more: Weir has no default \
                 credentials",
                USER[0], PASSWORD[0], USER[1], PASSWORD[1]
            )));
        }
    }
    let buckets = value(env, &BUCKETS)?.unwrap_or_default();
    for bucket in buckets.split([',', ';', ' ', '\n']).filter(|name| !name.is_empty()) {
        if let Some((name, policy)) =
            bucket.split_once(':').filter(|(_, policy)| !matches!(*policy, "none" | "private"))
        {
            return Err(ToolError::Usage(format!(
                "the first bucket {name} has the policy {policy:?}: expected its name alone; `weir bucket policy set` opens a bucket"
            )));
        }
        config.first_buckets.extend(bucket.split(':').next().map(str::to_owned));
    }
    config.disks_encrypted |= is_on(env, ENCRYPTED)?;
    config.allow_public_policies = is_on(env, PUBLIC_POLICIES)?;
    config.default_cors = cors(&value(env, &CORS)?.unwrap_or_default())?;
    config.s3_domain = value(env, &DOMAIN)?.unwrap_or(config.s3_domain);
    if config.s3_domain.contains([',', ':', '/', ' ']) {
        return Err(ToolError::Usage(format!(
            "the domain {:?}: expected one name, without a port",
            config.s3_domain
        )));
    }
    config.listen = match args.address {
        Some(given) => given,
        None => address(value(env, &ADDRESS)?.as_deref().unwrap_or("127.0.0.1:9000"))
            .map_err(|why| ToolError::Usage(format!("{}: {why}", ADDRESS.join(" or "))))?,
    };
    // The other containers of a compose file share the cores, and their health checks have no credential.
    config.pin = false;
    config.auth.open.push(Open::Health);
    Ok(config)
}

/// The one directory of the command line. MinIO also takes several, and ranges and URLs that stand for disks and hosts.
fn directory(given: &[PathBuf]) -> Result<PathBuf, ToolError> {
    let is_plain = |dir: &Path| !["...", "://"].iter().any(|mark| dir.to_string_lossy().contains(mark));
    let dir = match given {
        [dir] if is_plain(dir) => std::path::absolute(dir).map_err(ToolError::file(dir))?,
        _ => {
            let text = "expected one directory: `mountpaths` in a file of --config adds disks, and `weir init` sets up several hosts";
            return Err(ToolError::Usage(text.into()));
        }
    };
    match dir.join(OF_MINIO).exists() {
        true => Err(ToolError::Usage(format!(
            "{} has the data of MinIO, whose format Weir does not read: give Weir a new directory, and copy the objects as \
             docs/guide/minio.md says",
            dir.display()
        ))),
        false => Ok(dir),
    }
}

/// The value of the first variable that is set, or the content of the file that its form with `_FILE` names.
fn value(env: &Variables, names: &[&str]) -> Result<Option<String>, ToolError> {
    for name in names {
        if let Some(value) = env(&[name]) {
            return Ok(Some(value));
        }
        if let Some(path) = env(&[&format!("{name}_FILE")]) {
            // As in MinIO, a plain name is that of a secret of the container.
            let path = Path::new("/run/secrets").join(path);
            let text = std::fs::read_to_string(&path).map_err(ToolError::file(path))?;
            let text = weir_types::text_without_byte_order_mark(&text).trim();
            return Ok((!text.is_empty()).then(|| text.to_owned()));
        }
    }
    Ok(None)
}

fn is_on(env: &Variables, name: &str) -> Result<bool, ToolError> {
    match env(&[name]).unwrap_or_default().to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "1" => Ok(true),
        "" | "false" | "off" | "no" | "0" => Ok(false),
        other => Err(ToolError::Usage(format!("{name}={other:?}: expected true or false"))),
    }
}

/// The rule that allows every request from a comma-separated list of origins, as MinIO does.
fn cors(list: &str) -> Result<Option<CorsRule>, ToolError> {
    let origins = Vec::from_iter(list.split([',', ' ', '\n']).filter(|origin| !origin.is_empty()));
    if let Some(origin) =
        origins.iter().find(|origin| origin.matches('*').count() > 1 || origin.contains('?'))
    {
        return Err(ToolError::Usage(format!(
            "the CORS origin {origin:?}: expected the form https://example.com, with at most one *"
        )));
    }
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    Ok((!origins.is_empty()).then(|| CorsRule {
        origins: owned(&origins),
        methods: owned(&["GET", "HEAD", "PUT", "POST", "DELETE"]),
        headers: owned(&["*"]),
        // A browser ignores the wildcard if the request has cookies.
        exposed: owned(&["ETag", "Accept-Ranges", "Content-Range", "Content-Disposition", "*"]),
        ..CorsRule::default()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(flag: Option<&str>, variables: &'static [(&str, &str)]) -> NodeConfig {
        let address = flag.map(|text| address(text).unwrap());
        let args = ServerArgs { dirs: Vec::new(), address, console_address: None, config: Vec::new() };
        let env = move |names: &[&str]| {
            let key = [(USER[0], "root"), (PASSWORD[0], "a long secret")];
            key.iter()
                .chain(variables)
                .find(|(name, _)| names.contains(name))
                .map(|(_, text)| (*text).to_owned())
        };
        config(&args, &env).unwrap()
    }

    #[test]
    fn the_defaults_open_nothing() {
        let config = configured(None, &[]);
        assert!(
            config.listen.ip().is_loopback()
                && config.default_cors.is_none()
                && !config.allow_public_policies
        );
    }

    #[test]
    fn the_flag_overrides_the_address_of_the_environment() {
        let listen = |flag| configured(flag, &[("MINIO_ADDRESS", ":9000")]).listen.to_string();
        assert_eq!([None, Some("localhost:9100")].map(listen), ["0.0.0.0:9000", "127.0.0.1:9100"]);
    }

    #[test]
    fn cors_origins_have_at_most_one_wildcard() {
        assert_eq!(cors("http://a, https://*.b,").unwrap().unwrap().origins, ["http://a", "https://*.b"]);
        assert!(cors("http*://*.b").is_err() && cors("http://a?").is_err());
    }
}
