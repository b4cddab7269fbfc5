//! Reads the arguments of a command.

/// The argument that follows `flag`.
pub(crate) fn value<'a>(arguments: &'a [String], flag: &str) -> Option<&'a str> {
    after(arguments, flag).first().map(String::as_str)
}

/// All arguments that follow `flag`; none if it is absent.
pub(crate) fn after<'a>(arguments: &'a [String], flag: &str) -> &'a [String] {
    arguments.iter().position(|argument| argument == flag).map_or(&[], |at| &arguments[at + 1..])
}
