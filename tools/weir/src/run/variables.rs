//! The variables that lead the program to the cache. None of them changes an S3 client's endpoint or credentials.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{env, io};

use weir_origin::AwsSettings;

use super::bundles::Bundles;
use super::group::{self, Group};
use super::proxy::{HUB_PATH, Proxy, Relay};

/// The variable that tells an inner run how to undo the others.
const SAVED: &str = "WEIR_RUN_SAVED";
const LOOPBACK: [&str; 2] = ["localhost", "127.0.0.1"];

/// Each changed variable with its value before the run, and within it. `None` stands for unset.
#[derive(Default)]
pub(super) struct Variables(BTreeMap<String, [Option<String>; 2]>);

/// Within another run, or in a job that inherited its variables, starts this command again with the variables from before that
/// run. Those that the program has changed since stay.
pub(super) fn leave_outer_run() -> io::Result<()> {
    let Some(saved) = env::var_os(SAVED) else { return Ok(()) };
    let saved: BTreeMap<String, [Option<String>; 2]> = serde_json::from_slice(saved.as_encoded_bytes())?;
    let mut command = Command::new(env::current_exe()?);
    for (name, [before, within]) in saved {
        if env::var(&name).ok() == within {
            put(&mut command, &name, before.as_deref());
        }
    }
    Err(command.args(env::args_os().skip(1)).env_remove(SAVED).exec())
}

fn put(command: &mut Command, name: &str, value: Option<&str>) {
    match value {
        Some(value) => command.env(name, value),
        None => command.env_remove(name),
    };
}

fn first(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| env::var(name).ok().filter(|value| !value.is_empty()))
}

impl Variables {
    fn set(&mut self, name: &str, value: Option<&str>) {
        self.0.insert(name.into(), [env::var(name).ok(), value.map(str::to_owned)]);
    }

    pub(super) fn apply(&self, program: &mut Command, group: Option<&Group>) {
        self.0.iter().for_each(|(name, [_, within])| put(program, name, within.as_deref()));
        program.env(SAVED, serde_json::json!(self.0).to_string());
        program.envs(group.map(|group| (group::TAKEN, &group.name)));
    }

    /// For Weir's own clients.
    pub(super) fn name_cache(&mut self, endpoint: &str) {
        self.set("WEIR_ENDPOINT", Some(endpoint));
        // These would select another cluster's credential.
        for name in ["WEIR_TOKEN", "WEIR_TOKEN_KEY_FILE", "AIS_AUTHN_TOKEN"] {
            self.set(name, None);
        }
        self.exempt_loopback(|_| true);
    }

    /// For the Hub's and S3's clients. The error says why the latter must do without the proxy.
    pub(super) fn name_proxy(
        &mut self,
        proxy: &Proxy,
        aws: &AwsSettings,
        bundles: &mut Bundles,
    ) -> Result<(), String> {
        let (url, origin) = (format!("http://{}", proxy.address), proxy.origin());
        let is_tls = origin.scheme_str() == Some("https");
        let (has_http, has_https) =
            (first(&["http_proxy", "HTTP_PROXY"]), first(&["https_proxy", "HTTPS_PROXY"]));
        // The proxy could not take the route that the program's requests take.
        Relay::unusable_proxy().map_or(Ok(()), |why| Err(format!("for the cache, {why}")))?;
        if first(&["all_proxy", "ALL_PROXY"]).is_some() && (has_http.is_none() || has_https.is_none()) {
            return Err("the cache does not follow ALL_PROXY: set HTTP_PROXY and HTTPS_PROXY too".into());
        }
        self.set("HF_ENDPOINT", Some(&format!("{url}{HUB_PATH}")));
        // The user's own proxies are replaced too, because the origin is no longer exempt from them.
        if is_tls || has_https.is_some() {
            let written = bundles.write(proxy.certificate(), aws);
            let written = written.map_err(|error| {
                format!("cannot write a CA bundle to {}: {error}", super::disk::temp_dir().display())
            })?;
            written.into_iter().for_each(|(name, file)| self.set(name, Some(&file)));
            self.set("HTTPS_PROXY", Some(&url));
            // wget reads only this spelling, and none of the bundles.
            if env::var_os("https_proxy").is_some() {
                self.set("https_proxy", Some(&url));
            }
        }
        if !is_tls || has_http.is_some() {
            ["http_proxy", "HTTP_PROXY"].into_iter().for_each(|name| self.set(name, Some(&url)));
        }
        let host = origin.host().unwrap_or_default();
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        // Some clients take `localhost` for every loopback address.
        self.exempt_loopback(|entry| {
            !(Relay::exempts(entry, origin) || is_local && LOOPBACK.contains(&entry))
        });
        Ok(())
    }

    /// Adds loopback to `NO_PROXY` if the program has a proxy, and keeps the entries that `stays` accepts.
    fn exempt_loopback(&mut self, stays: impl Fn(&str) -> bool) {
        let proxies = ["http_proxy", "HTTP_PROXY", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];
        if first(&proxies).is_none() && !proxies.iter().any(|name| self.0.contains_key(*name)) {
            return;
        }
        for [name, twin] in [["no_proxy", "NO_PROXY"], ["NO_PROXY", "no_proxy"]] {
            let before = first(&[name, twin]).unwrap_or_default();
            let entries =
                before.split([',', ' ']).chain(LOOPBACK).filter(|entry| !entry.is_empty() && stays(entry));
            let entries = Vec::from_iter(entries);
            // A star counts only if it stands alone.
            self.set(name, Some(&if entries.contains(&"*") { "*".into() } else { entries.join(",") }));
        }
    }
}
