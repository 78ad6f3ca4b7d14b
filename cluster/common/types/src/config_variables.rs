//! Pinot's `${NAME}` and `${NAME:default}`, which stand for a whole value of a config.
//!
//! Each node resolves them from its own environment, and only those that the operator allows. Any other stays plain
//! text, because stored configs may be older than this feature.

use std::collections::BTreeMap;
use std::fmt;

use crate::table_name::abbreviate;

/// Lists the allowed names, separated by commas. One that ends in `*` is a prefix.
const ALLOW_LIST: &str = "GAMAY_CONFIG_VARIABLES";
/// A word of this length is redacted also if it is only the start of a value, which a library may have cut short.
const FRAGMENT_BYTES_MIN: usize = 32;

/// The name and the default, if `text` is a placeholder.
pub fn parse_placeholder(text: &str) -> Option<(&str, Option<&str>)> {
    let inner = text.strip_prefix("${")?.strip_suffix('}')?;
    Some(inner.split_once(':').map_or((inner, None), |(name, default)| (name, Some(default))))
}

/// A placeholder, and what it means on this node.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Variable {
    pub placeholder: String,
    name: String,
    state: State,
}

#[derive(Clone, PartialEq, Eq)]
enum State {
    Set(String),
    Default(String),
    Unset,
    NotAllowed,
}

impl Variable {
    /// `None` if `text` is not a placeholder.
    pub(crate) fn resolve(text: &str, environment: &dyn Fn(&str) -> Option<String>) -> Option<Variable> {
        let (name, default) = parse_placeholder(text)?;
        let matches = |entry: &str| entry.strip_suffix('*').map_or(entry == name, |prefix| name.starts_with(prefix));
        let allow_list = environment(ALLOW_LIST).unwrap_or_default();
        let state = if name.is_empty() || !allow_list.split(',').map(str::trim).any(matches) {
            State::NotAllowed
        } else if let Some(value) = environment(name) {
            State::Set(value)
        } else {
            default.map_or(State::Unset, |default| State::Default(default.to_owned()))
        };
        Some(Variable { placeholder: text.to_owned(), name: name.to_owned(), state })
    }

    pub fn is_allowed(&self) -> bool {
        self.state != State::NotAllowed
    }

    /// Why it has no value, and what to do.
    pub fn problem(&self) -> Option<String> {
        let name = abbreviate(&self.name);
        match self.state {
            State::Set(_) | State::Default(_) => None,
            State::Unset => Some(format!("the environment variable `{name}` is not set on this node")),
            State::NotAllowed => Some(format!(
                "the variable `{name}` is not allowed on this node; an operator can add it to {ALLOW_LIST}"
            )),
        }
    }

    pub(crate) fn value(&self) -> Option<&str> {
        match &self.state {
            State::Set(value) | State::Default(value) => Some(value),
            State::Unset | State::NotAllowed => None,
        }
    }

    fn is_revealed_by(&self, word: &str) -> bool {
        let State::Set(value) = &self.state else { return false };
        !word.is_empty()
            && (value.split(is_separator).any(|part| part.eq_ignore_ascii_case(word))
                || (word.len() >= FRAGMENT_BYTES_MIN && value.contains(word)))
    }
}

impl fmt::Debug for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.placeholder.fmt(f)
    }
}

/// The placeholders of one config, by key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variables(pub(crate) BTreeMap<String, Variable>);

impl Variables {
    pub fn get(&self, key: &str) -> Option<&Variable> {
        self.0.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Variable)> {
        self.0.iter().map(|(key, variable)| (key.as_str(), variable))
    }

    /// Replaces the values in an error message with their placeholders, and names the variables that are not allowed.
    /// It goes word by word, because libraries quote parts of a value, such as one host of a list.
    pub fn redact(&self, message: &str) -> String {
        let mut redacted = String::new();
        for piece in message.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let revealed = self.0.values().find(|variable| variable.is_revealed_by(word));
            redacted.push_str(revealed.map_or(word, |variable| &variable.placeholder));
            redacted.push_str(&piece[word.len()..]);
        }
        for (key, problem) in self.iter().filter_map(|(key, variable)| Some((key, variable.problem()?))) {
            redacted.push_str(&format!("; {key} was read as plain text, because {problem}"));
        }
        redacted
    }
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || ",;:/#()[]\"'`".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(text: &str) -> Option<Variable> {
        let long = "0123456789".repeat(30);
        let set = [
            (ALLOW_LIST, "HOSTS, KAFKA_*,"),
            ("HOSTS", "alpha:9092,Beta:9093"),
            ("HOSTS2", "secret"),
            ("KAFKA_KEY", long.as_str()),
            ("KAFKA_NESTED", "${HOSTS2}"),
        ];
        Variable::resolve(text, &|name| set.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn only_whole_values_and_allowed_names_are_resolved() {
        for (text, value) in [
            ("${HOSTS}", "alpha:9092,Beta:9093"),
            ("${HOSTS:other}", "alpha:9092,Beta:9093"),
            ("${KAFKA_URL:http://a:1}", "http://a:1"),
            ("${KAFKA_URL:}", ""),
            ("${KAFKA_NESTED}", "${HOSTS2}"),
        ] {
            assert_eq!(resolve(text).unwrap().value(), Some(value), "{text}");
        }
        for text in ["a${HOSTS}", "${HOSTS}:1", "$HOSTS", " ${HOSTS}"] {
            assert_eq!(resolve(text), None, "{text}");
        }
        for text in ["${HOSTS2}", "${HOSTS2:default}", "${hosts}", "${}", "${GAMAY_CONFIG_VARIABLES}"] {
            let variable = resolve(text).unwrap();
            assert!(variable.value().is_none() && variable.problem().unwrap().contains("not allowed"), "{text}");
        }
        assert!(resolve("${KAFKA_URL}").unwrap().problem().unwrap().contains("not set"));
    }

    #[test]
    fn parts_and_beginnings_of_values_are_redacted() {
        let variables =
            Variables(["${HOSTS}", "${KAFKA_KEY}"].map(|text| (text.to_owned(), resolve(text).unwrap())).into());
        let message = format!("ssl://beta:9093/1: cannot resolve '{}' in the alphabet", "0123456789".repeat(9));
        let expected = "ssl://${HOSTS}:${HOSTS}/1: cannot resolve '${KAFKA_KEY}' in the alphabet";
        assert_eq!(variables.redact(&message), expected);
        assert!(!format!("{variables:?}").contains("alpha"));
    }
}
