//! The S3 endpoint that AWS's SDKs and its CLI would use (AWS SDKs reference, "Service-specific endpoints").

use super::environment::Environment;
use super::files::Files;

/// The URL and the region, from the variables of this process and AWS's shared files.
pub fn endpoint_of_aws_tools() -> (String, String) {
    let environment = Environment::of_process();
    // The search for credentials reports a file that cannot be read.
    find(&environment, &Files::read(&environment).unwrap_or_default())
}

/// The file with the authorities that the AWS CLI would trust.
pub fn ca_bundle_of_aws_tools() -> Option<String> {
    let environment = Environment::of_process();
    bundle(&environment, &Files::read(&environment).unwrap_or_default())
}

fn bundle(environment: &Environment, files: &Files) -> Option<String> {
    let of_profile =
        || files.profile(environment.profile().unwrap_or("default"))?.get("ca_bundle").map(String::as_str);
    let of_others = || environment.first(&["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"]);
    environment.first(&["AWS_CA_BUNDLE"]).or_else(of_profile).or_else(of_others).map(str::to_owned)
}

fn find(environment: &Environment, files: &Files) -> (String, String) {
    let profile = files.profile(environment.profile().unwrap_or("default"));
    let setting = |name: &str| profile?.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let region = environment.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]).or_else(|| setting("region"));
    let region = region.unwrap_or("us-east-1");
    let named = environment.first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
    let of_services = || files.services(setting("services")?)?.get("s3.endpoint_url").map(String::as_str);
    // Other S3 clients read these, and the program would have been given one of them for such a client.
    let of_others =
        || environment.first(&["AWS_ENDPOINT", "S3_ENDPOINT_URL"]).filter(|url| url.contains("://"));
    let url = match named.or_else(of_services).or_else(|| setting("endpoint_url")).or_else(of_others) {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => {
            format!("https://s3.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
        }
    };
    (url, region.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "[default]\nregion = eu-west-1\n[profile own]\nendpoint_url = http://own/\n\
        [profile split]\nservices = x\nendpoint_url = http://all\n[services x]\nsts =\n  endpoint_url = http://sts\n\
        s3 =\n  endpoint_url = http://s3\n";

    #[test]
    fn the_ca_bundle_comes_from_a_variable_or_the_profile() {
        for (variables, expected) in [
            ("", None),
            ("REQUESTS_CA_BUNDLE=r", Some("r")),
            ("REQUESTS_CA_BUNDLE=r AWS_PROFILE=p", Some("p")),
            ("AWS_CA_BUNDLE=a AWS_PROFILE=p", Some("a")),
        ] {
            let environment = variables.split(' ').filter_map(|pair| pair.split_once('=')).collect();
            let found = bundle(&environment, &Files::parse("[profile p]\nca_bundle = p\n", ""));
            assert_eq!(found.as_deref(), expected, "{variables}");
        }
    }

    #[test]
    fn the_most_specific_setting_wins() {
        for (variables, expected) in [
            ("", "https://s3.eu-west-1.amazonaws.com eu-west-1"),
            ("AWS_DEFAULT_REGION=cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn cn-north-1"),
            ("AWS_PROFILE=own", "http://own us-east-1"),
            ("AWS_PROFILE=split", "http://s3 us-east-1"),
            ("AWS_PROFILE=split AWS_ENDPOINT_URL=http://a", "http://a us-east-1"),
            ("AWS_ENDPOINT_URL=http://a AWS_ENDPOINT_URL_S3=http://b", "http://b eu-west-1"),
            ("S3_ENDPOINT_URL=http://c", "http://c eu-west-1"),
        ] {
            let environment = variables.split(' ').filter_map(|pair| pair.split_once('=')).collect();
            let (url, region) = find(&environment, &Files::parse(CONFIG, ""));
            assert_eq!(format!("{url} {region}"), expected, "{variables}");
        }
    }
}
