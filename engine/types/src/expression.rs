//! Estimates the work of compiling a user's regular expression. The compiler's own limit applies only after that work.

/// An upper bound for the character classes whose case the compiler must fold. It visits each character of such a class:
/// up to a million, in about 5 ms.
pub fn folded_classes(expression: &str) -> usize {
    let ignores_case =
        |group: &str| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
    if !expression.split("(?").skip(1).any(ignores_case) {
        return 0;
    }
    ["[", r"\p", r"\P", "&&", "--", "~~"].iter().map(|mark| expression.matches(mark).count()).sum()
}

/// An upper bound for the large Unicode classes, such as `\w`. The compiler holds up to 25 KiB for each.
pub fn large_classes(expression: &str) -> usize {
    [r"\w", r"\W", r"\p", r"\P"].iter().map(|mark| expression.matches(mark).count()).sum()
}
