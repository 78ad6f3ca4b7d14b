//! Resolves table names in the database that a request selects.

use crate::system;
use crate::view::View;
use cluster_sql::{ColumnFacts, QueryOptions, SqlError, TableCatalog, TableInfo};
use cluster_types::table_name::DEFAULT_DATABASE;
use std::sync::Arc;

/// A table name is qualified with another database than the request's.
#[derive(Debug, thiserror::Error)]
#[error(
    "`{name}` is not in database `{database}`, which the request selects; remove the prefix or select its database"
)]
pub struct DatabaseConflict {
    name: String,
    database: String,
}

/// The catalog name of a table or schema. Names in the default database have no prefix.
pub fn qualify(name: &str, database: &str) -> Result<String, DatabaseConflict> {
    let (prefix, unqualified) = name.split_once('.').unwrap_or((database, name));
    if !prefix.eq_ignore_ascii_case(database) || unqualified.contains('.') {
        return Err(DatabaseConflict { name: name.to_owned(), database: database.to_owned() });
    }
    let is_default = database.eq_ignore_ascii_case(DEFAULT_DATABASE);
    Ok(if is_default { unqualified.to_owned() } else { format!("{prefix}.{unqualified}") })
}

/// Whether a catalog name belongs to a database.
pub fn contains(database: &str, name: &str) -> bool {
    name.split_once('.').map_or(DEFAULT_DATABASE, |(prefix, _)| prefix).eq_ignore_ascii_case(database)
}

/// Fails if the `Database` header and the `database` option disagree.
pub(crate) fn check_option(header: Option<&str>, options: &QueryOptions) -> Result<(), SqlError> {
    let Some(header) = header else { return Ok(()) };
    match options.get("database") {
        Some(option) if !option.eq_ignore_ascii_case(header) => Err(SqlError::validation(format!(
            "the Database header is `{header}` but the query option database is `{option}`; remove one of them"
        ))),
        _ => Ok(()),
    }
}

/// The catalog that a query with these options is planned against.
pub fn catalog(view: &Arc<View>, options: &QueryOptions) -> Arc<dyn TableCatalog> {
    match options.get("database") {
        None | Some("") => view.clone(),
        Some(database) => Arc::new(DatabaseCatalog { view: view.clone(), database: database.to_owned() }),
    }
}

/// The tables of one database, and the system tables.
struct DatabaseCatalog {
    view: Arc<View>,
    database: String,
}

impl TableCatalog for DatabaseCatalog {
    fn table(&self, name: &str) -> Result<Option<Arc<TableInfo>>, SqlError> {
        match qualify(name, &self.database) {
            Ok(name) => TableCatalog::table(&*self.view, &name),
            Err(conflict) => match system::find(name) {
                Some(table) => Ok(Some(table.info().clone())),
                None => Err(SqlError::validation(conflict.to_string())),
            },
        }
    }

    fn schema(&self, table: &str) -> Option<&cluster_types::Schema> {
        self.view.schema(table)
    }

    fn feature_level(&self) -> u32 {
        TableCatalog::feature_level(&*self.view)
    }

    fn is_dimension_table(&self, table: &str) -> bool {
        self.view.is_dimension_table(table)
    }

    fn table_names(&self) -> Vec<String> {
        self.view.table_names().into_iter().filter(|name| contains(&self.database, name)).collect()
    }

    fn row_filters(&self, table: &str) -> Vec<&str> {
        self.view.row_filters(table)
    }

    fn row_filters_key(&self) -> &str {
        self.view.row_filters_key()
    }

    fn side_indexes(&self, table: &str) -> Vec<segfmt::side_index::SideIndexSpec> {
        self.view.side_indexes(table)
    }

    fn column_facts(&self, table: &str, column: &str) -> Option<ColumnFacts> {
        self.view.column_facts(table, column)
    }

    fn column_summary(&self, table: &str, column: &str) -> Option<cluster_sql::ColumnSummary> {
        self.view.column_summary(table, column)
    }

    fn database(&self) -> Option<&str> {
        Some(&self.database)
    }
}
