//! Users of the cluster.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;

use super::Context;
use super::rights::{self, Rights};
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, table};

#[derive(Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// Add a user. Make a key for it with `weir key create`
    Add(SetArgs),
    /// Replace a user's permissions
    Set(SetArgs),
    /// List users with their permissions
    Ls,
    /// Remove users with all their keys
    Rm(RmArgs),
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    /// The user name, for a person or a service
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::users))]
    name: String,
    #[command(flatten)]
    rights: Rights,
}

#[derive(Args, Debug)]
pub(crate) struct RmArgs {
    /// Users
    #[arg(required = true, value_name = "NAME", add = ArgValueCompleter::new(complete::users))]
    names: Vec<String>,
}

pub(crate) fn run(context: &Context, command: UserCommand) -> Result<(), ToolError> {
    match command {
        UserCommand::Add(args) => {
            context.client.add_user(&args.name, &args.rights.list())?;
            tell(context, &args)
        }
        UserCommand::Set(args) => {
            context.client.set_user(&args.name, &args.rights.list())?;
            tell(context, &args)
        }
        UserCommand::Ls => ls(context),
        UserCommand::Rm(args) => {
            for name in &args.names {
                context.client.remove_user(name)?;
            }
            context.output.result(&json!({ "removed": args.names }), |out| {
                args.names.iter().try_for_each(|name| writeln!(out, "removed {}", printable(name)))
            })
        }
    }
}

fn tell(context: &Context, args: &SetArgs) -> Result<(), ToolError> {
    let rights = args.rights.list();
    let user = json!({ "name": args.name, "rights": rights });
    context
        .output
        .result(&user, |out| writeln!(out, "{} may: {}", printable(&args.name), rights::shown(&rights)))
}

fn ls(context: &Context) -> Result<(), ToolError> {
    let users = context.client.users()?;
    context.output.result(&users, |out| {
        let mut table = table(["user", "keys", "permissions"]);
        for user in &users {
            table.add_row([printable(&user.name), user.keys.len().to_string(), rights::shown(&user.rights)]);
        }
        writeln!(out, "{table}")
    })
}
