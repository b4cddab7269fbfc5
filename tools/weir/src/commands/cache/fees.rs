//! The requests and the estimated fees of remote buckets.

use std::io::{self, Write};

use serde_json::Value;

use crate::commands::user::text;
use crate::output::{printable, table};

/// Prints the buckets whose origins charge fees, and the advice for them.
pub(super) fn print(out: &mut dyn Write, buckets: &[Value]) -> io::Result<()> {
    let priced = Vec::from_iter(buckets.iter().filter(|bucket| bucket["fees"].is_object()));
    if priced.is_empty() {
        return Ok(());
    }
    let mut table =
        table(["bucket", "GET/HEAD", "LIST", "PUT/POST", "hits", "fees", "for revalidation", "saved"]);
    for bucket in &priced {
        let requests = ["origin_reads", "origin_lists", "origin_writes", "hit_requests"]
            .map(|name| bucket[name].as_u64().map(|count| count.to_string()));
        let fees = ["spent_usd", "revalidation_usd", "saved_usd"]
            .map(|name| bucket["fees"][name].as_f64().map(dollars));
        let cells = requests.into_iter().chain(fees).map(|cell| cell.unwrap_or_else(|| "-".into()));
        table.add_row([printable(text(bucket, "bucket"))].into_iter().chain(cells));
    }
    writeln!(
        out,
        "\n{table}\nRequest fees are estimates at list prices (AWS's for s3://), without data transfer."
    )?;
    let mut advice = priced.iter().filter_map(|bucket| bucket["fees"]["advice"].as_str());
    advice.try_for_each(|advice| writeln!(out, "{}", printable(advice)))
}

fn dollars(usd: f64) -> String {
    let (sign, digits) = (if usd <= -0.00005 { "-" } else { "" }, if usd.abs() < 1.0 { 4 } else { 2 });
    format!("{sign}${:.digits$}", usd.abs())
}
