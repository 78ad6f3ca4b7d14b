//! `gamay status`: what a node is, has and does, and what is not as it should be.

use super::client::{self, Client};
use super::look::ask;
use super::sql::counted;
use anyhow::{Context, Result};
use serde_json::{Value, json};

/// Show a node's configuration, data and problems
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Address of the broker; GAMAY_BROKER sets the default
    #[arg(long, default_value_t = client::broker_address())]
    broker: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub fn run(args: StatusArgs) -> Result<()> {
    let broker = Client::broker(&args.broker)?;
    let node = ask(&broker, "SELECT * FROM system.nodes")?
        .objects()
        .into_iter()
        .next()
        .context("the node does not know itself")?;
    let tables = ask(&broker, "SELECT * FROM system.tables ORDER BY name")?.objects();
    let partitions = super::stream::partitions(&broker, &tables)?;
    let shards = ask(&broker, "SELECT * FROM system.shards ORDER BY shard")?.objects();
    let broken =
        ask(&broker, "SELECT table_name, name, error FROM system.segments WHERE error IS NOT NULL ORDER BY 1, 2")?;
    // This question is one of them.
    let running = ask(&broker, "SELECT id, running_ms, sql FROM system.queries WHERE sql NOT LIKE '%system.queries%'")?;
    let readiness = broker.get("/health/readiness")?.body;
    let catalog = readiness.as_str().and_then(|text| text.lines().find_map(|line| line.strip_prefix("catalog: ")));
    if args.json {
        let status = json!({
            "node": node,
            "catalogProblem": catalog,
            "tables": tables,
            "partitions": partitions,
            "shards": shards,
            "unavailableSegments": broken.objects(),
            "runningQueries": running.objects(),
        });
        println!("{}", serde_json::to_string_pretty(&status)?);
        return Ok(());
    }
    let text = |key: &str| node[key].as_str().unwrap_or_default();
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let total = |key: &str| tables.iter().map(|table| number(&table[key])).sum::<u64>();
    println!("node        {}, version {}, started {} UTC", text("name"), text("version"), text("started"));
    let (http, grpc) = if broker.base().starts_with("https") { ("https", "grpc+tls") } else { ("http", "grpc") };
    for (door, scheme, key) in [
        ("controller", http, "controller"),
        ("broker    ", http, "broker"),
        ("postgres  ", "postgresql", "postgres"),
        ("flight sql", grpc, "flight_sql"),
    ] {
        match text(key) {
            "" => println!("{door}  closed"),
            address => println!("{door}  {scheme}://{address}"),
        }
    }
    println!("machine     {}", text("machine"));
    for line in text("executor").lines() {
        println!("shards      {line}");
    }
    println!(
        "memory      {} of {}, {} of it segments",
        bytes(number(&node["memory_used_bytes"])),
        bytes(number(&node["memory_limit_bytes"])),
        bytes(number(&node["resident_bytes"]))
    );
    println!(
        "tables      {}: {} in {}, {}",
        tables.len(),
        counted(total("rows"), "row"),
        counted(total("segments"), "segment"),
        bytes(total("bytes"))
    );
    super::stream::summaries(&partitions).for_each(|line| println!("stream      {line}"));
    println!("queries     {} running", running.objects().len());
    for line in text("notes").lines() {
        println!("note        {line}");
    }
    super::status_hybrid::notes(&tables).for_each(|note| println!("note        {note}"));
    for table in tables.iter().filter(|table| number(&table["retention_held_segments"]) > 0) {
        let name = table["name"].as_str().unwrap_or_default();
        println!(
            "degraded    retention of `{name}` is held: after a time jump it would delete {} of {} segments; check the \
             clock, then POST /tables/{name}/retention?approve=true",
            table["retention_held_segments"], table["segments"]
        );
    }
    if let Some(problem) = catalog {
        println!("degraded    {problem}");
    }
    let mut stream_problems = super::stream::problems(&partitions);
    stream_problems.extend(super::status_hybrid::problems(&tables));
    stream_problems.iter().for_each(|problem| println!("degraded    {problem}"));
    if broken.is_empty() && catalog.is_none() && stream_problems.is_empty() && total("retention_held_segments") == 0 {
        println!("degraded    nothing");
    } else if !broken.is_empty() {
        println!("degraded    segments that cannot be asked:\n");
        broken.print(false)?;
        println!(
            "\nIf `gamay cluster status` shows a server as down, start it. If every copy is lost, \
             `gamay restore DIR --table T --replace` brings a table back from a backup; so does `gamay ingest` from its files"
        );
    }
    Ok(())
}

/// `1.5 GiB`
fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["bytes", "KiB", "MiB", "GiB", "TiB"];
    let unit = (0..UNITS.len()).rev().find(|unit| count >> (10 * unit) > 0).unwrap_or(0);
    match unit {
        0 => format!("{count} bytes"),
        _ => format!("{:.1} {}", count as f64 / (1_u64 << (10 * unit)) as f64, UNITS[unit]),
    }
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn bytes_as_people_say_them() {
        let said = [0, 1023, 1536, 5 << 30].map(bytes);
        assert_eq!(said, ["0 bytes", "1023 bytes", "1.5 KiB", "5.0 GiB"]);
    }
}
