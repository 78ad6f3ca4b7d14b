//! Pinot's segments as an input format.

mod convert;
mod reader;

pub use convert::{PinotSegment, check_field_configs, check_table_config, import_digest, is_archive};
pub(crate) use reader::{PinotReader, infer};

use crate::error::{Error, Result};
use crate::source::{Input, Source};
use cluster_pinot::Segment;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file that stands for an unpacked segment in a list of input files.
pub const METADATA_FILE: &str = "metadata.properties";
const CHECKSUM_FILE: &str = "creation.meta";
const ARCHIVE_EXTENSIONS: [&str; 6] = [".tar.gz", ".tgz", ".tar", ".tar.zst", ".tar.lz4", ".tar.compressed"];
const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4D, 0x18];
/// Of an archive, packed or not.
pub const ARCHIVE_BYTES_MAX: u64 = 64 << 30;

pub fn is_archive_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ARCHIVE_EXTENSIONS.iter().any(|extension| name.ends_with(extension))
}

/// Loads recognise an input by its bytes. Of an unpacked segment's files, only the checksum changes with every value.
pub(crate) fn identifying_file(path: PathBuf) -> PathBuf {
    let checksum = path.with_file_name(CHECKSUM_FILE);
    if path.ends_with(METADATA_FILE) && checksum.is_file() { checksum } else { path }
}

/// What a load allows its reader.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub scratch: PathBuf,
    pub unpacked_bytes_max: u64,
    pub memory_bytes: u64,
    /// The segment of a conversion, whose rows have already been through the table's ingestion config.
    pub converted: Option<Opened>,
}

impl Default for Settings {
    fn default() -> Settings {
        let scratch = std::env::temp_dir();
        Settings { scratch, unpacked_bytes_max: ARCHIVE_BYTES_MAX, memory_bytes: 768 << 20, converted: None }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Opened {
    segment: Arc<Segment>,
    digest: u64,
}

impl Opened {
    /// A segment is known by its name and CRC however it is packed, or else by the bytes of its file.
    fn new(segment: Segment, file_digest: u64) -> Opened {
        let digest = segment.crc().map_or(file_digest, |crc| build_digest(segment.name(), Some(crc)));
        Opened { segment: segment.into(), digest }
    }
}

/// This is stored data.
fn build_digest(name: &str, crc: Option<i64>) -> u64 {
    let crc = crc.map(|crc| crc.to_string()).unwrap_or_default();
    xxhash_rust::xxh3::xxh3_64(format!("pinot\0{name}\0{crc}").as_bytes())
}

pub(crate) fn content_digest(source: &Source) -> Result<u64> {
    Ok(open(source, &Settings::default())?.digest)
}

fn open(source: &Source, settings: &Settings) -> Result<Opened> {
    if let Some(opened) = &settings.converted {
        return Ok(opened.clone());
    }
    if [METADATA_FILE, CHECKSUM_FILE].iter().any(|name| source.path.ends_with(name)) {
        let directory = Path::new(".").join(source.path.with_file_name(""));
        let segment = Segment::from_directory(&directory).map_err(in_file(&source.name))?;
        return Ok(Opened::new(segment, source.digest()?));
    }

    let mut input = Decompressed { input: source.open(&Arc::default())?, error: None };
    let segment = unpack(BufReader::with_capacity(256 << 10, &mut input), settings);
    match input.error {
        Some(error) => Err(error),
        None => Ok(Opened::new(segment.map_err(in_file(&source.name))?, input.input.digest())),
    }
}

fn unpack(mut input: impl BufRead, settings: &Settings) -> cluster_pinot::Result<Segment> {
    let limit = settings.unpacked_bytes_max.min(ARCHIVE_BYTES_MAX);
    if input.fill_buf()?.starts_with(&LZ4_MAGIC) {
        return Segment::from_tar(&mut lz4_flex::frame::FrameDecoder::new(input), &settings.scratch, limit);
    }
    Segment::from_tar(&mut input, &settings.scratch, limit)
}

/// The tar library quotes the bytes of a header that it cannot parse.
fn in_file(name: &str) -> impl Fn(cluster_pinot::Error) -> Error {
    move |error| Error::file(name, error.to_string().replace(char::is_control, " "))
}

/// Keeps the decompressor's error, which says more than the tar reader's.
struct Decompressed {
    input: Input,
    error: Option<Error>,
}

impl Read for Decompressed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).map_err(|error| {
            self.error = Some(error);
            io::ErrorKind::InvalidData.into()
        })
    }
}
