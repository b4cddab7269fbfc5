//! The names of a host. The further ones are in `auth.hosts`, where `.example.com` stands for `*.example.com`.

use rustls::pki_types::ServerName;
use toml::{Table, Value};
use weir_node::NodeConfig;

/// Reads a value of `--dns-name`, and returns it in the form of `auth.hosts`.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    match ServerName::try_from(name.strip_prefix("*.").unwrap_or(&name)) {
        Ok(_) => Ok(name.trim_start_matches('*').to_owned()),
        Err(_) => {
            Err("expected a name such as weir.example.com or *.example.com, without a scheme or a port")
        }
    }
}

/// Adds names to those that the host has inherited.
pub(super) fn add(settings: &mut Table, names: &[String]) {
    let inherited = settings.get("auth").and_then(|auth| auth.get("hosts")?.as_array());
    let inherited = inherited.into_iter().flatten().filter_map(Value::as_str).map(String::from);
    let all = Vec::from_iter(inherited.filter(|name| !names.contains(name)).chain(names.iter().cloned()));
    super::files::set(settings, ["auth", "hosts"], &all);
}

/// The names and addresses that the host's certificate needs.
pub(super) fn of_certificate(config: &NodeConfig) -> Vec<String> {
    let further = config
        .auth
        .hosts
        .iter()
        .map(|name| if name.starts_with('.') { format!("*{name}") } else { name.clone() });
    let own = [config.advertise.public.clone(), config.listen.ip().to_string()];
    own.into_iter()
        .filter(|name| !name.is_empty())
        .chain(further.filter(|name| parse(name).is_ok()))
        .collect()
}
