//! Crash tests: the process dies at every disk call of a script in turn. Its unsynced writes are kept,
//! dropped, torn or reordered. Recovery must succeed, without lost acknowledged changes or visible torn ones.
//! The tests must also find injected bugs.

use crate::common::crashes::Way;

crate::crash_tests! {
    Way::Files,
    finds_files_not_synced: NoFileSync,
    finds_names_before_records: NameBeforeRecord,
    finds_answers_before_syncs: AnswerBeforeSync,
    finds_directories_not_synced: NoDirSync,
    finds_parents_not_synced: NoParentSync,
    finds_what_lies_beside_not_synced: SidecarNotSynced,
    finds_deletes_not_synced: NoSyncOnDelete,
    finds_metadata_not_synced: NoSyncOfCustom,
    #[ignore = "slow: cargo xtask night"]
    finds_uploads_removed_first: UploadRemovedFirst,
    finds_escapes_without_sync: NoSyncBeforeEscape,
    #[ignore = "slow: cargo xtask night"]
    finds_what_lies_beside_removed_first: SidecarRemovedFirst,
}
