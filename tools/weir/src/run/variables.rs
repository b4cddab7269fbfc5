//! The variables that send the program's S3 and Hub requests to the cache.
//!
//! The program keeps its credentials, its region and `AWS_ENDPOINT_URL`, so it calls other AWS services as before.

use std::env;
use std::process::Command;

const HOST: &str = "127.0.0.1";
/// For clients that put the bucket into the host name. curl resolves every name below this one to loopback.
pub(super) const DOMAIN: &str = "localhost";

pub(super) fn set(program: &mut Command, port: u16) {
    let (address, url) = (format!("{DOMAIN}:{port}"), format!("http://{HOST}:{port}"));
    program.envs([
        // AWS's SDKs and its CLI, s3fs, pyarrow, and recent versions of the object_store crate.
        ("AWS_ENDPOINT_URL_S3", &*url),
        // Earlier versions of that crate, in Polars, Lance and delta-rs.
        ("AWS_ENDPOINT", &url),
        ("AWS_ALLOW_HTTP", "true"),
        // s5cmd.
        ("S3_ENDPOINT_URL", &url),
        ("DUCKDB_S3_ENDPOINT", &address),
        ("DUCKDB_S3_USE_SSL", "false"),
        ("HF_ENDPOINT", &format!("{url}/v1/hf")),
        ("WEIR_ENDPOINT", &url),
    ]);
    // These would select another cluster's credential.
    for name in ["WEIR_TOKEN", "WEIR_TOKEN_KEY_FILE", "AIS_AUTHN_TOKEN"] {
        program.env_remove(name);
    }
    if ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"].iter().any(|name| env::var_os(name).is_some()) {
        for [name, twin] in [["no_proxy", "NO_PROXY"], ["NO_PROXY", "no_proxy"]] {
            program.env(name, with_loopback(&env::var(name).or_else(|_| env::var(twin)).unwrap_or_default()));
        }
    }
}

fn with_loopback(exceptions: &str) -> String {
    match exceptions.trim() {
        "" => format!("{HOST},{DOMAIN}"),
        // A star counts only if it stands alone.
        "*" => "*".into(),
        others => format!("{others},{HOST},{DOMAIN}"),
    }
}
