//! `weir init`: sets up a host for production, from its disks and an origin.
//!
//! It checks the answers, writes the configuration with its certificates and secrets, and runs the node for a moment to
//! add the first user. A further host takes the secrets and settings from a copy of another host's directory.

mod answers;
pub(crate) mod certificates;
mod disks;
mod files;
mod inherited;
mod joining;
mod names;
mod renewal;
mod service;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use weir_ais::{CacheRuleMsg, KeyMsg, NewKeyJson, NodeActionKind, Right};
use weir_client::Client;
use weir_node::{NodeConfig, NodeError};

use crate::cli::Common;
use crate::commands::rights::{self, Rights};
use crate::commands::{cluster, token};
use crate::error::ToolError;
use crate::output::{Output, shell_word};
use crate::{logging, node};
use answers::Answers;
use files::{Files, Shared};
use joining::Joining;
pub(crate) use renewal::{CertificateCommand, certificate};

/// Time that the new node gets to become ready.
const READY_MAX: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    /// A directory on a dedicated, mounted disk; may be repeated. On a terminal, the command prompts for missing options
    #[arg(long = "disk", value_name = "DIR")]
    disks: Vec<PathBuf>,
    /// The name or address under which clients reach this host. The default is 127.0.0.1
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// A further DNS name for the certificate, such as that of a load balancer; may be repeated. Joining hosts inherit it,
    /// and client.env uses the first one
    #[arg(long = "dns-name", value_name = "NAME", value_parser = names::parse)]
    dns_names: Vec<String>,
    /// The network of reverse proxies whose X-Forwarded-For names the client, as in 10.0.0.5/32; may be repeated. Joining
    /// hosts inherit this
    #[arg(long = "trusted-proxy", value_name = "CIDR", conflicts_with = "join")]
    trusted_proxies: Vec<weir_auth::Network>,
    /// The address to listen on, if it is not the one that --host resolves to
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// The port for clients. Other nodes use the next two
    #[arg(long, value_name = "PORT", default_value_t = 8080, value_parser = clap::value_parser!(u16).range(1..65534))]
    port: u16,
    /// A bucket at the origin, as in s3://datasets, or a directory in it, as in s3://shared/team-a/. It is checked, and
    /// the first user may read it
    #[arg(long, value_name = "BUCKET", conflicts_with = "join")]
    bucket: Option<String>,
    /// The S3 endpoint, if it is not AWS. The keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY go into the
    /// configuration. Without them the node uses AWS's roles and profiles
    #[arg(long, value_name = "URL", conflicts_with = "join")]
    origin: Option<String>,
    /// Never revalidate the objects of --bucket, because nothing overwrites or deletes them outside Weir. Otherwise every
    /// read does
    #[arg(long, requires = "bucket")]
    immutable: bool,
    /// A network whose clients reach every host directly, as in 10.0.0.0/8; may be repeated. S3 clients there are
    /// redirected to the owners of large objects, if they support it. Joining hosts inherit this
    #[arg(long = "redirect-network", value_name = "CIDR", conflicts_with = "join")]
    redirect_networks: Vec<weir_auth::Network>,
    /// The first user: `admin` with --admin, and otherwise `reader`. Without permission flags, it may read --bucket, or all
    /// buckets if none is given
    #[arg(
        long,
        value_name = "NAME",
        default_value = "reader",
        hide_default_value = true,
        default_value_if("admin", "true", "admin"),
        conflicts_with = "join"
    )]
    user: String,
    #[command(flatten)]
    rights: Rights,
    /// Join a cluster. DIR is a copy of the configuration directory of one of its hosts
    #[arg(long, value_name = "DIR")]
    join: Option<PathBuf>,
    /// The intra-control address of a running gateway, if the hosts in the copied configuration are down; may be repeated
    #[arg(long = "seed", value_name = "HOST:PORT", requires = "join")]
    seeds: Vec<String>,
    /// Remove a lost host from the cluster, and give up its objects that are neither replicated nor erasure-coded. It may
    /// have had this host's name
    #[arg(long, value_name = "HOST", requires = "join")]
    replace: Option<String>,
    /// Directory for the configuration, the certificates and the secrets
    #[arg(long, value_name = "DIR", default_value = service::CONFIG_DIR)]
    config_dir: PathBuf,
    /// The node's state directory
    #[arg(long, value_name = "DIR", default_value = "/var/lib/weir")]
    dir: PathBuf,
    /// The account that runs the node and owns its files. For root the default is weir, if that exists
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
}

pub(crate) fn run(common: &Common, args: &InitArgs) -> Result<(), ToolError> {
    let output = Output { json: common.json };
    let account = service::account(args.owner.as_deref())?;
    account.as_ref().map(service::take_environment).transpose()?;
    let files = Files::new(&args.config_dir, &args.dir)?;
    let answers = Answers::gather(args, output)?;
    files.check_outside_of(&answers.disks)?;
    let find = |copy| Joining::find(copy, &args.seeds, answers.intra_control(), output);
    let joining = args.join.as_deref().map(find).transpose()?;
    let lost = joining
        .as_ref()
        .zip(args.replace.as_ref())
        .map(|(joining, host)| joining.lost_with(host))
        .transpose()?;
    if lost.is_some() {
        cluster::confirm_loss(output)?;
    }
    let mut shared = match args.join.as_ref().zip(joining.as_ref()) {
        Some((copy, joining)) => Shared::read(copy, joining, &files)?,
        None => Shared::new(&answers, args)?,
    };
    names::add(&mut shared.inherited.settings, &args.dns_names);
    output.notes(&shared.inherited.warnings);
    let text = files.configuration(&answers, &shared)?;
    let config: NodeConfig = toml::from_str(&text).map_err(|error| ToolError::Usage(error.to_string()))?;
    // The origins of a joining host may name key files that are not written yet. The check below covers them.
    let origins = if args.join.is_some() { Vec::new() } else { config.origins.clone() };
    let early = NodeConfig { origins, http_proxy: false, ..config.clone() };
    early.check().and_then(|()| weir_node::check_directories(&early)).map_err(of_node)?;
    files.become_owner(account.as_ref(), &answers.disks, output)?;
    if !config.origins.is_empty() && args.join.is_none() {
        let place = answers.bucket.as_ref().map(|uri| (&uri.bucket, uri.name.as_str()));
        weir_node::check_origin(&config, place).map_err(of_node)?;
    }
    let written = files.write(&answers, &shared, &text, names::of_certificate(&config))?;
    let doubts = weir_node::check(&config).map_err(of_node)?;
    output.notes(&Vec::from_iter(doubts.iter().map(|doubt| format!("warning: {doubt}"))));
    let first = match args.join {
        Some(_) => None,
        None => Some(first_user(args, &answers, &files, &mut shared, config)?),
    };
    if let Some((gateway, members)) = lost {
        for member in members {
            member.undergo(&gateway.waiting(READY_MAX), NodeActionKind::RemoveUnsafe)?;
            output.note(&format!("{member} was removed from the cluster"));
        }
    }
    written.keep();
    let first = first.as_deref().map(|rights| (args.user.as_str(), rights));
    let user = first.map(
        |(name, rights)| json!({ "name": name, "rights": rights, "environment": files.at(files::CLIENT) }),
    );
    let result = json!({ "config": files.at(files::CONFIG), "endpoint": answers.endpoint(), "user": user });
    output.result(&result, |out| out.write_all(next_steps(&answers, &files, first).as_bytes()))
}

fn of_node(error: NodeError) -> ToolError {
    ToolError::Node(error.to_string())
}

/// Runs the node until it has the first user, and writes the user's key into a file. Returns the user's rights.
///
/// This start creates the cluster. Its ID goes into the configuration, so that no later start creates a second one.
fn first_user(
    args: &InitArgs,
    answers: &Answers,
    files: &Files,
    shared: &mut Shared,
    config: NodeConfig,
) -> Result<Vec<Right>, ToolError> {
    let rights = match args.rights.are_none() {
        true => Rights::to_read(answers.bucket.as_ref()).list(),
        false => args.rights.list(),
    };
    let token = token::of_operator(&config.dir)?;
    let client = Client::trusting(&format!("https://{}", config.listen), token, &files.at(files::AUTHORITY))?;
    logging::start("error");
    let node = node::Running::start(config).map_err(of_node)?;
    let made = add_user(&client, &args.user, &rights).and_then(|key| {
        if let Some(uri) = answers.bucket.as_ref().filter(|_| answers.is_immutable) {
            let rule = CacheRuleMsg {
                bucket: uri.bucket.to_string(),
                prefix: uri.name.clone(),
                immutable: Some(true),
                ..CacheRuleMsg::default()
            };
            client.set_cache_rule(&rule)?;
        }
        Ok((key, client.cluster_map()?))
    });
    node.stop();
    let (key, map) = made?;
    shared.bind_to(map.uuid.clone());
    files.rewrite(&files.configuration(answers, shared)?)?;
    let common = args.dns_names.iter().find(|name| !name.starts_with('.'));
    files.write_client(answers.endpoint_at(common.unwrap_or(&answers.host)), &key)?;
    Ok(rights)
}

/// Adds a user with a key, and returns the key.
fn add_user(client: &Client, name: &str, rights: &[Right]) -> Result<NewKeyJson, ToolError> {
    let begun = Instant::now();
    while client.ready().is_err_and(|error| ToolError::from(error).may_pass()) && begun.elapsed() < READY_MAX
    {
        std::thread::sleep(Duration::from_millis(50));
    }
    client.add_user(name, rights)?;
    Ok(client.create_key(&KeyMsg { user: name.into(), ..KeyMsg::default() })?.into_inner())
}

fn next_steps(answers: &Answers, files: &Files, user: Option<(&str, &[Right])>) -> String {
    let path = |name: &str| shell_word(&files.at(name).to_string_lossy());
    let (config, authority, endpoint) = (path(files::CONFIG), path(files::AUTHORITY), answers.endpoint());
    let mut text = format!(
        "wrote {config}\n\n\
         Start the node with `systemctl enable --now weir`, or:\n  weir serve --config {config}\n\n\
         Administer it:\n  export WEIR_ENDPOINT={} AIS_CLIENT_CA={authority} WEIR_TOKEN=$(weir token --dir {})\n  weir top\n\
         The same token opens the console at {endpoint}/\n",
        shell_word(&endpoint),
        shell_word(&files.state.to_string_lossy()),
    );
    if let Some(bucket) = answers.bucket.as_ref().filter(|_| answers.is_immutable) {
        text += &format!(
            "\nWeir never revalidates the cached objects of {bucket}. If other programs begin to change its objects:\n  \
             weir cache unset {bucket} --immutable\n"
        );
    }
    if let Some((name, rights)) = user {
        let bucket = answers.bucket.as_ref().map(|bucket| format!(" {bucket}")).unwrap_or_default();
        text += &format!(
            "\nRead as the user {} ({}). Clients on other hosts need a copy of {} and {}:\n  . {}\n  aws s3 ls{bucket}\n\n\
             Add a host. Copy {} to it as first-host, and delete the copy afterwards:\n  \
             weir init --join first-host --host HOST --disk DIR\n",
            name,
            rights::shown(rights),
            files::CLIENT,
            files::AUTHORITY,
            path(files::CLIENT),
            shell_word(&files.config.to_string_lossy()),
        );
    }
    text
}
