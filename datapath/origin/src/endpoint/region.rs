//! Regions in the host names of AWS's S3 endpoints, such as `s3.eu-west-1.amazonaws.com`.

/// The domains of AWS's partitions.
const DOMAINS: [&str; 3] = [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu"];
/// Longest region name in bytes. The region goes into request headers and host names.
const REGION_BYTES_MAX: usize = 64;

/// Whether a text can be a region: letters, digits, hyphens and underscores.
pub(crate) fn is_valid(region: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    (1..=REGION_BYTES_MAX).contains(&region.len()) && region.bytes().all(plain)
}

/// Splits an AWS host name into its labels and its domain.
fn split(host: &str) -> Option<(Vec<&str>, &'static str)> {
    DOMAINS.into_iter().find_map(|domain| Some((host.strip_suffix(domain)?.split('.').collect(), domain)))
}

/// Whether the host belongs to AWS.
pub(super) fn is_aws(host: &str) -> bool {
    split(host).is_some()
}

/// Whether the host is S3's usual one, globally or in a region, and not a variant such as FIPS or dual-stack.
pub(super) fn is_plain(host: &str) -> bool {
    split(host).is_some_and(|(labels, _)| match labels[..] {
        ["s3"] => true,
        ["s3", region] => is_region(region),
        _ => false,
    })
}

/// Whether a label is the name of a region: `eu-west-1`, `us-gov-east-1`.
fn is_region(label: &str) -> bool {
    let mut parts = label.rsplit('-');
    let number = parts.next().unwrap_or_default();
    !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit()) && parts.count() >= 2
}

/// Splits a label into its service and its region. The service is empty, except in old host names such as
/// `s3-us-west-2.amazonaws.com`.
fn of_label(label: &str) -> Option<(&str, &str)> {
    let old = |service| Some((service, label.strip_prefix(service)?.strip_prefix('-')?));
    match ["s3-fips", "s3"].into_iter().find_map(old).unwrap_or(("", label)) {
        ("s3", "external-1") => Some(("s3", "us-east-1")),
        (service, region) => is_region(region).then_some((service, region)),
    }
}

/// The region that the host name of an AWS endpoint names.
pub(crate) fn of_host(host: &str) -> Option<&str> {
    Some(of_label(split(host)?.0.last()?)?.1)
}

/// The host name of the same endpoint in another region. A name without a region serves all regions and stays
/// unchanged, except S3's global `s3.amazonaws.com`.
pub(super) fn host_in(host: &str, region: &str) -> String {
    let Some((mut labels, domain)) = split(host) else { return host.to_owned() };
    match labels.last().and_then(|label| of_label(label)) {
        // Newer regions have no host names of the old form.
        Some((service, _)) => {
            labels.pop();
            labels.extend([service, region].into_iter().filter(|label| !label.is_empty()));
            labels.join(".") + domain
        }
        None if labels == ["s3"] => format!("s3.{region}{domain}"),
        None => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_hosts_follow_the_region() {
        let check = |host: &str, region: Option<&str>, moved: &str| {
            assert_eq!(of_host(host), region, "{host}");
            assert_eq!(host_in(host, "ap-south-2"), moved, "{host}");
        };
        check("s3.eu-west-1.amazonaws.com", Some("eu-west-1"), "s3.ap-south-2.amazonaws.com");
        check("s3.amazonaws.com", None, "s3.ap-south-2.amazonaws.com");
        check(
            "s3.dualstack.us-gov-east-1.amazonaws.com",
            Some("us-gov-east-1"),
            "s3.dualstack.ap-south-2.amazonaws.com",
        );
        check("s3.cn-north-1.amazonaws.com.cn", Some("cn-north-1"), "s3.ap-south-2.amazonaws.com.cn");
        check("s3-us-west-2.amazonaws.com", Some("us-west-2"), "s3.ap-south-2.amazonaws.com");
        check("s3-external-1.amazonaws.com", Some("us-east-1"), "s3.ap-south-2.amazonaws.com");
        check(
            "s3-fips-us-gov-west-1.amazonaws.com",
            Some("us-gov-west-1"),
            "s3-fips.ap-south-2.amazonaws.com",
        );
        check("s3-accelerate.amazonaws.com", None, "s3-accelerate.amazonaws.com");
        check("vpce-1-2.s3.eu-west-1.vpce.amazonaws.com", None, "vpce-1-2.s3.eu-west-1.vpce.amazonaws.com");
        check("s3.eu-west-1.example.com", None, "s3.eu-west-1.example.com");
        check("127.0.0.1:9000", None, "127.0.0.1:9000");
        assert!(
            is_valid("eu-west-1") && !is_valid("") && !is_valid("a.example") && !is_valid(&"a".repeat(65))
        );
    }
}
