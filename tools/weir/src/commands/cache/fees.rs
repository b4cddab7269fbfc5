//! The requests and the estimated fees of remote buckets.

use std::io::{self, Write};

use weir_ais::CacheBucketJson;

use crate::output::{printable, table};

/// Prints the buckets whose origins charge fees, and the advice for them.
pub(super) fn print(out: &mut dyn Write, buckets: &[CacheBucketJson]) -> io::Result<()> {
    let priced = Vec::from_iter(
        buckets
            .iter()
            .filter_map(|row| Some((&row.bucket, &row.figures.as_ref()?.counts, row.fees.as_ref()?))),
    );
    if priced.is_empty() {
        return Ok(());
    }
    let mut table =
        table(["bucket", "GET/HEAD", "LIST", "PUT/POST", "hits", "fees", "for revalidation", "saved"]);
    for (bucket, counts, fees) in &priced {
        let requests = [counts.origin_reads, counts.origin_lists, counts.origin_writes, counts.hit_requests]
            .map(|count| count.to_string());
        let fees = [fees.spent_usd, fees.revalidation_usd, fees.saved_usd].map(dollars);
        table.add_row([printable(bucket)].into_iter().chain(requests).chain(fees));
    }
    writeln!(
        out,
        "\n{table}\nRequest fees are estimates at list prices (AWS's for s3://), without data transfer."
    )?;
    let mut advice = priced.iter().filter_map(|(.., fees)| fees.advice.as_ref());
    advice.try_for_each(|advice| writeln!(out, "{}", printable(advice)))
}

fn dollars(usd: f64) -> String {
    let (sign, digits) = (if usd <= -0.00005 { "-" } else { "" }, if usd.abs() < 1.0 { 4 } else { 2 });
    format!("{sign}${:.digits$}", usd.abs())
}
