//! Files that a table config names.

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads a path or a `file:` URI.
pub(crate) fn read_small(location: &str) -> Result<Vec<u8>, String> {
    let path = location.strip_prefix("file:").unwrap_or(location);
    if path.contains("://") {
        return Err("only local files are supported; copy the file to every controller and server".to_owned());
    }
    let failed = |error| format!("cannot read {path}: {error}");
    let metadata = std::fs::metadata(path).map_err(failed)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(format!("{path} is not a regular file of at most {FILE_BYTES_MAX} bytes"));
    }
    std::fs::read(path).map_err(failed)
}
