//! The defaults of a command on a host that `weir init` has set up.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;

use weir_client::Sources;

use super::env;

const CONFIG: &str = "/etc/weir/weir.toml";
/// Each of these shows that the user has chosen a cluster or an identity.
const CHOICES: [&str; 9] = [
    "WEIR_ENDPOINT",
    "AIS_ENDPOINT",
    "WEIR_TOKEN",
    "AIS_AUTHN_TOKEN",
    "WEIR_TOKEN_KEY_FILE",
    "AIS_CLIENT_CA",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_STS",
    "AWS_ACCESS_KEY_ID",
];

/// The address, CA and token key of this host's node. `None` if a variable makes another choice, or the caller cannot
/// read the key. A caller who can read it could issue an administrator's token anyway.
pub(super) fn sources() -> Option<Sources> {
    if env(&CHOICES).is_some() {
        return None;
    }
    let file = env(&["WEIR_CONFIG"]).unwrap_or(CONFIG.into());
    let config = weir_node::read_config(file.as_ref()).ok().filter(|config| config.auth.tokens)?;
    let (authority, key) = (Path::new(&file).with_file_name("ca.crt"), config.dir.join("token.key"));
    let readable = |path: &Path| File::open(path).ok().and(path.to_str()).map(str::to_owned);
    // Unlike AIS_CLIENT_CA, this variable adds to the host's CAs, one of which may have issued a later certificate.
    let variables = vec![
        ("AWS_CA_BUNDLE".into(), readable(&authority)?),
        ("WEIR_TOKEN_KEY_FILE".into(), readable(&key)?),
    ];
    let (host, port) = (config.advertise.public.as_str(), config.listen.port());
    let address = match host.parse() {
        Ok(address) => SocketAddr::new(address, port).to_string(),
        Err(_) if host.is_empty() => config.listen.to_string(),
        Err(_) => format!("{host}:{port}"),
    };
    Some(Sources { endpoint: Some(format!("https://{address}")), variables, ..Sources::default() })
}
