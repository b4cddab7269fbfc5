//! `weir serve`: runs a node from a configuration file. Flags override the file.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use weir_node::{NodeConfig, NodeError, OriginConfig, Roles, parse_address, read_configs};

use crate::error::ToolError;
use crate::output::failure;
use crate::{account, logging, node};

/// Whether the node of this process serves.
static STARTED: AtomicBool = AtomicBool::new(false);

/// Exit status of a node that the cluster refuses to admit. The playground uses it to tell a removed
/// node from a failed one.
pub(crate) const NOT_TAKEN: u8 = 3;

#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    node: ConfigArgs,
    /// Check the configuration, print how the node would use this host, and exit, without creating or starting anything
    #[arg(long)]
    check: bool,
    /// Shut down cleanly when standard input ends, as it does when the parent process exits
    #[arg(long, hide = true)]
    until_stdin_ends: bool,
    /// Log level: error, warn, info, debug, trace. WEIR_LOG overrides it
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log: String,
}

// The configuration of a node. A doc comment here would replace the help text of the commands.
#[derive(Args, Debug)]
pub(crate) struct ConfigArgs {
    /// Configuration file in TOML, or a directory of such files; may be repeated. Flags override it
    #[arg(long, short, value_name = "FILE", env = "WEIR_CONFIG")]
    config: Vec<PathBuf>,
    /// The node's state directory
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Address to listen on for clients
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    listen: Option<SocketAddr>,
    /// Role of this process: gateway, target, both or cache
    #[arg(long, value_name = "ROLE")]
    role: Option<String>,
    /// Address for control requests from other nodes
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    intra_control: Option<SocketAddr>,
    /// Address for object transfers between nodes
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_address)]
    intra_data: Option<SocketAddr>,
    /// Host to advertise, if others cannot reach the listen addresses. For a single address: public=HOST,
    /// intra-control=HOST or intra-data=IP; may be repeated
    #[arg(long, value_name = "HOST")]
    advertise: Vec<String>,
    /// Intra-control address of a seed node; may be repeated, with the same list on every node. The first seed bootstraps
    /// the cluster
    #[arg(long = "seed", value_name = "HOST:PORT")]
    seeds: Vec<String>,
    /// File with the secret that all nodes of the cluster share
    #[arg(long, value_name = "FILE")]
    join_secret: Option<PathBuf>,
    /// Gateway ID. By default it is generated at the first start
    #[arg(long, value_name = "ID")]
    gateway_id: Option<String>,
    /// Target ID. By default it is generated at the first start
    #[arg(long, value_name = "ID")]
    target_id: Option<String>,
    /// Failure domain of this target, such as its rack or zone. The default is WEIR_FAILURE_DOMAIN, or else its host
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    /// A data directory on a dedicated disk; may be repeated
    #[arg(long = "mountpath", value_name = "DIR")]
    mountpaths: Vec<PathBuf>,
    /// A directory on this host from which `weir promote` may import files; may be repeated
    #[arg(long = "promote-dir", value_name = "DIR")]
    promote_dirs: Vec<PathBuf>,
    /// A Unix socket for FUSE passthrough to mounts on this host
    #[arg(long, value_name = "PATH", env = "WEIR_MOUNT_SOCKET")]
    mount_socket: Option<PathBuf>,
    /// Do not pin threads to cores. Use it if other programs share the cores
    #[arg(long)]
    no_pin: bool,
    /// Number of I/O threads; 0 means one per CPU, except those of the control thread and the service cores
    #[arg(long, value_name = "N")]
    shards: Option<usize>,
    /// Buffers per I/O thread, 256 KiB each
    #[arg(long, value_name = "N")]
    buffers: Option<usize>,
    /// An S3-compatible origin; may be repeated. Credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long = "origin", value_name = "URL")]
    origins: Vec<String>,
}

pub(crate) fn run(args: ServeArgs) -> Result<(), ToolError> {
    if args.check {
        return check(args.node);
    }
    logging::start(&args.log);
    let config = config(args.node)?;
    account::become_owner(&config)?;
    let is_child = args.until_stdin_ends;
    if is_child {
        std::thread::spawn(|| {
            // End of input and a read error both mean that the parent process is gone.
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            if !STARTED.load(Ordering::SeqCst) {
                // The node serves no clients yet, and might wait a minute for a cluster that is gone too. It is safe to
                // exit at any point of startup.
                std::process::exit(0);
            }
            weir_node::ask_to_stop();
        });
    }
    match node::Running::start(config) {
        Ok(running) => {
            STARTED.store(true, Ordering::SeqCst);
            running.wait()
        }
        Err(error @ NodeError::NotTaken(_)) if is_child => {
            failure(&ToolError::Node(error.to_string()), false);
            std::process::exit(NOT_TAKEN.into());
        }
        Err(error) => Err(ToolError::Node(error.to_string())),
    }
}

/// `--check`: reports the errors that startup would find, and warns about each setting that is probably a mistake.
fn check(args: ConfigArgs) -> Result<(), ToolError> {
    let (config, failed) = (config(args)?, |e: weir_node::NodeError| ToolError::Node(e.to_string()));
    let doubts = weir_node::check(&config).map_err(failed)?;
    let plan = weir_node::describe_plan(&config).map_err(failed)?.join("\n");
    doubts.iter().for_each(|doubt| eprintln!("warning: {doubt}"));
    writeln!(io::stdout(), "{plan}\nthe configuration is valid").map_err(ToolError::Output)
}

/// Reads the configuration file, and applies the flags to it.
pub(crate) fn config(args: ConfigArgs) -> Result<NodeConfig, ToolError> {
    let mut config = read_configs(&args.config).map_err(|e| ToolError::Node(e.to_string()))?;
    if let Some(dir) = args.dir {
        // A path on the command line is relative to the working directory. A path with an unexpanded `~` or `$` stays
        // as it is, so that the node refuses it.
        let is_literal = dir.starts_with("~") || dir.to_string_lossy().starts_with('$');
        config.dir =
            if is_literal { dir } else { std::path::absolute(&dir).map_err(ToolError::file(dir))? };
    }
    if let Some(listen) = args.listen {
        config.listen = listen;
    }
    if let Some(role) = &args.role {
        config.role = Roles::parse(role).ok_or_else(|| {
            ToolError::Usage(format!("--role {role:?}: expected gateway, target, both or cache"))
        })?;
    }
    config.intra_control = args.intra_control.or(config.intra_control);
    config.intra_data = args.intra_data.or(config.intra_data);
    for text in &args.advertise {
        let (address, host) = text.split_once('=').unwrap_or(("all", text));
        let known = &mut config.advertise;
        let meant: &mut [&mut String] = match address {
            "all" => &mut [&mut known.public, &mut known.intra_control, &mut known.intra_data],
            "public" => &mut [&mut known.public],
            "intra-control" => &mut [&mut known.intra_control],
            "intra-data" => &mut [&mut known.intra_data],
            _ => {
                let text = format!(
                    "--advertise {text:?}: expected HOST, or public=, intra-control= or intra-data= before it"
                );
                return Err(ToolError::Call(text));
            }
        };
        meant.iter_mut().for_each(|known| host.clone_into(known));
    }
    if !args.seeds.is_empty() {
        config.seeds = args.seeds;
    }
    if let Some(file) = args.join_secret {
        config.join_secret = file;
    }
    config.gateway_id = args.gateway_id.unwrap_or(config.gateway_id);
    config.target_id = args.target_id.unwrap_or(config.target_id);
    config.domain = args.domain.unwrap_or(config.domain);
    if config.domain.is_empty() {
        config.domain = crate::commands::env(&["WEIR_FAILURE_DOMAIN"]).unwrap_or_default();
    }
    config.mount_socket = args.mount_socket.or(config.mount_socket);
    config.pin &= !args.no_pin;
    config.shards = args.shards.unwrap_or(config.shards);
    config.buffers = args.buffers.unwrap_or(config.buffers);
    if !args.mountpaths.is_empty() {
        config.mountpaths = args.mountpaths;
    }
    config.promote_dirs.extend(args.promote_dirs);
    config.origins.extend(args.origins.iter().map(|url| origin(url)));
    config.listen_where_advertised();
    Ok(config)
}

/// An S3 endpoint with the keys of the environment.
pub(crate) fn origin(url: &str) -> OriginConfig {
    let region = ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find_map(|name| std::env::var(name).ok());
    OriginConfig {
        provider: "s3".into(),
        endpoint: url.to_owned(),
        region: region.unwrap_or_default(),
        ..OriginConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_go_over_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("weir.toml");
        std::fs::write(&path, "dir = '/d'\nmountpaths = ['/m']\nshards = 2\n").unwrap();
        let args = ConfigArgs {
            mount_socket: None,
            config: vec![path],
            dir: None,
            listen: Some(([127, 0, 0, 1], 9999).into()),
            role: Some("target".into()),
            intra_control: Some(([127, 0, 0, 1], 1).into()),
            intra_data: None,
            advertise: vec!["h0".into(), "intra-data=192.0.2.1".into()],
            seeds: vec!["h:1".into()],
            join_secret: Some("/s".into()),
            gateway_id: None,
            domain: None,
            target_id: Some("t1t1t1t1".into()),
            mountpaths: vec!["/n".into()],
            promote_dirs: vec!["/in".into()],
            no_pin: true,
            shards: None,
            buffers: Some(64),
            origins: vec!["http://h:1".into()],
        };
        let config = config(args).unwrap();
        assert!(!config.pin);
        assert_eq!(config.buffers, 64);
        assert_eq!(
            (config.advertise.public.as_str(), config.advertise.intra_data.as_str()),
            ("h0", "192.0.2.1")
        );
        assert_eq!(config.promote_dirs, [PathBuf::from("/in")]);
        assert_eq!((config.role, config.intra_control.map(|a| a.port())), (Roles::Target, Some(1)));
        assert_eq!((config.seeds, config.target_id.as_str()), (vec!["h:1".to_owned()], "t1t1t1t1"));
        assert_eq!((config.dir, config.shards, config.listen.port()), ("/d".into(), 2, 9999));
        assert_eq!(
            (config.mountpaths, config.origins[0].endpoint.as_str()),
            (vec!["/n".into()], "http://h:1")
        );
    }
}
