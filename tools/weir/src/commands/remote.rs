//! `weir remote`: attaches other clusters, and shows them.

use clap::Subcommand;
use serde_json::json;
use weir_ais::RemoteClusterJson;

use super::Context;
use crate::error::ToolError;
use crate::output::printable;

#[derive(Subcommand, Debug)]
pub(crate) enum RemoteCommand {
    /// Attach a cluster of Weir or AIStore: its buckets become ais://@ALIAS/BUCKET
    Attach {
        /// A name for it in this cluster
        alias: String,
        /// URLs of its gateways
        #[arg(required = true)]
        urls: Vec<String>,
    },
    /// Detach a cluster, and evict its objects from the cache
    Detach {
        /// A name for it in this cluster
        alias: String,
    },
    /// List the attached clusters
    Ls,
}

pub(crate) fn run(context: &Context, command: RemoteCommand) -> Result<(), ToolError> {
    match command {
        RemoteCommand::Attach { alias, urls } => {
            urls.iter().try_for_each(|url| context.client.attach_cluster(&alias, url))?
        }
        RemoteCommand::Detach { alias } => context.client.detach_cluster(&alias)?,
        RemoteCommand::Ls => {}
    }
    let all = context.client.remote_clusters()?;
    let state = |one: &RemoteClusterJson| if one.smap.is_some() { "online" } else { "offline" };
    let rows = all
        .iter()
        .map(|one| json!({ "alias": one.alias, "state": state(one), "uuid": one.uuid, "url": one.url }));
    context.output.result(&Vec::from_iter(rows), |out| {
        if all.is_empty() {
            writeln!(out, "no cluster is attached")?;
        }
        all.iter().try_for_each(|one| {
            let url = printable(one.url.as_deref().unwrap_or_default());
            writeln!(out, "ais://@{} is {} at {url}", printable(&one.alias), state(one))
        })
    })
}
