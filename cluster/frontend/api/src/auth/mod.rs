//! Login, permissions, redaction and the audit log of the HTTP ports.
//!
//! [`protect`] wraps a finished router. `policy` says who may call each route; a route that it does not know is for
//! administrators.

mod audit;
mod authorize;
mod caller;
mod documents;
mod guard;
mod login;
mod own_queries;
mod policy;
mod pushes;
mod responses;
mod users;

pub(crate) use authorize::authorize_delete;
pub(crate) use caller::{broker, claim_cursor};
pub use guard::protect;
pub(crate) use own_queries::answer;
pub(crate) use policy::Change;

use crate::AppState;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Routes of the controller.
pub(crate) fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(login::info))
        .routes(routes!(login::verify))
        .routes(routes!(login::log_in, login::log_out))
        .routes(routes!(users::list, users::create))
        .routes(routes!(users::get, users::update, users::delete))
        .routes(routes!(users::list_tokens, users::create_token))
        .routes(routes!(users::revoke_token))
        .routes(routes!(audit::list))
}
