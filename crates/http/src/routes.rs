//! The table of routes. A route cannot be added without a permission, and the OpenAPI document is generated from the same table.

use std::fmt;
use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use axum::routing::{MethodRouter, any};
use axum::{Router, middleware};
use duolog_admin_api::{Error, ErrorCode, PREFIX};
use duolog_broker::{Call, Calls};
use duolog_types::AclOperation;
use futures_util::future::BoxFuture;
use utoipa::openapi::extensions::ExtensionsBuilder;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ComponentsBuilder, Content, Info, ObjectBuilder, OpenApi, Paths, Ref, RefOr, Required, ResponseBuilder, Schema,
    Type,
};
use utoipa_axum::router::UtoipaMethodRouter;

use super::NodeHandles;
use super::error::ApiError;
use super::{HttpState, access};

/// What a client needs for a route. All but the first two need credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Permission {
    /// Nothing.
    Open,
    /// Nothing if `auth.public_metrics` is set, and otherwise DESCRIBE on the cluster.
    Metrics,
    /// Only credentials.
    Authenticated,
    /// This operation on the cluster.
    Cluster(AclOperation),
    /// This operation on the `{topic}` of the path.
    Topic(AclOperation),
    /// This operation on the `{group}` of the path.
    Group(AclOperation),
    /// READ on the dead-letter topic of the `{group}`. The handler checks it.
    DeadLetters,
    /// What this text says. The handler checks it, or omits what the client may not see.
    InHandler(&'static str),
    /// As `InHandler`, for a route that reads records. It runs within its client's shares.
    Records(&'static str),
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operation, resource) = match self {
            Self::Open => return f.write_str("none"),
            Self::Metrics => return f.write_str("DESCRIBE on the cluster; none with auth.public_metrics"),
            Self::Authenticated => return f.write_str("any user"),
            Self::DeadLetters => return f.write_str("READ on the dead-letter topic"),
            Self::InHandler(text) | Self::Records(text) => return f.write_str(text),
            Self::Cluster(operation) => (operation, "cluster"),
            Self::Topic(operation) => (operation, "topic"),
            Self::Group(operation) => (operation, "group"),
        };
        write!(f, "{} on the {resource}", operation.to_string().to_uppercase().replace('-', "_"))
    }
}

/// The route of a handler that has the attribute `utoipa::path`.
macro_rules! route {
    ($handler:ident) => {{
        let $handler =
            $crate::routes::BoxedHandler(|request, state| axum::handler::Handler::call($handler, request, state));
        utoipa_axum::routes!($handler)
    }};
}
pub(super) use route;

/// The one type of all handlers, so that axum's services are compiled once.
#[derive(Clone, Copy)]
pub(super) struct BoxedHandler(pub(super) fn(Request, HttpState) -> BoxFuture<'static, Response>);

impl Handler<(), HttpState> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: HttpState) -> Self::Future {
        self.0(request, state)
    }
}

/// The routes and the calls of a node.
#[derive(Default)]
pub(super) struct Routes {
    routes: Vec<(String, Permission, MethodRouter<HttpState>)>,
    paths: Paths,
    schemas: Vec<(String, RefOr<Schema>)>,
    registrations: Vec<fn(&Calls, &Arc<NodeHandles>)>,
}

impl Routes {
    /// Adds `route!(handler)` below `/api/v1`. The document gets its path parameters, its tag and its error response
    /// from here.
    pub(super) fn api(&mut self, permission: Permission, route: UtoipaMethodRouter<HttpState>) {
        self.documented(PREFIX, permission, route);
    }

    /// As [`Self::api`], below `prefix`.
    pub(super) fn documented(&mut self, prefix: &str, permission: Permission, route: UtoipaMethodRouter<HttpState>) {
        let (schemas, mut paths, handler) = route;
        let (path, mut item) = paths.paths.pop_first().expect("a handler has a path");
        let methods = [
            ("get", &mut item.get),
            ("post", &mut item.post),
            ("patch", &mut item.patch),
            ("delete", &mut item.delete),
        ];
        for (method, operation) in methods {
            if let Some(operation) = operation {
                complete(operation, method, &path, permission);
            }
        }
        let path = format!("{prefix}{path}");
        self.paths.paths.entry(path.clone()).or_default().merge_operations(item);
        self.schemas.extend(schemas);
        self.undocumented(&path, permission, handler);
    }

    /// Adds a route that is not part of the API.
    pub(super) fn undocumented(&mut self, path: &str, permission: Permission, handler: MethodRouter<HttpState>) {
        self.routes.push((path.to_owned(), permission, handler));
    }

    /// Lets this node serve a call.
    pub(super) fn call<C: Call<Service = NodeHandles>>(&mut self) {
        self.registrations.push(Calls::register::<C>);
    }

    pub(super) fn register_calls(self, node: &Arc<NodeHandles>) {
        for register in self.registrations {
            register(&node.calls, node);
        }
    }

    pub(super) fn into_router(self, http_state: &HttpState) -> Router {
        let guard = |permission| middleware::from_fn_with_state((http_state.clone(), permission), access::guard);
        let unknown = any(async || ApiError::not_found(format!("no such path: {PREFIX}/openapi.json lists all")));
        let mut router = Router::new().fallback(unknown.layer(guard(Permission::Authenticated)));
        for (path, permission, handler) in self.routes {
            router = router.route(&path, handler.route_layer(guard(permission)));
        }
        let wrong_method = async || {
            let message = format!("the path does not take this method: {PREFIX}/openapi.json lists those that it does");
            ApiError::new(ErrorCode::MethodNotAllowed, message)
        };
        let router = router.method_not_allowed_fallback(wrong_method);
        router.layer(middleware::map_response(add_headers)).with_state(http_state.clone())
    }

    pub(super) fn into_openapi(self) -> OpenApi {
        let scheme = |scheme| SecurityScheme::Http(Http::new(scheme));
        let components = ComponentsBuilder::new()
            .schemas_from_iter(self.schemas)
            .schema_from::<Error>()
            .schema_from::<ErrorCode>()
            .security_scheme("basic", scheme(HttpAuthScheme::Basic))
            .security_scheme("bearer", scheme(HttpAuthScheme::Bearer));
        let mut document = OpenApi::new(Info::new("Duolog admin API", env!("CARGO_PKG_VERSION")), self.paths);
        document.components = Some(components.build());
        document
    }
}

/// Responses contain untrusted records and private data, so a browser must neither guess their type nor keep them.
async fn add_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Adds what follows from the path and the permission.
fn complete(operation: &mut Operation, method: &str, path: &str, permission: Permission) {
    let words: Vec<&str> = path.split(['/', '{', '}', '-', '.']).filter(|word| !word.is_empty()).collect();
    operation.operation_id = Some(format!("{method}_{}", words.join("_")));
    operation.tags = path.split('/').nth(1).map(|resource| vec![resource.to_owned()]);
    operation.extensions = Some(ExtensionsBuilder::new().add("x-permission", permission.to_string()).build());
    if permission != Permission::Open {
        operation.security = Some(["basic", "bearer"].map(|name| SecurityRequirement::new(name, [""; 0])).into());
    }
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    for name in names {
        let is_number = matches!(name, "node" | "broker_group" | "partition" | "offset");
        let schema = ObjectBuilder::new().schema_type(if is_number { Type::Integer } else { Type::String });
        let parameter = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Path).required(Required::True);
        operation.parameters.get_or_insert_default().push(parameter.schema(Some(schema)).build().into());
    }
    let error = Content::new(Some(Ref::from_schema_name("Error")));
    let failure = ResponseBuilder::new().description("A failure.").content("application/json", error);
    operation.responses.responses.insert("default".to_owned(), failure.build().into());
}
