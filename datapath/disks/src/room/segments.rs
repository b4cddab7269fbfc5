//! Widens an eviction to whole segments, because the file system gets the space of extents back only together.
//!
//! A candidate takes those of its neighbours along that are no more valuable. The committer copies the others to a new segment.

use std::collections::{BTreeMap, BTreeSet};

use weir_store::{Change, SegmentId};
use weir_types::ObjectName;

use super::policy::{Order, Rank};
use super::survey::{Candidate, Opened, Part, Survey, Tier, on_disk};

/// The segment of a stored name. `None` if it has a file.
pub(super) fn segment_of(disk: &crate::set::Disk, part: &Part, name: &str) -> Option<SegmentId> {
    disk.mountpath.segment_of(&part.stored, &ObjectName::new(name).ok()?)
}

/// Returns candidates that free as much space as the sorted `candidates` take, and the segments that they empty.
pub(super) async fn widen(
    (survey, order): (&Survey<'_>, &Order),
    disk: &Opened,
    candidates: Vec<Candidate>,
) -> (Vec<Candidate>, Vec<SegmentId>) {
    let mut wanted: u64 = candidates.iter().map(|candidate| on_disk(candidate.bytes)).sum();
    let (mut groups, mut numbers) = (Vec::<(Option<SegmentId>, Vec<Candidate>)>::new(), BTreeMap::new());
    for candidate in candidates {
        let segment = segment_of(&disk.disk, &survey.parts[candidate.part], &candidate.name);
        let segment = segment.filter(|_| candidate.upload.is_none());
        match segment.map(|id| *numbers.entry(id).or_insert(groups.len())).and_then(|at| groups.get_mut(at)) {
            Some((_, group)) => group.push(candidate),
            None => groups.push((segment, vec![candidate])),
        }
    }
    let (mut all, mut segments) = (Vec::new(), Vec::new());
    for (segment, mut group) in groups {
        if wanted == 0 {
            break;
        }
        if let Some(id) = segment {
            add_neighbours((survey, order), (disk, id), &mut group).await;
            segments.push(id);
        }
        wanted = wanted.saturating_sub(group.iter().map(|one| one.space.unwrap_or(on_disk(one.bytes))).sum());
        all.extend(group);
    }
    (all, segments)
}

/// Adds to the candidates of one segment, and gives each its share of the space that the segment will free.
async fn add_neighbours(
    (survey, order): (&Survey<'_>, &Order),
    (disk, id): (&Opened, SegmentId),
    group: &mut Vec<Candidate>,
) {
    // An eviction counts as progress even if it frees nothing yet.
    group.iter_mut().for_each(|candidate| candidate.space = Some(1));
    let Ok(segment) = disk.volume.segment(id).await else { return };
    let stale_ms = super::now_ms().saturating_sub(survey.in_use_ms());
    let (class, at) = (class_of(&group[0], stale_ms), group[0].disk);
    let known = BTreeSet::from_iter(group.iter().map(|one| (one.part, one.name.as_str())));
    let (mut staying, mut neighbours) = (0, Vec::new());
    for member in &segment.members {
        let part = survey.parts.iter().position(|part| part.stored == member.bucket);
        if part.is_some_and(|part| known.contains(&(part, member.name.as_str()))) {
            continue;
        }
        staying += member.bytes;
        let Some(part) = part else { continue };
        // Only the survey knows whether a page of members is within its share.
        let share = &mut if survey.parts[part].holds_pages() { u64::MAX } else { 0 };
        let Some((rank, past)) =
            survey.rank(&disk.disk, order, &survey.parts[part], (&member.name, &member.object), share)
        else {
            continue;
        };
        let (name, bytes) = (member.name.clone(), member.object.size);
        neighbours.push((
            Candidate { rank, disk: at, part, name, upload: None, bytes, past, space: Some(1) },
            member.bytes,
        ));
    }
    neighbours.sort_by(|one, other| one.0.cmp(&other.0));
    for (neighbour, bytes) in neighbours {
        let is_spared = matches!(neighbour.rank.1, Rank::Valued(_)) && staying <= segment.bytes / 2;
        if class_of(&neighbour, stale_ms) <= class && !is_spared {
            staying -= bytes;
            group.push(neighbour);
        }
    }
    if segment.is_worth_compacting(staying) {
        let share = (segment.bytes.saturating_sub(staying) / group.len() as u64).max(1);
        group.iter_mut().for_each(|candidate| candidate.space = Some(share));
    }
}

/// Candidates of one class are about equally valuable.
fn class_of(candidate: &Candidate, stale_ms: u64) -> (Tier, u8) {
    let class = match candidate.rank.1 {
        Rank::Garbage | Rank::Unwanted => 0,
        Rank::Idle(read_ms) if read_ms <= stale_ms => 1,
        Rank::Idle(_) => 2,
        Rank::Surplus(_) => 3,
        Rank::Valued(_) => 4,
    };
    (candidate.rank.0, class)
}

/// Has the committer free these segments, whose candidates are evicted.
pub(super) async fn free(disk: &Opened, part: &Part, segments: &[SegmentId]) {
    // The committer frees a few after each batch.
    for some in segments.chunks(8) {
        some.iter().for_each(|id| disk.disk.mountpath.compact_soon(*id));
        drop(disk.disk.commits.change(Change::Barrier { bucket: part.stored.clone() }).await);
    }
}
