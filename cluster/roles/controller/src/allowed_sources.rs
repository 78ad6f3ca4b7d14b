//! The folders, bucket prefixes and hosts that a node reads from on behalf of users who are not administrators.

use crate::{Error, Result};
use cluster_base::data_dir;
use cluster_catalog::State;
use cluster_ingest::locate::CloudUri;
use std::path::{Component, Path, PathBuf};

pub const ALLOWED_SOURCES: &str = "gamay.security.allowedSources";

#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    Folder(PathBuf),
    /// The canonical URI of a prefix in an object store, with a trailing slash.
    Prefix(String),
    /// The name may start with `*.`. No port means any.
    Host(String, Option<u16>),
}

#[derive(Debug)]
pub struct AllowedSources {
    sources: Vec<Source>,
    deep_store: Option<Source>,
}

impl AllowedSources {
    pub fn of(state: &State) -> AllowedSources {
        let deep_store = cluster_deepstore::shared_store_url(state).and_then(location);
        AllowedSources { deep_store, ..AllowedSources::of_configs(state.configs()) }
    }

    /// Knows no shared deep store.
    pub fn of_configs<'a>(mut configs: impl Iterator<Item = (&'a str, &'a str)>) -> AllowedSources {
        let list = configs.find(|(key, _)| *key == ALLOWED_SOURCES).map_or("", |(_, value)| value);
        AllowedSources { sources: entries(list).filter_map(parse_entry).collect(), deep_store: None }
    }

    /// Checks a new value of the cluster config. `own_files` is any path in this node's data directory.
    pub fn check_list(&self, list: &str, own_files: &Path) -> Result<()> {
        for entry in entries(list) {
            let problem = match parse_entry(entry) {
                None => "is not an absolute folder, an s3://, gs://, az:// or abfss:// prefix, HOST or HOST:PORT",
                Some(source) if self.is_internal(&source) || resolved(&source).contains(&folder(own_files)) => {
                    "overlaps a data directory or the deep store"
                }
                Some(_) => continue,
            };
            return Err(Error::Invalid(format!("{ALLOWED_SOURCES}: `{entry}` {problem}")));
        }
        Ok(())
    }

    /// Whether a path or object URI is below a listed one as it is written.
    pub fn lists(&self, uri: &str) -> bool {
        location(uri).is_some_and(|location| self.sources.iter().any(|source| source.contains(&location)))
    }

    /// Whether a path or object URI may be read, wherever its links lead.
    pub fn allows_path(&self, uri: &str) -> bool {
        let Some(location) = location(uri).filter(|_| self.lists(uri)) else { return false };
        let target = resolved(&location);
        self.sources.iter().any(|source| resolved(source).contains(&target)) && !self.is_internal(&location)
    }

    /// Whether a path or object URI overlaps the cluster's own files.
    pub fn is_internal_path(&self, uri: &str) -> bool {
        location(uri).is_some_and(|location| self.is_internal(&location))
    }

    /// Whether every one of a list of URLs or Kafka brokers may be connected to.
    pub fn allows_addresses(&self, list: &str) -> bool {
        let is_allowed = |address: &str| {
            host_and_port(address).is_some_and(|host| self.sources.iter().any(|source| source.contains(&host)))
        };
        list.split([',', ' ']).filter(|address| !address.is_empty()).all(is_allowed)
    }

    fn is_internal(&self, location: &Source) -> bool {
        let location = resolved(location);
        let overlaps = |store: Source| store.contains(&location) || location.contains(&store);
        self.deep_store.as_ref().map(resolved).is_some_and(overlaps)
            || matches!(&location, Source::Folder(path) if path.ancestors().any(data_dir::is_data_dir))
    }
}

impl Source {
    fn contains(&self, other: &Source) -> bool {
        match (self, other) {
            (Source::Folder(folder), Source::Folder(path)) => path.starts_with(folder),
            (Source::Prefix(prefix), Source::Prefix(key)) => key.starts_with(prefix),
            (Source::Host(pattern, allowed), Source::Host(host, port)) => {
                pattern.strip_prefix('*').map_or(pattern == host, |domain| host.ends_with(domain))
                    && allowed.is_none_or(|allowed| *port == Some(allowed))
            }
            _ => false,
        }
    }
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

fn parse_entry(entry: &str) -> Option<Source> {
    if entry.contains('/') {
        return location(entry);
    }
    match (entry.strip_prefix("*."), authority(entry.strip_prefix("*.").unwrap_or(entry), None)?) {
        (Some(_), Source::Host(domain, port)) => Some(Source::Host(format!("*.{domain}"), port)),
        (_, host) => Some(host),
    }
}

/// `None` for anything that a reader could take for another place.
fn location(uri: &str) -> Option<Source> {
    if uri.contains(char::is_control) || uri.trim() != uri {
        return None;
    }
    if let Some(uri) = CloudUri::parse(uri).ok()? {
        let uri = uri.with_default_account().to_string();
        return Some(Source::Prefix(format!("{}/", uri.trim_end_matches('/'))));
    }
    if let Some(key) = uri.strip_prefix("s3://").or(uri.strip_prefix("s3a://")) {
        let is_plain = !key.starts_with('/') && !key.is_empty() && key.split('/').all(|part| part != "..");
        return is_plain.then(|| Source::Prefix(format!("s3://{}/", key.trim_end_matches('/'))));
    }
    let path = Path::new(uri.strip_prefix("file://").or(uri.strip_prefix("file:")).unwrap_or(uri));
    let is_plain = path.is_absolute() && path.components().all(|part| part != Component::ParentDir);
    is_plain.then(|| Source::Folder(path.to_owned()))
}

fn folder(path: &Path) -> Source {
    resolved(&Source::Folder(path.to_owned()))
}

/// Follows the links in the part of a path that exists.
fn resolved(source: &Source) -> Source {
    let Source::Folder(path) = source else { return source.clone() };
    let real = |existing: &Path| Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?));
    Source::Folder(path.ancestors().find_map(real).unwrap_or_else(|| path.clone()))
}

/// Stricter than the HTTP and Kafka clients, so that they cannot find another host in the same text.
fn host_and_port(address: &str) -> Option<Source> {
    let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
    let default_port = match scheme.to_ascii_lowercase().as_str() {
        "http" => 80,
        "https" => 443,
        "" | "plaintext" | "ssl" | "sasl_plaintext" | "sasl_ssl" => return authority(rest, Some(9092)),
        _ => return None,
    };
    let start = rest.split(['/', '?', '#']).next()?;
    let (user, host) = start.split_once('@').unwrap_or(("", start));
    authority(host, Some(default_port)).filter(|_| !user.contains('\\') && !user.contains(char::is_control))
}

fn authority(text: &str, default_port: Option<u16>) -> Option<Source> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok().filter(|_| !port.starts_with('+'))?)),
        None => (text, default_port),
    };
    let is_valid = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)),
    };
    is_valid.then(|| Source::Host(host.to_ascii_lowercase(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(list: &str) -> AllowedSources {
        AllowedSources::of_configs([(ALLOWED_SOURCES, list)].into_iter())
    }

    #[test]
    fn only_listed_hosts_and_ports_pass() {
        let sources = sources("kafka.example:9092, *.corp.example, [::1]:443");
        for allowed in [
            "kafka.example",
            "SASL_SSL://Kafka.example:9092, a.corp.example:1",
            "https://me:pass@a.b.corp.example/path?x=@other.example",
            "https://[::1]/",
        ] {
            assert!(sources.allows_addresses(allowed), "{allowed}");
        }
        for refused in [
            "kafka.example:9093",
            "http://kafka.example",
            "kafka.example:9092,other.example",
            "kafka.example:9092 other.example",
            "other.example:1@kafka.example:9092",
            "corp.example",
            "evilcorp.example",
            "https://other.example\\@a.corp.example",
            "https://a.corp.example@other.example",
            "https://other.example#.corp.example",
            "other.example/.corp.example",
            "ftp://a.corp.example",
        ] {
            assert!(!sources.allows_addresses(refused), "{refused}");
        }
    }

    #[test]
    fn paths_stay_below_their_folder_and_out_of_the_clusters_files() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| format!("{}/{path}", root.path().display());
        let data = data_dir::DataDir::open(Path::new(&at("in/node"))).unwrap();
        std::fs::create_dir(at("private")).unwrap();
        std::os::unix::fs::symlink(at("private"), at("in/link")).unwrap();
        let mut sources = sources(&format!("{}, s3://bucket/in", at("in")));
        sources.deep_store = location("s3://bucket/in/deep/store");

        for allowed in [at("in/a.csv"), format!("file://{}", at("in/x/*.csv")), "s3a://bucket/in/a".to_owned()] {
            assert!(sources.allows_path(&allowed), "{allowed}");
        }
        let local = ["inside", "in/../private", "in/link/missing", "in/node/admin.token"].map(at);
        let remote =
            ["s3://bucket/inside", "s3://bucket/in/../x", "s3://bucket/in/deep", "s3://bucket/in/deep/store/a"];
        for refused in local.iter().map(String::as_str).chain(remote).chain(["in/a.csv", "file://host/in"]) {
            assert!(!sources.allows_path(refused), "{refused}");
        }
        for entry in [&at("in"), &at("in/node/work"), "/", "s3://bucket", "relative/path", "http://host", "*"] {
            assert!(sources.check_list(entry, &data.work()).is_err(), "{entry}");
        }
        sources.check_list(&format!("{},host:1,s3://other", at("private")), &data.work()).unwrap();
    }
}
