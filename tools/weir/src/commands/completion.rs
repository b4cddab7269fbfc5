//! `weir completion`: prints the completion script of a shell.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use crate::cli::Cli;
use crate::error::ToolError;

/// `weir completion bash > ~/.local/share/bash-completion/completions/weir`
#[derive(Args, Debug)]
pub(crate) struct CompletionArgs {
    /// Which shell
    shell: Shell,
}

/// Bash splits words at `:` and `=`, so the script joins addresses and settings again. Bash replaces only the text
/// after the last of these characters, so the script strips the text up to there from each candidate.
const BASH: &str = r#"_weir() {
    local word words=() last current kept
    for word in "${COMP_WORDS[@]:0:COMP_CWORD+1}"; do
        last=$((${#words[@]} - 1))
        if ((last > 0)) && [[ $word == [:=]* || ${words[last]} == *[:=] ]]; then
            words[last]+=$word
        else
            words+=("$word")
        fi
    done
    current=${words[${#words[@]} - 1]}
    kept=${current%"${current##*[:=]}"}
    mapfile -t COMPREPLY < <('WEIR' __complete -- "${words[@]}" 2>/dev/null)
    COMPREPLY=("${COMPREPLY[@]%%$'\t'*}")
    if [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == *[=/] ]]; then
        compopt -o nospace
    fi
    COMPREPLY=("${COMPREPLY[@]#"$kept"}")
}
complete -o nosort -F _weir weir
"#;

const ZSH: &str = r#"#compdef weir
_weir() {
    local line value
    local -a open closed
    for line in "${(@f)$('WEIR' __complete -- "${(@)words[1,CURRENT]}" 2>/dev/null)}"; do
        value=${line%%$'\t'*}
        case $value in
            '') ;;
            *[=/]) open+=("$value") ;;
            *) closed+=("$value") ;;
        esac
    done
    compadd -Q -V open -S '' -- $open
    compadd -Q -V closed -- $closed
}
if [[ $funcstack[1] == _weir ]]; then _weir "$@"; else compdef _weir weir; fi
"#;

const FISH: &str = "complete --keep-order --exclusive --command weir --arguments \
    \"('WEIR' __complete -- (commandline --current-process --tokenize --cut-at-cursor) (commandline --current-token))\"\n";

pub(crate) fn run(args: CompletionArgs) -> Result<(), ToolError> {
    let script = match args.shell {
        Shell::Bash => named(BASH),
        Shell::Zsh => named(ZSH),
        Shell::Fish => named(FISH),
        // The scripts for other shells complete only commands and flags.
        other => {
            let mut script = Vec::new();
            clap_complete::generate(other, &mut Cli::command(), "weir", &mut script);
            script
        }
    };
    std::io::Write::write_all(&mut std::io::stdout(), &script).map_err(ToolError::Output)
}

/// Inserts the program's name into a script. If the program was called by a path, the script gets the program's full
/// path, because `weir` may not be on the PATH.
fn named(script: &str) -> Vec<u8> {
    let called = std::env::args().next().unwrap_or_default();
    let path = match called.contains('/') {
        true => std::env::current_exe().ok().and_then(|path| path.to_str().map(str::to_owned)),
        false => None,
    };
    let path = path.filter(|path| !path.contains(['\'', '\\'])).unwrap_or_else(|| "weir".into());
    script.replace("WEIR", &path).into_bytes()
}
