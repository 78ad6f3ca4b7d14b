//! A client of Gamay's QUIC query protocol, which `cluster/PROTOCOL.md` specifies. It needs a Tokio runtime.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let ca = std::fs::read("data/tls/ca.pem")?;
//! let client = cluster_client::Client::connect("127.0.0.1:8099", &ca, Some("Bearer gamay_...")).await?;
//! let statement = client.prepare("SELECT name FROM airlines WHERE carrier = ?", &[]).await?;
//! let mut rows = statement.execute(&["UA".into()], &[]).await?;
//! while let Some(batch) = rows.next_batch().await? {
//!     println!("{} rows", batch.num_rows());
//! }
//! assert!(!rows.finish().await?.partial_result);
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]

mod client;
mod error;
pub mod protocol;
mod rows;

pub use client::{Client, Statement};
pub use error::Error;
pub use protocol::message::{Column, ErrorKind, Exception, Refusal, Summary};
pub use rows::Rows;
