//! Reads the arguments of a command.

/// The argument that follows `flag`.
pub(crate) fn value<'a>(arguments: &'a [String], flag: &str) -> Option<&'a str> {
    after(arguments, flag).first().map(String::as_str)
}

/// All arguments that follow `flag`; none if it is absent.
pub(crate) fn after<'a>(arguments: &'a [String], flag: &str) -> &'a [String] {
    arguments.iter().position(|argument| argument == flag).map_or(&[], |at| &arguments[at + 1..])
}

/// The number that follows `flag`, or `otherwise` without the flag. Any other text ends the program.
pub(crate) fn number(arguments: &[String], flag: &str, otherwise: u64) -> u64 {
    let Some(text) = value(arguments, flag) else { return otherwise };
    text.parse().unwrap_or_else(|_| {
        crate::steps::say(&format!("{flag}: expected a number, got {text:?}"));
        std::process::exit(2)
    })
}

/// The arguments other than these flags and their values.
pub(crate) fn words<'a>(arguments: &'a [String], flags: &[&str]) -> Vec<&'a str> {
    let is_flag = |at: usize| flags.contains(&arguments[at].as_str());
    let is_word = |at: &usize| !is_flag(*at) && (*at == 0 || !is_flag(at - 1));
    (0..arguments.len()).filter(is_word).map(|at| arguments[at].as_str()).collect()
}
