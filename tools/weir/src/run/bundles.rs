//! The CA bundles with which the program trusts the proxy, besides all that it would trust without it.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use pem::{EncodeConfig, LineEnding, Pem};
use weir_origin::AwsSettings;

const PREFIX: &str = "weir-run-";

/// A temporary directory with certificates, none of which is secret.
#[derive(Default)]
pub(super) struct Bundles {
    /// The lock keeps other runs and systemd's cleaner from removing the directory.
    dir: Option<(PathBuf, File)>,
}

impl Bundles {
    /// Writes the bundles, and returns the variables that name them. A variable stays as it is if the certificates that it
    /// stands for cannot be read, because the program would lose them.
    pub(super) fn write(
        &mut self,
        authority: &str,
        aws: &AwsSettings,
    ) -> io::Result<Vec<(&'static str, String)>> {
        let dir = self.make_dir()?;
        let read = |file: &String| fs::read(file).ok().map(|text| [&text[..], b"\n"].concat());
        let named =
            |name: &str| std::env::var(name).ok().filter(|file| !file.is_empty()).map(|file| read(&file));
        let of_host = of_host();
        let with_host = |more: Vec<u8>| Some([&of_host.clone()?[..], &more].concat());
        // The variable outranks the bundles of all profiles, so it must have them all.
        let of_profiles =
            || with_host(aws.ca_bundles_of_profiles.iter().filter_map(read).flatten().collect());
        let bases = [
            ("SSL_CERT_FILE", named("SSL_CERT_FILE").unwrap_or_else(|| of_host.clone())),
            ("CURL_CA_BUNDLE", named("CURL_CA_BUNDLE").unwrap_or_else(|| of_host.clone())),
            // Without this one, requests reads curl's variable, and botocore trusts the public authorities.
            (
                "REQUESTS_CA_BUNDLE",
                named("REQUESTS_CA_BUNDLE")
                    .unwrap_or_else(|| with_host(named("CURL_CA_BUNDLE").flatten().unwrap_or_default())),
            ),
            (
                "AWS_CA_BUNDLE",
                named("AWS_CA_BUNDLE").unwrap_or_else(|| {
                    aws.ca_bundle
                        .as_ref()
                        .filter(|own| aws.ca_bundles_of_profiles.contains(own))
                        .and_then(|_| of_profiles())
                }),
            ),
            ("NODE_EXTRA_CA_CERTS", named("NODE_EXTRA_CA_CERTS").unwrap_or(Some(Vec::new()))),
        ];
        let (mut files, mut variables) = (HashMap::new(), Vec::new());
        for (name, base) in bases.into_iter().filter_map(|(name, base)| Some((name, base?))) {
            if !files.contains_key(&base) {
                let file = dir.join(format!("{}.pem", files.len()));
                fs::write(&file, [&base, authority.as_bytes()].concat())?;
                files.insert(base.clone(), file);
            }
            variables.push((name, files[&base].display().to_string()));
        }
        Ok(variables)
    }

    /// Also removes the directories of killed runs.
    fn make_dir(&mut self) -> io::Result<PathBuf> {
        let parent = std::path::absolute(super::disk::temp_dir())?;
        let prefix = format!("{PREFIX}{}-", nix::unistd::geteuid());
        for entry in fs::read_dir(&parent)?.flatten() {
            // A new directory has its lock before its first file.
            if entry.file_name().to_string_lossy().starts_with(&prefix)
                && entry.path().join("0.pem").exists()
                && File::open(entry.path()).is_ok_and(|dir| dir.try_lock().is_ok())
            {
                drop(fs::remove_dir_all(entry.path()));
            }
        }
        let dir = parent.join(format!("{prefix}{:016x}", rand::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&dir)?;
        let (_, lock) = self.dir.insert((dir.clone(), File::open(&dir)?));
        // Some file systems have no locks, and then no run can take this one either.
        drop(lock.try_lock());
        Ok(dir)
    }
}

impl Drop for Bundles {
    fn drop(&mut self) {
        self.dir.iter().for_each(|(dir, _)| drop(fs::remove_dir_all(dir)));
    }
}

/// The host's authorities in PEM. `None` if it has none.
fn of_host() -> Option<Vec<u8>> {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let all = rustls_native_certs::load_native_certs().certs;
    let text = String::from_iter(
        all.iter().map(|der| pem::encode_config(&Pem::new("CERTIFICATE", der.to_vec()), config)),
    );
    Some(text.into_bytes()).filter(|text| !text.is_empty())
}
