//! What clients ask about the node and its tables.

use crate::batches::schema_of;
use crate::{DATABASE, SCHEMA, tables};
use arrow_array::RecordBatch;
use arrow_flight::error::FlightError;
use arrow_flight::sql::metadata::{SqlInfoData, SqlInfoDataBuilder};
use arrow_flight::sql::{
    CommandGetCatalogs, CommandGetDbSchemas, CommandGetTableTypes, CommandGetTables, SqlInfo, SqlSupportedTransaction,
};
use arrow_schema::{DataType, Field, Schema};
use cluster_broker::Broker;
use cluster_sql::ResultColumn;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The one kind of table.
const TABLE: &str = "TABLE";

type Made = Result<RecordBatch, FlightError>;

/// What drivers ask before they show anything; those of JDBC fail where an answer is missing.
const ABLE: &[SqlInfo] = &[
    SqlInfo::SqlAllTablesAreSelectable,
    SqlInfo::SqlSupportsColumnAliasing,
    SqlInfo::SqlNullPlusNullIsNull,
    SqlInfo::SqlSupportsTableCorrelationNames,
    SqlInfo::SqlSupportsExpressionsInOrderBy,
    SqlInfo::SqlSupportsOrderByUnrelated,
    SqlInfo::SqlSupportsLikeEscapeClause,
    SqlInfo::SqlSupportsNonNullableColumns,
    SqlInfo::SqlCatalogAtStart,
    SqlInfo::SqlCorrelatedSubqueriesSupported,
];

const UNABLE: &[SqlInfo] = &[
    SqlInfo::SqlDdlCatalog,
    SqlInfo::SqlDdlSchema,
    SqlInfo::SqlDdlTable,
    SqlInfo::SqlSupportsDifferentTableCorrelationNames,
    SqlInfo::SqlSupportsIntegrityEnhancementFacility,
    SqlInfo::SqlSelectForUpdateSupported,
    SqlInfo::SqlStoredProceduresSupported,
    SqlInfo::SqlMaxRowSizeIncludesBlobs,
    SqlInfo::SqlTransactionsSupported,
    SqlInfo::SqlDataDefinitionCausesTransactionCommit,
    SqlInfo::SqlDataDefinitionsInTransactionsIgnored,
    SqlInfo::SqlBatchUpdatesSupported,
    SqlInfo::SqlSavepointsSupported,
    SqlInfo::SqlNamedParametersSupported,
    SqlInfo::SqlLocatorsUpdateCopy,
    SqlInfo::SqlStoredFunctionsUsingCallSyntaxSupported,
];

const LIMITS: &[SqlInfo] = &[
    SqlInfo::SqlMaxBinaryLiteralLength,
    SqlInfo::SqlMaxCharLiteralLength,
    SqlInfo::SqlMaxColumnNameLength,
    SqlInfo::SqlMaxColumnsInGroupBy,
    SqlInfo::SqlMaxColumnsInIndex,
    SqlInfo::SqlMaxColumnsInOrderBy,
    SqlInfo::SqlMaxColumnsInSelect,
    SqlInfo::SqlMaxColumnsInTable,
    SqlInfo::SqlMaxConnections,
    SqlInfo::SqlMaxCursorNameLength,
    SqlInfo::SqlMaxIndexLength,
    SqlInfo::SqlDbSchemaNameLength,
    SqlInfo::SqlMaxProcedureNameLength,
    SqlInfo::SqlMaxCatalogNameLength,
    SqlInfo::SqlMaxRowSize,
    SqlInfo::SqlMaxStatementLength,
    SqlInfo::SqlMaxStatements,
    SqlInfo::SqlMaxTableNameLength,
    SqlInfo::SqlMaxTablesInSelect,
    SqlInfo::SqlMaxUsernameLength,
    SqlInfo::SqlDefaultTransactionIsolation,
];

/// A bit for each of the protocol's options, the first of which is bit 0.
const OPTIONS: &[(SqlInfo, i32)] = &[
    // By columns that are not selected, too.
    (SqlInfo::SqlSupportedGroupBy, 0b11),
    (SqlInfo::SqlSupportedGrammar, 0b11),
    (SqlInfo::SqlAnsi92SupportedLevel, 0b1),
    // Full ones, too.
    (SqlInfo::SqlOuterJoinsSupportLevel, 0b110),
    (SqlInfo::SqlSchemasSupportedActions, 0),
    (SqlInfo::SqlCatalogsSupportedActions, 0),
    (SqlInfo::SqlSupportedPositionedCommands, 0),
    // In comparisons, EXISTS and IN.
    (SqlInfo::SqlSupportedSubqueries, 0b111),
    (SqlInfo::SqlSupportedUnions, 0b11),
    (SqlInfo::SqlSupportedTransactionsIsolationLevels, 0b1),
    // Forward only, to read.
    (SqlInfo::SqlSupportedResultSetTypes, 0b10),
    (SqlInfo::SqlSupportedConcurrenciesForResultSetForwardOnly, 0b10),
    (SqlInfo::SqlSupportedConcurrenciesForResultSetUnspecified, 0),
    (SqlInfo::SqlSupportedConcurrenciesForResultSetScrollSensitive, 0),
    (SqlInfo::SqlSupportedConcurrenciesForResultSetScrollInsensitive, 0),
];

pub static SQL_INFO: LazyLock<SqlInfoData> = LazyLock::new(|| {
    let mut info = SqlInfoDataBuilder::new();
    info.append(SqlInfo::FlightSqlServerName, "Gamay");
    info.append(SqlInfo::FlightSqlServerVersion, env!("CARGO_PKG_VERSION"));
    info.append(SqlInfo::FlightSqlServerArrowVersion, "1.3");
    info.append(SqlInfo::FlightSqlServerReadOnly, true);
    info.append(SqlInfo::FlightSqlServerSql, true);
    info.append(SqlInfo::FlightSqlServerSubstrait, false);
    info.append(SqlInfo::FlightSqlServerTransaction, SqlSupportedTransaction::None as i32);
    info.append(SqlInfo::FlightSqlServerCancel, true);
    info.append(SqlInfo::SqlIdentifierQuoteChar, "\"");
    ABLE.iter().for_each(|able| info.append(*able, true));
    UNABLE.iter().for_each(|unable| info.append(*unable, false));
    // 0 says that there is no limit, or none that is known.
    LIMITS.iter().for_each(|limit| info.append(*limit, 0_i64));
    OPTIONS.iter().for_each(|(option, bits)| info.append(*option, *bits));
    info.append(SqlInfo::SqlSupportsConvert, BTreeMap::<i32, Vec<i32>>::new());
    info.build().unwrap_or_else(|error| panic!("the constants above make a table: {error}"))
});

pub fn catalogs(command: CommandGetCatalogs) -> Made {
    let mut catalogs = command.into_builder();
    catalogs.append(DATABASE);
    catalogs.build()
}

pub fn schemas(broker: &Broker, command: CommandGetDbSchemas) -> Made {
    let mut schemas = command.into_builder();
    let mut names: Vec<String> = tables(&broker.view()).into_iter().map(|table| table.schema).collect();
    names.push(SCHEMA.to_owned());
    names.sort_unstable();
    names.dedup();
    names.iter().for_each(|name| schemas.append(DATABASE, name));
    schemas.build()
}

pub fn table_types(command: CommandGetTableTypes) -> Made {
    let mut types = command.into_builder();
    types.append(TABLE);
    types.build()
}

pub fn all_tables(broker: &Broker, command: CommandGetTables) -> Made {
    let mut found = command.into_builder();
    let view = broker.view();
    for table in tables(&view) {
        let columns = table.columns.into_iter().map(|column| ResultColumn { name: column.name, ty: column.ty });
        let columns: Vec<_> = columns.collect();
        let schema = schema_of(&columns, &|at| crate::types::stored_type(&*view, &table.info.name, &columns[at].name));
        found.append(DATABASE, table.schema, table.name, TABLE, &schema)?;
    }
    found.build()
}

fn schema(columns: &[(&str, DataType, bool)]) -> Schema {
    let field = |(name, ty, nullable): &(&str, DataType, bool)| Field::new(*name, ty.clone(), *nullable);
    Schema::new(columns.iter().map(field).collect::<Vec<_>>())
}

/// The columns of a list of primary keys, as the protocol has them.
pub fn primary_keys() -> Schema {
    schema(&[
        ("catalog_name", DataType::Utf8, true),
        ("db_schema_name", DataType::Utf8, true),
        ("table_name", DataType::Utf8, false),
        ("column_name", DataType::Utf8, false),
        ("key_name", DataType::Utf8, true),
        ("key_sequence", DataType::Int32, false),
    ])
}

/// Of a list of foreign keys.
pub fn foreign_keys() -> Schema {
    schema(&[
        ("pk_catalog_name", DataType::Utf8, true),
        ("pk_db_schema_name", DataType::Utf8, true),
        ("pk_table_name", DataType::Utf8, false),
        ("pk_column_name", DataType::Utf8, false),
        ("fk_catalog_name", DataType::Utf8, true),
        ("fk_db_schema_name", DataType::Utf8, true),
        ("fk_table_name", DataType::Utf8, false),
        ("fk_column_name", DataType::Utf8, false),
        ("key_sequence", DataType::Int32, false),
        ("fk_key_name", DataType::Utf8, true),
        ("pk_key_name", DataType::Utf8, true),
        ("update_rule", DataType::UInt8, false),
        ("delete_rule", DataType::UInt8, false),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow_flight::sql::CommandGetSqlInfo;

    /// All but the lists of words and functions.
    #[test]
    fn drivers_get_an_answer_to_what_they_ask() {
        let lists = ["KEYWORDS", "FUNCTIONS", "SEARCH_STRING", "EXTRA_NAME", "TERM", "CASE", "NULL_ORDERING"];
        let asked = (500..600).filter_map(|id| SqlInfo::try_from(id).ok());
        let asked: Vec<_> = asked.filter(|info| !lists.iter().any(|list| info.as_str_name().contains(list))).collect();
        assert!(asked.len() > 50);
        for info in asked {
            let found = CommandGetSqlInfo { info: vec![info as u32] }.into_builder(&SQL_INFO).build().unwrap();
            assert_eq!(found.num_rows(), 1, "{}", info.as_str_name());
        }
    }
}
