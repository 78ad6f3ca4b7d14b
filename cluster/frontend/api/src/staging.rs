//! Folders for what requests send.

use super::{ApiError, AppState};
use cluster_controller::push;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A folder of one request. It goes with the last of those who hold it: the request, which is dropped halfway when its client goes
/// away, and the work that it began, which is not.
#[derive(Debug, Clone)]
pub struct Staging(Arc<Folder>);

#[derive(Debug)]
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        push::discard(&self.0);
    }
}

impl Staging {
    pub async fn create(app: &AppState) -> Result<Staging, ApiError> {
        let folder = app.controller.work().join(format!("request-{}", app.controller.next_operation()));
        let made = tokio::fs::create_dir(&folder).await;
        made.map_err(|e| ApiError::internal(format!("make a folder for the file: {e}")))?;
        Ok(Staging(Arc::new(Folder(folder))))
    }

    pub fn path(&self) -> &Path {
        &self.0.0
    }
}
