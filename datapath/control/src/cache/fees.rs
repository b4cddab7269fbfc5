//! Estimates the request fees of a remote bucket, and says how to lower them.

use std::time::Duration;

use weir_ais::FeesJson;
use weir_cluster::CacheRules;
use weir_types::{Bucket, CacheCounts, OriginKind, Prices};

use super::waits::has_zero_ttl;

/// Fewer revalidation requests than this are worth no advice.
const ADVISED_REQUESTS_MIN: u64 = 1000;
/// Revalidation is worth advice if it has taken this share of the savings, or this many US dollars.
const ADVISED_SHARE_MIN: f64 = 0.1;
const ADVISED_USD_MIN: f64 = 1.0;
/// An operator who has set such a TTL has followed the advice.
const LONG_TTL: Duration = Duration::from_secs(3600);

/// `None` if the bucket's kind of origin charges no fees.
pub(crate) fn estimate_fees(bucket: &Bucket, counts: &CacheCounts, rules: &CacheRules) -> Option<FeesJson> {
    let Prices { read, list, write } = Prices::of(bucket.origin_kind()?)?;
    let usd = |items: &[(u64, u32)]| {
        items.iter().map(|(count, price)| *count as f64 * f64::from(*price)).sum::<f64>() / 1e9
    };
    let spent_usd =
        usd(&[(counts.origin_reads, read), (counts.origin_lists, list), (counts.origin_writes, write)]);
    let revalidation_usd = usd(&[(counts.revalidation_reads, read), (counts.revalidation_lists, list)]);
    let hits_usd = usd(&[(counts.hit_requests, read)]);
    let is_costly = counts.revalidation_reads.saturating_add(counts.revalidation_lists)
        >= ADVISED_REQUESTS_MIN
        && revalidation_usd >= (hits_usd * ADVISED_SHARE_MIN).min(ADVISED_USD_MIN);
    let mut ttls = rules.rules(bucket).iter().filter_map(|rule| rule.max_age).chain(rules.default_max_age());
    let is_chosen = ttls.any(|ttl| ttl >= LONG_TTL) || has_zero_ttl(rules, bucket, "");
    let advice = (is_costly && !is_chosen).then(|| advice(bucket, counts.revalidation_changes));
    Some(FeesJson { spent_usd, revalidation_usd, saved_usd: hits_usd - revalidation_usd, advice })
}

fn advice(bucket: &Bucket, changes: u64) -> String {
    let (found, set) = (format!("Revalidation of {bucket} has found"), format!("weir cache set {bucket}"));
    if changes == 0 {
        format!(
            "{found} no change. If its objects are never overwritten, `{set} --immutable` avoids these fees."
        )
    } else if bucket.origin_kind().is_some_and(OriginKind::speaks_s3) {
        format!(
            "{found} changes. To lower its fees, set up event notifications and run `{set} --max-age 1h`."
        )
    } else {
        format!(
            "{found} changes. To lower its fees, run `{set}/PREFIX --immutable` for prefixes that never change."
        )
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn advice_follows_the_cost_and_the_results_of_revalidation() {
        let fees = |provider, hit_requests, revalidation_changes, ttl| {
            let (bucket, mut rules) =
                (Bucket::global(provider, BucketName::new("b").unwrap()), CacheRules::default());
            rules.set_default_ttl(weir_cluster::DefaultTtl::chosen(Some(Duration::from_secs(ttl))));
            let counts = CacheCounts {
                hit_requests,
                revalidation_changes,
                origin_lists: 3000,
                revalidation_lists: 2000,
                ..CacheCounts::default()
            };
            estimate_fees(&bucket, &counts, &rules)
        };
        let aws = fees(Provider::Aws, 50_000, 0, 60).unwrap();
        assert_eq!([aws.spent_usd, aws.revalidation_usd, aws.saved_usd], [0.015, 0.01, 0.01]);
        assert!(aws.advice.unwrap().contains("`weir cache set s3://b --immutable`"));
        assert!(fees(Provider::Aws, 50_000, 1, 60).unwrap().advice.unwrap().contains("event"));
        assert!(fees(Provider::Azure, 50_000, 1, 60).unwrap().advice.unwrap().contains("PREFIX"));
        for (provider, hits, ttl) in
            [(Provider::Aws, 500_000, 60), (Provider::Aws, 50_000, 3600), (Provider::Oci, 50_000, 60)]
        {
            assert_eq!(fees(provider, hits, 0, ttl).unwrap().advice, None);
        }
        assert_eq!(fees(Provider::Ais, 1, 0, 60), None);
    }
}
