//! Who may call each method of the inter-node port. It is checked before the request's body is read.

use std::future::{Ready, ready};
use std::task::{Context, Poll};

use duolog_security::audit;
use duolog_types::{AclOperation, Action, Principal, Session};
use futures_util::future::Either;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

/// The callers of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Permission {
    /// Holders of a node certificate.
    Nodes,
    /// Also users, if they have the permission that the admin request names.
    PerAdminRequest,
}

fn permission(method: &str) -> Option<Permission> {
    match method {
        "Vote" | "PreVote" | "TransferLeader" | "InstallSnapshot" | "FetchState" | "ReplicaStatus" | "ReadEntry"
        | "ReadBatches" | "CallNode" | "Propose" | "Probe" | "Adopt" | "AnnounceStop" => Some(Permission::Nodes),
        "Admin" => Some(Permission::PerAdminRequest),
        _ => None,
    }
}

fn check(session: Option<&Session>, path: &str) -> Result<(), Status> {
    let session = session.ok_or_else(|| Status::unauthenticated("the connection has no certificate"))?;
    let method = path.rsplit('/').next().unwrap_or_default();
    match permission(method) {
        None => Err(Status::unimplemented("no such method")),
        Some(Permission::Nodes) => require_node(session, method),
        Some(Permission::PerAdminRequest) => Ok(()),
    }
}

/// Rejects the holder of a user certificate, and writes the audit log.
pub(crate) fn require_node(session: &Session, method: &str) -> Result<(), Status> {
    if session.principal == Principal::Node {
        return Ok(());
    }
    audit::decision(session, Action::on_cluster(AclOperation::ClusterAction), method, false);
    Err(Status::permission_denied(format!("{method} requires a node certificate")))
}

/// A service that rejects callers without the method's permission.
#[derive(Clone)]
pub(crate) struct Guarded<S> {
    pub(crate) service: S,
    /// Serves users. It takes only small requests, because their ACLs are checked after the body is read.
    pub(crate) for_users: S,
    /// Without TLS, callers have no identity and nothing is checked.
    pub(crate) has_tls: bool,
}

impl<S: NamedService> NamedService for Guarded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<http::Request<Body>, Response = http::Response<Body>>> Service<http::Request<Body>> for Guarded<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        std::task::ready!(self.for_users.poll_ready(context))?;
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if self.has_tls
            && let Err(status) = check(session(request.extensions()), request.uri().path())
        {
            return Either::Right(ready(Ok(status.into_http())));
        }
        let is_user = session(request.extensions()).is_some_and(|session| session.principal != Principal::Node);
        Either::Left(if is_user { &mut self.for_users } else { &mut self.service }.call(request))
    }
}

/// The caller of a request. `None` without TLS.
pub(crate) fn session(extensions: &http::Extensions) -> Option<&Session> {
    extensions.get::<Option<Session>>()?.as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_names_its_permission() {
        let lines = include_str!("../../proto/cluster.proto").lines();
        let methods: Vec<_> = lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()).collect();
        assert!(methods.contains(&"Vote"), "{methods:?}");
        for method in methods {
            assert!(permission(method).is_some(), "{method} names no permission");
        }
    }

    #[tokio::test]
    async fn users_get_their_own_service() {
        let service = |status| {
            tower::service_fn(move |_: http::Request<Body>| {
                ready(http::Response::builder().status(status).body(Body::empty()))
            })
        };
        let mut guarded = Guarded { service: service(200_u16), for_users: service(413), has_tls: true };
        for (principal, expected) in [(Principal::Node, 200), (Principal::User("ann".into()), 413)] {
            let session = Session::new(principal, [127, 0, 0, 1].into(), "grpc".into());
            let request = http::Request::post("/Cluster/Admin").extension(Some(session)).body(Body::empty()).unwrap();
            assert_eq!(guarded.call(request).await.unwrap().status().as_u16(), expected);
        }
    }
}
