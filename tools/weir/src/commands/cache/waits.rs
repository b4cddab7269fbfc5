//! The lines about cache hits that have waited for revalidation.

use weir_ais::WaitsJson;

use crate::output::{latency, printable};

/// Most directories in the summary of a run, and in `weir top`.
pub(crate) const BRIEF_MAX: usize = 3;

/// Says for how long the hits in a directory have waited. `remedy` is the flag or the command that avoids it.
pub(crate) fn line(waits: &WaitsJson, remedy: Option<&str>) -> String {
    let WaitsJson { uri, hits, wait_micros, .. } = waits;
    let (all, each) = (latency(*wait_micros), latency(wait_micros / hits.max(&1)));
    let waited = match hits {
        1 => format!("1 hit in {uri} waited {all} for revalidation"),
        _ => format!("{hits} hits in {uri} waited {all} for revalidation, {each} each"),
    };
    printable(&match remedy {
        Some(remedy) => format!("{waited}. If its objects never change: {remedy}"),
        None if waits.has_changes => format!("{waited}. Some of its objects have changed"),
        None => waited,
    })
}

/// A paragraph with the commands for a cluster. It is empty if no hit has waited.
pub(crate) fn paragraph<'w>(all: impl IntoIterator<Item = &'w WaitsJson>) -> String {
    let lines = String::from_iter(all.into_iter().map(|waits| line(waits, waits.command.as_deref()) + "\n"));
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}
