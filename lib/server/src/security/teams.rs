//! Applies the directory of teams in a process, and ends the responses of clients that lose access.

use crate::{observability::system, reload::Reloadable};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use hyper::body::{Body as _, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tepui_auth::{
    BasicAuthenticator, Principal, Realm,
    acls::Authorizer,
    teams::{Component, Directory, Grants, Level, Need, PERSON_PREFIX},
};

/// The masters' route from which schedulers get their copy of the directory.
pub const COPY_PATH: &str = "/tepui/v1/teams/copy";
/// The clock may be set while a response waits for its token's expiry.
const MAX_EXPIRY_WAIT: Duration = Duration::from_secs(60);

/// Makes a process use `directory` from now on.
pub fn install(
    directory: Directory,
    accounts: &Reloadable<BasicAuthenticator>,
    rules: &Reloadable<Authorizer>,
) {
    let directory = Arc::new(directory);
    // In this order, no token is accepted before its scope applies.
    rules.update(|it| it.with_directory(directory.clone()));
    accounts.update(|it| it.with_directory(directory));
}

/// Tells when a client has lost access that it had when its request was admitted.
#[derive(Debug, Clone)]
pub struct Revocation {
    accounts: Reloadable<BasicAuthenticator>,
    admitted_by: Arc<Directory>,
    principal: Option<Principal>,
    realm: Realm,
}

impl Revocation {
    /// Starts to watch a request in `realm`.
    pub fn new(
        accounts: &Reloadable<BasicAuthenticator>,
        principal: Option<Principal>,
        realm: Realm,
    ) -> Revocation {
        Revocation {
            admitted_by: accounts.current().directory().clone(),
            accounts: accounts.clone(),
            principal,
            realm,
        }
    }

    fn is_revoked_by(&self, directory: &Directory) -> bool {
        let (before, name) = (&self.admitted_by, self.principal.as_ref());
        let name = name.map(Principal::as_str);
        let is_replaced = name.is_some_and(|it| {
            let proof = proof_of(before, it);
            proof.is_some() && proof != proof_of(directory, it)
        });
        let grants = directory.grants(name);
        let keeps_access = match self.realm {
            _ if !directory.enforced => true,
            // A framework's tasks may end with its stream, and each of its calls is authorized.
            Realm::Frameworks => {
                let may_launch =
                    |it: &Grants| it.permit(Need::Anywhere(Level::Deployer), &Component::CLIENTS);
                // A caller that never could launch keeps its stream, to read the master's refusal.
                may_launch(&grants) || (before.enforced && !may_launch(&before.grants(name)))
            }
            Realm::Agents => grants.permit(Need::Cluster(Level::Operator), &[Component::Agent]),
            _ if before.enforced => grants.cover(&before.grants(name)),
            // The response is not filtered.
            _ => grants.permit(Need::Cluster(Level::Viewer), &Component::CLIENTS),
        };
        is_replaced || !keeps_access
    }

    /// Completes when access is lost.
    pub async fn revoked(mut self) {
        loop {
            let directory = self.accounts.current().directory().clone();
            let name = self.principal.as_ref().filter(|_| directory.enforced);
            let token = name.and_then(|it| directory.tokens.get(it.as_str()));
            let left = token.map(|it| it.expires as f64 - system::now());
            if self.is_revoked_by(&directory) || left.is_some_and(|it| it <= 0.0) {
                return;
            }
            drop(directory);
            match left.map(|it| Duration::from_secs_f64(it.min(MAX_EXPIRY_WAIT.as_secs_f64()))) {
                Some(wait) => drop(tokio::time::timeout(wait, self.accounts.changed()).await),
                None => drop(self.accounts.changed().await),
            }
        }
    }

    /// Returns the response with a body that fails when access is lost, if it is a stream.
    pub fn guard(self, response: Response) -> Response {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let revoked = Some(self.revoked().boxed());
        response.map(|body| Body::new(GuardedBody { body, revoked }))
    }
}

/// Returns what a principal's secret is checked against, if the directory has that.
fn proof_of<'a>(directory: &'a Directory, principal: &str) -> Option<&'a str> {
    if principal.starts_with(PERSON_PREFIX) {
        directory.sso().map(|it| &*it.session_key)
    } else {
        (directory.secret_hash(principal)).filter(|_| directory.enforced)
    }
}

struct GuardedBody {
    body: Body,
    /// `None` once it has completed.
    revoked: Option<BoxFuture<'static, ()>>,
}

impl hyper::body::Body for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.revoked.take_if(|it| it.poll_unpin(context).is_ready());
        match self.revoked {
            Some(_) => Pin::new(&mut self.body).poll_frame(context),
            None => Poll::Ready(Some(Err(axum::Error::new("access was revoked")))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
