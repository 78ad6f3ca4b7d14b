//! Where files are: paths, folders, patterns, standard input, `http(s)://` URLs and object stores.
//!
//! What is not a file of this machine is copied to one first, since a file is read several times: for its types, its rows,
//! and out of order where the format asks for it. The copy is complete or an error; nothing else here knows a network.

mod access;
mod cloud;
mod local;
mod remote;
mod retry;
mod s3;

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

pub use access::Access;
pub use cloud::CloudUri;

use crate::error::{Error, Result};
use crate::partition;
use crate::progress::{Cancel, OnProgress, Phase, Progress};
use crate::source::{Format, Source};

/// One file, wherever it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    Stdin,
    Local(PathBuf),
    /// `http://` or `https://`.
    Web(String),
    /// An object in S3, Azure or Google Cloud Storage. Its key is not percent-encoded.
    Object {
        /// The name of an S3 bucket, or the URI of another store's bucket or container.
        bucket: String,
        key: String,
    },
}

impl Place {
    /// The object that has this [`Place::name`].
    pub fn object(name: &str) -> Option<Place> {
        let (scheme, rest) = name.split_once("://").filter(|_| is_object_uri(name))?;
        let (bucket, key) = rest.split_once('/')?;
        let bucket = if scheme == "s3" { bucket.to_owned() } else { format!("{scheme}://{bucket}") };
        Some(Place::Object { bucket, key: key.to_owned() })
    }

    /// As messages call it: no query of a URL, which may hold a secret.
    pub fn name(&self) -> String {
        match self {
            Place::Stdin => "standard input".to_owned(),
            Place::Local(path) => path.display().to_string(),
            Place::Web(url) => redacted(url),
            Place::Object { bucket, key } if bucket.contains("://") => format!("{bucket}/{key}"),
            Place::Object { bucket, key } => format!("s3://{bucket}/{key}"),
        }
    }

    /// [`Place::name`] in the spelling of the `uri` that it was found under, which is what file patterns are written for.
    pub fn name_under(&self, uri: &str) -> String {
        match (self, uri.split_once("://")) {
            (Place::Object { bucket, key }, Some((scheme, rest))) if bucket.contains("://") => {
                format!("{scheme}://{}/{key}", rest.split('/').next().unwrap_or(rest))
            }
            _ => self.name(),
        }
    }

    /// Whether its name tells a format that can be read.
    pub fn has_known_format(&self) -> bool {
        Format::of_file(&self.name()).is_some()
    }
}

/// Whether the text has the scheme of S3, Azure or Google Cloud Storage.
pub fn is_object_uri(text: &str) -> bool {
    text.starts_with("s3://") || text.starts_with("s3a://") || CloudUri::parse(text) != Ok(None)
}

/// Equal for all spellings of a place in Azure. Other text is unchanged.
pub fn canonical_uri(text: &str) -> String {
    CloudUri::parse(text).ok().flatten().map_or_else(|| text.to_owned(), |uri| uri.with_default_account().to_string())
}

/// A URL without its credentials and query, for messages. Other text is unchanged.
pub fn redacted(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    // A password with an unescaped `/`, `?` or `#` makes the authority end in what is not a port.
    let is_cut =
        authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err() && !port.contains(['@', ']']));
    // Azure puts the container where other URLs have a user.
    let is_container = matches!(CloudUri::parse(&format!("{scheme}://{authority}")), Ok(Some(_)));
    let (mask, rest) = match if is_cut { rest } else { authority }.rfind('@') {
        Some(at) if !is_container => ("***", &rest[at..]),
        _ => ("", rest),
    };
    format!("{scheme}://{mask}{}", rest.split(['?', '#']).next().unwrap_or(rest))
}

/// Where S3 is and who asks; what is not said here the usual `AWS_*` variables say.
#[derive(Debug, Clone, Default)]
pub struct S3Access {
    pub region: Option<String>,
    pub endpoint: Option<String>,
    pub access_key: Option<String>,
    pub secret_key: Option<String>,
}

/// What a text means.
#[derive(Debug, Default)]
pub struct Found {
    pub places: Vec<Place>,
    /// These are what a folder or a pattern has, not one file that the text names.
    pub listed: bool,
    /// Files and folders of the folder that were passed over: their names begin with a dot or an underscore.
    pub hidden: Vec<String>,
}

impl Found {
    fn one(place: Place) -> Self {
        Self { places: vec![place], ..Self::default() }
    }
}

/// The files that a text means, as it is written on a command line: all of those in a folder and below it, all that a pattern
/// fits, or the one that it names. Files whose names begin with a dot or an underscore are passed over in a folder.
pub fn expand(text: &str, s3: &S3Access, cancel: &Cancel) -> Result<Found> {
    expand_with(text, &s3.into(), cancel)
}

/// [`expand`] with settings for any object store.
pub fn expand_with(text: &str, access: &Access, cancel: &Cancel) -> Result<Found> {
    if text == "-" {
        return Ok(Found::one(Place::Stdin));
    }
    if let Some(uri) = CloudUri::resolve(text, &access.azure).map_err(|reason| Error::file(&redacted(text), reason))? {
        return remote::expand(&uri.to_string(), &uri.root_uri(), &uri.key, access, cancel);
    }
    match text.split_once("://") {
        Some((scheme, rest)) => match scheme.to_ascii_lowercase().as_str() {
            "file" => local::expand(Path::new(rest.strip_prefix("localhost").unwrap_or(rest))),
            "http" | "https" => Ok(Found::one(Place::Web(text.to_owned()))),
            "s3" | "s3a" => remote::expand_s3(text, rest, access, cancel),
            _ => Err(Error::file(
                &redacted(text),
                format!("{scheme}:// is not read; file, http, https, s3, gs, az and abfss are"),
            )),
        },
        // `file:/x` is how Java writes it.
        None => local::expand(Path::new(text.strip_prefix("file:").unwrap_or(text))),
    }
}

/// Makes sources of places. `format` overrules what names tell; copies are made in `folder`, which must stay as long as the
/// sources are read.
pub fn open(
    places: &[Place],
    format: Option<Format>,
    folder: &Path,
    s3: &S3Access,
    on_progress: &OnProgress<'_>,
    cancel: &Cancel,
) -> Result<Vec<Source>> {
    open_with(places, format, folder, &s3.into(), on_progress, cancel)
}

/// [`open`] with settings for any object store.
pub fn open_with(
    places: &[Place],
    format: Option<Format>,
    folder: &Path,
    access: &Access,
    on_progress: &OnProgress<'_>,
    cancel: &Cancel,
) -> Result<Vec<Source>> {
    let mut remote = None;
    let mut sources = Vec::with_capacity(places.len());
    let folder_of_all = common_folder(places);
    let mut named = HashMap::new();
    for place in places {
        if let Place::Local(path) = place {
            *named.entry(path.file_name()).or_insert(0) += 1;
        }
    }
    for (number, place) in places.iter().enumerate() {
        let name = place.name();
        let copy = folder.join(format!("copy-{number}"));
        let on_bytes = |bytes_read: u64, bytes_total: Option<u64>| {
            on_progress(&Progress {
                phase: Phase::Copy,
                bytes_read,
                bytes_total: bytes_total.unwrap_or(0),
                rows_read: 0,
                rows_built: 0,
                rows_rejected: 0,
            });
            cancel.check()
        };
        let source = match place {
            Place::Local(path) => {
                let short = Source::short_name(path);
                // One name for several files tells nobody which one is meant.
                let below = folder_of_all.and_then(|folder| path.strip_prefix(folder).ok());
                let short = match below.filter(|_| named[&path.file_name()] > 1) {
                    Some(below) => below.display().to_string(),
                    None => short,
                };
                Source::named(path, &short, format)?
            }
            Place::Stdin => {
                if format.is_none() {
                    return Err(Error::file(
                        &name,
                        "its format is not known; say it with --format csv, json, parquet, ...",
                    ));
                }
                copy_stdin(&copy, &on_bytes)?;
                Source::named(copy, &name, format)?
            }
            Place::Web(_) | Place::Object { .. } => {
                // A wrong name is said before anything is copied.
                if format.is_none() && Format::of_file(&name).is_none() && !crate::pinot::is_archive_name(&name) {
                    return Err(Error::file(
                        &name,
                        "its name tells no format; say it with --format csv, json, parquet, ...",
                    ));
                }
                let client = match &mut remote {
                    Some(client) => client,
                    none => none.insert(remote::Client::new(access)?),
                };
                client.copy(place, &copy, &on_bytes, cancel)?;
                Source::named(copy, &name, format)?
            }
        };
        sources.push(Source { partition: partition::of_path(&name), ..source });
    }
    Ok(sources)
}

/// The deepest folder that all files of this machine lie below.
fn common_folder(places: &[Place]) -> Option<&Path> {
    let mut folders = places.iter().filter_map(|place| match place {
        Place::Local(path) => path.parent(),
        _ => None,
    });
    let first = folders.next()?;
    folders.try_fold(first, |common, folder| common.ancestors().find(|common| folder.starts_with(common)))
}

/// A small text: a schema, a config.
pub fn read_text(text: &str, s3: &S3Access, cancel: &Cancel) -> Result<String> {
    read_text_with(text, &s3.into(), cancel)
}

/// [`read_text`] with settings for any object store.
pub fn read_text_with(text: &str, access: &Access, cancel: &Cancel) -> Result<String> {
    const BYTES_MAX: u64 = 16 << 20;
    let too_large = || Error::file(&redacted(text), format!("the document is larger than {BYTES_MAX} bytes"));
    let place = match expand_with(text, access, cancel)?.places.as_slice() {
        [place @ (Place::Web(_) | Place::Object { .. })] => place.clone(),
        [Place::Local(path)] => {
            let read = std::fs::metadata(path).and_then(|m| Ok((m.len(), crate::read_document(path)?)));
            let (bytes, document) = read.map_err(Error::io("cannot read", path))?;
            return if bytes <= BYTES_MAX { Ok(document) } else { Err(too_large()) };
        }
        _ => return Err(Error::file(&redacted(text), "it is not one document")),
    };
    let folder = tempfile::tempdir().map_err(Error::io("cannot make a folder in", std::env::temp_dir()))?;
    let copy = folder.path().join("document");
    let on_bytes = |bytes: u64, _: Option<u64>| if bytes <= BYTES_MAX { Ok(()) } else { Err(too_large()) };
    remote::Client::new(access)?.copy(&place, &copy, &on_bytes, cancel)?;
    crate::read_document(&copy).map_err(|e| Error::file(&redacted(text), e.to_string()))
}

/// Copies the one file that a URI names, unless it has more than `limit` bytes.
pub fn copy_file(uri: &str, to: &Path, limit: u64) -> Result<()> {
    copy_file_with(uri, to, limit, true)
}

/// [`copy_file`]. Without `follows_redirects`, only the host of `uri` is contacted.
pub fn copy_file_with(uri: &str, to: &Path, limit: u64, follows_redirects: bool) -> Result<()> {
    let (access, cancel) = (Access::default(), Cancel::new());
    let too_large =
        || Error::file(&redacted(uri), format!("it is larger than the {limit} bytes that there is room for"));
    let check =
        |bytes: u64, total: Option<u64>| if total.max(Some(bytes)) > Some(limit) { Err(too_large()) } else { Ok(()) };
    let found = expand_with(uri, &access, &cancel)?;
    match (found.places.as_slice(), found.listed) {
        ([place @ (Place::Web(_) | Place::Object { .. })], false) => {
            let mut client = remote::Client::new(&access)?;
            client.follows_redirects = follows_redirects;
            client.copy(place, to, &check, &cancel)
        }
        ([Place::Local(path)], false) if path.is_file() => {
            check(path.metadata().map_err(Error::io("cannot read", path))?.len(), None)?;
            std::fs::copy(path, to).map(drop).map_err(Error::io("cannot copy", path))
        }
        _ => Err(Error::file(&redacted(uri), "it is not one file")),
    }
}

/// Told the bytes that were copied, and how many there are where that is known; an error stops the copy.
type OnBytes<'a> = dyn Fn(u64, Option<u64>) -> Result<()> + 'a;

fn copy_stdin(to: &Path, on_bytes: &OnBytes<'_>) -> Result<()> {
    use io::{Read, Write};
    let mut file = File::create(to).map_err(Error::io("cannot make", to))?;
    let (mut input, mut buffer, mut bytes) = (io::stdin().lock(), vec![0; 1 << 20], 0);
    loop {
        let read = match input.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => read,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Err(Error::file("standard input", format!("cannot read: {e}"))),
        };
        file.write_all(&buffer[..read]).map_err(Error::io("cannot write", to))?;
        bytes += read as u64;
        on_bytes(bytes, None)?;
    }
}
