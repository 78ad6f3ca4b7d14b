//! Times the placement of 400,000 segments with 3 replicas on 200 servers in 3 zones.

#[path = "../tests/it/fixture.rs"]
mod fixture;

use std::time::Instant;

use serde_json::json;

fn main() {
    for strategy in ["Balanced", "ReplicaGroup"] {
        let mut cluster = fixture::Cluster::new((0..200).map(|id| fixture::server(id, id % 3)));
        let table = cluster.table(3, json!({"segmentsConfig": {"segmentAssignmentStrategy": strategy}}));
        cluster.push(table, 400_000);
        let started = Instant::now();
        let plan = cluster_placement::plan_table(&cluster.0, cluster.0.table(table).expect("it was created"), None);
        let elapsed = started.elapsed();
        let placed: usize = plan.commands.iter().map(|command| command.segments.len()).sum();
        println!("{strategy}: placed {placed} segments in {elapsed:.0?}");
    }
}
