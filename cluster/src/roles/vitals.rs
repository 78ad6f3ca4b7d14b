//! Tells the controllers how this node is doing, for drains and for validation after a migration.

use super::Member;
use cluster_base::vitals::{self, VITALS, Vitals};
use cluster_server::leaf_service::LeafServer;
use std::sync::{Arc, Weak};
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

pub(super) fn serve(member: &Member, server: Option<&Arc<LeafServer>>) {
    let (catalog, server) = (member.catalog.watch(), server.map(Arc::downgrade));
    let started_ms = cluster_types::clock::now_ms();
    cluster_api::logs::serve(&member.link);
    member.link.serve_json(&VITALS, move |_, detailed: bool| {
        let measured = if detailed { vitals::measure() } else { Vitals::default() };
        let leaf_requests_in_flight = server.as_ref().and_then(Weak::upgrade).map_or(0, |server| server.in_flight());
        let applied_index = catalog.borrow().applied_index();
        std::future::ready(Ok(Vitals { applied_index, leaf_requests_in_flight, started_ms, ..measured }))
    });
}

/// Counts the warnings and errors in the log.
pub(crate) struct LogCounter;

impl<S: Subscriber> Layer<S> for LogCounter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (metadata, mut message) = (event.metadata(), None);
        if *metadata.level() <= Level::WARN {
            event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
                if field.name() == "message" {
                    message.get_or_insert_with(|| format!("{value:?}"));
                }
            });
            vitals::record_log(metadata.level().as_str(), metadata.target(), &message.unwrap_or_default());
        }
    }
}
