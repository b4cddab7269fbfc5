//! Pages of an origin's listing that one target keeps for all targets of a job.
//!
//! `origin_names` fills the pages and asks for them. A page is dropped once every target that needs it has it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterView, JobId, NodeId};
use weir_types::limits::LISTING_BYTES_MAX;
use weir_types::{Bucket, ObjectName};
use weir_work::peer::Listed;

use super::share::is_in_share;

/// The first bytes of a question between targets. JSON cannot begin like this, so no query of a client does.
const MARK: &[u8] = b"\0names";
/// Memory for an object on a page besides its texts, in bytes.
const LISTED_BYTES: usize = 80;

/// A place between two pages of a listing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The index of the prefix in the upper 32 bits, and the number of its earlier pages in the lower ones.
    pub(crate) number: u64,
    /// The last name or common prefix before it.
    pub(crate) after: String,
    /// The origin's token for the page that follows.
    pub(crate) continuation: Option<String>,
}

impl Position {
    /// The place before the first page of the job's prefix with this index.
    pub(crate) fn of_prefix(index: usize) -> Self {
        Self { number: (index as u64) << 32, ..Self::default() }
    }

    pub(crate) fn prefix_index(&self) -> usize {
        (self.number >> 32) as usize
    }
}

/// One page.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NamesPage {
    /// The objects: all of them, or the share of one part.
    pub(crate) names: Vec<Listed>,
    /// The place after the page; `None` at the end of the listing.
    pub(crate) next: Option<Position>,
}

/// The answer to a question for a page.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Found {
    /// The page, with the share of the asking target.
    Page(NamesPage),
    /// The page is not listed yet: ask again.
    Wait,
    /// This target will never have the page. The asking target must list it at the origin.
    Absent,
}

/// A question to the target that lists for all.
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    pub(crate) job: JobId,
    pub(crate) who: NodeId,
    pub(crate) at: Position,
}

impl Question {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, postcard::Error> {
        Ok([MARK, &postcard::to_stdvec(self)?].concat())
    }
}

/// Whether a body is a question that only nodes may ask each other. All of them begin with a NUL.
pub fn is_question(body: &[u8]) -> bool {
    body.starts_with(b"\0")
}

/// The listings of this target, by job.
#[derive(Default)]
pub struct Listings(Mutex<BTreeMap<JobId, Listing>>);

enum Listing {
    /// This target lists the origin for all targets of the job.
    Shared(Window),
    /// This target does not list for the job, or has stopped listing.
    Closed,
}

/// The pages that some target still needs.
struct Window {
    bucket: Bucket,
    pages: VecDeque<Kept>,
    bytes: usize,
    /// The position of the next page to list; `None` at the end of the listing.
    next: Option<Position>,
}

struct Kept {
    at: Position,
    page: NamesPage,
    bytes: usize,
    /// The targets that have the page.
    taken: BTreeSet<NodeId>,
}

impl Listings {
    /// Begins a listing at the first page.
    pub(crate) fn open(&self, job: &JobId, bucket: &Bucket) {
        let window = Window {
            bucket: bucket.clone(),
            pages: VecDeque::new(),
            bytes: 0,
            next: Some(Position::default()),
        };
        self.0.lock().insert(job.clone(), Listing::Shared(window));
    }

    /// Ends a listing, or notes that there is none. The other targets then list for themselves.
    pub(crate) fn close(&self, job: &JobId) {
        self.0.lock().insert(job.clone(), Listing::Closed);
    }

    /// Forgets a job whose part has ended.
    pub(crate) fn forget(&self, job: &JobId) {
        self.0.lock().remove(job);
    }

    /// Adds the page at `at`.
    pub(crate) fn push(&self, job: &JobId, at: Position, page: NamesPage) {
        if let Some(Listing::Shared(window)) = self.0.lock().get_mut(job) {
            window.push(at, page);
        }
    }

    /// Drops the pages that all of `needed` have. Returns whether there is room for another page, and whether
    /// no page is left.
    pub(crate) fn drop_taken(&self, job: &JobId, needed: &BTreeSet<NodeId>) -> (bool, bool) {
        match self.0.lock().get_mut(job) {
            Some(Listing::Shared(window)) => {
                window.drop_taken(needed);
                (window.bytes < LISTING_BYTES_MAX, window.pages.is_empty())
            }
            _ => (false, true),
        }
    }

    /// The page at `at` for the target `who`.
    pub(crate) fn take(&self, view: &ClusterView, job: &JobId, who: &NodeId, at: &Position) -> Found {
        match self.0.lock().get_mut(job) {
            Some(Listing::Shared(window)) => {
                let bucket = window.bucket.clone();
                let Some(job) = view.jobs.get(job.as_str()) else { return Found::Absent };
                let has = |name: &ObjectName| is_in_share(view, job, who, &bucket, name.as_str());
                let (absence, page) = window.take(who, at);
                page.map_or(absence, |page| {
                    let names = page.names.iter().filter(|listed| has(&listed.name)).cloned();
                    Found::Page(NamesPage { names: names.collect(), next: page.next.clone() })
                })
            }
            Some(Listing::Closed) => Found::Absent,
            // There is no listing: this target's part of the job has not begun yet, or has ended.
            None if will_begin(view, job) => Found::Wait,
            None => Found::Absent,
        }
    }

    /// Answers a question of another target. `None` if the body is something else.
    pub fn answer(&self, view: &ClusterView, body: &[u8]) -> Option<Vec<u8>> {
        let question: Question = postcard::from_bytes(body.strip_prefix(MARK)?).ok()?;
        postcard::to_stdvec(&self.take(view, &question.job, &question.who, &question.at)).ok()
    }
}

/// Whether this target's part of a job is still to begin. A job that is not known here yet was just started.
fn will_begin(view: &ClusterView, job: &JobId) -> bool {
    let Some(job) = view.jobs.get(job.as_str()) else { return true };
    let own = view.me.target.as_ref().and_then(|own| job.parts.get(own));
    own.is_some_and(|part| part.ended_ns.is_none())
}

impl Window {
    fn push(&mut self, at: Position, page: NamesPage) {
        let texts = |l: &Listed| l.name.as_str().len() + l.etag.as_ref().map_or(0, String::len);
        let bytes = page.names.iter().map(|listed| texts(listed) + LISTED_BYTES).sum();
        self.bytes += bytes;
        self.next = page.next.clone();
        self.pages.push_back(Kept { at, page, bytes, taken: BTreeSet::new() });
    }

    /// The page at `at`, or the reason why there is none. Also notes that the target `who` needs no earlier page.
    fn take(&mut self, who: &NodeId, at: &Position) -> (Found, Option<&NamesPage>) {
        for kept in self.pages.iter_mut().filter(|kept| kept.at.number <= at.number) {
            kept.taken.insert(who.clone());
        }
        let page = self.pages.iter().find(|kept| kept.at == *at).map(|kept| &kept.page);
        let comes = self.next.as_ref() == Some(at);
        (if comes { Found::Wait } else { Found::Absent }, page)
    }

    fn drop_taken(&mut self, needed: &BTreeSet<NodeId>) {
        while self.pages.front().is_some_and(|kept| needed.is_subset(&kept.taken)) {
            self.bytes -= self.pages.pop_front().map_or(0, |kept| kept.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    fn at(number: u64) -> Position {
        Position { number, after: format!("{number}"), continuation: None }
    }

    fn page(number: u64, next: Option<u64>) -> NamesPage {
        let name = ObjectName::new(format!("n{number}")).unwrap();
        let listed = Listed { name, size: 1, etag: Some("e".into()), modified_ns: None };
        NamesPage { names: vec![listed], next: next.map(at) }
    }

    fn window() -> Window {
        let bucket = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
        Window { bucket, pages: VecDeque::new(), bytes: 0, next: Some(at(0)) }
    }

    fn targets() -> [NodeId; 2] {
        ["target01", "target02"].map(|id| NodeId::new(id).unwrap())
    }

    #[test]
    fn a_page_stays_until_every_target_has_it() {
        let ([one, other], mut window) = (targets(), window());
        let both = BTreeSet::from(targets());
        assert_eq!(window.take(&one, &at(0)), (Found::Wait, None));
        window.push(at(0), page(0, Some(1)));
        window.push(at(1), page(1, None));
        assert_eq!(window.take(&one, &at(0)).1, Some(&page(0, Some(1))));
        window.drop_taken(&both);
        assert_eq!(window.pages.len(), 2);
        assert_eq!(window.take(&other, &at(0)).1, Some(&page(0, Some(1))));
        window.drop_taken(&both);
        assert_eq!(window.pages.len(), 1);
        assert_eq!(window.take(&one, &at(0)), (Found::Absent, None), "it lists this page by itself");
        window.take(&one, &at(1));
        // The other target is away, so nobody waits for it.
        window.drop_taken(&BTreeSet::from([one]));
        assert_eq!((window.pages.len(), window.bytes), (0, 0));
        assert_eq!(window.take(&other, &at(1)), (Found::Absent, None));
    }

    /// The bucket changed between two listings, so a target that lists by itself sees other pages.
    #[test]
    fn targets_with_other_pages_hold_up_nobody() {
        let ([one, other], mut window) = (targets(), window());
        window.push(at(0), page(0, Some(1)));
        window.take(&one, &at(0));
        let elsewhere = Position { after: "x".into(), ..at(1) };
        assert_eq!(window.take(&other, &elsewhere), (Found::Absent, None));
        window.drop_taken(&BTreeSet::from(targets()));
        assert!(window.pages.is_empty());
    }

    #[test]
    fn questions_are_not_json() {
        let [who, _] = targets();
        let question = Question { job: JobId::new("job000001").unwrap(), who, at: at(3) };
        assert!(is_question(&question.encode().unwrap()));
        assert!(!is_question(b"{}") && !is_question(b""));
    }
}
