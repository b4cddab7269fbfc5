//! Shows, changes and resets the settings of the cluster.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Map, Value};
use weir_ais::Document;
use weir_cluster::ClusterConfig;

use super::Context;
use super::settings::{self, Settings};
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, table};

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Show the given settings, or all of them
    Show(ShowArgs),
    /// Change settings. The cluster keeps them across restarts
    Set(SetArgs),
    /// Reset all settings to their defaults
    Reset(ResetArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ShowArgs {
    /// Settings or sections, as in space or space.lowwm
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::config_names))]
    names: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    /// Settings with their new values, as in space.lowwm=70
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = settings::assignment,
        add = ArgValueCompleter::new(complete::config_assignments))]
    settings: Vec<(String, Value)>,
}

#[derive(Args, Debug)]
pub(crate) struct ResetArgs {
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
}

pub(crate) fn run(context: &Context, command: ConfigCommand) -> Result<(), ToolError> {
    match command {
        ConfigCommand::Show(args) => show(context, &args.names),
        ConfigCommand::Set(args) => set(context, args.settings),
        ConfigCommand::Reset(args) => reset(context, args.force),
    }
}

/// The settings of the cluster.
pub(crate) fn read(context: &Context) -> Result<Settings, ToolError> {
    let mut settings = Settings::of(&context.client.config()?);
    settings
        .0
        .retain(|(name, _)| !ClusterConfig::SHOWN.contains(&name.split('.').next().unwrap_or_default()));
    Ok(settings)
}

fn show(context: &Context, names: &[String]) -> Result<(), ToolError> {
    let chosen = read(context)?.chosen(names).map_err(|name| {
        ToolError::Usage(format!("no setting is called {}: `weir config show` lists all", printable(&name)))
    })?;
    let value: Map<_, _> = chosen.0.iter().cloned().collect();
    context.output.result(&value, |out| {
        let mut table = table(["setting", "value"]);
        for (name, value) in &chosen.0 {
            table.add_row([name.clone(), settings::shown(value)]);
        }
        writeln!(out, "{table}")
    })
}

fn set(context: &Context, new: Vec<(String, Value)>) -> Result<(), ToolError> {
    let before = read(context)?;
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    context
        .client
        .set_config(&Vec::from_iter(new.iter().map(|(name, value)| (name.as_str(), text(value)))))?;
    let names: Vec<_> = new.into_iter().map(|(name, _)| name).collect();
    settings::changes(context, &before, &read(context)?, &names, None)
}

fn reset(context: &Context, force: bool) -> Result<(), ToolError> {
    let question = "Give all settings of the cluster their defaults?";
    if !force && context.output.ask(question)? == Some(false) {
        return Err(ToolError::Usage("nothing was changed".into()));
    }
    let before = read(context)?;
    context.client.reset_config()?;
    settings::changes(context, &before, &read(context)?, &[], None)
}
