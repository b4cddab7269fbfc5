//! The files that `weir init` writes. Only the node's account can read those with secrets.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::unistd::{User, setgid, setgroups, setuid};
use serde_json::json;
use toml::{Table, Value};
use weir_node::Location;

use super::answers::Answers;
use super::certificates::Pair;
use super::disks::OF_NODE;
use super::inherited::Inherited;
use super::joining::Joining;
use super::{InitArgs, service};
use crate::commands::env;
use crate::error::ToolError;
use crate::output::{Output, shell_word};

pub(super) const CONFIG: &str = "weir.toml";
pub(super) const AUTHORITY: &str = "ca.crt";
pub(super) const CLIENT: &str = "client.env";
pub(super) const CERTIFICATE: &str = "tls.crt";
pub(super) const AUTHORITY_KEY: &str = "ca.key";
const SECRET: &str = "secret";
const TOKEN_KEY: &str = "token.key";
const JOIN_CLUSTER: &str = "join_cluster";
const PRIVATE: u32 = 0o600;
pub(super) const PUBLIC: u32 = 0o644;

/// The values that all hosts of a cluster share.
pub(super) struct Shared {
    authority: Pair,
    secret: String,
    token_key: String,
    pub(super) inherited: Inherited,
}

impl Shared {
    pub(super) fn new(answers: &Answers, args: &InitArgs) -> Result<Self, ToolError> {
        let random = || hex::encode(rand::random::<[u8; 32]>());
        let mut settings =
            Table::from_iter([("seeds".into(), vec![answers.intra_control().to_string()].into())]);
        settings.extend(origin(answers).map(|origin| ("origins".into(), vec![origin].into())));
        set(&mut settings, ["auth", "open"], &["health"]);
        set(&mut settings, ["auth", "trusted_proxies"], &args.trusted_proxies);
        set(&mut settings, ["redirect", "networks"], &args.redirect_networks);
        let authority = Pair::of_new_authority().map_err(of_certificate)?;
        Ok(Self {
            authority,
            secret: random(),
            token_key: random(),
            inherited: Inherited { settings, ..Inherited::default() },
        })
    }

    /// Reads them from a copy of another host's directory.
    pub(super) fn read(copy: &Path, joining: &Joining, files: &Files) -> Result<Self, ToolError> {
        let read = |name: &str| fs::read_to_string(copy.join(name)).map_err(ToolError::file(copy.join(name)));
        let mut inherited = Inherited::read(copy, &files.config)?;
        inherited.settings.insert("seeds".into(), joining.seeds.clone().into());
        inherited.settings.insert(JOIN_CLUSTER.into(), joining.cluster.clone().into());
        let authority = Pair { certificate: read(AUTHORITY)?, key: read(AUTHORITY_KEY)? };
        if weir_node::read_certificates(&copy.join(CERTIFICATE))
            .is_ok_and(|chain| !authority.has_signed(&chain))
        {
            inherited.warnings.push(format!(
                "warning: another CA has issued the other host's certificate. This host gets one from {AUTHORITY}: \
                 replace {} and its key if clients do not trust that",
                files.at(CERTIFICATE).display()
            ));
        }
        Ok(Self { authority, secret: read(SECRET)?, token_key: read(TOKEN_KEY)?, inherited })
    }

    /// Adds the ID of the cluster that the first host has created.
    pub(super) fn bind_to(&mut self, cluster: String) {
        self.inherited.settings.insert(JOIN_CLUSTER.into(), cluster.into());
    }
}

/// Sets a key to a list, unless that is empty.
pub(super) fn set(settings: &mut Table, [section, key]: [&str; 2], list: &[impl ToString]) {
    if !list.is_empty()
        && let Value::Table(section) = settings.entry(section).or_insert(Table::new().into())
    {
        section.insert(key.into(), Vec::from_iter(list.iter().map(ToString::to_string)).into());
    }
}

/// The S3 origin. A service lacks this environment, so lasting keys go into the configuration.
fn origin(answers: &Answers) -> Option<Table> {
    let region = env(&["AWS_REGION", "AWS_DEFAULT_REGION"]).unwrap_or("us-east-1".into());
    let of_aws = || answers.bucket.as_ref().map(|_| format!("https://s3.{region}.amazonaws.com"));
    let endpoint = answers.origin.clone().or_else(of_aws)?;
    let keys = env(&["AWS_ACCESS_KEY_ID"]).zip(env(&["AWS_SECRET_ACCESS_KEY"]));
    let credential = match (
        keys.filter(|_| env(&["AWS_SESSION_TOKEN"]).is_none()),
        env(&["AWS_DEFAULT_PROFILE", "AWS_PROFILE"]),
    ) {
        (Some((id, secret)), _) => vec![("access_key", id), ("secret_key", secret)],
        (None, Some(profile)) => vec![("profile", profile)],
        (None, None) => vec![("credentials", "aws".into())],
    };
    let fields =
        [("provider", "s3".into()), ("endpoint", endpoint), ("region", region)].into_iter().chain(credential);
    Some(fields.map(|(key, value)| (key.to_owned(), Value::String(value))).collect())
}

pub(super) fn after(listen: SocketAddr, ports: u16) -> SocketAddr {
    SocketAddr::new(listen.ip(), listen.port() + ports)
}

pub(super) fn of_certificate(error: rcgen::Error) -> ToolError {
    ToolError::Usage(format!("the certificate cannot be made: {error}"))
}

/// The directories of a new node.
pub(super) struct Files {
    pub(super) config: PathBuf,
    pub(super) state: PathBuf,
}

/// The files of a new node. They are deleted again unless they are kept, so that the command can be repeated.
pub(super) struct Written {
    paths: Vec<PathBuf>,
    /// The directory of the node's state, which was empty.
    state: Option<PathBuf>,
}

impl Written {
    pub(super) fn keep(mut self) {
        (self.paths, self.state) = Default::default();
    }
}

impl Drop for Written {
    fn drop(&mut self) {
        for path in self.state.iter().flat_map(|state| entries(state)).chain(self.paths.drain(..)) {
            // The error that ended the command matters more than one of these.
            drop(if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) });
        }
    }
}

/// The entries of a directory, without the one that a new file system has, and the account's profiles for AWS.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    all.filter(|path| !path.ends_with("lost+found") && !path.ends_with(".aws")).collect()
}

impl Files {
    /// Fails if there is a node in these directories.
    pub(super) fn new(config: &Path, state: &Path) -> Result<Self, ToolError> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(ToolError::file(path));
        let files = Self { config: absolute(config)?, state: absolute(state)? };
        if (files.at(CONFIG).exists() && !files.has_example()) || !entries(&files.state).is_empty() {
            return Err(ToolError::Usage(format!(
                "{} exists, or {} is not empty: this host has a node. Choose another --config-dir and --dir for a second one",
                files.at(CONFIG).display(),
                files.state.display()
            )));
        }
        match Location::of(&files.state).contains(&Location::of(&files.config)) {
            true => Err(ToolError::Usage("--config-dir: expected a directory outside of --dir".into())),
            false => Ok(files),
        }
    }

    /// Refuses a disk that would hold the configuration. A node takes only empty disks.
    pub(super) fn check_outside_of(&self, disks: &[PathBuf]) -> Result<(), ToolError> {
        let config = Location::of(&self.config);
        match disks.iter().find(|disk| Location::of(disk).contains(&config)) {
            Some(disk) => Err(ToolError::Usage(format!(
                "--config-dir: expected a directory outside of --disk {}",
                disk.display()
            ))),
            None => Ok(()),
        }
    }

    /// Whether the configuration is the example that the package brings.
    fn has_example(&self) -> bool {
        fs::read(self.at(CONFIG))
            .is_ok_and(|text| text == include_bytes!("../../../../docs/deploy/weir.toml"))
    }

    pub(super) fn at(&self, name: &str) -> PathBuf {
        self.config.join(name)
    }

    /// The text of the node's configuration.
    pub(super) fn configuration(&self, answers: &Answers, shared: &Shared) -> Result<String, ToolError> {
        let path = |path: &Path| path.to_string_lossy().into_owned();
        let own = json!({
            "dir": path(&self.state),
            "mountpaths": Vec::from_iter(answers.disks.iter().map(|disk| path(disk))),
            "listen": answers.listen,
            "intra_control": answers.intra_control(),
            "intra_data": after(answers.listen, 2),
            "intra_tls": "required",
            "join_secret": path(&self.at(SECRET)),
            "advertise": { "public": answers.host },
            "auth": { "tokens": true },
            "tls": { "certificate": path(&self.at(CERTIFICATE)), "key": path(&self.at("tls.key")) },
        });
        let mut all = shared.inherited.settings.clone();
        weir_node::merge_config(
            &mut all,
            Table::try_from(own).map_err(|error| ToolError::Usage(error.to_string()))?,
        );
        Ok(format!("# A node of Weir. docs/reference/configuration.md has all keys.\n{all}"))
    }

    /// Makes the directories. Root gives them and the disks to the owner, and goes on as the owner.
    pub(super) fn become_owner(
        &self,
        user: Option<&User>,
        disks: &[PathBuf],
        output: Output,
    ) -> Result<(), ToolError> {
        for dir in [&self.config, &self.state].into_iter().chain(disks) {
            fs::create_dir_all(dir).map_err(ToolError::file(dir))?;
            if let Some(user) = &user {
                chown(dir, Some(user.uid.into()), Some(user.gid.into())).map_err(ToolError::file(dir))?;
            }
        }
        fs::set_permissions(&self.state, fs::Permissions::from_mode(0o700))
            .map_err(ToolError::file(&self.state))?;
        let Some(user) = user else { return Ok(()) };
        if self.config == Path::new(service::CONFIG_DIR) {
            service::allow(user, &[disks, std::slice::from_ref(&self.state)].concat(), output)?;
        }
        let changed = setgroups(&[]).and_then(|()| setgid(user.gid)).and_then(|()| setuid(user.uid));
        changed.map_err(|error| ToolError::Usage(format!("cannot go on as {}: {error}", user.name)))
    }

    /// Writes all files of the node. It replaces none.
    pub(super) fn write(
        &self,
        answers: &Answers,
        shared: &Shared,
        config: &str,
        names: Vec<String>,
    ) -> Result<Written, ToolError> {
        let host = shared.authority.sign(names).map_err(of_certificate)?;
        let mut written = Written { paths: Vec::new(), state: None };
        if self.has_example() {
            fs::rename(self.at(CONFIG), self.at("weir.toml.example"))
                .map_err(ToolError::file(self.at(CONFIG)))?;
        }
        for (path, text, mode) in [
            (self.at(AUTHORITY), shared.authority.certificate.as_str(), PUBLIC),
            (self.at(AUTHORITY_KEY), &shared.authority.key, PRIVATE),
            (self.at(CERTIFICATE), &host.certificate, PUBLIC),
            (self.at("tls.key"), &host.key, PRIVATE),
            (self.at(SECRET), &shared.secret, PRIVATE),
            (self.at(TOKEN_KEY), &shared.token_key, PRIVATE),
            (self.state.join(TOKEN_KEY), &shared.token_key, PRIVATE),
            (self.at(CONFIG), config, PRIVATE),
        ] {
            create(&path, text, mode).map_err(ToolError::file(&path))?;
            written.paths.push(path);
        }
        for (path, (content, mode)) in &shared.inherited.files {
            // A setting may name one of the files above, or one that the operator has put there already.
            if written.paths.contains(path) || fs::read(path).is_ok_and(|present| present == *content) {
                continue;
            }
            let made = path.parent().map_or(Ok(()), fs::create_dir_all);
            made.and_then(|()| create(path, content, *mode)).map_err(ToolError::file(path))?;
            written.paths.push(path.clone());
        }
        // Only now is it certain that no other run of this command uses these directories.
        written.state = Some(self.state.clone());
        let on_disks = answers.disks.iter().flat_map(|disk| OF_NODE.map(|name| disk.join(name)));
        written.paths.extend(on_disks);
        Ok(written)
    }

    /// Replaces the configuration atomically.
    pub(super) fn rewrite(&self, config: &str) -> Result<(), ToolError> {
        let new = self.at("weir.toml.new");
        create(&new, config, PRIVATE).map_err(ToolError::file(&new))?;
        let replaced = fs::rename(&new, self.at(CONFIG)).and_then(|()| File::open(&self.config)?.sync_all());
        replaced.map_err(ToolError::file(self.at(CONFIG)))
    }

    /// Writes the variables with which S3 clients use this key.
    pub(super) fn write_client(&self, endpoint: String, key: &weir_ais::NewKeyJson) -> Result<(), ToolError> {
        let variables = [
            ("AWS_ENDPOINT_URL", endpoint),
            ("AWS_CA_BUNDLE", self.at(AUTHORITY).to_string_lossy().into_owned()),
            ("AWS_ACCESS_KEY_ID", key.id.clone()),
            ("AWS_SECRET_ACCESS_KEY", key.secret.clone()),
        ];
        let lines = variables.map(|(name, value)| format!("export {name}={}\n", shell_word(&value))).concat();
        create(&self.at(CLIENT), lines + "unset AWS_SESSION_TOKEN\n", PRIVATE)
            .map_err(ToolError::file(self.at(CLIENT)))
    }
}

pub(super) fn create(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(content.as_ref())?;
    file.sync_all()?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
