//! The parts of the protocol that client and broker share.

pub mod endpoint;
pub mod frame;
pub mod message;

pub const ALPN: &str = "gamay-query";
pub const VERSION: u32 = 1;
