//! Who may call which route. Administrators may call all.

use cluster_auth::Permission::{self, Create, Delete, Read, Update};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Public,
    AnyUser,
    /// Any user; the handler plans with `caller::broker`, which checks the tables.
    Sql,
    /// Any user; the list or map at this JSON pointer keeps only readable tables.
    Listing(&'static str),
    /// The user who ran the query.
    Cursor,
    /// READ on the tables of the job that the path names.
    Job,
    /// Any user; the list keeps only the jobs of readable tables.
    Jobs,
    /// READ on all tables, because the response may name any.
    ReadAll,
    /// This permission on the table or schema that the path and the body name.
    Table(Permission),
    /// CREATE on the table that this query parameter names.
    Load(&'static str),
    /// What opening the push needed.
    Push,
    Admin,
}

/// A request body that names tables or may hold secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Document {
    Schema,
    Table,
    SchemaAndTable,
    ClusterConfig,
}

/// A method (GET for HEAD) and a path as the OpenAPI document writes it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route<'a> {
    pub method: &'a str,
    pub path: &'a str,
}

impl Route<'_> {
    pub(super) fn access(self) -> Access {
        match (self.method, self.path) {
            ("GET" | "POST", "/query/sql" | "/query" | "/sql") | ("POST", "/query/sql/validateSyntax") => Access::Sql,
            ("POST", "/validateMultiStageQuery" | "/query/tableNames" | "/query/compare") => Access::Sql,
            ("POST", "/query/sql/queryFingerprint") => Access::Sql,
            ("POST", "/tableConfigs/tune") => Access::Table(Read),
            ("GET", path) => read_access(path),
            ("POST" | "DELETE", "/auth/session") => Access::Public,
            ("PUT", "/auth/password") => Access::AnyUser,
            ("DELETE", "/responseStore/{requestId}") => Access::Cursor,

            ("POST", "/schemas/validate" | "/tables/validate" | "/tableConfigs/validate") => Access::Table(Read),
            ("POST", "/schemas" | "/tables" | "/tableConfigs" | "/tables/{tableName}/rows") => Access::Table(Create),
            ("PUT", "/schemas/{schemaName}" | "/tables/{tableName}" | "/tableConfigs/{tableName}")
            | ("POST", "/tables/{tableName}/pauseConsumption" | "/tables/{tableName}/resumeConsumption")
            | ("POST", "/tables/{tableName}/pauseTopicConsumption" | "/tables/{tableName}/resumeTopicConsumption")
            | ("POST", "/tables/{tableName}/forceCommit")
            | ("POST" | "DELETE", "/tables/{tableName}/timeBoundary")
            | ("PUT", "/tables/{tableName}/state" | "/tables/{tableName}/checkpoint")
            | ("POST", "/tables/{tableName}/segments/reload" | "/segments/{tableName}/reload")
            | ("POST", "/segments/{tableName}/reset" | "/segments/{tableName}/{segmentName}/reset")
            | ("POST", "/segments/{tableName}/uploadFromServerToDeepstore")
            | ("POST", "/segments/{tableName}/updateZKTimeInterval")
            | ("POST", "/segments/{tableName}/{segmentName}/reload") => Access::Table(Update),
            ("DELETE", "/schemas/{schemaName}" | "/tables/{tableName}" | "/tableConfigs/{tableName}")
            | ("POST", "/tables/{tableName}/resetOffsets")
            | ("DELETE", "/segments/{tableName}" | "/segments/{tableName}/{segmentName}")
            | ("DELETE", "/segments/{tableName}/choose" | "/deleteSegmentsFromSequenceNum/{tableName}")
            | ("POST", "/segments/{tableName}/startReplaceSegments" | "/segments/{tableName}/endReplaceSegments")
            | ("POST", "/segments/{tableName}/revertReplaceSegments")
            | ("POST", "/segments/{tableName}/delete" | "/tables/{tableName}/retention") => Access::Table(Delete),

            ("POST", "/pushes" | "/segments" | "/v2/segments" | "/ingestFromFile/schema") => Access::Load("tableName"),
            ("POST", "/segments/batchUpload" | "/segments/reingested") => Access::Load("tableName"),
            ("POST", "/ingestFromFile") => Access::Load("tableNameWithType"),
            ("POST", "/pushes/{pushId}/reserve" | "/pushes/{pushId}/renew" | "/pushes/{pushId}/commit")
            | ("PUT", "/pushes/{pushId}/segments/{segmentName}")
            | ("DELETE", "/pushes/{pushId}") => Access::Push,
            _ => Access::Admin,
        }
    }

    /// Such a request is open to any user, for their own queries.
    pub(super) fn cancels_by_client_id(self, query: Option<&str>) -> bool {
        self.method == "DELETE"
            && matches!((self.path, query), ("/clientQuery/{clientQueryId}", _) | ("/query/{id}", Some("client=true")))
    }

    /// Whether a route about a table tells nothing of its rows, so that a user with a row filter may call it.
    pub(super) fn ignores_rows(self) -> bool {
        let about_table = self.path.strip_prefix("/tables/{tableName}");
        document_at(self.path).is_some()
            || self.path.ends_with("/brokers/tables/{tableName}")
            || matches!(about_table, Some("/schema" | "/state" | "/instances" | "/livebrokers" | "/unusedSettings"))
    }

    /// With connector routing, a user with a row filter may call these too.
    pub(super) fn is_for_connectors(self) -> bool {
        matches!(self.path, "/debug/routingTable/{tableName}" | "/debug/timeBoundary/{tableName}")
    }

    pub(super) fn document(self) -> Option<Document> {
        document_at(self.path).filter(|_| matches!(self.method, "POST" | "PUT"))
    }

    /// Whether the response may repeat a config. Elsewhere, keys are names that users chose.
    pub(super) fn shows_configs(self) -> bool {
        document_at(self.path).is_some_and(|document| document != Document::Schema)
    }

    /// Whether the audit log records the request.
    pub(super) fn is_change(self) -> bool {
        match self.access() {
            Access::Public | Access::Sql | Access::Cursor | Access::Table(Read) => false,
            Access::Push => self.path.ends_with("/commit"),
            _ if self.method == "GET" => self.path == "/periodictask/run",
            // An audit record for each append would cost a catalog write.
            _ if self.path == "/tables/{tableName}/rows" => false,
            // Executors poll these. The migration's history shows what they did.
            _ if self.path.starts_with("/migrations/{jobId}/tasks") => self.path.ends_with("/result"),
            // Log levels are needed most when there is no quorum, and brokers cannot write records.
            _ if self.path == "/loggers/{loggerName}" => false,
            // Cancelling a query must work without a quorum.
            _ => !["/query/", "/clientQuery/", "/ingestFromFile/schema"].iter().any(|path| self.path.starts_with(path)),
        }
    }
}

/// What a request changes, which decides how current the controller's catalog must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// What queries see. The request may find that there is nothing to do.
    Table,
    /// Files of a table, by a load or a purge.
    Files,
    /// Rows of a stream. Appends are frequent, and may work without a quorum.
    Rows,
    /// Anything else. Some of these work without a quorum.
    Cluster,
}

impl Change {
    pub(crate) fn of(method: &str, path: &str) -> Option<Change> {
        let route = Route { method, path };
        let ends_with = |ends: &[&str]| ends.iter().any(|end| path.ends_with(end));
        match route.access() {
            _ if matches!(method, "GET" | "HEAD" | "OPTIONS") => None,
            _ if path == "/tables/{tableName}/rows" => Some(Change::Rows),
            _ if !route.is_change() => None,
            // These act on the servers.
            Access::Table(_) if ends_with(&["/reload", "/reset", "ToDeepstore"]) => Some(Change::Cluster),
            Access::Table(_) => Some(Change::Table),
            Access::Load(_) | Access::Push => Some(Change::Files),
            _ if path.ends_with("/undelete") => Some(Change::Table),
            _ if path.starts_with("/deleted/") || path == "/ingestFromURI" => Some(Change::Files),
            _ => Some(Change::Cluster),
        }
    }
}

fn read_access(path: &str) -> Access {
    match path {
        "/" | "/console/{fileName}" | "/auth/info" | "/auth/verify" => Access::Public,
        "/auth/oidc/login" | "/auth/oidc/callback" => Access::Public,
        "/health" | "/health/liveness" | "/health/readiness" | "/pinot-controller/admin" => Access::Public,
        "/version" | "/uptime" | "/start-time" | "/openapi.json" | "/help" | "/cluster/info" => Access::AnyUser,
        // Clients find brokers with these.
        "/instances" | "/instances/{instanceName}" | "/liveinstances" => Access::AnyUser,
        "/tenants" | "/tenants/{tenantName}" => Access::AnyUser,
        "/brokers/tenants" | "/brokers/tenants/{tenantName}" => Access::AnyUser,
        "/v2/brokers/tenants" | "/v2/brokers/tenants/{tenantName}" => Access::AnyUser,
        "/tenants/{tenantName}/metadata" | "/tenants/{tenantName}/instancePartitions" => Access::AnyUser,
        "/schemas/fieldSpec" | "/instance/tags" => Access::AnyUser,
        "/debug/routingTable/sql" => Access::Sql,
        "/responseStore" | "/responseStore/{requestId}" | "/responseStore/{requestId}/results" => Access::Cursor,
        "/schemas" | "/tableConfigs" | "/tables/livebrokers" => Access::Listing(""),
        "/brokers/tables" | "/v2/brokers/tables" => Access::Listing(""),
        "/tables" | "/tenants/{tenantName}/tables" | "/brokers" | "/v2/brokers" => Access::Listing("/tables"),
        "/tenants/rebalanceStatus/{jobId}" | "/tenants/{tenantName}/rebalanceJobs" => Access::ReadAll,
        "/migrations/{jobId}" => Access::ReadAll,
        "/jobs" => Access::Jobs,
        "/jobs/{jobId}" | "/rebalanceStatus/{jobId}" | "/tables/forceCommitStatus/{jobId}" => Access::Job,
        "/segments/segmentReloadStatus/{jobId}" | "/tasks/task/{taskName}/state" => Access::Job,
        "/tasks/task/{taskName}/debug" | "/tasks/subtask/{taskName}/state" => Access::Job,
        "/tasks/subtask/{taskName}/progress" => Access::Job,
        "/tasks/{taskType}/{tableNameWithType}/state" => Access::Table(Read),
        "/maintenance/claims" | "/maintenance/claims/{claimId}" => Access::ReadAll,
        "/cluster/versions" | "/cluster/certificates" => Access::ReadAll,
        "/databases/{databaseName}/quotas" | "/applicationQuotas" | "/applicationQuotas/{appName}" => Access::ReadAll,
        "/schemas/info" => Access::Listing("/schemasInfo"),
        "/metrics" | "/databases" | "/leader/tables" => Access::ReadAll,
        "/cluster/status" | "/cluster/configs" | "/cluster/unusedSettings" | "/deleted/tables" => Access::ReadAll,
        "/safety/zoneLoss" | "/placement/explain" | "/periodictask/names" | "/debug/serverRoutingStats" => {
            Access::ReadAll
        }
        _ if path.starts_with("/tasks/") || path == "/minions/status" => Access::ReadAll,
        _ if path.contains("{tableName}") || path.contains("{schemaName}") => Access::Table(Read),
        _ => Access::Admin,
    }
}

fn document_at(path: &str) -> Option<Document> {
    match path {
        "/schemas" | "/schemas/validate" | "/schemas/{schemaName}" => Some(Document::Schema),
        "/tables" | "/tables/validate" | "/tables/{tableName}" => Some(Document::Table),
        "/tableConfigs" | "/tableConfigs/validate" | "/tableConfigs/{tableName}" => Some(Document::SchemaAndTable),
        "/tableConfigs/tune" => Some(Document::SchemaAndTable),
        "/cluster/configs" => Some(Document::ClusterConfig),
        _ => None,
    }
}
