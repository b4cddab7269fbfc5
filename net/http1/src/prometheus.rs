//! Writes metrics in the text format of Prometheus, the body of `/metrics`.

use std::fmt::{Display, Write as _};

/// The type of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A value that only grows.
    Counter,
    /// A value that may also fall.
    Gauge,
    /// Quantiles, with `_sum` and `_count`.
    Summary,
    /// Cumulative counts in `_bucket`, with `_sum` and `_count`.
    Histogram,
    /// A released name that breaks the rules of its real type.
    Untyped,
}

/// The name and the unescaped value of a label.
pub type Label<'a> = (&'a str, &'a dyn Display);

/// A page of metrics. Writing to a `String` cannot fail, so no method returns an error.
#[derive(Default, Debug)]
pub struct Metrics {
    text: String,
    /// The name of the current metric.
    name: String,
}

impl Metrics {
    /// Begins a metric. The samples that follow belong to it. `help` is one line without a backslash.
    pub fn begin(&mut self, name: &str, kind: Kind, help: &str) -> &mut Self {
        let kind = format!("{kind:?}").to_ascii_lowercase();
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        name.clone_into(&mut self.name);
        self
    }

    /// Adds a sample to the current metric.
    pub fn sample(&mut self, labels: &[Label<'_>], value: impl Display) {
        self.part("", labels, value);
    }

    /// Adds a sample whose name has a suffix, such as `_sum`.
    pub fn part(&mut self, suffix: &str, labels: &[Label<'_>], value: impl Display) {
        self.text.extend([&self.name, suffix]);
        for (i, (name, value)) in labels.iter().enumerate() {
            // The format has only these three escapes.
            let value = value.to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            self.text.extend([if i == 0 { "{" } else { "," }, name, "=\"", &value, "\""]);
        }
        let _ = writeln!(self.text, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }

    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.begin(name, Kind::Gauge, help).sample(&[], value);
    }

    /// Adds the text of another page.
    pub fn append(&mut self, page: &str) {
        self.text.extend(page.lines().flat_map(|line| [line, "\n"]));
    }

    /// The finished page.
    pub fn into_text(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_follow_the_head_of_their_metric() {
        let mut out = Metrics::default();
        out.gauge("up", "Runs.", 1);
        out.begin("wait", Kind::Summary, "Time.").sample(&[("shard", &0), ("quantile", &0.5)], 0.25);
        out.part("_count", &[("shard", &0)], 3);
        let expected = "# HELP up Runs.\n# TYPE up gauge\nup 1\n# HELP wait Time.\n# TYPE wait summary\n\
                        wait{shard=\"0\",quantile=\"0.5\"} 0.25\nwait_count{shard=\"0\"} 3\n";
        assert_eq!(out.into_text(), expected);
    }

    #[test]
    fn labels_have_the_escapes_of_the_text_format_alone() {
        let check = |value: &str, expected: &str| {
            let mut out = Metrics::default();
            out.sample(&[("a", &value)], 1);
            assert_eq!(out.into_text(), format!("{{a=\"{expected}\"}} 1\n"));
        };
        check("/disks/0", "/disks/0");
        check("a\\b\"c\nd", r#"a\\b\"c\nd"#);
        check("tab\t'é'\u{7f}", "tab\t'é'\u{7f}");
    }
}
