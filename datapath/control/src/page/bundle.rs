//! Joins the files in `console/` into one document.
//!
//! A browser gets the console before it has a credential, so one answer must hold all of it. The files are ordinary
//! modules of JavaScript, and each becomes a function that returns its exports. That needs three rules, which tests check:
//! an import has the form `import { a, b } from './file.js';` on one line, `export` precedes a declaration, and no two
//! modules have the same file name.

use std::sync::LazyLock;

/// Pairs each path below `console/` with the file's text.
macro_rules! files {
    ($($path:literal),* $(,)?) => { &[$(($path, include_str!(concat!("console/", $path)))),*] };
}

const DOCUMENT: &str = include_str!("console/index.html");
const STYLES: &[(&str, &str)] = files![
    "styles/theme.css",
    "styles/layout.css",
    "styles/controls.css",
    "styles/figures.css",
    "styles/tables.css",
    "styles/charts.css",
    "styles/preview.css"
];
const MODULES: &[(&str, &str)] = files![
    "api/accounts.js",
    "api/cache.js",
    "api/catalog.js",
    "api/objects.js",
    "api/openid.js",
    "api/place.js",
    "api/request.js",
    "api/retry.js",
    "api/session.js",
    "api/sha256.js",
    "api/signature.js",
    "api/sts.js",
    "api/uploads.js",
    "main.js",
    "preview/gallery.js",
    "preview/packed.js",
    "preview/preview.js",
    "preview/samples.js",
    "preview/tar.js",
    "preview/text.js",
    "ui/chart.js",
    "ui/dialog.js",
    "ui/dom.js",
    "ui/fields.js",
    "ui/format.js",
    "ui/icons.js",
    "ui/notices.js",
    "ui/pager.js",
    "ui/routes.js",
    "ui/selection.js",
    "ui/table.js",
    "ui/tasks.js",
    "ui/widgets.js",
    "views/actions.js",
    "views/activity.js",
    "views/buckets.js",
    "views/crumbs.js",
    "views/documents.js",
    "views/folder.js",
    "views/hosts.js",
    "views/jobs.js",
    "views/keys.js",
    "views/listing.js",
    "views/login.js",
    "views/object.js",
    "views/overview.js",
    "views/pending.js",
    "views/progress.js",
    "views/rights.js",
    "views/rule-form.js",
    "views/rules.js",
    "views/settings.js",
    "views/share.js",
    "views/sidebar.js",
    "views/upload.js",
    "views/usage.js",
    "views/users.js",
    "views/waits.js",
];

/// Runs each module once, when another one first imports it.
const LOADER: &str =
    "const loaded = {};\nconst load = name => loaded[name] ??= modules[name]();\nload('main.js');\n";

/// The text of the document's one `<style>`.
pub(super) static STYLE: LazyLock<String> = LazyLock::new(|| STYLES.iter().map(|(_, text)| *text).collect());

/// The text of the document's one `<script>`.
pub(super) static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let modules = String::from_iter(MODULES.iter().map(|(path, text)| as_function(path, text)));
    format!("const modules = {{\n{modules}}};\n{LOADER}")
});

/// The document. The script finds `settings` in the attribute `data-settings` of its root.
pub(super) fn document(settings: &str) -> String {
    let settings = settings.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;");
    DOCUMENT
        .replacen("</script>", &format!("{}</script>", *SCRIPT), 1)
        .replacen("</style>", &format!("{}</style>", *STYLE), 1)
        .replacen("data-settings=\"\"", &format!("data-settings=\"{settings}\""), 1)
}

/// A module as a property of the object `modules`.
fn as_function(path: &str, text: &str) -> String {
    let (mut body, mut exports) = (String::new(), Vec::new());
    for line in text.lines() {
        if let Some((names, file)) = import(line) {
            body += &format!("const {names} = load('{file}');");
        } else if let Some(declaration) = line.strip_prefix("export ") {
            exports.extend(declared(declaration));
            body += declaration;
        } else {
            body += line;
        }
        body.push('\n');
    }
    format!("'{}': () => {{\n{body}return {{ {} }};\n}},\n", file_name(path), exports.join(", "))
}

/// The names of an import with their braces, and the name of its file.
fn import(line: &str) -> Option<(&str, &str)> {
    let (names, path) = line.strip_prefix("import ")?.strip_suffix("';")?.split_once(" from '")?;
    Some((names, file_name(path)))
}

/// The name that a declaration introduces.
fn declared(declaration: &str) -> Option<&str> {
    declaration
        .split([' ', '(', '*'])
        .find(|word| !["", "async", "class", "const", "function"].contains(word))
}

fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_module_becomes_a_function() {
        let module =
            "import { a, b } from '../ui/dom.js';\nexport async function c() {}\nexport const d = 1;\n";
        let function = "'e.js': () => {\nconst { a, b } = load('dom.js');\nasync function c() {}\nconst d = 1;\n\
                        return { c, d };\n},\n";
        assert_eq!(as_function("views/e.js", module), function);
    }

    #[test]
    fn every_import_finds_its_export() {
        let files = BTreeSet::from_iter(MODULES.iter().map(|(path, _)| file_name(path)));
        assert_eq!(files.len(), MODULES.len(), "two modules have the same file name");
        let exports = |file: &str| {
            let lines =
                MODULES.iter().filter(|(path, _)| file_name(path) == file).flat_map(|(_, text)| text.lines());
            Vec::from_iter(lines.filter_map(|line| declared(line.strip_prefix("export ")?)))
        };
        for (path, text) in MODULES {
            for line in text.lines().filter(|line| line.starts_with("import ")) {
                let (names, file) = import(line).unwrap_or_else(|| panic!("{path}: {line}"));
                for name in names.trim_matches(['{', '}', ' ']).split(", ") {
                    assert!(
                        exports(file).contains(&name),
                        "{path}: {file} is not in MODULES, or lacks {name}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_console_parses_no_markup_and_loads_nothing_from_elsewhere() {
        for forbidden in ["innerHTML", "outerHTML", "insertAdjacentHTML", "DOMParser", "</script", "<!--"] {
            assert!(!SCRIPT.contains(forbidden), "{forbidden}");
        }
        for forbidden in ["@import", "url(", "src=", "https://"] {
            assert!(!STYLE.contains(forbidden) && !DOCUMENT.contains(forbidden), "{forbidden}");
        }
    }

    #[test]
    fn settings_stay_in_their_attribute() {
        assert!(
            document(r#"{"a":"<&"}"#).contains("data-settings=\"{&quot;a&quot;:&quot;&lt;&amp;&quot;}\"")
        );
    }
}
