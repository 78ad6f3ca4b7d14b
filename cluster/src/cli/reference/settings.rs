//! The page of all settings.
//!
//! Flags and profile keys come from their parsers. The other settings are read by name where they apply, so they are
//! listed here, and the system tests in `packaging/references.py` compare the lists with the sources.

use crate::cli::start_flags::COMMAND_LINE_ONLY;
use anyhow::{Context, Result, bail};
use clap::{Arg, CommandFactory};
use hwprofiles::{OPTIONS, OptionDoc, Profile};
use std::fmt::Write;

/// The name, the default and the effect.
type Setting = [&'static str; 3];

const ENVIRONMENT: &[Setting] = &[
    ["GAMAY_CONTROLLER", "`http://127.0.0.1:9000`", "The controllers that commands call, separated by commas"],
    ["GAMAY_BROKER", "`http://127.0.0.1:8099`", "The brokers that commands call, separated by commas"],
    ["GAMAY_TOKEN", "", "The API token of commands. It is sent only over HTTPS"],
    ["GAMAY_TASK", "", "Set by `gamay migrate` for its commands: the step that `gamay migrate may-stop` asks about"],
    ["GAMAY_TASK_CONTROLLERS", "", "Set with `GAMAY_TASK`: the controllers that the executor knows"],
    ["GAMAY_CA_FILE", "The system's CAs", "The CA that commands trust. It also makes `https` the default scheme"],
    ["GAMAY_JOIN_TOKEN", "", "The value of `gamay start --join`"],
    [
        "GAMAY_CONFIG_VARIABLES",
        "None",
        "The environment variables that [stream settings](../guides/streams.md#variables) may use, such as `BROKERS,KAFKA_*`",
    ],
    [
        "GAMAY_LOG",
        "`warn,h2=error,cluster=info`",
        "The log filter, such as `debug` or `cluster_broker=debug`. `gamay sql` defaults to `error`",
    ],
    ["GAMAY_EXECUTOR", "", "`glommio` or `threads`. It overrides `--executor` and the profile"],
    ["GAMAY_SIMD", "The best that the CPU has", "The kernel tier: `avx512`, `avx2` or `portable`"],
    [
        "GAMAY_SLOWDOWN_PERCENT",
        "",
        "Slows this node's requests, to [rehearse a migration](../operate/migration.md#rehearsing)",
    ],
    ["GAMAY_CRASH_POINT", "", "For tests: injects a failure at the named point"],
    ["AWS_*", "", "S3 access, such as `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT`"],
    ["AZURE_*", "", "[Azure Blob Storage access](../guides/cloud-storage.md#environment-variables)"],
    ["AZURE_STORAGE_ACCOUNT", "", "Another name for `AZURE_STORAGE_ACCOUNT_NAME`"],
    ["AZURE_STORAGE_KEY", "", "Another name for `AZURE_STORAGE_ACCOUNT_KEY`"],
    ["IDENTITY_ENDPOINT", "The host's metadata service", "Where an Azure managed identity gets its tokens"],
    ["GOOGLE_*", "", "[Google Cloud Storage access](../guides/cloud-storage.md#environment-variables)"],
    ["PINOT_AUTHORIZATION", "", "The `Authorization` header that `gamay import-pinot` sends to Pinot"],
    ["XDG_STATE_HOME", "`~/.local/state`", "The SQL prompt keeps its history in `gamay/sql_history` under it"],
    ["NOTIFY_SOCKET", "", "Set by systemd. The node reports there when it is ready and when it stops"],
];

const CONTROLLER_CONFIGS: &[Setting] = &[
    ["controller.lease.duration", "`5s`", "Silence after which a node is down; at least `3s`"],
    [
        "controller.repair.delay",
        "`5m`",
        "Downtime after which a server's replicas are [rebuilt](../internals/placement.md#failures)",
    ],
    ["controller.repair.massFailureDelay", "`5m`", "The further wait if many servers fail together"],
    [
        "controller.tableChanges.requireMajority",
        "`true`",
        "Whether changes to tables need [all brokers or half of the witnesses](../operate/health.md#changes-during-a-partition)",
    ],
    [
        "controller.catalog.subscriptions",
        "`false`",
        "With `true`, brokers and servers hold only [the tables of their tenants](../operate/fleet.md)",
    ],
    ["controller.lead.enabled", "`true`", "With `false`, the Raft leader runs the periodic tasks of all tables"],
    [
        "controller.lead.moveDelay",
        "`5m`",
        "Downtime after which a controller's [lead partitions](../internals/controllers.md#lead-controllers) move",
    ],
    ["controller.retention.frequencyPeriod", "`1h`", "How often expired segments are dropped; `-1` is never"],
    [
        "controller.purge.frequencyPeriod",
        "`1m`",
        "How often files past their recovery window are deleted; `-1` is never",
    ],
    ["controller.statuschecker.frequencyPeriod", "`5m`", "How often missing replicas are logged; `-1` is never"],
    [
        "controller.segment.relocator.frequencyPeriod",
        "`5m`",
        "How often segments move to their [tier](../operate/rebalance.md#tiers); `-1` is never",
    ],
    [
        "controller.realtime.segment.validation.frequencyPeriod",
        "`10s`",
        "How often streams are checked for new partitions",
    ],
    [
        "controller.rebalance.disk.utilization.threshold",
        "`0.9`",
        "The share of a disk, from 0 to 1, that a rebalance may fill",
    ],
    [
        "controller.maintenance.minAvailableReplicas",
        "`-1`",
        "Replicas that a [claim](../operate/maintenance.md#refusals) must leave available. A negative number is how many may be out",
    ],
    [
        "controller.maintenance.maxUnavailablePercent",
        "`100`",
        "The share of a tenant's servers or brokers that may be out",
    ],
    [
        "controller.maintenance.brokerNotice",
        "`3s`",
        "How long load balancers get to drop a claimed broker; at most `5m`",
    ],
];

const SERVER_CONFIGS: &[Setting] = &[
    [
        "gamay.server.download.bytesPerSecond",
        "`209715200`",
        "Each server's download rate; at least 1,024. It overrides the profile",
    ],
    [
        "pinot.server.max.segment.download.parallelism",
        "`4`",
        "Downloads at a time, up to 256. It overrides the profile",
    ],
    [
        "pinot.server.max.segment.preprocess.parallelism",
        "`2`",
        "Segments that are rewritten, verified, opened or indexed at a time, up to 256. It overrides the profile",
    ],
    [
        "gamay.server.backoff.latencyRatio",
        "`1.2`",
        "The rise in scan p99 at which the [throttles](../operate/rebalance.md#throttles) tighten; 0 is never",
    ],
    ["gamay.server.releaseDelay", "`10s`", "How long a released replica stays open, from `1s` to `15m`"],
];

const OTHER_CONFIGS: &[Setting] = &[
    ["gamay.dialect", "The node's `--dialect`", "The default [dialect](dialect.md): `gamay` or `pinot`"],
    [
        "gamay.postgres.dialect",
        "`gamay.dialect`",
        "The dialect of the PostgreSQL port: [`postgres`](postgres.md), `gamay` or `pinot`. Append `.user.NAME` for one user",
    ],
    [
        "gamay.routing.connectors",
        "`false`",
        "The routing endpoints answer in Pinot's shape, with [tickets for Trino and Spark](../guides/trino.md#tickets)",
    ],
    [
        "gamay.scans.nullsAsDefaults",
        "`false`",
        "Lets Trino and Spark scan [nulls that they may show as default values](../guides/trino.md#nulls)",
    ],
    [
        "gamay.controller.push.allowedUriPrefixes",
        "None",
        "Directories from which segments may be [pushed by URI](../guides/segments.md#pushing-by-uri), separated by commas",
    ],
    [
        "controller.ingestFromURI.allowLocalFileSystem",
        "`false`",
        "Lets loads, pushes and tasks read the nodes' local files",
    ],
    [
        "controller.task.scheduler.enabled",
        "[Per table](../guides/tasks.md#common-settings)",
        "Turns all task schedules on or off",
    ],
    [
        "gamay.security.allowedSources",
        "None",
        "The [folders, bucket prefixes and hosts](../operate/security.md#what-a-config-may-do) that users' configs and pushes may name",
    ],
    ["databaseMaxQueriesPerSecond", "None", "The default [quota](../operate/security.md#quotas) of a database"],
    ["applicationMaxQueriesPerSecond", "None", "The default [quota](../operate/security.md#quotas) of an application"],
    ["minion.allowNodeCredentials", "`false`", "Lets tasks read object stores with the node's own credentials"],
];

const QUERY_OPTIONS: &[Setting] = &[
    ["timeoutMs", "The table's timeout, otherwise the node's", "The query's timeout"],
    [
        "enableNullHandling",
        "The table's setting, otherwise the dialect's",
        "`false` reads a null as the column's default value, as Pinot does",
    ],
    [
        "useMultistageEngine",
        "Depends on the endpoint",
        "Selects the [SQL mode](semantics.md#sql-modes); `false` implies LIMIT 10 and DOUBLE integer sums",
    ],
    ["dialect", "The cluster's", "`gamay`, [`pinot`](dialect.md) or [`postgres`](postgres.md)"],
    ["database", "None", "The [database](../guides/databases.md) of unqualified table names"],
    ["applicationName", "", "The application whose [quota](../operate/security.md#quotas) the query counts against"],
    ["timeZone", "`UTC`", "The time zone for parsing and formatting TIMESTAMP values"],
    [
        "nowIsTimestamp",
        "`false`",
        "`now()` returns a TIMESTAMP instead of epoch milliseconds. The PostgreSQL port sets it",
    ],
    [
        "markDateColumns",
        "`false`",
        "Appends ` [DATE]` to the names of DATE columns, which are sent as TIMESTAMP. `gamay sql --output` sets it",
    ],
    [
        "compareWithPostgres",
        "None",
        "A time zone. The PostgreSQL port sets it, to [warn](postgres.md) of results that differ in the `postgres` dialect",
    ],
    ["numGroupsLimit", "Unlimited", "The maximum number of groups to keep"],
    [
        "stageParallelism",
        "By estimated rows, at most one per shard",
        "[Partitions](../internals/execution.md#threads-and-scheduling) of joins, windows and sorts, from 1 to 256",
    ],
    [
        "runInBroker",
        "Chosen by size",
        "`false` runs [joins on the servers](../internals/joins.md), and `true` on the broker",
    ],
    ["useStarTree", "`true`", "`false` disables star-tree indexes"],
    ["skipIndexes", "None", "Indexes to ignore, as in `column=inverted,range&other=bloom`"],
    ["skipUpsert", "`false`", "Includes the replaced rows of an [upsert table](../guides/upsert.md)"],
    [
        "useFixedReplica",
        "The table's `routing` key",
        "Each broker keeps to the [same replicas](../internals/routing.md#replica-selection)",
    ],
    ["clientQueryId", "None", "An id for cancelling the query"],
    ["dryRun", "`false`", "[`DELETE`](../guides/deleting.md#deleting-rows) only counts the rows"],
];

const INTRODUCTION: &str = "# Settings

| Settings | Scope | A change takes effect |
|---|---|---|
| [Node flags](#node-flags), [hardware profile keys](#hardware-profile-keys) | One node | At its next start |
| [Environment variables](#environment-variables) | One process | At its next start |
| [Cluster configs](#cluster-configs) | All nodes | Without a restart |
| [Query options](#query-options) | One query or session | At once |

The [guides](../README.md#guides) cover the keys of table configs. `make docs` generates this page.
";

const FLAGS_HEADING: &str = "Node flags

Pass `--NAME VALUE` to `gamay start`, or write `NAME = VALUE` in the TOML file that `--config` names. The command line
overrides that file, which overrides a cluster member's [saved flags](../operate/cluster.md#flags-and-ports).";

const PROFILE_HEADING: &str = "Hardware profile keys

[Hardware profiles](../operate/hardware.md) explains how to choose and tune them.";

const CONFIGS_HEADING: &str = "Cluster configs

An administrator sets them with `POST /cluster/configs` and a body such as `{\"controller.repair.delay\": \"10m\"}`.
Other keys are stored and [reported as having no effect](../start/from-pinot.md#settings-without-effect).";

const OPTIONS_HEADING: &str = "Query options

Names ignore case, and unknown ones have no effect. [SQL](sql.md#query-options) shows how to set them.";

pub(super) fn page() -> Result<String> {
    let cli = crate::cli::Cli::command();
    let start = cli.find_subcommand("start").context("no start command")?;
    let flags = start
        .get_arguments()
        .filter(|flag| !flag.is_hide_set() && !COMMAND_LINE_ONLY.contains(&flag.get_id().as_str()));
    let profile_keys = OPTIONS.iter().map(profile_row).collect::<Result<Vec<_>>>()?;
    let configs = [CONTROLLER_CONFIGS, SERVER_CONFIGS, OTHER_CONFIGS].concat();

    let mut page = INTRODUCTION.to_owned();
    let with_values = ["Name", "Values", "Default", "Effect"];
    let columns = ["Name", "Default", "Effect"];
    section(&mut page, FLAGS_HEADING, with_values, flags.filter_map(flag_row));
    section(&mut page, PROFILE_HEADING, with_values, profile_keys);
    section(&mut page, "Environment variables", columns, ENVIRONMENT.iter().map(row));
    section(&mut page, CONFIGS_HEADING, columns, configs.iter().map(row));
    section(&mut page, OPTIONS_HEADING, columns, QUERY_OPTIONS.iter().map(row));
    Ok(page)
}

fn section<const N: usize>(
    page: &mut String,
    heading: &str,
    columns: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) {
    let _ = writeln!(page, "\n## {heading}\n\n| {} |\n|{}", columns.join(" | "), "---|".repeat(N));
    for cells in rows {
        let _ = writeln!(page, "| {} |", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

fn row([name, default, effect]: &Setting) -> [String; 3] {
    [code(name), (*default).to_owned(), (*effect).to_owned()]
}

fn flag_row(flag: &Arg) -> Option<[String; 4]> {
    let choices: Vec<String> = flag.get_possible_values().iter().map(|choice| code(choice.get_name())).collect();
    let values = if !flag.get_action().takes_values() {
        "A switch; `true` in the file".to_owned()
    } else if choices.is_empty() {
        code(&super::value(flag))
    } else {
        choices.join(", ")
    };
    let help = flag.get_help()?.to_string();
    let declared: Vec<_> = flag.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    // A default that depends on the machine is described at the end of the help text.
    let (effect, default) = match help.strip_suffix(')').and_then(|help| help.rsplit_once(" (default: ")) {
        Some((effect, described)) => (effect, described.to_owned()),
        None => (help.as_str(), code(&declared.join(","))),
    };
    Some([code(flag.get_long()?), values, default, effect.to_owned()])
}

fn profile_row(option: &OptionDoc) -> Result<[String; 4]> {
    // No key takes a list, so the parser replies with the values that it does accept.
    let Err(hwprofiles::Error::Value { expected, .. }) = Profile::parse("", &format!("{} = []", option.key)) else {
        bail!("the profile parser does not name the values of {}", option.key);
    };
    Ok([code(option.key), expected.replace("a text", "a string"), code(option.default), option.doc.to_owned()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_controller::settings::Settings as ControllerSettings;
    use cluster_server::replica::Settings as ServerSettings;

    #[test]
    fn listed_defaults_are_those_of_the_code() {
        for [key, default, _] in CONTROLLER_CONFIGS {
            let default = default.trim_matches('`');
            assert!(ControllerSettings::check(key, default).is_ok(), "{key}");
            assert!(ControllerSettings::check(key, "nonsense").is_err(), "controllers do not read {key}");
            assert_eq!(ControllerSettings::of([(*key, default)].into_iter()), ControllerSettings::default(), "{key}");
        }
        for [key, default, _] in SERVER_CONFIGS {
            let default = default.trim_matches('`');
            assert!(ServerSettings::check(key, default).is_ok(), "{key}");
            assert!(ServerSettings::check(key, "nonsense").is_err(), "servers do not read {key}");
            assert_eq!(ServerSettings::of([(*key, default)].into_iter()), ServerSettings::default(), "{key}");
        }
    }
}
