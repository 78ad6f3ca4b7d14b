//! Patterns of file names as Java's path matchers read them: `glob:**/*.csv`, `regex:.*\.csv`.

use regex::Regex;

#[derive(Debug)]
pub struct FilePattern(Regex);

impl FilePattern {
    pub fn new(pattern: &str) -> Result<Self, String> {
        let regex = match pattern.split_once(':') {
            Some((syntax, rest)) if syntax.eq_ignore_ascii_case("regex") => rest.to_owned(),
            Some((syntax, rest)) if syntax.eq_ignore_ascii_case("glob") => from_glob(rest)?,
            _ => return Err(format!("the pattern `{pattern}` begins with neither glob: nor regex:")),
        };
        Regex::new(&format!("^(?:{regex})$")).map(Self).map_err(|e| format!("the pattern `{pattern}`: {e}"))
    }

    /// Whether the whole path fits.
    pub fn fits(&self, path: &str) -> bool {
        self.0.is_match(path)
    }
}

/// One star stays within a folder, two do not; braces hold alternatives.
fn from_glob(glob: &str) -> Result<String, String> {
    let (mut out, mut braces) = (String::new(), false);
    let mut rest = glob.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '*' if rest.next_if_eq(&'*').is_some() => out.push_str(".*"),
            '*' => out.push_str("[^/]*"),
            '?' => out.push_str("[^/]"),
            '{' if !braces => (braces, out) = (true, out + "(?:"),
            '}' if braces => (braces, out) = (false, out + ")"),
            ',' if braces => out.push('|'),
            '[' => {
                out.push('[');
                if rest.next_if_eq(&'!').is_some() {
                    out.push('^');
                }
                loop {
                    match rest.next() {
                        Some(']') => break,
                        Some(c @ ('\\' | '[' | '&' | '~')) => out.extend(['\\', c]),
                        Some(c) => out.push(c),
                        None => return Err(format!("the pattern `{glob}`: a [ is not closed")),
                    }
                }
                out.push(']');
            }
            '\\' => out.push_str(&regex::escape(&rest.next().map(String::from).unwrap_or_default())),
            c => out.push_str(&regex::escape(&c.to_string())),
        }
    }
    if braces { Err(format!("the pattern `{glob}`: a {{ is not closed")) } else { Ok(out) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_java_reads_them() {
        for (pattern, path, fits) in [
            ("glob:**/*.csv", "/a/b/x.csv", true),
            ("glob:**/*.csv", "x.csv", false),
            ("glob:**/2024/*.{csv,json}", "/a/2024/x.json", true),
            ("glob:**/2024/*.{csv,json}", "/a/2024/b/x.json", false),
            ("glob:**/part-[0-9].avro", "/a/part-7.avro", true),
            ("glob:**/part-[!0-9].avro", "/a/part-7.avro", false),
            ("glob:**/a?c.csv", "/x/a.c.csv", true),
            (r"regex:.*\.csv", "/a/x.csv", true),
            (r"regex:.*\.csv", "/a/x.csv.gz", false),
        ] {
            assert_eq!(FilePattern::new(pattern).expect("a pattern").fits(path), fits, "{pattern} {path}");
        }
        assert!(FilePattern::new("*.csv").is_err() && FilePattern::new("glob:{a").is_err());
    }
}
