//! Translates the properties of Kafka's Java client to librdkafka's.

use cluster_types::source_keys::{KeyClass, classify};
use cluster_types::stream_config::{KafkaConfig, Properties};
use rdkafka::ClientConfig;

use crate::keystore::TlsFiles;
use crate::{Result, StreamError};

const DEFAULTS: &[(&str, &str)] = &[
    ("client.id", "gamay"),
    // Offsets live in the catalog, and an expired one must not jump to the end.
    ("enable.auto.commit", "false"),
    ("auto.commit.enable", "false"),
    ("enable.auto.offset.store", "false"),
    ("auto.offset.reset", "error"),
    // Gives the position after a trailing marker or aborted transaction.
    ("enable.partition.eof", "true"),
    ("check.crcs", "true"),
    ("enable.metrics.push", "false"),
    ("socket.nagle.disable", "true"),
    ("socket.keepalive.enable", "true"),
    ("reconnect.backoff.max.ms", "1000"),
    // A message ends the wait at once, and each idle fetch lists every partition.
    ("fetch.wait.max.ms", "1000"),
    // See ID_CHECK_INTERVAL.
    ("fetch.error.backoff.ms", "500"),
    // For each partition. A short prefetch queue bounds memory and stays in the CPU's cache.
    ("queued.min.messages", "10000"),
    ("queued.max.messages.kbytes", "4096"),
    ("fetch.queue.backoff.ms", "5"),
];

pub(super) fn client_config(kafka: &KafkaConfig) -> Result<ClientConfig> {
    let mut config = ClientConfig::new();
    for (key, value) in DEFAULTS {
        config.set(*key, *value);
    }
    config.set("bootstrap.servers", &kafka.brokers);
    config.set("isolation.level", if kafka.read_committed { "read_committed" } else { "read_uncommitted" });
    for (key, value) in &kafka.client.0 {
        match key.as_str() {
            // Tokens are requested by `oauth`, not by librdkafka.
            _ if key.starts_with("sasl.") && key != "sasl.mechanism" && kafka.uses_oauth() => continue,
            "sasl.jaas.config" => {
                let options = jaas_options(value);
                let missing = || StreamError::Config("sasl.jaas.config needs a username and a password".to_owned());
                config.set("sasl.username", options.get("username").ok_or_else(missing)?);
                config.set("sasl.password", options.get("password").ok_or_else(missing)?)
            }
            "fetch.max.wait.ms" => config.set("fetch.wait.max.ms", value),
            "ssl.endpoint.identification.algorithm" => config.set(key, if value.is_empty() { "none" } else { value }),
            _ if key.starts_with("ssl.") => continue,
            _ => config.set(key, value),
        };
    }
    let is_supported =
        matches!(config.get("sasl.mechanism"), Some("PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" | "OAUTHBEARER"));
    if uses_sasl(kafka) && !is_supported {
        let reason = "sasl.mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";
        return Err(StreamError::Config(reason.to_owned()));
    }
    let files = TlsFiles::load(&kafka.client)?;
    if let Some(authorities) = files.authorities {
        config.set("ssl.ca.pem", authorities);
    }
    if let Some((chain, key)) = files.identity {
        config.set("ssl.certificate.pem", chain).set("ssl.key.pem", key);
    }
    Ok(config)
}

pub(super) fn uses_sasl(kafka: &KafkaConfig) -> bool {
    kafka.client.get("security.protocol").is_some_and(|name| name.to_ascii_uppercase().starts_with("SASL"))
}

/// The files that the options of a `sasl.jaas.config` name.
pub fn jaas_key_files(text: &str) -> Vec<String> {
    let options = jaas_options(text).0.into_iter();
    options.filter(|(key, _)| classify(key) == Some(KeyClass::KeyFile)).map(|(_, path)| path).collect()
}

/// Reads the options of `Module required name="value" other=value;`.
pub(super) fn jaas_options(mut text: &str) -> Properties {
    let mut options = Properties::default();
    while let Some((before, after)) = text.split_once('=') {
        let after = after.trim_start();
        let quote = after.chars().next().filter(|c| matches!(c, '"' | '\''));
        let mut chars = after[usize::from(quote.is_some())..].chars();
        let mut value = String::new();
        while let Some(c) = chars.next().filter(|c| quote.map_or(*c != ';' && !c.is_whitespace(), |quote| *c != quote))
        {
            value.extend(if c == '\\' { chars.next() } else { Some(c) });
        }
        if let Some(name) = before.split_whitespace().last() {
            options.0.entry(name.to_owned()).or_insert(value);
        }
        text = chars.as_str();
    }
    options
}

#[cfg(test)]
mod tests {
    use super::jaas_options;

    #[test]
    fn jaas_values_may_hold_any_character() {
        let text = r#"a.Module required password = "x username=\"y\"; \\" username=bob token='a b';"#;
        let options = jaas_options(text);
        assert_eq!(options.get("password").unwrap(), r#"x username="y"; \"#);
        assert_eq!(options.get("username").unwrap(), "bob");
        assert_eq!(options.get("token").unwrap(), "a b");
        assert_eq!(options.get("name"), None);
    }
}
