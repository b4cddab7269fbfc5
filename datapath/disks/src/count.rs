//! Counts a range of names on all disks at once.

use futures_util::future::try_join_all;
use weir_store::{CountQuery, Counted, Sizes};

/// Adds up the counts of `disks` disks, which `at_disk` makes. Each disk looks at about `query.names_max` names.
pub async fn count_all<E, F: Future<Output = Result<Counted, E>>>(
    disks: usize,
    query: &CountQuery,
    at_disk: impl Fn(usize, CountQuery) -> F,
) -> Result<Counted, E> {
    let firsts = try_join_all((0..disks).map(|at| at_disk(at, query.clone()))).await?;
    // The disk that came furthest determines the last name that this call counts. Names are spread evenly, so the
    // other disks have few names left up to there.
    let ends: Option<Vec<&String>> = firsts.iter().map(|(_, next)| next.as_ref()).collect();
    let next = ends.and_then(|ends| ends.into_iter().max().cloned());
    let last = next.clone().or_else(|| query.last.clone());
    let mut rests = Vec::new();
    for (at, (_, paused)) in firsts.iter().enumerate() {
        if let Some(start_after) = paused.clone().filter(|_| *paused != next) {
            let (last, names_max) = (last.clone(), u64::MAX);
            rests.push(at_disk(at, CountQuery { start_after, last, names_max, ..query.clone() }));
        }
    }
    let (rests, mut sizes) = (try_join_all(rests).await?, Sizes::default());
    firsts.iter().chain(&rests).for_each(|(counted, _)| sizes.add(counted));
    Ok((sizes, next))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// The disks have 50, 30 and 20 of the names.
    #[test]
    fn each_name_counts_once_wherever_the_disks_pause() {
        let at_disk = |at: usize, query: CountQuery| {
            let own = (0..100u64).filter(|n| [0, 1, 0, 2, 0, 1, 0, 2, 0, 1][*n as usize % 10] == at);
            let mut sizes = Sizes::default();
            for (size, name) in own.map(|n| (n, format!("{n:02}"))) {
                if name > query.start_after && query.last.as_ref().is_none_or(|last| name <= *last) {
                    sizes.add_object(size, 1);
                    if sizes.objects >= query.names_max {
                        return std::future::ready(Ok::<_, ()>((sizes, Some(name))));
                    }
                }
            }
            std::future::ready(Ok((sizes, None)))
        };
        for names_max in 1..60 {
            let (mut query, mut all) = (CountQuery { names_max, ..CountQuery::default() }, Sizes::default());
            loop {
                let (sizes, next) = count_all(3, &query, at_disk).now_or_never().unwrap().unwrap();
                all.add(&sizes);
                let Some(next) = next else { break };
                query.start_after = next;
            }
            assert_eq!((all.objects, all.bytes), (100, 4950), "{names_max} names at a time");
        }
    }
}
