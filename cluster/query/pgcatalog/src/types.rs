//! PostgreSQL's types that columns of tables and of the catalog have.

use std::fmt;

/// A type, by its object number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ty(pub u32);

/// A row of `pg_type`.
#[derive(Debug)]
pub struct TypeInfo {
    pub ty: Ty,
    /// `int4`
    pub name: &'static str,
    /// `integer`
    pub sql: &'static str,
    /// Bytes of a value; -1 where they differ.
    pub len: i64,
    pub category: &'static str,
    pub array: u32,
}

macro_rules! types {
    ($($constant:ident = $oid:literal, $name:literal, $sql:literal, $len:literal, $category:literal, $array:literal;)*) => {
        impl Ty { $(pub const $constant: Ty = Ty($oid);)* }
        pub static TYPES: &[TypeInfo] = &[$(TypeInfo {
            ty: Ty($oid), name: $name, sql: $sql, len: $len, category: $category, array: $array,
        },)*];
    };
}

types! {
    BOOL = 16, "bool", "boolean", 1, "B", 1000;
    BYTEA = 17, "bytea", "bytea", -1, "U", 1001;
    CHAR = 18, "char", "\"char\"", 1, "Z", 1002;
    NAME = 19, "name", "name", 64, "S", 1003;
    INT8 = 20, "int8", "bigint", 8, "N", 1016;
    INT2 = 21, "int2", "smallint", 2, "N", 1005;
    INT4 = 23, "int4", "integer", 4, "N", 1007;
    REGPROC = 24, "regproc", "regproc", 4, "N", 1008;
    TEXT = 25, "text", "text", -1, "S", 1009;
    OID = 26, "oid", "oid", 4, "N", 1028;
    XID = 28, "xid", "xid", 4, "U", 1011;
    JSON = 114, "json", "json", -1, "U", 199;
    FLOAT4 = 700, "float4", "real", 4, "N", 1021;
    FLOAT8 = 701, "float8", "double precision", 8, "N", 1022;
    UNKNOWN = 705, "unknown", "unknown", -2, "X", 0;
    BPCHAR = 1042, "bpchar", "character", -1, "S", 1014;
    VARCHAR = 1043, "varchar", "character varying", -1, "S", 1015;
    DATE = 1082, "date", "date", 4, "D", 1182;
    TIMESTAMP = 1114, "timestamp", "timestamp without time zone", 8, "D", 1115;
    TIMESTAMPTZ = 1184, "timestamptz", "timestamp with time zone", 8, "D", 1185;
    INTERVAL = 1186, "interval", "interval", 16, "T", 1187;
    NUMERIC = 1700, "numeric", "numeric", -1, "N", 1231;
    REGPROCEDURE = 2202, "regprocedure", "regprocedure", 4, "N", 2207;
    REGCLASS = 2205, "regclass", "regclass", 4, "N", 2210;
    REGTYPE = 2206, "regtype", "regtype", 4, "N", 2211;
    RECORD = 2249, "record", "record", -1, "P", 2287;
    ANY = 2276, "any", "\"any\"", 4, "P", 0;
    UUID = 2950, "uuid", "uuid", 16, "U", 2951;
    JSONB = 3802, "jsonb", "jsonb", -1, "U", 3807;
    REGNAMESPACE = 4089, "regnamespace", "regnamespace", 4, "N", 4090;
    REGROLE = 4096, "regrole", "regrole", 4, "N", 4097;
}

impl Ty {
    pub const TEXTS: Ty = Ty(1009);
    pub const NAMES: Ty = Ty(1003);
    pub const OIDS: Ty = Ty(1028);

    pub fn info(self) -> Option<&'static TypeInfo> {
        TYPES.iter().find(|info| info.ty == self)
    }

    pub fn element(self) -> Option<Ty> {
        TYPES.iter().find(|info| info.array != 0 && info.array == self.0).map(|info| info.ty)
    }

    pub fn array(self) -> Ty {
        self.info().filter(|info| info.array != 0).map_or(Ty::TEXTS, |info| Ty(info.array))
    }

    /// An object's number that is written as its name.
    pub fn is_object(self) -> bool {
        matches!(self, Ty::REGCLASS | Ty::REGTYPE | Ty::REGPROC | Ty::REGPROCEDURE | Ty::REGNAMESPACE | Ty::REGROLE)
    }

    pub fn is_text(self) -> bool {
        matches!(self, Ty::TEXT | Ty::NAME | Ty::VARCHAR | Ty::BPCHAR | Ty::CHAR | Ty::UNKNOWN)
    }

    /// By any of the names that SQL has for it: `int`, `character varying(20)`, `pg_catalog.text[]`.
    pub fn parse(name: &str) -> Option<Ty> {
        let lower = name.to_ascii_lowercase();
        let (mut rest, mut dimensions) = (lower.as_str(), 0);
        loop {
            rest = rest.trim();
            rest = rest.strip_prefix("pg_catalog.").unwrap_or(rest);
            let Some(element) = rest.strip_suffix("[]").or_else(|| rest.strip_prefix('_')) else { break };
            (rest, dimensions) = (element, dimensions + 1);
        }
        Ty::parse_element(rest).map(|element| (0..dimensions).fold(element, |ty, _| ty.array()))
    }

    fn parse_element(lower: &str) -> Option<Ty> {
        let plain = match (lower.find('('), lower.find(')')) {
            (Some(open), Some(close)) if open < close => format!("{}{}", &lower[..open], &lower[close + 1..]),
            _ => lower.to_owned(),
        };
        if plain == "\"char\"" {
            return Some(Ty::CHAR);
        }
        let plain = plain.replace('"', "");
        Some(match plain.trim() {
            "int" => Ty::INT4,
            "char" => Ty::BPCHAR,
            "float" | "double" => Ty::FLOAT8,
            "decimal" | "dec" => Ty::NUMERIC,
            "string" => Ty::TEXT,
            "timestamp with time zone" => Ty::TIMESTAMPTZ,
            "int2vector" => Ty::INT2.array(),
            "oidvector" => Ty::OID.array(),
            "cstring" | "xml" | "pg_node_tree" | "aclitem" | "inet" | "interval" | "time" | "tid" => Ty::TEXT,
            plain => TYPES.iter().find(|info| info.name == plain || info.sql == plain)?.ty,
        })
    }
}

impl fmt::Display for Ty {
    /// As `format_type` writes it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.info(), self.element().and_then(Ty::info)) {
            (Some(info), _) => f.write_str(info.sql),
            (None, Some(element)) => write!(f, "{}[]", element.sql),
            _ => f.write_str("???"),
        }
    }
}
