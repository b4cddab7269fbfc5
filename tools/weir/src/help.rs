//! The page of `weir help`, which groups the commands by task. By itself, clap prints them as one list.

use std::fmt::Write as _;

use clap::Command;

/// The headings and their commands, in the order of the page.
const GROUPS: &[(&str, &[&str])] = &[
    ("Run Weir", &["run", "playground", "init", "serve", "server"]),
    ("Read and write objects", &["ls", "get", "put", "head", "cp", "mv", "rm", "sync", "mount", "presign"]),
    ("Manage buckets", &["create", "rmb", "bucket", "summary", "quota"]),
    ("Manage the cache", &["cache", "prefetch", "evict", "flush", "remote"]),
    ("Prepare datasets", &["download", "promote", "archive", "dsort", "etl"]),
    ("Control access", &["user", "key", "token", "rate", "s3", "certificate"]),
    ("Operate the cluster", &["cluster", "mountpath", "config", "scrub", "job", "wait"]),
    ("Monitor and benchmark", &["status", "top", "trace", "usage", "show", "logs", "ready", "bench", "load"]),
    ("Other commands", &["completion", "version"]),
];

/// Gives the top-level command its grouped help.
pub(crate) fn grouped(weir: Command) -> Command {
    let (header, literal) = (*weir.get_styles().get_header(), *weir.get_styles().get_literal());
    let mut page = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    // Writing to a String cannot fail.
    for &(heading, names) in GROUPS {
        let _ = writeln!(page, "\n{header}{heading}:{header:#}");
        for &name in names {
            if let Some(about) = weir.find_subcommand(name).and_then(Command::get_about) {
                let _ = writeln!(page, "  {literal}{name:<12}{literal:#} {about}");
            }
        }
    }
    let _ = writeln!(page, "\n{header}Options:{header:#}");
    page.push_str("{options}\n\nRun `weir help COMMAND` for the arguments and options of a command.");
    weir.help_template(page)
}

#[cfg(test)]
mod tests {
    use super::GROUPS;
    use crate::usage::definition;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let weir = definition();
        let visible = weir.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn each_way_to_ask_for_help_shows_the_groups() {
        for word in ["help", "--help", "-h"] {
            let page = definition().try_get_matches_from(["weir", word]).unwrap_err().render().to_string();
            for &(heading, names) in GROUPS {
                let group = page.split("\n\n").find(|block| block.starts_with(heading)).expect(heading);
                let shown: Vec<&str> =
                    group.lines().skip(1).filter_map(|line| line.split_whitespace().next()).collect();
                assert_eq!(shown, names);
            }
            assert!(page.contains("--endpoint") && !page.contains("__"), "{page}");
        }
    }
}
