//! Subscriptions: a broker or server holds only the tables of its tenants, and polls one controller for changes.
//!
//! ```text
//!   controller:  State ─▶ ScopeIndex ─▶ Feed ══ catalog.poll ══▶ Subscriber ─▶ file, partial State
//! ```
//!
//! A poll names only the subscriber's position, so any controller can answer it. The controller holds it until something
//! in the subscriber's scope changes, or briefly. Polls also carry the heartbeats of both sides.

mod feed;
mod file;
mod index;
mod sources;
mod subscriber;
#[cfg(test)]
mod subscriber_tests;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeSet;
use std::time::Instant;

use cluster_catalog::State;
use cluster_types::NodeId;
use serde_json::Value;

pub(crate) use feed::Feed;
pub(crate) use file::exists;
pub(crate) use subscriber::Subscriber;

/// What the node's health adds to the polls. No call may block.
pub trait Heartbeats: Send + Sync {
    /// On a subscriber: what to send.
    fn request(&self) -> Value;

    /// On a subscriber: a response that the controller wrote no earlier than `written`.
    fn on_response(&self, controller: NodeId, written: Instant, response: Value);

    /// On a controller: a poll from a subscriber with the same history.
    fn on_request(&self, subscriber: NodeId, request: Value);

    /// On a controller: what to send back.
    fn response(&self, subscriber: NodeId) -> Value;

    /// On a controller: whether it leads or has just heard from the leader.
    fn reaches_leader(&self) -> bool;

    /// The nodes that brokers ask while they hear of no leader.
    fn witnesses(&self, state: &State) -> BTreeSet<NodeId>;
}
