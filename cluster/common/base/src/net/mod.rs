//! Sockets: listeners, the connections that they accept, and who holds a port.

mod activity;
pub mod holder;
pub mod listener;
pub mod serve;
pub mod tls;
pub mod udp;

pub use activity::{shed_stalled_clients, stall_deadline};
