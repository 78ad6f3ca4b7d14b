//! Pinot's routes that Gamay lacks on purpose. They stay 404 or 405, but the error gives the reason.

use axum::http::Method;

const TIME_SERIES: &str = "Pinot's time-series engine is not supported; use SQL with DATETRUNC and GAPFILL";
const COMPUTED: &str =
    "instance partitions are computed from tags and zones, and not stored; retag the servers and rebalance";

/// A method or `*`, the first parts of a path with `*` for any one, and the reason.
const ROUTES: &[(&str, &str, &str)] = &[
    ("*", "/cluster/configs/groovy/*", "Groovy is not supported; write transforms and filters as SQL expressions"),
    ("*", "/logicalTables", "logical tables are not supported; combine tables with UNION ALL"),
    ("*", "/materializedViews", "materialized views are not supported; use a star-tree index or a rollup task"),
    ("*", "/timeseries", TIME_SERIES),
    ("POST", "/query/timeseries", TIME_SERIES),
    ("*", "/zk", "Gamay has no ZooKeeper; see GET /cluster/catalog"),
    ("*", "/routing/*", "routing always follows the catalog; to stop queries, disable the table"),
    ("DELETE", "/tables/*/*/ingestionMetrics", "ingestion metrics go away with their consumer, so none can be stale"),
    ("PUT", "/tenants/*/instancePartitions", COMPUTED),
    ("DELETE", "/tables/*/instancePartitions", COMPUTED),
    ("POST", "/instances", "a node registers itself when it joins; see POST /cluster/joinTokens"),
];

pub(crate) fn reason(method: &Method, path: &str) -> Option<String> {
    let (.., reason) = ROUTES.iter().find(|(verb, prefix, _)| {
        let mut parts = path.split('/');
        ["*", method.as_str()].contains(verb)
            && prefix.split('/').all(|wanted| parts.next().is_some_and(|part| wanted == "*" || wanted == part))
    })?;
    Some(format!("{method} {path} is not available: {reason}"))
}
