//! Tokens of Microsoft Entra for Azure Storage: a client's secret, a workload identity, or a managed identity.

use std::path::Path;

use percent_encoding::utf8_percent_encode;

use super::environment::Environment;
use super::http::{Ask, Service};
use super::{Keys, files, oauth};
use crate::OriginError;
use crate::endpoint::QUERY;

/// The service for which the tokens are.
const STORAGE: &str = "https://storage.azure.com/";

/// Finds a token. A source that is configured and fails ends the search: the next one would be another identity.
pub(super) async fn find(environment: &Environment) -> Result<Keys, OriginError> {
    let get = |name: &str| environment.get(name);
    if let (Some(tenant), Some(client)) = (get("AZURE_TENANT_ID"), get("AZURE_CLIENT_ID")) {
        let host = get("AZURE_AUTHORITY_HOST").unwrap_or("https://login.microsoftonline.com");
        let url = format!("{}/{tenant}/oauth2/v2.0/token", host.trim_end_matches('/'));
        let scope = format!("{STORAGE}.default");
        let fields = [("grant_type", "client_credentials"), ("client_id", client), ("scope", &scope)];
        if let Some(secret) = get("AZURE_CLIENT_SECRET") {
            return oauth::exchange(environment, &url, &[&fields[..], &[("client_secret", secret)]].concat())
                .await;
        }
        if let Some(path) = get("AZURE_FEDERATED_TOKEN_FILE") {
            let missing = || OriginError::Config {
                place: path.to_owned(),
                got: "no file; expected the token of a workload identity".into(),
            };
            // Kubernetes replaces this file, so it is read each time.
            let token = files::text(Path::new(path))?.ok_or_else(missing)?;
            let assertion = [
                ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
                ("client_assertion", token.trim()),
            ];
            return oauth::exchange(environment, &url, &[&fields[..], &assertion].concat()).await;
        }
    }
    let resource = utf8_percent_encode(STORAGE, QUERY);
    let client =
        get("AZURE_CLIENT_ID").map(|client| format!("&client_id={}", utf8_percent_encode(client, QUERY)));
    let client = client.unwrap_or_default();
    if let (Some(endpoint), Some(header)) = (get("IDENTITY_ENDPOINT"), get("IDENTITY_HEADER")) {
        let url = format!("{endpoint}?api-version=2019-08-01&resource={resource}{client}");
        return oauth::token(Ask::get(&url, vec![("x-identity-header", header.to_owned())], Service::Local))
            .await;
    }
    let host = get("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or("http://169.254.169.254");
    let url = format!(
        "{}/metadata/identity/oauth2/token?api-version=2018-02-01&resource={resource}{client}",
        host.trim_end_matches('/')
    );
    let answer = oauth::token(Ask::get(&url, vec![("metadata", "true".to_owned())], Service::Local)).await;
    answer.map_err(|error| OriginError::Config {
        place: "Azure credentials".into(),
        got: format!(
            "none in AZURE_TENANT_ID, AZURE_CLIENT_ID and a secret or token file, and no managed identity ({error}); for \
             a public container set credentials = \"anonymous\""
        ),
    })
}
