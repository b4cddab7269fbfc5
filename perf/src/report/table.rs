//! Tables in Markdown, and rounded figures.

use crate::stats::Spread;

/// A table. The first `left` columns are aligned left, the others right.
pub(crate) fn table(head: &[&str], left: usize, rows: &[Vec<String>]) -> String {
    let rule: Vec<&str> = (0..head.len()).map(|i| if i < left { "---" } else { "---:" }).collect();
    let line = |cells: &[&str]| format!("| {} |", cells.join(" | "));
    let mut lines = vec![line(head), line(&rule)];
    for row in rows {
        let cells: Vec<&str> = row.iter().map(String::as_str).collect();
        lines.push(line(&cells));
    }
    lines.join("\n")
}

/// A number with three significant digits, and with `k` from 10,000 on.
pub(crate) fn figure(value: f64) -> String {
    let size = value.abs();
    match size {
        _ if !value.is_finite() => "-".into(),
        _ if size >= 10_000.0 => format!("{:.1}k", value / 1000.0),
        _ if size >= 100.0 => format!("{value:.0}"),
        _ if size >= 10.0 => format!("{value:.1}"),
        _ if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// The median without its range.
pub(crate) fn median(spread: Option<Spread>) -> String {
    spread.map_or("-".into(), |s| figure(s.median))
}

/// The median ratio with its range over the rounds.
pub(crate) fn ratio(spread: Option<Spread>) -> String {
    spread.map_or("-".into(), |s| format!("{:.2} ({:.2}-{:.2})", s.median, s.min, s.max))
}

/// A size in bytes in the form 4K or 1M.
pub(crate) fn size(bytes: u64) -> String {
    match bytes {
        b if b >= 1 << 30 && b.is_multiple_of(1 << 30) => format!("{}G", b >> 30),
        b if b >= 1 << 20 && b.is_multiple_of(1 << 20) => format!("{}M", b >> 20),
        b if b >= 1 << 10 && b.is_multiple_of(1 << 10) => format!("{}K", b >> 10),
        b => b.to_string(),
    }
}

/// Parses a size in any of the forms 4K, 4KiB, 16M, 1048576.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let bytes =
        parse_size::Config::new().with_binary().parse_size(text).map_err(|error| error.to_string())?;
    if bytes == 0 { Err("expected more than 0 bytes".into()) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables() {
        let rows = [vec!["a".to_owned(), "1".to_owned()]];
        assert_eq!(table(&["x", "y"], 1, &rows), "| x | y |\n| --- | ---: |\n| a | 1 |");
    }

    #[test]
    fn figures() {
        for (value, expected) in [
            (123_456.0, "123.5k"),
            (4321.0, "4321"),
            (12.34, "12.3"),
            (1.234, "1.23"),
            (0.1234, "0.123"),
            (f64::NAN, "-"),
        ] {
            assert_eq!(figure(value), expected);
        }
        assert_eq!(ratio(Spread::of([1.0, 2.0, 4.0])), "2.00 (1.00-4.00)");
        assert_eq!(median(None), "-");
    }

    #[test]
    fn sizes() {
        for (bytes, text) in [(4096, "4K"), (1 << 20, "1M"), (1 << 30, "1G"), (4097, "4097")] {
            assert_eq!((size(bytes).as_str(), parse_size(text)), (text, Ok(bytes)));
        }
    }
}
