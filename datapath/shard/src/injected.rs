//! Injected bugs, for tests that prove that such bugs are found. They exist only in builds with debug
//! assertions, and only if the environment names one: `WEIR_INJECTED=NAME`.

use weir_disks::injected::is;
use weir_http::Head;

/// `panic`: panics for a request with `x-weir-injected: panic`. No other request may be affected.
pub(crate) fn panic(head: &Head<'_>) {
    assert!(!is("panic") || head.header("x-weir-injected") != Some("panic"), "a panic that was asked for");
}

/// `slot-read-after-open`: reads the generation of a name after the object was opened, and with a delay.
pub(crate) fn late_generation(early: Option<u64>, late: impl FnOnce() -> Option<u64>) -> Option<u64> {
    if !is("slot-read-after-open") {
        return early;
    }
    std::thread::sleep(std::time::Duration::from_micros(100));
    late()
}

/// `stale-map`: views of the cluster arrive late (in the control core), and this node does not wait for newer
/// ones that a request needs.
pub(crate) fn takes_stale_maps() -> bool {
    is("stale-map")
}

/// Whether a DELETE has `x-weir-injected: evict`, which evicts the object instead. This is not a bug. It lets
/// the linearizability test evict objects of any bucket; otherwise only remote buckets have evictions.
pub fn evicts(head: &Head<'_>) -> bool {
    head.header("x-weir-injected") == Some("evict")
}
