//! Progress reports of long jobs, and the signal that stops them.

/// Receives the progress of a job over many objects, and tells the job when to stop.
pub trait Watch: Send + Sync {
    /// Reports finished objects and their bytes.
    fn moved(&self, objects: u64, bytes: u64);
    /// Reports a failure that the job will not retry.
    fn failed(&self, what: String);
    /// Reports an input that the job leaves out. Without `is_error`, AIS's clients count the job as a success.
    fn left_out(&self, name: &str, why: &str, is_error: bool) {
        if is_error {
            self.failed(format!("{name}: {why}"));
        }
    }
    /// Reports how many names still need a retry, and the reason for the first one. It replaces the previous
    /// report.
    fn left(&self, names: u64, why: &str);
    /// How many of `full` objects the job may have in progress at the moment: fewer while clients wait longer than
    /// usual, but at least 1.
    fn width(&self, full: usize) -> usize {
        full
    }
    /// Whether the job must stop.
    fn is_over(&self) -> bool;
}
