//! LIKE and ILIKE with computed patterns. The expected rows are DuckDB's.

use crate::common::{World, column, rows, table_info};
use cluster_sql::Profile;
use shard_plan::{Scalar, Type};
use std::sync::Arc;

fn world(feature_level: u32) -> Arc<World> {
    let strings = |values: [Option<&str>; 6]| {
        values.map(|value| value.map_or(Scalar::Null(Type::STRING), |value| Scalar::String(value.into()))).to_vec()
    };
    let texts = strings([Some("Lamp"), Some("ÉCLAIR"), Some("50%"), Some("a\\b"), None, Some("lamp")]);
    let patterns = strings([Some("l_m%"), Some("é%r"), Some("50\\%"), Some("A\\b"), Some("%"), None]);
    let columns = vec![column("id", Type::INT), column("s", Type::STRING), column("p", Type::STRING)];
    let mut world = World { feature_level, ..World::new() };
    world.add(table_info("t", columns), vec![(1..=6).map(Scalar::Int).collect(), texts, patterns]);
    Arc::new(world)
}

#[test]
fn computed_patterns_match_alike_on_servers_and_on_the_broker() {
    for (condition, ids) in [
        ("s ILIKE p", &[1, 2, 4][..]),
        ("s NOT ILIKE p", &[3]),
        ("s ILIKE p ESCAPE '\\'", &[1, 2, 3]),
        ("s LIKE p ESCAPE '\\'", &[3]),
        ("s ILIKE concat('LA', '%')", &[1, 6]),
        ("'LIMB' ILIKE p", &[1, 5]),
    ] {
        for (feature_level, runs_on_servers) in [(3, false), (4, true)] {
            let world = world(feature_level);
            let sql = format!("SELECT id FROM t WHERE {condition} ORDER BY id");
            let found = rows(&world.query(&sql, "", Profile::Mse).unwrap()).concat();
            assert_eq!(found, ids.iter().copied().map(Scalar::Int).collect::<Vec<_>>(), "{sql}");
            let explained = rows(&world.query(&format!("EXPLAIN {sql}"), "", Profile::Mse).unwrap());
            let Scalar::String(plan) = &explained[0][1] else { panic!("{explained:?}") };
            let is_pushed = plan.lines().any(|line| line.contains("FILTER(") && line.contains("likepattern"));
            assert_eq!(is_pushed, runs_on_servers, "level {feature_level}: {plan}");
        }
    }
}
