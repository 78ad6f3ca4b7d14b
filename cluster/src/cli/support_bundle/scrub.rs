//! Removes secrets from free text, such as logs and config files.

use cluster_auth::redact::{self, MASK};
use regex::{Captures, Regex};
use serde_json::Value;
use std::sync::LazyLock;

/// Secrets that are recognised by their form.
static SECRET: LazyLock<Regex> = LazyLock::new(|| {
    let forms = [
        r"(?s:-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z))",
        // A key whose beginning was cut off.
        r"\A[^-]*-----END [A-Z ]*PRIVATE KEY-----",
        // API tokens, sessions and generated passwords.
        r"(?:gamay_|session_|(?-u:\b))[0-9a-f]{40}(?-u:\b)",
        r"gamay-join-[A-Za-z0-9._-]+",
        r"eyJ[A-Za-z0-9_-]+\.[A-Za-z0-9._-]+",
        r"(?:Bearer|Basic) [A-Za-z0-9._~+/=-]{8,}",
        r"(?:AKIA|ASIA)[A-Z0-9]{16}",
        r"\$argon2\S+",
        r" (?:-u|--user)[ =]\S+:.*",
    ];
    compile(&forms.join("|"))
});
/// Part of the "login required" error. It has the form of a token.
const LOGIN_HINT: &str = "Bearer credentials";
static URL_USER: LazyLock<Regex> = LazyLock::new(|| compile(r"://\S+@"));
/// `key=`, `"key":`, `<key>` or `--key `.
static KEY: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"([A-Za-z0-9_.-]+)[\\"']*[ \t]*[=:>]|(?-u:\B)(--?[A-Za-z0-9_.-]+)[ \t]"#));
/// A name and its value as two fields, as in a pod's environment.
static NAMED_VALUE: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"name"?:\s*["']?([A-Za-z0-9_.-]+)["',]*(\s*"?)value("?:)"#));
static COLOR: LazyLock<Regex> = LazyLock::new(|| compile(r"\x1b\[[0-9;]*m"));

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the tests use every pattern")
}

pub(super) fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let last_word = name.rsplit(['_', '.', '-']).next().unwrap_or_default();
    redact::is_secret_key(&name)
        || ["sig", "signature", "pass", "passwd", "pwd"].contains(&last_word)
        || ["password", "secret"].iter().any(|part| name.contains(part))
        || name.ends_with("_key")
}

pub(super) fn json(value: &mut Value) {
    // A whole log would be taken for one URL with a password.
    if !value.is_string() {
        redact::mask("", value);
    }
    scrub_strings(value);
}

fn scrub_strings(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string),
        Value::Array(items) => items.iter_mut().for_each(scrub_strings),
        Value::Object(fields) => {
            for (key, field) in fields {
                if is_secret_name(key) && !field.is_object() && !field.is_boolean() {
                    *field = MASK.into();
                }
                scrub_strings(field);
            }
        }
        _ => {}
    }
}

/// After the name of a secret the whole line is masked, because where its value ends depends on the file's format.
pub(super) fn text(text: &str) -> String {
    let text = COLOR.replace_all(text, "");
    let text =
        SECRET.replace_all(&text, |found: &Captures<'_>| if &found[0] == LOGIN_HINT { LOGIN_HINT } else { MASK });
    let text = URL_USER.replace_all(&text, format!("://{MASK}@"));
    // Gives the value its name as a key.
    let text = NAMED_VALUE.replace_all(&text, |found: &Captures<'_>| match found.extract() {
        (_, [name, gap, colon]) if is_secret_name(name) => format!("name: {name}{gap} {name}{colon}"),
        (all, _) => all.to_owned(),
    });
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text.split('\n').peekable();
    let mut kept = Vec::new();
    while let Some(line) = lines.next() {
        let Some(start) = secret_start(line) else {
            kept.push(line.to_owned());
            continue;
        };
        kept.push(format!("{}{MASK}", &line[..start]));
        // A value continues inside quotes, after a backslash, and on lines that are indented further.
        if let Some(quote) = unclosed_quote(line[start..].trim()) {
            lines.find(|next| next.contains(quote));
        }
        let mut last = line;
        while let Some(next) = lines.next_if(|next| last.trim_end().ends_with('\\') || indent(next) > indent(line)) {
            last = next;
        }
    }
    kept.join("\n")
}

fn secret_start(line: &str) -> Option<usize> {
    let mut keys = KEY.captures_iter(line);
    let secret = keys.find(|found| found.iter().skip(1).flatten().any(|name| is_secret_name(name.as_str())))?;
    Some(secret.get(0)?.end())
}

fn unclosed_quote(value: &str) -> Option<&'static str> {
    let quote = ["\"\"\"", "'''", "\"", "'"].into_iter().find(|quote| value.starts_with(quote))?;
    (!value[quote.len()..].contains(quote)).then_some(quote)
}
