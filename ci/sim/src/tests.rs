//! Runs the simulation with many seeds, checks that a seed is reproducible, and checks that injected bugs are
//! found.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use parking_lot::Mutex;
use weir_agreement::runtime::{self, Bug as OfAgreement};
use weir_cache::Bug as OfCache;
use weir_replicas::Bug as OfObjects;

use crate::Wrong;
use crate::cluster::{Outcome, run};
use crate::gray::{run_gray, run_gray_mix};
use crate::losses::{
    run_failure_during_sync, run_half_a_change, run_hand_over, run_last_replica, run_late_messages,
    run_losses, run_new_disk_unheard, run_new_disks, run_paused_owner, run_restarts, run_stop_of_all,
};
use crate::outcomes::{run_discarded_move, run_lost_change, run_risky_writes};
use crate::races::{run_late_opening, run_refusal_beside_listing, run_write_of_earlier_process};
use crate::readers::{run_exact_readers, run_migrations, run_readers};
use crate::removals::run_abandoned_removal;
use crate::savers::{run_late_request, run_return_with_a_copy, run_savers, run_unheard_hand_over};
use crate::scale::{
    run_cache_nodes, run_forgotten_sublease, run_large, run_life_of_cache_nodes, run_starved_leader,
};
use crate::scenarios::{
    run_back_while_marked_away, run_back_while_removed, run_cut_while_voters_change,
    run_first_use_without_leader, run_flood_of_changes, run_forgotten_vote, run_mute_then_leading,
    run_pass_on, run_slow_follower, run_slow_newcomer,
};
use crate::schemes::{run_half_the_slices, run_racks, run_reshaping};
use crate::spread::run_hot_object;
use crate::writers::run_writers;

/// Number of seeds in a normal test run. `cargo xtask night` and `cargo xtask simulate` run more: they set
/// `WEIR_SIMULATE_SEEDS` and `WEIR_SIMULATE_FROM`.
const SEEDS: u64 = 10;
/// Number of seeds for a scenario with a fixed order of faults.
const STORY_SEEDS: u64 = 20;
/// Number of seeds within which an injected bug must be found.
const BUG_SEEDS: u64 = 1000;

/// A bug that can be injected into the calling thread.
trait Bug: Copy + std::fmt::Debug + Sync {
    fn inject(self);
}

impl Bug for OfAgreement {
    fn inject(self) {
        runtime::inject(Some(self));
    }
}

impl Bug for OfObjects {
    fn inject(self) {
        weir_replicas::inject(Some(self));
    }
}

impl Bug for OfCache {
    fn inject(self) {
        weir_cache::inject(Some(self));
    }
}

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

/// Runs seeds on all cores until one fails. Returns the sum of the results, or the failure with the smallest
/// seed.
fn run_all(story: Story, from: u64, count: u64, inject: impl Fn() + Sync) -> Result<Outcome, (u64, Wrong)> {
    let (next, sum) = (AtomicU64::new(from), Mutex::new(Outcome::default()));
    let wrong: Mutex<Option<(u64, Wrong)>> = Mutex::default();
    let work = || {
        inject();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= from + count || wrong.lock().is_some() {
                return;
            }
            match story(seed) {
                Ok(outcome) => sum.lock().add(outcome),
                Err(text) => {
                    let mut wrong = wrong.lock();
                    if wrong.as_ref().is_none_or(|(other, _)| seed < *other) {
                        *wrong = Some((seed, text));
                    }
                }
            }
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| (0..cores).for_each(|_| drop(scope.spawn(work))));
    wrong.into_inner().map_or_else(|| Ok(sum.into_inner()), Err)
}

/// Runs a random story with the seeds that the environment names, or with the first `usual` ones. Returns their number
/// and the sum of their results.
#[expect(clippy::print_stdout, reason = "what a long run came to is told")]
fn run_random(story: Story, usual: u64) -> (u64, Outcome) {
    let (from, count) = (number("WEIR_SIMULATE_FROM", 1), number("WEIR_SIMULATE_SEEDS", usual));
    let sum = run_all(story, from, count, || {}).unwrap_or_else(|(seed, wrong)| {
        panic!("{wrong}\nto repeat it: cargo xtask simulate --seeds 1 --from {seed}")
    });
    println!("{count} seeds from {from} on: {sum:?}");
    (count, sum)
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn nothing_answered_is_lost_and_nobody_leads_beside_another() {
    let (count, sum) = run_random(run, SEEDS);
    // A run proves little if hardly any request was answered. A small number of seeds may be unlucky.
    if count >= SEEDS {
        assert!(sum.answered * 3 > sum.asked, "{sum:?}");
        assert!(sum.served * 3 > sum.requests && sum.rebalances > count, "{sum:?}");
    }
}

/// The short form of the random stories, for `cargo test`. The longer tests do not reach this seed.
#[test]
fn every_random_story_holds_for_one_seed() {
    std::thread::scope(|scope| {
        for story in [run, run_losses, run_readers, run_savers] {
            scope.spawn(move || story(1000).unwrap_or_else(|wrong| panic!("{wrong}")));
        }
    });
}

/// A scenario, run with one seed.
type Story = fn(u64) -> Result<Outcome, Wrong>;

fn holds(story: Story, seeds: u64) {
    let is_night = std::env::var_os("WEIR_NIGHT").is_some();
    for seed in 1..=if is_night { seeds } else { seeds.min(4) } {
        story(seed).unwrap_or_else(|wrong| panic!("{wrong}"));
    }
}

#[expect(clippy::print_stdout, reason = "by which seed, and how, is told")]
fn finds_by(story: Story, bug: impl Bug) {
    bug.inject();
    let wrong = (1..=STORY_SEEDS).find_map(|seed| story(seed).err());
    println!("{bug:?}: {}", wrong.expect("the injected bug is not found"));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn cache_nodes_with_a_lease_have_every_answered_change() {
    run_random(run_cache_nodes, 2);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn cache_nodes_are_waited_for_after_their_gateway_restarts() {
    holds(run_forgotten_sublease, 2);
    finds_by(run_forgotten_sublease, OfAgreement::OldSubleasesForgotten);
    finds_by(run_forgotten_sublease, OfAgreement::SubleasesIgnored);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn cache_nodes_stay_out_of_raft_and_return_after_their_removal() {
    holds(run_life_of_cache_nodes, 1);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn hosts_join_a_starved_leader_that_is_no_seed() {
    holds(run_starved_leader, 1);
}

fn check_scale(hosts: usize, caches: usize) {
    let [without, with] =
        [0, caches].map(|caches| run_large(hosts, caches).unwrap_or_else(|wrong| panic!("{wrong}")));
    // The timers of the two runs have different phases.
    assert!(with.idle_requests_per_second * 10 <= without.idle_requests_per_second * 11);
    assert!(with.log_entries <= 40, "joins are not batched");
    assert!(with.without_rack.as_secs() < 20, "cache nodes wait too long for dead gateways");
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn scale_of_4_hosts_and_20_cache_nodes() {
    check_scale(4, 20);
}

#[test]
#[ignore = "slow: cargo xtask night"]
fn scale_of_40_hosts_and_200_cache_nodes() {
    check_scale(40, 200);
}

#[test]
#[ignore = "slow: cargo xtask night"]
fn scale_of_200_hosts_and_1000_cache_nodes() {
    check_scale(200, 1000);
}

#[test]
fn the_first_use_of_a_remote_bucket_outlasts_the_leader() {
    holds(run_first_use_without_leader, 10);
}

#[test]
fn a_leader_that_was_away_is_back_on_the_map() {
    holds(run_mute_then_leading, 10);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn leadership_passes_by_command_over_a_slow_network() {
    holds(run_pass_on, STORY_SEEDS);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_change_of_the_voters_that_timed_out_is_completed() {
    holds(run_cut_while_voters_change, STORY_SEEDS);
    finds_by(run_cut_while_voters_change, OfAgreement::JointForEver);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_follower_that_answers_after_the_next_heartbeat_catches_up() {
    holds(run_slow_follower, STORY_SEEDS);
    finds_by(run_slow_follower, OfAgreement::SlowPeerUnheard);
}

#[test]
fn a_late_answer_to_a_heartbeat_confirms_no_entries() {
    holds(run_slow_newcomer, STORY_SEEDS);
    finds_by(run_slow_newcomer, OfAgreement::HeartbeatIsFirstTry);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_flood_of_changes_waits_outside_of_raft() {
    holds(run_flood_of_changes, STORY_SEEDS);
    finds_by(run_flood_of_changes, OfAgreement::ProposalsUnbounded);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_vote_is_kept_over_a_loss_of_power() {
    holds(run_forgotten_vote, STORY_SEEDS);
}

/// Random runs did not find this bug within hundreds of seeds: it needs this order of failures.
#[test]
fn finds_a_vote_that_is_not_synced() {
    finds_by(run_forgotten_vote, OfAgreement::VoteNotSynced);
}

#[test]
fn nodes_back_while_marked_away_are_waited_for() {
    holds(run_back_while_marked_away, STORY_SEEDS);
}

/// Random runs need thousands of seeds to find this bug.
#[test]
fn finds_that_who_is_away_may_hold_a_lease() {
    finds_by(run_back_while_marked_away, OfAgreement::AwayHasNoLease);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_target_that_returns_during_its_removal_stays_off_the_map() {
    holds(run_back_while_removed, STORY_SEEDS);
    finds_by(run_back_while_removed, OfAgreement::ReturnAfterRemoval);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn an_abandoned_removal_reopens_its_bucket() {
    holds(run_abandoned_removal, STORY_SEEDS);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_same_seed_gives_the_same_trace() {
    for story in [run, run_losses, run_readers, run_gray] {
        let outcomes = || [1, 2].map(|seed| story(seed).unwrap());
        let [first, second] = outcomes();
        assert_ne!(first, second);
        assert_eq!([first, second], outcomes());
    }
}

#[expect(clippy::print_stdout, reason = "by which seed, and how, is told")]
fn finds(story: Story, bug: impl Bug) {
    let (_, wrong) =
        run_all(story, 1, BUG_SEEDS, || bug.inject()).expect_err("the injected bug is not found");
    println!("{bug:?}: {wrong}");
}

/// Defines one test for each bug, so that the tests run in parallel. Each searches through many seeds, so
/// they run only at night. In normal test runs, the bugs that have a scenario prove that the checks can fail.
macro_rules! injected {
    ($story:ident: $($test:ident $bug:path,)*) => {$(
        #[test]
        #[ignore = "slow: cargo xtask night"]
        fn $test() {
            finds($story, $bug);
        }
    )*};
}

injected! {
    run:
    finds_leases_of_the_old_leader_forgotten OfAgreement::OldLeasesForgotten,
    finds_a_lease_for_who_is_behind OfAgreement::LeaseBehind,
    finds_a_lease_counted_from_the_answer OfAgreement::LeaseFromAnswer,
    finds_a_lease_without_a_majority OfAgreement::LeaseUnconfirmed,
    finds_a_claim_that_never_ends OfAgreement::ClaimForEver,
    finds_an_answer_before_everybody_has_it OfAgreement::AnsweredWhenAgreed,
    finds_a_target_that_has_not_looked_for_what_it_holds OfAgreement::NothingLookedFor,
    finds_that_who_is_away_may_hold_objects OfAgreement::AwayHoldsNothing,
    finds_a_return_with_old_objects OfAgreement::RemovedIsTakenIn,
    finds_a_copy_that_is_left_at_its_holder OfObjects::MovedIsKept,
    finds_a_change_without_the_holders OfObjects::ChangeUnasked,
    finds_a_move_over_a_newer_object OfObjects::MovesAnything,
    finds_a_miss_that_is_not_passed_on OfObjects::MissKept,
    finds_a_change_while_a_holder_is_away OfObjects::AwayIsEmpty,
}

/// Number of seeds of the simulation with a protected bucket in a normal test run.
const LOSS_SEEDS: u64 = 4;

#[test]
#[ignore = "slow: cargo xtask ci"]
fn losing_targets_loses_nothing_of_a_protected_bucket() {
    let (count, sum) = run_random(run_losses, LOSS_SEEDS);
    if count >= LOSS_SEEDS {
        assert!(sum.served * 3 > sum.requests, "{sum:?}");
    }
}

injected! {
    run_losses:
    finds_an_answer_before_other_targets_have_the_object OfObjects::AnsweredAlone,
    finds_a_replica_that_is_passed_over OfAgreement::ReplicaPassedOver,
    finds_a_deleted_object_that_returns OfObjects::RemovalForgotten,
    finds_a_replica_that_is_not_synced OfObjects::ConfirmedUnsynced,
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_change_that_half_of_the_targets_have_is_completed_before_it_is_read() {
    holds(run_half_a_change, 3);
    finds_by(run_half_a_change, OfObjects::LeftStateShown);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_last_replica_is_kept_although_an_emptied_target_was_lost_later() {
    holds(run_last_replica, 3);
    finds_by(run_last_replica, OfAgreement::EmptiedOwnerTrusted);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_target_with_a_new_disk_gets_its_replicas_back() {
    holds(run_new_disks, 3);
    finds_by(run_new_disks, OfObjects::LossUnreported);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_target_with_an_old_view_reports_its_new_disk() {
    holds(run_new_disk_unheard, STORY_SEEDS);
    finds_by(run_new_disk_unheard, OfAgreement::LossJudgedByOldView);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_former_owner_changes_no_replica() {
    holds(run_paused_owner, 3);
    finds_by(run_paused_owner, OfObjects::FormerOwnerObeyed);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_message_that_arrives_after_a_later_change_has_ended_changes_nothing() {
    holds(run_late_messages, STORY_SEEDS);
    finds_by(run_late_messages, OfObjects::TurnForgotten);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_new_owner_changes_nothing_while_the_former_one_may_answer_reads() {
    holds(run_hand_over, STORY_SEEDS);
    finds_by(run_hand_over, OfObjects::HandOverSkipped);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_target_that_announces_its_stop_hands_over_its_names_and_loses_nothing() {
    holds(run_restarts, number("WEIR_SIMULATE_SEEDS", SEEDS));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn targets_that_stop_together_stay_in_sync_except_one() {
    holds(run_stop_of_all, number("WEIR_SIMULATE_SEEDS", 3));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn slices_of_a_change_that_was_cut_short_are_not_read_and_not_kept() {
    holds(run_half_the_slices, 1);
    finds_by(run_half_the_slices, OfObjects::SlicesMixed);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_sync_never_lowers_the_protection_and_moves_one_slice_for_a_new_target() {
    holds(run_reshaping, 1);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_change_that_fails_during_a_sync_gets_another_one() {
    holds(run_failure_during_sync, 2);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn an_extra_copy_has_the_version_that_its_owner_offered() {
    holds(run_hot_object, number("WEIR_SIMULATE_SEEDS", 2));
    finds_by(run_hot_object, OfObjects::VersionsMixed);
    finds_by(run_hot_object, OfObjects::VersionUnchecked);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn no_rack_holds_more_than_may_be_lost() {
    holds(run_racks, 1);
    finds_by(run_racks, OfAgreement::DomainsIgnored);
}

injected! {
    run_half_the_slices:
    finds_slices_of_a_failed_change_that_stay OfObjects::StraySliceKept,
}

injected! {
    run_reshaping:
    finds_slices_that_are_removed_before_others_replace_them OfObjects::LastCopyRemoved,
    finds_a_join_that_moves_more_than_its_share OfObjects::SlicesInOrder,
}

/// Number of seeds of the simulation with an origin in a normal test run. Each rule has one or two.
const READER_SEEDS: u64 = 7;

#[test]
#[ignore = "slow: cargo xtask ci"]
fn programs_see_what_the_origin_had_within_the_bound_and_never_go_back() {
    let (count, sum) = run_random(run_readers, READER_SEEDS);
    if count >= READER_SEEDS {
        assert!(sum.served * 2 > sum.requests && sum.confirming_pages > 0, "{sum:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn with_default_settings_no_read_is_stale() {
    let (count, sum) = run_random(run_exact_readers, READER_SEEDS);
    if count >= READER_SEEDS {
        assert!(sum.served * 2 > sum.requests, "{sum:?}");
    }
}

injected! {
    run_exact_readers:
    finds_an_expired_copy_in_an_outage OfCache::ExpiredServed,
    finds_a_pin_that_spares_other_readers OfCache::PinShared,
}

#[test]
fn a_head_just_before_the_copy_gets_too_old_fits_its_ranges() {
    holds(run_late_opening, STORY_SEEDS);
    finds_by(run_late_opening, OfCache::NoMargin);
}

#[test]
fn a_refused_write_brings_back_no_copy_that_a_listing_has_outdated() {
    holds(run_refusal_beside_listing, STORY_SEEDS);
    finds_by(run_refusal_beside_listing, OfCache::OutdatedRestored);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn an_immutable_name_does_not_go_back_behind_the_write_of_an_earlier_process() {
    holds(run_write_of_earlier_process, STORY_SEEDS);
    finds_by(run_write_of_earlier_process, OfCache::InheritedWriteIgnored);
}

#[test]
fn finds_a_copy_that_never_gets_too_old() {
    finds_by(run_readers, OfCache::NeverAges);
}

injected! {
    run_readers:
    finds_a_head_from_the_header_of_a_partial_object OfCache::HeaderTrusted,
    finds_a_demand_that_is_ignored OfCache::DemandIgnored,
    finds_a_reader_that_joins_an_earlier_check OfCache::EarlierCheckJoined,
    finds_a_reader_that_trusts_an_earlier_download OfCache::DownloadTrusted,
    finds_two_versions_in_overlapping_requests OfCache::RivalsIgnored,
    finds_a_download_that_is_older_than_a_listing OfCache::ListingUnheard,
    finds_a_listing_that_is_older_than_a_read OfCache::ReadUnlogged,
    finds_knowledge_from_an_earlier_term OfCache::TermIgnored,
    finds_a_page_that_confirms_another_version OfCache::MarksIgnored,
    finds_a_copy_that_outlives_no_cache OfCache::NoCacheIgnored,
    finds_a_download_that_overlapped_with_a_write OfCache::OverlapKept,
    finds_a_write_that_takes_effect_late OfCache::LostAnswerForgotten,
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn no_migrated_copy_hides_a_newer_version() {
    run_random(run_migrations, 4);
}

injected! {
    run_migrations:
    finds_a_migrated_copy_that_counts_as_fresh OfCache::MigratedCountsAsFresh,
    finds_a_copy_that_migrates_without_revalidation OfCache::MigratedUnchecked,
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn no_acknowledged_write_is_undone_or_hidden_by_a_returning_owner() {
    run_random(run_writers, 5);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn finds_a_retry_that_undoes_a_later_write() {
    finds_by(run_writers, OfCache::OvertakenChangeSent);
}

injected! {
    run_writers:
    finds_a_write_whose_client_has_left OfCache::AbandonedChangeSent,
    finds_a_stand_in_that_does_not_wait_for_the_lease OfCache::BypassUnacknowledged,
    finds_an_overwritten_copy_after_a_bypass OfCache::ClosedBypassIgnored,
}

/// Number of seeds of the simulation of write-back in a normal test run.
const SAVER_SEEDS: u64 = 10;

#[test]
#[ignore = "slow: cargo xtask ci"]
fn the_origin_gets_every_acknowledged_change_in_order_and_no_read_goes_back() {
    let (count, sum) = run_random(run_savers, SAVER_SEEDS);
    if count >= SAVER_SEEDS {
        assert!(sum.served * 3 > sum.requests, "{sum:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_late_request_of_an_earlier_process_brings_no_deleted_object_back() {
    holds(run_late_request, STORY_SEEDS);
    finds_by(run_late_request, OfCache::NoWaitAfterTakeover);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_pending_change_keeps_its_turn_while_it_passes_to_another_owner() {
    holds(run_unheard_hand_over, STORY_SEEDS);
    finds_by(run_unheard_hand_over, OfCache::RoundAcrossPlans);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn an_owner_that_returns_serves_no_copy_from_before_its_absence() {
    holds(run_return_with_a_copy, STORY_SEEDS);
    finds_by(run_return_with_a_copy, OfCache::OldCopyAfterReturn);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_possible_loss_fails_flushes_and_reads_until_it_is_accepted() {
    holds(run_lost_change, STORY_SEEDS);
    finds_by(run_lost_change, OfCache::LossIgnored);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_discard_fails_a_waiting_flush_and_holds_the_deletions_behind_it() {
    holds(run_discarded_move, STORY_SEEDS);
    finds_by(run_discarded_move, OfCache::DiscardCountsAsArrived);
    finds_by(run_discarded_move, OfCache::DeletionReleased);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn risky_changes_write_through_and_a_refused_one_is_repaired() {
    holds(run_risky_writes, STORY_SEEDS);
    finds_by(run_risky_writes, OfCache::UntriedWrittenBack);
    finds_by(run_risky_writes, OfCache::ConditionWrittenBack);
    finds_by(run_risky_writes, OfCache::RefusalNeverRepaired);
}

injected! {
    run_savers:
    finds_a_stamp_without_a_round OfCache::StampWithoutRound,
    finds_a_deletion_out_of_order OfCache::DeletionUnordered,
    finds_merged_versions OfCache::VersionsMerged,
    finds_an_entry_that_is_removed_before_the_answer OfCache::RemovedBeforeAnswer,
    finds_a_repeated_request_that_takes_effect_late OfCache::NoWaitAfterLostAnswer,
    finds_a_stand_in_that_misses_a_pending_change OfCache::StandInMissesPending,
    finds_a_listing_that_reads_the_origin_first OfCache::OriginListedFirst,
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn gray_failure_of_one_part_fails_no_call() {
    run_random(run_gray, 7);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn gray_failures_of_several_parts_lose_nothing() {
    run_random(run_gray_mix, 1);
}

#[test]
#[ignore = "slow: cargo xtask night"]
fn a_briefly_full_disk_fails_no_write() {
    holds(crate::gray::scenarios::run_briefly_full_disk, 8);
}

/// A replica returns just before its mark, while the owner's lookup of a missing key waits in TCP's backoff.
#[test]
#[ignore = "slow: cargo xtask night"]
fn a_read_is_resent_after_an_outage_without_failover() {
    run_gray(30968).unwrap_or_else(|wrong| panic!("{wrong}"));
}

/// Defines a test for each scenario: it holds, and fails with each of its bugs.
macro_rules! gray_scenarios {
    ($($test:ident $story:ident $($bug:ident)*,)*) => {$(
        #[test]
        #[ignore = "slow: cargo xtask night"]
        fn $test() {
            holds(crate::gray::scenarios::$story, 2);
            $(finds_by(crate::gray::scenarios::$story, OfAgreement::$bug);)*
        }
    )*};
}

gray_scenarios! {
    a_stalled_follower_blocks_no_change run_stalled_follower LeaseWithoutProgress,
    a_stalled_leader_resigns run_stalled_leader StalledLeaderStays,
    a_replaced_leader_is_not_confirmed run_unaware_leader OldLeaderConfirmed PromiseBroken,
    slow_syncs_end_no_lease run_slow_syncs ConfirmedInQueue,
    a_stuttering_follower_causes_no_election run_stuttering_follower NoPreVote,
    a_deaf_leader_resigns run_deaf_leader DeafLeaderStays,
    a_flapping_port_is_marked_once run_flapping_port NoHoldDown,
    a_host_that_reaches_nobody_is_the_suspect run_accuser AccuserTrusted,
    the_quorum_survives_a_rack run_lost_rack VotersInOneDomain,
    marks_never_exceed_protection run_two_blocked_ports MarksUncapped,
    a_paused_leader_blames_nobody run_paused_observer OwnPauseCounted,
}
