//! Tables of totals by name. Cutting one short keeps its sum.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use weir_ais::activity::Row;
use weir_types::limits::USAGE_NAME_BYTES_MAX;
use weir_types::usage::{OTHERS, Totals, add_row};

/// Rows of a table while it is gathered, of about 200 bytes each.
pub(super) const GATHERED_ROWS_MAX: usize = 128 << 10;
/// In a ranking, one request weighs as much as the transfer of this many bytes.
const REQUEST_BYTES: u64 = 16 << 10;

pub(super) type Table = BTreeMap<String, Totals>;

pub(super) fn merge(table: &mut Table, more: Table) {
    for (name, totals) in more {
        add_row(table, &name, totals, GATHERED_ROWS_MAX);
    }
}

/// Removes the rows of all other users.
pub(super) fn keep_only(users: &mut Table, user: &str) {
    let user = &user[..user.floor_char_boundary(USAGE_NAME_BYTES_MAX)];
    users.retain(|name, _| name == user);
}

/// The `rows` busiest rows, and then the sum of the rest.
pub(super) fn busiest(table: Table, rows: usize) -> Vec<Row> {
    greatest(table, rows, load).into_iter().map(|(name, totals)| Row { name, totals }).collect()
}

/// A process's table for a gateway. Throttled users have little load, but the gateway must name them.
pub(super) fn shortened(table: Table, rows: usize) -> Table {
    greatest(table, rows, |totals| (totals.throttled > 0, load(totals))).into_iter().collect()
}

/// The owner of a relayed read counts no request, but the bytes from its cache or the origin.
fn load(totals: &Totals) -> u64 {
    let read = totals.sent_bytes.max(totals.hit_bytes + totals.origin_bytes);
    totals.requests.saturating_mul(REQUEST_BYTES).saturating_add(read).saturating_add(totals.received_bytes)
}

fn greatest<K: Ord>(mut table: Table, rows: usize, key: impl Fn(&Totals) -> K) -> Vec<(String, Totals)> {
    let mut rest = table.remove(OTHERS);
    let mut all = Vec::from_iter(table);
    all.sort_by_key(|(_, totals)| Reverse(key(totals)));
    for (_, totals) in all.drain(rows.min(all.len())..) {
        *rest.get_or_insert_default() += totals;
    }
    all.extend(rest.map(|rest| (OTHERS.into(), rest)));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_table_keeps_its_sum_and_its_throttled_users() {
        let rows = [("small", 50, 0, 0), ("large", 2, 1 << 30, 0), ("limited", 3, 0, 1), (OTHERS, 900, 0, 0)];
        let table = Table::from(rows.map(|(name, requests, sent_bytes, throttled)| {
            (name.into(), Totals { requests, sent_bytes, throttled, ..Totals::default() })
        }));
        let check = |rows: Vec<Row>, expected: &[(&str, u64)]| {
            assert_eq!(Vec::from_iter(rows.iter().map(|row| (&*row.name, row.totals.requests))), expected);
        };
        check(busiest(table.clone(), 2), &[("large", 2), ("small", 50), (OTHERS, 903)]);
        check(busiest(shortened(table, 2), 9), &[("large", 2), ("limited", 3), (OTHERS, 950)]);
        check(busiest(Table::new(), 1), &[]);
    }
}
