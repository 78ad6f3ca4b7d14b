//! `gamay user`, `gamay token` and `gamay audit`.

use super::answer::table::{self, Rows};
use super::client::{Client, controller_address, encode};
use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::io::{self, IsTerminal};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Manage users and their permissions
    #[command(subcommand)]
    User(UserCommand),
    /// Manage the tokens with which programs log in
    #[command(subcommand)]
    Token(TokenCommand),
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
    dry_run: bool,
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
    #[command(flatten)]
    account: Account,
}

pub(super) fn run(command: Command) -> Result<()> {
    match command {
        Command::User(command) => user(command),
        Command::Token(command) => token(command),
        Command::Audit { limit, target } => {
            let columns = ["timeMs", "user", "client", "status", "request", "subject"];
            target.print(&target.list(&format!("/audit?limit={limit}"), "entries")?, &columns)
        }
    }
}

fn user(command: UserCommand) -> Result<()> {
    match command {
        UserCommand::List(target) => {
            let columns = ["username", "component", "role", "permissions", "tables", "excludeTables"];
            target.print(&target.list("/users", "users")?, &columns)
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
    fn list(&self, path: &str, key: &str) -> Result<Vec<Value>> {
        let response = Client::controller(&self.controller)?.get(path)?.success()?;
        match &response[key] {
            Value::Object(entries) => Ok(entries.values().cloned().collect()),
            entries => entries.as_array().cloned().with_context(|| format!("the response has no `{key}`")),
        }
    }

    fn print(&self, entries: &[Value], columns: &[&str]) -> Result<()> {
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
        Value::Array(items) if items.is_empty() && column != "excludeTables" => "*".into(),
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
        let response = if self.dry_run {
            json!({"dryRun": true, "status": format!("would {action}")})
        } else {
            send(&Client::controller(&self.target.controller)?)?
        };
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
        Ok(user)
    }
}

/// A password is no argument, because other users of the host can read those.
fn with_password(mut user: Value) -> Result<Value> {
    let password = if io::stdin().is_terminal() {
        let terminal = console::Term::stderr();
        let prompt = |label| terminal.write_str(label).and_then(|()| terminal.read_secure_line());
        let password = prompt("Password: ")?;
        ensure!(password == prompt("Repeat it: ")?, "the passwords differ");
        password
    } else {
        io::stdin().lines().next().context("standard input is empty; send the password there")??
    };
    user["password"] = password.into();
    Ok(user)
}
