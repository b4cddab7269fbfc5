//! Flags and commands.

use std::sync::LazyLock;

use clap::{Args, Parser, Subcommand};

use crate::commands::{
    self, activity, archive, bench, bucket, budgets, cache, cluster, completion, config, cp, create,
    documents, download, dsort, etl, evict, flush, get, head, job, jobs, key, load, logs, ls, mountpath, mv,
    prefetch, presign, promote, put, remote, rm, rmb, scrub, show, summary, sync, token, top, trace, user,
};
use crate::error::ToolError;
use crate::output::Output;
use crate::profile::DEBUG_NOTICE;
use crate::{complete, csi, init, kubernetes, mount, playground, serve, server, usage};

/// The number of the release, and the commit that `build.rs` has found.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("WEIR_COMMIT"), ")");

/// The text after the program's name in `weir --version`.
static VERSION_TEXT: LazyLock<String> =
    LazyLock::new(|| DEBUG_NOTICE.map_or(VERSION.into(), |notice| format!("{VERSION}\n{notice}")));

/// Weir: a distributed NVMe cache and object store for AI workloads.
#[derive(Parser, Debug)]
#[command(name = "weir", version = VERSION_TEXT.as_str(), propagate_version = true, max_term_width = 110)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) common: Common,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags of every command.
#[derive(Args, Clone, Default, Debug)]
#[command(next_help_heading = "Options of every command")]
pub(crate) struct Common {
    /// Address of a node, as in http://127.0.0.1:8080. Also WEIR_ENDPOINT or AIS_ENDPOINT
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Bearer token, as `weir token` prints it. Also WEIR_TOKEN or AIS_AUTHN_TOKEN
    #[arg(long, global = true, value_name = "TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Print results and errors as JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Do not show progress bars
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,
}

/// The command.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a program with a local cache in front of S3, the Hugging Face Hub or a directory
    Run(crate::run::RunArgs),
    /// A process of `weir run`
    #[command(subcommand, hide = true)]
    RunProcess(crate::run::Process),
    /// Try Weir on this machine, with a sample dataset in an S3 origin
    Playground(playground::PlaygroundArgs),
    /// Set up this host for production, with HTTPS, a first user and an access key
    Init(Box<init::InitArgs>),
    /// Renew the TLS certificate that `weir init` issued for this host
    #[command(subcommand)]
    Certificate(init::CertificateCommand),
    /// Run a node from a configuration file
    Serve(Box<serve::ServeArgs>),
    /// Run a single node with MinIO's command line and environment variables
    Server(server::ServerArgs),
    /// Check whether a node is ready, for container health checks
    Ready,
    /// Create buckets
    Create(create::CreateArgs),
    /// List buckets or objects
    Ls(ls::LsArgs),
    /// Upload files, directories or standard input
    Put(put::PutArgs),
    /// Download objects, or a byte range of one
    Get(get::GetArgs),
    /// Synchronize a directory and a bucket, in one direction
    Sync(sync::SyncArgs),
    /// Mount a bucket as a file system (FUSE)
    Mount(Box<mount::MountArgs>),
    /// Print a presigned URL to download or upload an object
    Presign(presign::PresignArgs),
    /// Show an object's size, checksum and location
    Head(head::HeadArgs),
    /// Copy buckets and objects within the cluster
    Cp(cp::CpArgs),
    /// Rename a bucket, or move objects
    Mv(mv::MvArgs),
    /// Delete objects
    Rm(rm::RmArgs),
    /// Delete buckets, and after a confirmation their objects
    Rmb(rmb::RmbArgs),
    /// Show the object count and total size of buckets
    Summary(summary::SummaryArgs),
    /// Pack objects into a tar or zip archive
    Archive(archive::ArchiveArgs),
    /// Sort, shuffle or reshard a sharded dataset
    Dsort(dsort::DsortArgs),
    /// Show cache usage and hit rates, or set rules: pins, budgets, TTLs, write-back
    Cache(cache::CacheArgs),
    /// Wait until pending write-back changes have reached the origin
    Flush(flush::FlushArgs),
    /// Warm the cache with remote objects
    Prefetch(prefetch::PrefetchArgs),
    /// Evict remote objects from the cache
    Evict(evict::EvictArgs),
    /// Import objects from HTTP or HTTPS URLs
    Download(download::DownloadArgs),
    /// Import files from the storage nodes' own file systems
    Promote(promote::PromoteArgs),
    /// Transform objects with your own programs (ETL)
    #[command(subcommand)]
    Etl(etl::EtlCommand),
    /// Show the cluster, a bucket's properties, or jobs
    #[command(subcommand)]
    Show(show::ShowCommand),
    /// Configure buckets: properties, policy, lifecycle, CORS and tags
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Show or change cluster settings
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Show or change S3 API settings: anonymous access, Signature Version 2
    #[command(subcommand)]
    S3(documents::S3Command),
    /// Start, stop, show and wait for jobs
    #[command(subcommand)]
    Job(jobs::JobCommand),
    /// Wait for jobs to finish, and fail if one of them failed
    Wait(job::WaitArgs),
    /// Add, decommission and stop nodes, or back up and restore the cluster state
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Attach other clusters to cache their buckets
    #[command(subcommand)]
    Remote(remote::RemoteCommand),
    /// Add and remove disks of running targets (storage nodes)
    #[command(subcommand)]
    Mountpath(mountpath::MountpathCommand),
    /// Verify the checksums of stored objects, and repair corruption
    Scrub(scrub::ScrubArgs),
    /// Show or save the logs of nodes
    Logs(logs::LogsArgs),
    /// Print the cluster's summary once, as `weir top --once` does
    Status {
        #[arg(hide = true)]
        object: Option<String>,
    },
    /// Watch the cluster: problems, load by user and bucket, nodes, disks and jobs
    Top(top::TopArgs),
    /// Show requests live, with their users, cache hits and waits
    Trace(trace::TraceArgs),
    /// Show daily totals by user and bucket, and what the cache saved
    Usage(activity::UsageArgs),
    /// Generate load, and measure a server's throughput and latency
    Load(load::LoadArgs),
    /// Benchmark this host's disks or a running cluster, and write an HTML report
    Bench(bench::BenchArgs),
    /// Manage users and their permissions
    #[command(subcommand)]
    User(user::UserCommand),
    /// Create, list, rotate and revoke users' access keys
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Limit the size of buckets
    #[command(subcommand)]
    Quota(budgets::QuotaCommand),
    /// Set request rate limits for users
    #[command(subcommand)]
    Rate(budgets::RateCommand),
    /// Issue bearer tokens with a local node's signing key, or revoke them
    Token(token::TokenArgs),
    /// Print a shell completion script
    Completion(completion::CompletionArgs),
    /// Print the version and commit
    Version,
    /// For the Helm chart: the steps before and after an installation or an upgrade
    #[command(name = "__kubernetes", hide = true, subcommand)]
    Kubernetes(kubernetes::Step),
    /// For the Helm chart: the parts of its CSI driver
    #[command(name = "__csi", hide = true, subcommand)]
    Csi(csi::Part),
    /// For mounts: one of their processes
    #[command(name = "__mount", hide = true)]
    MountProcess { role: mount::Role, dir: std::path::PathBuf },
    /// For completion scripts: complete the last word
    #[command(name = "__complete", hide = true)]
    Complete(complete::CompleteArgs),
    /// For nodes: build the sandbox of an ETL program
    #[command(name = "__etl", hide = true)]
    Sandbox { stage: String },
}

/// Runs one command.
pub(crate) fn run(cli: Cli) -> Result<(), ToolError> {
    let context = || commands::Context::new(&cli.common);
    match cli.command {
        Command::Run(args) => crate::run::run(args, cli.common.quiet),
        Command::RunProcess(process) => crate::run::run_process(process),
        Command::Playground(args) => playground::run(args),
        Command::Serve(args) => serve::run(*args),
        Command::Server(args) => server::run(&args),
        Command::Ready => {
            let context = context()?;
            context.client.ready()?;
            context.output.result(&serde_json::json!({ "ready": true }), |out| writeln!(out, "ready"))
        }
        Command::Init(args) => init::run(&cli.common, &args),
        Command::Certificate(command) => init::certificate(&cli.common, &command),
        Command::Kubernetes(step) => kubernetes::run(step),
        Command::Version => Output { json: cli.common.json }
            .result(&serde_json::json!({ "version": VERSION }), |out| {
                writeln!(out, "weir {}", *VERSION_TEXT)
            }),
        Command::Sync(args) => sync::run(&context()?, &args),
        Command::Csi(part) => csi::run(part),
        Command::Mount(args) => mount::run(&cli.common, &args),
        Command::MountProcess { role, .. } => mount::run_role(role),
        Command::Presign(args) => presign::run(&context()?, &args),
        Command::Create(args) => create::run(&context()?, args),
        Command::Ls(args) => ls::run(&context()?, args),
        Command::Put(args) => put::run(&context()?, args),
        Command::Get(args) => get::run(&context()?, args),
        Command::Head(args) => head::run(&context()?, args),
        Command::Cp(args) => cp::copy(&context()?, args),
        Command::Mv(args) => mv::run(&context()?, args),
        Command::Rm(args) => rm::run(&context()?, args),
        Command::Rmb(args) => rmb::run(&context()?, args),
        Command::Summary(args) => summary::run(&context()?, args),
        Command::Archive(args) => archive::run(&context()?, args),
        Command::Dsort(args) => dsort::run(&context()?, &args),
        Command::Cache(args) => cache::run(&cli.common, args),
        Command::Flush(args) => flush::run(&context()?, &args),
        Command::Prefetch(args) => prefetch::run(&context()?, args),
        Command::Evict(args) => evict::run(&context()?, args),
        Command::Download(args) => download::run(&context()?, args),
        Command::Promote(args) => promote::run(&context()?, args),
        Command::Etl(command) => etl::run(context, command),
        Command::Sandbox { stage } => Err(ToolError::Node(weir_node::enter_sandbox(&stage))),
        Command::Show(command) => show::run(&context()?, command),
        Command::Bucket(command) => bucket::run(&context()?, command),
        Command::Config(command) => config::run(&context()?, command),
        Command::Job(command) => jobs::run(&context()?, command),
        Command::Wait(args) => job::wait(&context()?, &args),
        Command::Remote(command) => remote::run(&context()?, command),
        Command::Cluster(command) => cluster::run(&context()?, command),
        Command::Mountpath(command) => mountpath::run(&context()?, command),
        Command::Scrub(args) => scrub::run(&context()?, args),
        Command::Logs(args) => logs::run(&context()?, args),
        Command::Status { object: None } => top::run(&context()?, &top::TopArgs::once()),
        Command::Status { object: Some(_) } => Err(ToolError::Usage(
            "`weir status` takes no argument: `weir head ais://BUCKET/OBJECT` shows an object".into(),
        )),
        Command::Top(args) => top::run(&context()?, &args),
        Command::Trace(args) => trace::run(&context()?, args),
        Command::Usage(args) => activity::usage(&context()?, &args),
        Command::Load(args) => load::run(&cli.common, args),
        Command::Bench(args) => bench::run(&cli.common, &args),
        Command::User(command) => user::run(&context()?, command),
        Command::Key(command) => key::run(&context()?, command),
        Command::S3(command) => documents::s3(&context()?, command),
        Command::Quota(command) => budgets::quota(&context()?, command),
        Command::Rate(command) => budgets::rate(&context()?, command),
        Command::Token(args) => token::run(&cli.common, args),
        Command::Completion(args) => completion::run(args),
        Command::Complete(args) => complete::run(usage::definition(), args),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn definitions_hold_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn lines_are_understood() {
        let check = |line: &str, good: bool| {
            let got = Cli::try_parse_from(line.split(' '));
            assert_eq!(got.is_ok(), good, "{line}: {got:?}");
        };
        check("weir ls", true);
        check("weir ls ais://b --json", true);
        check("weir --endpoint http://h:1 ls s3://b/p", true);
        check("weir ls bucket", false);
        check("weir put f ais://b/o", true);
        check("weir put f", false);
        check("weir put -r d --jobs 3 ais://b/p/", true);
        check("weir put a b c ais://b/", true);
        check("weir put f --as-prefix ais://b/p", false);
        check("weir get ais://b/1 ais://b/2 out/", true);
        check("weir ls ais://b --props name,copies", true);
        check("weir ls ais://b --props nonsense", false);
        check("weir get ais://b/o", true);
        check("weir get ais://b/o - --range 0-9", true);
        check("weir get ais://b -r d", true);
        check("weir rm ais://b", false);
        check("weir create ais://b ais://c", true);
        check("weir create ais://b/o", false);
        check("weir show cluster", true);
        check("weir show bucket s3://b", true);
        check("weir show job", true);
        check("weir show job copy-bck --all", true);
        check("weir wait KQ6h9CHEObA CFWWdJfVhF4 --timeout 60", true);
        check("weir wait", false);
        check("weir completion bash", true);
        check("weir playground --dir /tmp/x --port 8080 --mountpaths 2 --origin http://h", true);
        check("weir playground --gateways 3 --targets 3 --mountpaths 2", true);
        check("weir serve --config f.toml --shards 4", true);
        check("weir serve --role target --seed h:1 --intra-control 127.0.0.1:1 --join-secret f", true);
        check("weir cluster set-primary p1p1p1p1", true);
        check("weir cluster maintenance t1t1t1t1 --stop", true);
        check("weir cluster remove", false);
        check("weir mountpath list", true);
        check("weir mountpath attach /disks/3 --node t1t1t1t1", true);
        check("weir mountpath attach /disks/3 --label shelf", true);
        check("weir mountpath check /disks/3", true);
        check("weir mountpath detach /disks/3 --no-resilver", true);
        check("weir mountpath attach", false);
        check("weir load get --endpoint http://h:1 --json - --server-pid 1", true);
        check("weir load --help", true);
        check("weir config show space lru.enabled", true);
        check("weir config set space.lowwm=70 space.highwm=80", true);
        check("weir config set space.lowwm", false);
        check("weir config reset -f", true);
        check("weir bucket props set ais://b mirror.enabled=true", true);
        check("weir bucket props set ais://b", false);
        check("weir bucket props reset ais://b", true);
        check("weir job start lru", true);
        check("weir job start resilver --node t1t1t1t1 --wait", true);
        check("weir job stop g1", true);
        check("weir job ls --all", true);
        check("weir job wait g1", true);
        check("weir summary ais://b/p/ s3://c --origin", true);
        check("weir cp ais://a ais://b", true);
        check("weir cp -r ais://a/p/ ais://a/q ais://b/new/ --no-wait", true);
        check("weir cp file ais://b/", false);
        check("weir cp ais://a", false);
        check("weir mv ais://a/x ais://a/y", true);
        check("weir promote /data/in ais://b/in/ -r --overwrite", true);
        check("weir logs t1t1t1t1 -f -n 20 --errors", true);
        check("weir logs --save out -f", false);
        check("weir scrub ais://b ais://c", true);
        check("weir top --once", true);
        check("weir status --json", true);
        check("weir bucket props set ais://b --replicas 2", true);
        check("weir token --dir /d --monitor --read-only", false);
        check("weir trace s3://b/p/ --client ::1 --slower-than 100ms -n 5", true);
        check("weir trace --slower-than 100", false);
        check("weir usage --by client", false);
        check("weir cluster shutdown -f", true);
        check("weir cache", true);
        check("weir cache s3://b --json", true);
        check("weir cache set s3://b/p/ --pin --budget 1T --max-age 5s", true);
        check("weir cache set s3://b --pin --no-pin", false);
        check("weir cache set s3://b", false);
        check("weir cache set s3://b/p/ --write-back --max-pending 1T", true);
        check("weir flush s3://b/p/ --timeout 60", true);
        check("weir flush s3://b --discard --resume", false);
        check("weir cache unset s3://b --no-cache", true);
        check("weir prefetch -r s3://b/train/ --latest", true);
        check("weir prefetch ais://b/o", false);
        check("weir download https://h/a https://h/b ais://b/", true);
        check("weir download https://h/a", false);
        check("weir etl try spec.yaml in out --args x", true);
        check("weir etl init spec.yaml --name etl-one", true);
        check("weir etl get one>>two ais://b/o", true);
        check("weir etl bucket one ais://b ais://c --dry-run --continue-on-error", true);
        check("weir etl rm", false);
        check("weir archive ais://b/x ais://b/y ais://c/all.tar --append", true);
        check("weir archive ais://b/all.tar", false);
        check("weir dsort ais://a/s-{0..9}.tar ais://b/n-%03d.tar --by shuffle --dry-run", true);
        check("weir __complete -- weir ls --", true);
        check("weir user add ann --read ais://data --write ais://data/ann/ --allow write=s3://backup", true);
        check("weir user add ann --read data", false);
        check("weir user set ann --admin", true);
        check("weir user rm ann bob", true);
        check("weir key create ann --days 90 --read *", true);
        check("weir key create", true);
        check("weir key rotate WEIR1 --keep 1", true);
        check("weir quota set ais://b --bytes 10T --objects 5", true);
        check("weir quota set ais://b", false);
        check("weir quota rm ais://b", true);
        check("weir rate set ann --requests 500", true);
        check("weir rate set ann", false);
        check("weir token --dir /d --read-only", true);
        check("weir token --dir /d --user ann", true);
        check("weir token --dir /d --user ann --read-only", false);
        check("weir token", false);
        check("weir token revoke a.b.c -", true);
        check("weir mount s3://b/train /mnt/train --ttl 0 --memory 64m", true);
        check("weir mount s3://b /mnt/b --write --immutable", false);
        check("weir mount s3://b /mnt/b --memory 1m", false);
        check("weir nothing", false);
    }
}
