//! Gamay's tables as PostgreSQL's catalog lists them.

use super::encode::timestamp;
use super::settings::Settings;
use crate::types::{declared_ty, stored_type};
use crate::{DoorTable, tables};
use bytes::BytesMut;
use cluster_broker::Broker;
use cluster_pgcatalog::{Column, Database, Table};
use cluster_sql::ColumnInfo;

/// PostgreSQL numbers what users made from here on.
const FIRST_OID: u32 = 16_384;

/// Of the node's own tables, which are the first in the list and always the same.
const FIRST_OWN_OID: u32 = 15_000;

fn now() -> String {
    let mut text = BytesMut::new();
    // The clock of a machine is within PostgreSQL's range.
    let _ = timestamp(cluster_types::clock::now_ms(), &mut text);
    String::from_utf8_lossy(&text).into_owned()
}

pub fn database(broker: &Broker, settings: &Settings, name: &str, user: &str) -> Database {
    let view = broker.view();
    let table = |(n, table): (usize, DoorTable)| {
        let column = |column: ColumnInfo| {
            let ty = declared_ty(column.ty, stored_type(&*view, &table.info.name, &column.name));
            Column { name: column.name, ty, not_null: column.not_null }
        };
        let served = view.table_named(&table.info.name).map(|served| served.table());
        let counted = served.filter(|_| cluster_sql::TableCatalog::row_filters(&*view, &table.info.name).is_empty());
        Table {
            oid: match served {
                // Tables are numbered as they are made, and no number is used twice.
                Some(served) => FIRST_OID + (served.incarnation.0 & 0x3fff_ffff) as u32,
                None => FIRST_OWN_OID + n as u32,
            },
            schema: table.schema,
            name: table.name,
            is_view: served.is_none(),
            rows: counted.map_or(0, |served| i64::try_from(served.rows()).unwrap_or(i64::MAX)),
            columns: table.columns.into_iter().map(column).collect(),
        }
    };
    // `information_schema` is the catalog's own here.
    let (own, of_users): (Vec<_>, Vec<_>) = tables(&view)
        .into_iter()
        .filter(|table| table.schema != "information_schema")
        .partition(|table| table.schema == "system");
    let tables = own.into_iter().chain(of_users).enumerate().map(table).collect();
    let registry = broker.registry();
    let mut functions: Vec<String> =
        registry.scalar_names().chain(registry.aggregate_names()).map(str::to_owned).collect();
    functions.retain(|name| !shard_plan::scalar_functions::is_internal(name));
    functions.sort();
    Database {
        name: name.to_owned(),
        user: user.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        now: now(),
        tables,
        functions,
        settings: settings.all().to_vec(),
    }
}
