//! `gamay cluster certificates`, `rotate-certificates` and `rotate-ca`.

use super::client::Client;
use super::cluster::{CommonArgs, items, print_table, text};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const PATH: &str = "/cluster/certificates";

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Show when each node's certificate expires, and the state of a rotation
    Certificates(CommonArgs),
    /// Give every node a new key and certificate, without a restart
    RotateCertificates(RotateArgs),
    /// Replace the certificate authority in three steps, without a restart
    RotateCa {
        /// prepare: nodes trust a new CA, and you give clients the new tls/ca.pem; activate: nodes use it; retire: the
        /// old CA is no longer trusted
        #[arg(value_parser = ["prepare", "activate", "retire"])]
        step: String,
        #[command(flatten)]
        args: RotateArgs,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct RotateArgs {
    /// Run the checks and change nothing
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for all nodes to follow
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    timeout: u64,
    #[command(flatten)]
    common: CommonArgs,
}

pub(super) fn run(command: Command) -> Result<()> {
    match command {
        Command::Certificates(args) => args.show(PATH, print),
        Command::RotateCertificates(args) => rotate("nodes", &args),
        Command::RotateCa { step, args } => rotate(&step, &args),
    }
}

fn rotate(step: &str, args: &RotateArgs) -> Result<()> {
    let client = Client::controller(&args.common.controller)?;
    if step == "activate" {
        check_own_trust(&client)?;
    }
    let taken = client.post(&format!("{PATH}/rotate?step={step}&dryRun={}", args.dry_run), &Value::Null)?.success()?;
    // The controller may close a connection whose request body it has not read.
    let (client, started) = (Client::controller(client.base())?, Instant::now());
    let mut status = loop {
        let status = client.get(PATH)?.success()?;
        if args.dry_run || status["converged"] == true {
            break status;
        }
        let behind = items(&status["nodes"]).filter(|node| node["current"] != true);
        ensure!(
            started.elapsed().as_secs() < args.timeout,
            "the step is recorded, but {} did not follow yet; see `gamay cluster certificates`",
            text(&behind.map(|node| node["instance"].clone()).collect())
        );
        std::thread::sleep(Duration::from_millis(250));
    };
    if args.common.json {
        (status["changed"], status["dryRun"]) = (taken["changed"].clone(), args.dry_run.into());
        println!("{status:#}");
        return Ok(());
    }
    match (taken["changed"] == true, args.dry_run) {
        (false, _) => println!("This step is done already"),
        (true, true) => println!("The step can be taken"),
        (true, false) => {}
    }
    print(&status)
}

/// If this client would be locked out, the others probably would be too.
fn check_own_trust(client: &Client) -> Result<()> {
    let Some(file) = super::connection::ca_file().filter(|_| client.base().starts_with("https:")) else {
        return Ok(());
    };
    let (trusted, status) = (std::fs::read_to_string(&file)?, client.get(PATH)?.success()?);
    let bundle = status["caBundle"].as_str().filter(|_| status["phase"] == "prepared").unwrap_or_default();
    // Behind a proxy, the file holds neither CA.
    let known = bundle.split("-----BEGIN").skip(1).filter(|pem| pem.lines().all(|line| trusted.contains(line)));
    ensure!(
        known.count() != 1,
        "{} lacks the new CA; copy tls/ca.pem from a node to all clients first",
        file.display()
    );
    Ok(())
}

fn print(status: &Value) -> Result<()> {
    match status["phase"].as_str() {
        Some("prepared") => {
            println!("A new CA is prepared. Give clients tls/ca.pem, then run `gamay cluster rotate-ca activate`.")
        }
        Some("activated") => {
            println!("The new CA is active. Back up tls/ca-key.pem, then run `gamay cluster rotate-ca retire`.")
        }
        _ => println!("The cluster trusts one CA."),
    }
    let rows = items(&status["nodes"]).map(|node| {
        let expires = node["expiresAtMs"].as_i64().and_then(chrono::DateTime::from_timestamp_millis);
        let state = node["error"].as_str().unwrap_or(if node["current"] == true { "current" } else { "updating" });
        json!([node["instance"], expires.map(|time| time.date_naive().to_string()), node["issuer"], state])
    });
    print_table(&["instance", "expires", "CA", "state"], rows)
}
