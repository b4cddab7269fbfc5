//! `--include` and `--exclude`: patterns that choose names below a directory or a prefix.
//!
//! The last pattern that matches decides, as in `aws s3`. A name that none matches is taken, unless the first pattern is
//! an `--include`. So `--include '*.jpg'` alone means what it does in rclone.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use glob::Pattern;

use crate::error::ToolError;

/// The patterns in the order of the command line, each with whether it includes.
#[derive(Debug, Default)]
pub(crate) struct Filter(Vec<(Pattern, bool)>);

impl Filter {
    /// Whether a name is chosen. It is relative to the directory or the prefix.
    pub(crate) fn takes(&self, name: &str) -> bool {
        match self.0.iter().rfind(|(pattern, _)| pattern.matches(name)) {
            Some((_, includes)) => *includes,
            None => self.0.first().is_none_or(|(_, includes)| !includes),
        }
    }

    /// Whether the patterns leave out all that is below a directory. `dir` ends with a slash.
    pub(crate) fn excludes_all_below(&self, dir: &str) -> bool {
        let last_excludes = self.0.iter().rev().take_while(|(_, includes)| !includes);
        last_excludes
            .map(|(pattern, _)| pattern)
            .any(|pattern| pattern.as_str().ends_with('*') && pattern.matches(dir))
    }

    /// Refuses patterns in a command that names its files or objects one by one.
    pub(crate) fn expect_recursive(&self, is_recursive: bool) -> Result<(), ToolError> {
        match is_recursive || self.0.is_empty() {
            true => Ok(()),
            false => Err(ToolError::Call("--include and --exclude need -r".into())),
        }
    }
}

impl Args for Filter {
    fn augment_args(command: Command) -> Command {
        let flag = |name: &'static str, help: &'static str| {
            let flag = Arg::new(name).long(name).value_name("PATTERN").help(help);
            flag.action(ArgAction::Append).value_parser(Pattern::new)
        };
        command
            .arg(flag(
                "include",
                "Only names that match, as in '*.tar'; may be repeated. A * also matches slashes",
            ))
            .arg(flag(
                "exclude",
                "Leave out names that match; may be repeated. The last matching pattern decides",
            ))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Filter {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut rules = Vec::new();
        for name in ["include", "exclude"] {
            let patterns = matches.get_many::<Pattern>(name).into_iter().flatten().cloned();
            let places = matches.indices_of(name).into_iter().flatten();
            rules.extend(places.zip(patterns).map(|(place, pattern)| (place, (pattern, name == "include"))));
        }
        rules.sort_by_key(|(place, _)| *place);
        Ok(Self(rules.into_iter().map(|(_, rule)| rule).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_habits_of_aws_and_of_rclone_both_work() {
        let check = |line: &str, expected: &[&str]| {
            let command = Filter::augment_args(Command::new("x").no_binary_name(true));
            let filter =
                Filter::from_arg_matches(&command.get_matches_from(line.split_whitespace())).unwrap();
            let taken = ["a.jpg", "d/b.jpg", "d/c.txt"].into_iter().filter(|name| filter.takes(name));
            assert_eq!(Vec::from_iter(taken), expected, "{line}");
        };
        check("", &["a.jpg", "d/b.jpg", "d/c.txt"]);
        check("--include *.jpg", &["a.jpg", "d/b.jpg"]);
        check("--exclude * --include *.jpg", &["a.jpg", "d/b.jpg"]);
        check("--include *.jpg --exclude d/*", &["a.jpg"]);
        check("--exclude d/* --include d/[c-z].???", &["a.jpg", "d/c.txt"]);
    }
}
