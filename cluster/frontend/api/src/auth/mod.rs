//! Login, permissions, redaction and the audit log of the HTTP ports.
//!
//! [`protect`] wraps a finished router. `policy` says who may call each route; a route that it does not know is for
//! administrators.

mod audit;
mod authorize;
mod caller;
mod catalog_space;
mod connections;
mod documents;
mod guard;
mod jobs;
mod login;
mod oidc;
mod policy;
mod pushes;
mod responses;
mod rights;
mod users;

pub(crate) use authorize::{authorize_delete, log_refused_delete};
pub(crate) use caller::{broker, claim_cursor};
pub(crate) use connections::in_effect as connections_in_effect;
pub use guard::{protect, protect_within};
pub(crate) use policy::Change;
pub(crate) use rights::check_push_source;
pub use users::check_row_filter;

use crate::AppState;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Routes of the controller.
pub(crate) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(login::info))
        .routes(routes!(login::verify))
        .routes(routes!(login::log_in, login::log_out))
        .routes(routes!(oidc::log_in))
        .routes(routes!(oidc::callback))
        .routes(routes!(oidc::get, oidc::put, oidc::delete))
        .routes(routes!(users::list, users::create))
        .routes(routes!(users::get, users::update, users::delete))
        .routes(routes!(users::change_own_password))
        .routes(routes!(connections::list))
        .routes(routes!(connections::put, connections::delete))
        .routes(routes!(users::list_tokens, users::create_token))
        .routes(routes!(users::revoke_token))
        .routes(routes!(audit::list))
}
