//! `weir certificate renew`: signs the certificate of this host again, with the authority that `weir init` has made.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::json;
use weir_node::x509::subject_alt_names;

use super::certificates::{HOST_DAYS, Pair};
use super::files::{self, AUTHORITY, AUTHORITY_KEY, CONFIG, PUBLIC, of_certificate};
use crate::cli::Common;
use crate::error::ToolError;
use crate::output::Output;

#[derive(Subcommand, Debug)]
pub(crate) enum CertificateCommand {
    /// Renew this host's certificate, if the CA of `weir init` issued it. It keeps its names, and gains those in the
    /// configuration. The node needs no restart
    Renew {
        /// The configuration directory
        #[arg(long, value_name = "DIR", default_value = super::service::CONFIG_DIR)]
        config_dir: PathBuf,
        /// Also renew the CA certificate ca.crt, which expires ten years after the first `weir init`. All clients need the
        /// new file by then
        #[arg(long)]
        authority: bool,
    },
}

pub(crate) fn certificate(common: &Common, command: &CertificateCommand) -> Result<(), ToolError> {
    let CertificateCommand::Renew { config_dir: dir, authority: renews_authority } = command;
    let read = |path: PathBuf| fs::read_to_string(&path).map_err(ToolError::file(path));
    let config = weir_node::read_config(&dir.join(CONFIG)).map_err(super::of_node)?;
    let foreign = |path: &Path| {
        ToolError::Usage(format!(
            "{}: `weir init` has not made this certificate, so nothing was changed. Get a new one from its issuer, and \
             replace the file",
            path.display()
        ))
    };
    let no_tls = || ToolError::Usage(format!("{}: expected a section [tls]", dir.join(CONFIG).display()));
    let tls = config.tls.clone().ok_or_else(no_tls)?;
    if !dir.join(AUTHORITY_KEY).exists() {
        return Err(foreign(&tls.certificate));
    }
    let authority = Pair { certificate: read(dir.join(AUTHORITY))?, key: read(dir.join(AUTHORITY_KEY))? };
    let read_own = |path: &Path| {
        let chain = weir_node::read_certificates(path).map_err(super::of_node)?;
        if authority.has_signed(&chain) { Ok(chain) } else { Err(foreign(path)) }
    };
    let names = read_own(&tls.certificate)?.first().and_then(|old| subject_alt_names(old));
    let mut names = names.ok_or_else(|| foreign(&tls.certificate))?;
    for name in super::names::of_certificate(&config) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    // The key stays, so that one rename replaces the pair.
    let host = authority.sign_key(names.clone(), &read(tls.key)?).map_err(of_certificate)?;
    if *renews_authority {
        read_own(&dir.join(AUTHORITY))?;
        replace(&dir.join(AUTHORITY), &authority.renewed().map_err(of_certificate)?.certificate)?;
    }
    replace(&tls.certificate, &host.certificate)?;
    let result = json!({ "certificate": tls.certificate, "names": names, "days": HOST_DAYS });
    Output { json: common.json }.result(&result, |out| {
        writeln!(out, "{} is valid for {} and {HOST_DAYS} days", tls.certificate.display(), names.join(", "))
    })
}

/// Replaces a certificate atomically. It keeps its owner.
fn replace(path: &Path, text: &str) -> Result<(), ToolError> {
    let new = path.with_extension("crt.new");
    let replaced = fs::metadata(path).and_then(|old| {
        // A file of an interrupted run may be there. If it stays, the next line reports that.
        drop(fs::remove_file(&new));
        files::create(&new, text, PUBLIC)?;
        chown(&new, Some(old.uid()), Some(old.gid()))?;
        fs::rename(&new, path)
    });
    replaced.map_err(ToolError::file(path))
}
