//! Injected bugs, for tests that prove that such bugs are found. They exist only in builds with debug assertions, and
//! only if the environment names one: `WEIR_INJECTED=NAME`.

use std::sync::OnceLock;

/// Whether the environment asks for this bug.
pub fn is(bug: &str) -> bool {
    static NAME: OnceLock<Option<String>> = OnceLock::new();
    NAME.get_or_init(|| std::env::var("WEIR_INJECTED").ok()).as_deref() == Some(bug)
}

/// `moved-is-kept`: an object that was moved to another disk also stays on the old one.
pub fn keeps_moved() -> bool {
    is("moved-is-kept")
}

/// `copies-are-kept`: deleting an object does not delete its copies.
pub fn keeps_copies() -> bool {
    is("copies-are-kept")
}

/// The injected bugs of the committer.
#[cfg(feature = "sim")]
pub fn of_committer() -> Option<weir_store::InjectedBug> {
    let bugs = [
        ("bump-after-rename", weir_store::InjectedBug::BumpAfterRename),
        ("same-version-twice", weir_store::InjectedBug::SameVersionTwice),
    ];
    bugs.into_iter().find(|(name, _)| is(name)).map(|(_, bug)| bug)
}
