//! Roles of containers (ECS, EKS Pod Identity) and of EC2 instances (IMDSv2).

use std::net::IpAddr;
use std::path::Path;

use http::{Method, StatusCode, Uri};

use super::environment::Environment;
use super::http::{Ask, Service};
use super::{Keys, answer, files};
use crate::OriginError;

/// The hosts that may be asked over plain HTTP besides loopback: the endpoints of ECS and of EKS Pod Identity.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];

/// The role of the container. `None` if the environment names no endpoint for it.
pub(super) async fn of_container(environment: &Environment) -> Result<Option<Keys>, OriginError> {
    let relative = environment.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let url = match (relative, environment.get("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
        (Some(path), _) => {
            let base = environment.get("AWS_CONTAINER_SERVICE_ENDPOINT").unwrap_or("http://169.254.170.2");
            format!("{base}{path}")
        }
        (None, Some(url)) if is_trusted(url) => url.to_owned(),
        (None, Some(url)) => {
            let place = "AWS_CONTAINER_CREDENTIALS_FULL_URI".into();
            let got = format!("{url:?}; expected https, or http on loopback or at a container's endpoint");
            return Err(OriginError::Config { place, got });
        }
        (None, None) => return Ok(None),
    };
    let token = match environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        // Kubernetes replaces this file, so it is read each time.
        Some(path) => files::text(Path::new(path))?.map(|token| token.trim().to_owned()),
        None => environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
    };
    let headers = token.into_iter().map(|token| ("authorization", token)).collect();
    let (status, body) = Ask::get(&url, headers, Service::Local).send().await?;
    read(&url, status, &body).map(Some)
}

/// Whether a URL may get the container's token.
fn is_trusted(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    match uri.scheme_str() {
        Some("https") => !host.is_empty(),
        Some("http") => is_loopback || CONTAINER_HOSTS.contains(&host),
        _ => false,
    }
}

/// The role of the EC2 instance. `None` if this host is no instance, or one without a role.
pub(super) async fn of_instance(environment: &Environment) -> Result<Option<Keys>, OriginError> {
    if environment.get("AWS_EC2_METADATA_DISABLED").is_some_and(|v| v.eq_ignore_ascii_case("true")) {
        return Ok(None);
    }
    let mode = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE").unwrap_or_default();
    let public =
        if mode.eq_ignore_ascii_case("ipv6") { "http://[fd00:ec2::254]" } else { "http://169.254.169.254" };
    let base = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or(public).trim_end_matches('/');

    let ask = Ask {
        method: Method::PUT,
        url: &format!("{base}/latest/api/token"),
        headers: vec![("x-aws-ec2-metadata-token-ttl-seconds", "300".into())],
        body: String::new(),
        service: Service::Local,
    };
    let token = match ask.send().await {
        Ok((StatusCode::OK, token)) => String::from_utf8_lossy(&token).trim().to_owned(),
        Ok((status, _)) => {
            tracing::debug!("{base} gives no token for its metadata: {status}");
            return Ok(None);
        }
        Err(error) => {
            tracing::debug!("this host is no EC2 instance: {error}");
            return Ok(None);
        }
    };
    let headers = vec![("x-aws-ec2-metadata-token", token)];
    let roles = format!("{base}/latest/meta-data/iam/security-credentials/");
    let (status, body) = Ask::get(&roles, headers.clone(), Service::Local).send().await?;
    let body = String::from_utf8_lossy(&body);
    let role = body.lines().next().unwrap_or_default().trim();
    if status == StatusCode::NOT_FOUND || role.is_empty() {
        return Ok(None);
    }
    let url = format!("{roles}{role}");
    let (status, body) = Ask::get(&url, headers, Service::Local).send().await?;
    read(&url, status, &body).map(Some)
}

fn read(url: &str, status: StatusCode, body: &[u8]) -> Result<Keys, OriginError> {
    if crate::verdict::is_down(status, "") {
        return Err(OriginError::Unreachable { endpoint: url.to_owned(), got: format!("{status}") });
    }
    let keys = if status.is_success() { answer::read(body) } else { Err(status.to_string()) };
    keys.map_err(|got| OriginError::Config { place: format!("credentials from {url}"), got })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_goes_to_trusted_hosts_only() {
        let check = |url: &str, expected: bool| assert_eq!(is_trusted(url), expected, "{url}");
        check("http://169.254.170.23/v1/credentials", true);
        check("http://[fd00:ec2::23]/v1/credentials", true);
        check("http://127.0.0.1:8080/x", true);
        check("http://localhost/x", true);
        check("https://credentials.example.com/x", true);
        check("http://credentials.example.com/x", false);
        check("http://169.254.170.23.example.com/x", false);
        check("http://127.0.0.1@example.com/x", false);
        check("ftp://127.0.0.1/x", false);
        check("/v1/credentials", false);
    }
}
