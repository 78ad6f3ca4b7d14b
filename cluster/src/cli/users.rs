//! `gamay user`, `gamay token` and `gamay audit`.

use super::answer::table::{self, Rows};
use super::client::{Client, controller_address, encode};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Manage users and their permissions
    #[command(subcommand)]
    User(UserCommand),
    /// Manage the tokens with which programs log in
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage connections: addresses with their secrets, which tables use by name
    #[command(subcommand)]
    Connection(super::connections::Command),
    /// Manage login through an OpenID Connect provider
    #[command(subcommand)]
    Oidc(super::identity_provider::Command),
    /// Change your own password; prompts for the old and the new one, or reads two lines from standard input
    Password {
        /// Log in as this user with the old password, instead of with GAMAY_TOKEN
        #[arg(long)]
        user: Option<String>,
        #[command(flatten)]
        change: Change,
    },
    /// List recent changes and who made them, newest first
    Audit {
        /// Number of entries
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum UserCommand {
    /// List users
    List(Target),
    /// Create a user, by default read-only; prompts for the password or reads it from standard input
    Create(Grants),
    /// Change the given settings of a user and keep the others
    Update(Grants),
    /// Set a user's password; prompts for it or reads it from standard input
    Password(Account),
    /// Delete a user and revoke its tokens
    Delete(Account),
}

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// List valid tokens
    List(Target),
    /// Create a token with a user's permissions and print it
    Create {
        #[command(flatten)]
        account: Account,
        /// What the token is for
        #[arg(long)]
        description: Option<String>,
        /// Days until it expires (default: never)
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: Option<u32>,
    },
    /// Revoke a token
    Revoke {
        /// The id that `gamay token list` shows
        id: String,
        #[command(flatten)]
        change: Change,
    },
}

#[derive(Debug, Args)]
pub(super) struct Target {
    /// Address of the controller; GAMAY_CONTROLLER sets the default
    #[arg(long, value_name = "URL", default_value_t = controller_address())]
    controller: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct Change {
    /// Show the change without making it
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
pub(super) struct Account {
    /// User name
    user: String,
    /// The ports on which the account is valid
    #[arg(long, default_value = "all", ignore_case = true, value_parser = ["all", "controller", "broker", "server"])]
    component: String,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Grants {
    /// An administrator has every permission and manages users and the cluster
    #[arg(long, value_parser = ["user", "admin"])]
    role: Option<String>,
    /// Comma-separated table names, `DATABASE.*` or `*` (for a new user: all)
    #[arg(long, value_delimiter = ',')]
    tables: Option<Vec<String>>,
    /// Tables to leave out; without a value, none
    #[arg(long, value_delimiter = ',', num_args = 0..=1)]
    exclude_tables: Option<Vec<String>>,
    /// Comma-separated permissions on these tables
    #[arg(long, value_delimiter = ',', ignore_case = true, value_parser = ["read", "create", "update", "delete"])]
    permissions: Option<Vec<String>>,
    /// Show only the rows that meet a SQL condition; may be repeated, and replaces all filters. Without a value, none
    #[arg(long, value_name = "TABLE:CONDITION", num_args = 0..=1)]
    row_filter: Option<Vec<String>>,
    /// Queries that run at once on each broker; 0 removes the limit
    #[arg(long, value_name = "N")]
    max_concurrent_queries: Option<u64>,
    /// Memory of all the user's queries on each node; 0 removes the limit
    #[arg(long, value_name = "MIB")]
    max_memory_mib: Option<u64>,
    /// The longest timeout of a query; 0 removes the limit
    #[arg(long, value_name = "MS")]
    max_timeout_ms: Option<u64>,
    /// Queries per second on each broker; 0 removes the limit
    #[arg(long, value_name = "N")]
    max_queries_per_second: Option<u64>,
    #[command(flatten)]
    account: Account,
}

pub(super) fn run(command: Command) -> Result<()> {
    match command {
        Command::User(command) => user(command),
        Command::Token(command) => token(command),
        Command::Connection(command) => super::connections::run(command),
        Command::Oidc(command) => super::identity_provider::run(command),
        Command::Password { user, change } => {
            let old = if change.dry_run { String::new() } else { read_password("Old password: ")? };
            user.iter().for_each(|user| super::connection::use_password(user, &old));
            change.make("change your password".to_owned(), |client| {
                client.put("/auth/password", &json!({"oldPassword": old, "newPassword": new_password()?}))?.success()
            })
        }
        Command::Audit { limit, target } => {
            let columns = ["timeMs", "user", "client", "status", "request", "subject", "settings"];
            target.print(&target.list(&format!("/audit?limit={limit}"), "entries")?, &columns)
        }
    }
}

fn user(command: UserCommand) -> Result<()> {
    match command {
        UserCommand::List(target) => {
            let users = target.list("/users", "users")?;
            let mut columns = vec!["username", "component", "role", "permissions", "tables", "excludeTables"];
            columns.extend(
                ["rlsFilters", "limits"].into_iter().filter(|key| users.iter().any(|user| user.get(key).is_some())),
            );
            target.print(&users, &columns)
        }
        UserCommand::Create(grants) => {
            let Account { user, component, change } = &grants.account;
            let exists = change.target.list("/users", "users")?.iter().any(|other| grants.account.is(other));
            ensure!(!exists, "user `{user}` already exists; change it with `gamay user update`");
            let user = json!({"username": user, "component": component, "role": "USER", "permissions": ["READ"]});
            let user = grants.apply(user)?;
            change.make(format!("create {user}"), |client| client.post("/users", &with_password(user)?)?.success())
        }
        UserCommand::Update(grants) => {
            let user = grants.apply(grants.account.fetch()?)?;
            let path = grants.account.path();
            grants.account.change.make(format!("save {user}"), |client| client.put(&path, &user)?.success())
        }
        UserCommand::Password(account) => {
            let (user, path) = (account.fetch()?, account.path() + "&passwordChanged=true");
            let action = format!("set the password of {}", account.user);
            account.change.make(action, |client| client.put(&path, &with_password(user)?)?.success())
        }
        UserCommand::Delete(account) => {
            let action = format!("delete {}", account.fetch()?);
            account.change.make(action, |client| client.delete(&account.path())?.success())
        }
    }
}

fn token(command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::List(target) => {
            let columns = ["id", "username", "createdMs", "expiresMs", "description"];
            target.print(&target.list("/tokens", "tokens")?, &columns)
        }
        TokenCommand::Create { account, description, days } => {
            let action = format!("create a token for {}", account.fetch()?);
            let body = json!({
                "username": account.user,
                "component": account.component,
                "description": description.unwrap_or_default(),
                "ttlSeconds": days.map(|days| days * 86_400),
            });
            account.change.make(action, |client| client.post("/tokens", &body)?.success())
        }
        TokenCommand::Revoke { id, change } => {
            let token = change.target.list("/tokens", "tokens")?.into_iter().find(|token| token["id"] == *id);
            let token = token.context("no valid token has this id; see `gamay token list`")?;
            change.make(format!("revoke {token}"), |client| client.delete(&format!("/tokens/{id}"))?.success())
        }
    }
}

impl Target {
    pub fn get(&self, path: &str) -> Result<Value> {
        Client::controller(&self.controller)?.get(path)?.success()
    }

    pub fn list(&self, path: &str, key: &str) -> Result<Vec<Value>> {
        let response = self.get(path)?;
        match &response[key] {
            Value::Object(entries) => Ok(entries.values().cloned().collect()),
            entries => entries.as_array().cloned().with_context(|| format!("the response has no `{key}`")),
        }
    }

    pub fn print(&self, entries: &[Value], columns: &[&str]) -> Result<()> {
        if self.json {
            println!("{}", serde_json::to_string_pretty(entries)?);
            return Ok(());
        }
        let names: Vec<_> = columns.iter().map(|column| column.trim_end_matches("Ms").to_owned()).collect();
        let types = vec!["STRING".to_owned(); names.len()];
        let row = |entry: &Value| columns.iter().map(|column| cell(column, &entry[column])).collect();
        let rows: Vec<Vec<Value>> = entries.iter().map(row).collect();
        table::table(Rows { names: &names, types: &types, rows: &rows }, &mut io::stdout().lock())?;
        Ok(())
    }
}

fn cell(column: &str, value: &Value) -> Value {
    match value {
        Value::Null => "".into(),
        Value::Object(_) => value.to_string().into(),
        Value::Array(items) if items.is_empty() && !["excludeTables", "usedBy"].contains(&column) => "*".into(),
        Value::Array(items) => items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",").into(),
        _ if column.ends_with("Ms") => {
            let time = value.as_i64().and_then(chrono::DateTime::from_timestamp_millis);
            time.map(|time| time.format("%F %TZ").to_string()).into()
        }
        _ => value.clone(),
    }
}

impl Change {
    fn make(&self, action: String, send: impl FnOnce(&Client) -> Result<Value>) -> Result<()> {
        if !self.dry_run {
            return self.report(send);
        }
        self.print(&json!({"dryRun": true, "status": format!("would {action}")}))
    }

    /// Sends the request in any case, for a route that has its own dry run.
    pub fn report(&self, send: impl FnOnce(&Client) -> Result<Value>) -> Result<()> {
        self.print(&send(&Client::controller(&self.target.controller)?)?)
    }

    fn print(&self, response: &Value) -> Result<()> {
        match response["token"].as_str().or(response["status"].as_str()) {
            Some(line) if !self.target.json => println!("{line}"),
            _ => println!("{response:#}"),
        }
        Ok(())
    }
}

impl Account {
    fn path(&self) -> String {
        format!("/users/{}?component={}", encode(&self.user), self.component)
    }

    fn is(&self, user: &Value) -> bool {
        user["username"] == *self.user && user["component"] == *self.component.to_uppercase()
    }

    fn fetch(&self) -> Result<Value> {
        let found = self.change.target.list("/users", "users")?.into_iter().find(|user| self.is(user));
        found
            .with_context(|| format!("no user `{}` for component {}; see `gamay user list`", self.user, self.component))
    }
}

impl Grants {
    fn apply(&self, mut user: Value) -> Result<Value> {
        match self.role.as_deref() {
            Some("user") if user["role"] == "ADMIN" => {
                user["role"] = "USER".into();
                user["permissions"] = json!(["READ"]);
            }
            Some("admin") => {
                user = json!({"username": user["username"], "component": user["component"], "role": "ADMIN"})
            }
            _ => {}
        }
        let lists =
            [("tables", &self.tables), ("excludeTables", &self.exclude_tables), ("permissions", &self.permissions)];
        for (key, list) in lists.into_iter().filter(|(_, list)| list.is_some()) {
            ensure!(user["role"] != "ADMIN", "an administrator cannot be restricted; use --role user");
            user[key] = json!(list);
        }
        if let Some(filters) = &self.row_filter {
            ensure!(user["role"] != "ADMIN", "an administrator cannot be restricted; use --role user");
            let mut by_table: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for filter in filters {
                let (table, condition) = filter.split_once(':').context("write --row-filter as TABLE:CONDITION")?;
                cluster_api::auth::check_row_filter(condition.trim()).map_err(|error| anyhow!(error.message))?;
                by_table.entry(table.trim()).or_default().push(condition.trim());
            }
            user["rlsFilters"] = json!(by_table);
        }
        let limits = [
            ("maxConcurrentQueries", self.max_concurrent_queries),
            ("maxMemoryMib", self.max_memory_mib),
            ("maxTimeoutMs", self.max_timeout_ms),
            ("maxQueriesPerSecond", self.max_queries_per_second),
        ];
        for (key, limit) in limits.into_iter().filter(|(_, limit)| limit.is_some()) {
            user["limits"][key] = json!(limit.filter(|limit| *limit > 0));
        }
        Ok(user)
    }
}

/// A password is no argument, because other users of the host can read those.
fn with_password(mut user: Value) -> Result<Value> {
    user["password"] = new_password()?.into();
    Ok(user)
}

fn new_password() -> Result<String> {
    let password = read_password("Password: ")?;
    ensure!(!io::stdin().is_terminal() || password == read_password("Repeat it: ")?, "the passwords differ");
    Ok(password)
}

fn read_password(prompt: &str) -> Result<String> {
    if !io::stdin().is_terminal() {
        return Ok(io::stdin().lines().next().context("standard input is empty; send the password there")??);
    }
    let terminal = console::Term::stderr();
    terminal.write_str(prompt)?;
    Ok(terminal.read_secure_line()?)
}
