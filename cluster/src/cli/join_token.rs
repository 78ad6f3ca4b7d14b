//! `gamay cluster token`.

use super::client::{self, Client};
use anyhow::Result;
use cluster_types::Roles;
use serde_json::{Value, json};

/// Create a single-use token with which a new node joins
#[derive(Debug, clap::Args)]
pub(super) struct JoinTokenArgs {
    /// Roles of the new node: any of controller, broker, server and minion
    #[arg(long, value_name = "ROLE,...")]
    roles: Roles,
    /// Availability zone of the new node
    #[arg(long, value_name = "NAME")]
    zone: String,
    /// Seconds until the token expires; at most seven days
    #[arg(long, default_value_t = 3600, value_name = "SECONDS")]
    ttl_seconds: u64,
    /// Run the checks and create no token
    #[arg(long)]
    dry_run: bool,
    /// Address of a controller; GAMAY_CONTROLLER sets the default
    #[arg(long, default_value_t = client::controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: JoinTokenArgs) -> Result<()> {
    let request =
        json!({"roles": args.roles, "zone": args.zone, "ttlSeconds": args.ttl_seconds, "dryRun": args.dry_run});
    let response = create(&args.controller, &request)?;
    match response["token"].as_str() {
        _ if args.json => println!("{response}"),
        Some(token) => {
            println!("{token}");
            eprintln!(
                "On the new host, within {} s: gamay start --data-dir DIR --listen ADDRESS --join TOKEN",
                args.ttl_seconds
            );
        }
        None => eprintln!("would create a token for {} in zone {}", args.roles, args.zone),
    }
    Ok(())
}

pub(super) fn create(controller: &str, request: &Value) -> Result<Value> {
    Client::controller(controller)?.post("/cluster/joinTokens", request)?.success()
}
