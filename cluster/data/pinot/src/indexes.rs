//! Finds a column's indexes: parts of `columns.psf` in segment format v3, and separate files before it.

use crate::error::{Error, Result, damaged, ensure, shorten};
use crate::files::Files;
use crate::metadata::Column;
use crate::properties::Properties;
use crate::region::Region;

const INDEX_MARKER: [u8; 8] = 0xdead_beef_deaf_bead_u64.to_be_bytes();

pub(crate) enum Indexes<'a> {
    Separate(&'a Files),
    Combined { map: Properties, data: Region },
}

impl<'a> Indexes<'a> {
    pub fn open(files: &'a Files, metadata: &Properties) -> Result<Indexes<'a>> {
        match metadata.get::<String>("segment.index.version")?.as_deref() {
            None | Some("v1" | "v2") => Ok(Indexes::Separate(files)),
            Some("v3") => {
                let map = Properties::parse(&files.text("index_map")?)?;
                let data = files.require("columns.psf")?;
                // Null vectors are optional, so nothing else would notice that the last lines are lost.
                ensure(last_index_end(&map)? == data.len(), "index_map and columns.psf end at different offsets")?;
                Ok(Indexes::Combined { map, data })
            }
            Some(other) => Err(Error::Unsupported(format!("the segment format {:?}", shorten(other)))),
        }
    }

    pub fn forward(&self, column: &Column) -> Result<Region> {
        let extension = match (column.multi_value, column.dictionary) {
            (true, None) => "mv.raw.fwd",
            (true, Some(_)) => "mv.fwd",
            (false, None) => "sv.raw.fwd",
            (false, Some(encoding)) if encoding.sorted => "sv.sorted.fwd",
            (false, Some(_)) => "sv.unsorted.fwd",
        };
        let disabled = || Error::Unsupported("a column without a forward index (forwardIndexDisabled)".into());
        self.find(column, "forward_index", extension)?.ok_or_else(disabled)
    }

    pub fn dictionary(&self, column: &Column) -> Result<Region> {
        self.find(column, "dictionary", "dict")?.ok_or_else(|| damaged("the dictionary is missing"))
    }

    pub fn null_vector(&self, column: &Column) -> Result<Option<Region>> {
        self.find(column, "nullvalue_vector", "bitmap.nullvalue")
    }

    /// Most text indexes have their own files in any format.
    pub fn embeds_text_index(&self, column: &Column) -> Result<bool> {
        let Indexes::Combined { map, .. } = self else { return Ok(false) };
        Ok(map.get::<usize>(&format!("{}.text_index.size", column.name))?.is_some())
    }

    fn find(&self, Column { name, .. }: &Column, kind: &str, extension: &str) -> Result<Option<Region>> {
        let (map, data) = match self {
            Indexes::Separate(files) => return files.get(&format!("{name}.{extension}")),
            Indexes::Combined { map, data } => (map, data),
        };
        match (map.get::<usize>(&format!("{name}.{kind}.startOffset"))?, map.get(&format!("{name}.{kind}.size"))?) {
            (None, None) => Ok(None),
            (Some(start), Some(size)) => {
                let mut index = data.slice(start..start.saturating_add(size))?;
                ensure(index.take(INDEX_MARKER.len())?.read()? == INDEX_MARKER, "index_map points at no index")?;
                Ok(Some(index))
            }
            _ => Err(damaged("index_map lacks an offset or a size")),
        }
    }
}

fn last_index_end(map: &Properties) -> Result<usize> {
    map.keys().filter_map(|key| key.strip_suffix(".startOffset")).try_fold(0, |end, index| {
        let start: usize = map.require(&format!("{index}.startOffset"))?;
        Ok(start.saturating_add(map.require(&format!("{index}.size"))?).max(end))
    })
}
