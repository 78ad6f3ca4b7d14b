//! Lets every push route take Pinot's segments.

use crate::memory::reserve_load;
use crate::{ApiError, AppState};
use cluster_catalog::Table;
use cluster_controller::{Controller, Error};
use cluster_ingest::pinot::{PinotSegment, is_archive};
use std::path::PathBuf;
use std::sync::Arc;

/// Converts the file in place if it is Pinot's. `find_table` gets the table that the segment was built for.
/// Without `name`, the segment keeps its own.
pub(crate) async fn convert_if_pinot(
    app: &AppState,
    path: PathBuf,
    name: Option<String>,
    find_table: impl FnOnce(&Controller, &str) -> Result<Arc<Table>, ApiError> + Send + 'static,
) -> Result<(), ApiError> {
    if !is_archive(&path) {
        return Ok(());
    }
    let memory = reserve_load().await?;
    // The unpacked archive, the spilled rows and the new file exist at the same time.
    let disk_bytes = super::uri_push::free_disk_bytes(app)? / 3;
    app.control(move |controller| {
        let label = name.as_deref().unwrap_or("the pushed segment");
        let scratch = path.parent().expect("a received file has a folder");
        let segment = PinotSegment::open(&path, label, scratch, disk_bytes).map_err(Error::from)?;
        let table = find_table(controller, segment.metadata().table().unwrap_or_default())?;
        let name = name.unwrap_or_else(|| segment.metadata().name().to_owned());
        Ok::<_, ApiError>(controller.convert_pinot_segment(segment, (&table, &name), memory.bytes(), &path)?)
    })
    .await
}
