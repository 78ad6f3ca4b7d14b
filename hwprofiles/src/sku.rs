//! Complete profiles, the built-in SKUs, and why each does or does not match a machine.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use toml::Value;

use crate::layout::LayoutSettings;
use crate::profile::{BUILT_IN, Reader};
use crate::{Error, Machine, Madvise, OPTIONS, Profile, Result};

const FILE_BYTES_MAX: u64 = 1 << 20;

macro_rules! profiles {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("../profiles/", $name, ".toml")))),*] };
}

/// These take over the whole host, so a node uses one only when it is named.
const DEDICATED: &[(&str, &str)] = profiles![
    "dedicated",
    "server-64gb-ssd",
    "server-128gb-ssd",
    "server-128gb-6p4t-ssd",
    "server-128gb-12t-ssd",
    "aws-i3en",
    "aws-i4i",
    "aws-i7ie",
    "aws-i8g",
    "aws-im4gn",
    "azure-lsv3",
    "gcp-local-ssd"
];

/// A [`Profile`] with the settings that it has no fields for.
#[derive(Debug, Clone, PartialEq)]
pub struct SkuProfile {
    pub base: Profile,
    pub numa: Numa,
    /// `None` follows [`Profile::madvise`].
    pub madvise_dictionaries: Option<Madvise>,
    pub madvise_indexes: Option<Madvise>,
    pub download_bytes_per_second: u64,
    pub downloads: usize,
    pub index_builds: usize,
    pub(crate) layout: LayoutSettings,
    values: BTreeMap<String, Value>,
}

/// How the memory of pinned shards is tied to their NUMA nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Numa {
    Auto,
    Bind,
    Never,
}

/// One `match` key of a profile, compared with a machine.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Criterion {
    pub key: String,
    pub wanted: Value,
    pub found: Value,
    pub met: bool,
}

impl SkuProfile {
    /// `source` names the profile in errors.
    pub fn parse(source: &str, text: &str) -> Result<SkuProfile> {
        let read = Reader::parse(source, text)?;
        let advice = |key| match read.word(key) {
            "normal" => Some(Madvise::Normal),
            "random" => Some(Madvise::Random),
            "sequential" => Some(Madvise::Sequential),
            _ => None,
        };
        Ok(SkuProfile {
            base: Profile::from_reader(&read)?,
            numa: match read.word("memory.numa") {
                "bind" => Numa::Bind,
                "never" => Numa::Never,
                _ => Numa::Auto,
            },
            madvise_dictionaries: advice("memory.madvise_dictionaries"),
            madvise_indexes: advice("memory.madvise_indexes"),
            download_bytes_per_second: read.number_or_default("throttle.download_bytes_per_second"),
            downloads: read.number_or_default("throttle.downloads") as usize,
            index_builds: read.number_or_default("throttle.index_builds") as usize,
            layout: LayoutSettings {
                is_derived: read.word("shards.layout") == "derived",
                threads: read.number("network.threads").map(|count| count as usize),
                sockets: read.number("network.sockets").map(|count| count as usize),
            },
            values: read.values,
        })
    }

    /// Reads a file or, if there is no such file, the built-in profile of that name.
    pub fn load(file_or_name: &Path) -> Result<SkuProfile> {
        let (source, built_in) = (file_or_name.display().to_string(), SkuProfile::built_in());
        if let Some(found) = built_in.iter().find(|profile| profile.base.name == source && !file_or_name.is_file()) {
            return Ok(found.clone());
        }
        let mut text = String::new();
        let read =
            std::fs::File::open(file_or_name).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
        let reason = match read {
            Ok(bytes) if bytes as u64 <= FILE_BYTES_MAX => return SkuProfile::parse(&source, &text),
            Ok(_) => "the file is larger than 1 MiB".to_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let names: Vec<_> = built_in.into_iter().map(|profile| profile.base.name).collect();
                format!("{error}; the built-in profiles are {}", names.join(", "))
            }
            Err(error) => error.to_string(),
        };
        Err(Error::Toml { profile: source, reason })
    }

    /// The first is `generic`.
    pub fn built_in() -> Vec<SkuProfile> {
        let parse =
            |(name, text): &(&str, &str)| SkuProfile::parse(name, text).expect("a test reads every built-in profile");
        BUILT_IN.iter().chain(DEDICATED).map(parse).collect()
    }

    /// The built-in profile that describes the machine best.
    pub fn best_for(machine: &Machine) -> SkuProfile {
        best(SkuProfile::built_in(), machine)
    }

    /// The profile of a node that is given none.
    pub fn default_for(machine: &Machine) -> SkuProfile {
        best(SkuProfile::built_in().into_iter().take(BUILT_IN.len()).collect(), machine)
    }

    /// Every key that has a value or a default, in the order of [`OPTIONS`].
    pub fn settings(&self) -> Vec<(&'static str, Value)> {
        let default = |text: &str| text.parse().map_or_else(|_| text.trim_matches('"').into(), Value::Integer);
        let settings = OPTIONS.iter().filter_map(|option| match self.values.get(option.key) {
            Some(value) => Some((option.key, value.clone())),
            None => (!option.default.is_empty()).then(|| (option.key, default(option.default))),
        });
        settings.collect()
    }

    pub fn to_toml(&self) -> String {
        render(self.settings())
    }

    /// A copy with one key changed and checked.
    pub fn with(&self, key: &'static str, value: impl Into<Value>) -> Result<SkuProfile> {
        let others = self.settings().into_iter().filter(|(other, _)| *other != key);
        SkuProfile::parse(&self.base.name, &render(others.chain([(key, value.into())])))
    }

    /// The profile matches if all are met.
    pub fn criteria(&self, machine: &Machine) -> Vec<Criterion> {
        let facts = &machine.facts;
        let number = |n: u64| Value::Integer(i64::try_from(n).unwrap_or(i64::MAX));
        let compare = |(key, wanted): (&String, &Value)| {
            let name = key.strip_prefix("match.")?;
            let found = match name {
                "sys_vendor" => facts.sys_vendor.as_str().into(),
                "product_name" | "product_prefix" => facts.product_name.as_str().into(),
                "cpu_model" => facts.cpu_model.as_str().into(),
                "cpus_min" | "cpus_max" => number(facts.usable_cpus().len() as u64),
                "memory_bytes_min" | "memory_bytes_max" => number(facts.usable_memory_bytes()),
                _ => number(machine.ssd_bytes),
            };
            let met = match (&found, wanted) {
                (Value::String(found), Value::String(wanted)) => match name {
                    "product_prefix" => found.starts_with(wanted),
                    "cpu_model" => found.contains(wanted),
                    _ => found.eq_ignore_ascii_case(wanted),
                },
                // The size of the memory is unknown.
                (Value::Integer(0), _) if name == "memory_bytes_max" => false,
                _ if name.ends_with("_min") => found.as_integer() >= wanted.as_integer(),
                _ => found.as_integer() <= wanted.as_integer(),
            };
            Some(Criterion { key: key.clone(), wanted: wanted.clone(), found, met })
        };
        self.values.iter().filter_map(compare).collect()
    }
}

fn render(settings: impl IntoIterator<Item = (&'static str, Value)>) -> String {
    settings.into_iter().map(|(key, value)| format!("{key} = {value}\n")).collect()
}

/// An exact product beats a vendor, which beats sizes. Then more criteria win, and then the earlier profile.
fn best(mut profiles: Vec<SkuProfile>, machine: &Machine) -> SkuProfile {
    profiles.sort_by_cached_key(|profile| {
        let (criteria, names) = (profile.criteria(machine), &profile.base.matching);
        let matches = criteria.iter().all(|criterion| criterion.met);
        std::cmp::Reverse((matches, names.product_name.is_some(), names.sys_vendor.is_some(), criteria.len()))
    });
    profiles.swap_remove(0)
}
