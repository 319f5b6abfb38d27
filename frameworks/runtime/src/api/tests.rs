//! Tests for authentication and leader forwarding. They need no masters.

use super::*;
use crate::handle::SharedState;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tepui_framework_machine::{
    Instant, InvalidRecord, Now, Scheduler, SchedulerInput, SchedulerOutput, StorageQuota,
    StoredRecord, wire,
};
use tepui_service::{
    auth::Credentials,
    flags::{CommonFlags, RawValues},
    http::listener::{Listener, ShutdownSignal},
    reload::Reloader,
    security::tls,
};
use tepui_tls::ClientAuth;

/// A scheduler that receives no commands, since these tests cover only request routing.
#[derive(Debug)]
struct NoopScheduler(StorageQuota);

impl Scheduler for NoopScheduler {
    type Settings = ();
    type Command = ();
    type Reply = ();
    type Event = ();
    type View = ();

    fn recover(
        (): (),
        _: Vec<StoredRecord>,
        _: Now,
        _: u64,
    ) -> Result<NoopScheduler, InvalidRecord> {
        Ok(NoopScheduler(StorageQuota::new(0, &[])))
    }

    fn step(&mut self, _: Now, _: SchedulerInput<()>) -> SchedulerOutput<(), ()> {
        SchedulerOutput::default()
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn framework_info(&self) -> wire::FrameworkInfo {
        wire::FrameworkInfo::default()
    }

    fn view(&self) {}

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.0
    }
}

fn new_api(
    node: &str,
    authority: BasicAuthenticator,
) -> (Arc<SharedState<NoopScheduler>>, SchedulerApi<NoopScheduler>) {
    new_api_with_tls(None, node, authority)
}

fn new_api_with_tls(
    tls: Option<Tls>,
    node: &str,
    authority: BasicAuthenticator,
) -> (Arc<SharedState<NoopScheduler>>, SchedulerApi<NoopScheduler>) {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let shared = Arc::new(SharedState::new(&format!("{scheme}://{node}")));
    let settings = ApiSettings {
        via_header: HeaderName::from_static("x-via"),
        node: node.to_owned(),
        authority: Reloadable::fixed(authority),
        realm: "Silent".to_owned(),
        tls,
    };
    let api = SchedulerApi::new(SchedulerHandle::new(shared.clone()), settings);
    (shared, api.unwrap())
}

async fn echo_principal(api: &SchedulerApi<NoopScheduler>, request: Request) -> Response {
    let local_handler = async |client: ClientIdentity, _| {
        let name = client
            .principal
            .map_or("nobody".to_owned(), |it| it.to_string());
        respond::text(StatusCode::OK, format!("here for {name}"))
    };
    match api.authenticate(request) {
        Ok(authenticated) => api.dispatch(authenticated, local_handler).await,
        Err(rejection) => *rejection,
    }
}

/// Sends a request and returns the response's status and body. If it is served locally, the body
/// names the principal.
async fn send(
    api: &SchedulerApi<NoopScheduler>,
    request: http::request::Builder,
    body: &str,
) -> (u16, String) {
    let request = request.body(Body::from(body.to_owned())).unwrap();
    let response = echo_principal(api, request).await;
    let status = response.status().as_u16();
    let text = axum::body::to_bytes(response.into_body(), 1 << 20)
        .await
        .unwrap();
    (status, String::from_utf8(text.into()).unwrap())
}

/// Starts a fake leader that echoes each request.
async fn start_echo_leader() -> (String, ShutdownSignal) {
    let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into())
        .await
        .unwrap();
    let (url, stop) = (
        format!("http://{}", listener.address()),
        ShutdownSignal::new(),
    );
    let router = axum::Router::new().fallback(async |request: Request| {
        let (parts, body) = request.into_parts();
        let header = |name: &str| {
            parts
                .headers
                .get(name)
                .map(|it| it.to_str().unwrap().to_owned())
        };
        let (via, origin) = (header("x-via"), header("origin"));
        let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
        let body = String::from_utf8(body.into()).unwrap();
        let text = format!("{} {} {via:?} {origin:?} {body}", parts.method, parts.uri);
        respond::text(StatusCode::CREATED, text)
    });
    tokio::spawn(listener.serve(router, stop.clone()));
    (url, stop)
}

#[tokio::test]
async fn follower_forwards_requests_to_the_leader() {
    let (url, stop) = start_echo_leader().await;
    let (shared, api) = new_api("me:1", BasicAuthenticator::disabled());
    let leader_record = LeaderRecord::new(&url);
    shared
        .leader_status
        .send_modify(|it| it.other_leader = Some((7, leader_record)));
    let put = || http::Request::put("/v2/apps?force=true").header("origin", "http://me:1");
    let (status, text) = send(&api, put(), "{}").await;
    assert_eq!(status, 201);
    assert_eq!(text, "PUT /v2/apps?force=true Some(\"me:1\") None {}");

    let (status, text) = send(&api, put().header("x-via", "you:1, me:1"), "{}").await;
    assert_eq!(
        (status, text.contains("forwarding loop")),
        (502, true),
        "{text}"
    );

    // The leader exits, and this process is elected.
    stop.stop();
    let elected = async {
        tokio::task::yield_now().await;
        shared
            .leader_status
            .send_modify(|it| it.own_token = Some(8));
        drop(shared.begin_term(8));
    };
    let (response, ()) = tokio::join!(send(&api, put(), "{}"), elected);
    assert_eq!(response, (200, "here for nobody".to_owned()));
}

#[tokio::test]
async fn reads_use_the_last_view_when_there_is_no_leader() {
    let (shared, mut api) = new_api("me:1", BasicAuthenticator::disabled());
    api.leader_wait_timeout = Duration::from_millis(10);
    let get = || http::Request::get("/");
    assert_eq!(send(&api, get(), "").await.0, 502);
    shared.view.send_replace(Some(()));
    assert_eq!(send(&api, get(), "").await.0, 200);
    assert_eq!(send(&api, http::Request::post("/"), "").await.0, 502);
}

#[tokio::test]
async fn serving_process_requires_authentication() {
    let authority = single_account_authority();
    assert!(listen_address(None, &authority).is_unspecified());
    assert!(listen_address(None, &BasicAuthenticator::disabled()).is_loopback());
    let (shared, api) = new_api("me:1", authority);
    drop(shared.begin_term(1));
    for (password, expected) in [
        (None, (401, "missing 'Authorization")),
        (Some("Basic b3BzOndyb25n"), (401, "unknown principal")),
        (Some("Basic b3BzOnNlY3JldA=="), (200, "here for ops")),
    ] {
        let request = http::Request::get("/");
        let request = match password {
            Some(it) => request.header("authorization", it),
            None => request,
        };
        let (status, text) = send(&api, request, "").await;
        assert_eq!(status, expected.0);
        assert!(text.starts_with(expected.1), "{text}");
    }
}

/// Returns an authority with the single account `ops`, whose password is `secret`.
fn single_account_authority() -> BasicAuthenticator {
    let credentials = Credentials::parse("ops secret").unwrap();
    BasicAuthenticator::new(credentials).require(Realm::ReadWrite, true)
}

#[tokio::test]
async fn follower_does_not_read_an_unauthenticated_body() {
    let (shared, api) = new_api("me:1", single_account_authority());
    // This leader is unreachable, so a forwarded request would hang.
    let leader = LeaderRecord::new("http://127.0.0.1:1");
    shared
        .leader_status
        .send_modify(|it| it.other_leader = Some((7, leader)));
    let was_read = Arc::new(AtomicBool::new(false));
    let read_flag = was_read.clone();
    let body = futures_util::stream::once(async move {
        read_flag.store(true, Ordering::Relaxed);
        Ok::<_, std::convert::Infallible>("{}")
    });
    let request = http::Request::put("/v2/apps").body(Body::from_stream(body));
    let response = echo_principal(&api, request.unwrap()).await;
    assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
    assert!(!was_read.load(Ordering::Relaxed));
}

/// Writes a certificate for `name` on localhost, signed by `issuer`, and returns the TLS flags that
/// use it.
fn issue_certificate(
    directory: &Path,
    name: &str,
    issuer: &Issuer<'_, KeyPair>,
    client_certs: ClientAuth,
) -> CommonFlags {
    let key = KeyPair::generate().unwrap();
    let mut certificate = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    certificate
        .distinguished_name
        .push(DnType::CommonName, name);
    let certificate = certificate.signed_by(&key, issuer).unwrap();
    let file = |kind: &str| directory.join(format!("{name}-{kind}"));
    std::fs::write(file("cert"), certificate.pem()).unwrap();
    std::fs::write(file("key"), key.serialize_pem()).unwrap();
    CommonFlags {
        tls_ca_file: Some(directory.join("ca")),
        tls_cert_file: Some(file("cert")),
        tls_key_file: Some(file("key")),
        tls_client_certs: client_certs,
        ..(CommonFlags::DECLARED.build)(&mut RawValues::default())
    }
}

#[tokio::test]
async fn follower_certificate_does_not_authenticate_forwarded_requests() {
    let directory = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut ca_params = CertificateParams::new(Vec::new()).unwrap();
    ca_params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(
        directory.path().join("ca"),
        ca_params.self_signed(&key).unwrap().pem(),
    )
    .unwrap();
    let authority = Issuer::new(ca_params, key);
    for client_certs in [ClientAuth::Optional, ClientAuth::Required] {
        let flags = |name| issue_certificate(directory.path(), name, &authority, client_certs);
        let port = tls::listener_config(&flags("leader"), &Reloader::default()).unwrap();
        let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into())
            .await
            .unwrap();
        let (node, stop) = (listener.address().to_string(), ShutdownSignal::new());
        let (leader, leader_api) = new_api_with_tls(
            tls::client_config(&flags("leader")).unwrap(),
            &node,
            single_account_authority(),
        );
        drop(leader.begin_term(1));
        let leader_api = Arc::new(leader_api);
        let router = axum::Router::new().fallback(move |request: Request| {
            let leader_api = leader_api.clone();
            async move { echo_principal(&leader_api, request).await }
        });
        tokio::spawn(listener.with_tls(port).serve(router, stop.clone()));

        let client = tls::client_config(&flags("follower")).unwrap();
        // A follower that is misconfigured without authentication grants no access at the leader.
        for (open, authority) in [
            (false, single_account_authority()),
            (true, BasicAuthenticator::disabled()),
        ] {
            let (shared, api) = new_api_with_tls(client.clone(), "me:1", authority);
            let leader_record =
                LeaderRecord::decode(leader.own_record.encode().as_bytes()).unwrap();
            shared
                .leader_status
                .send_modify(|it| it.other_leader = Some((7, leader_record)));
            let get = || http::Request::get("/");
            assert_eq!(
                send(&api, get(), "").await.0,
                401,
                "{client_certs:?} {open}"
            );
            let password = get().header("authorization", "Basic b3BzOnNlY3JldA==");
            let expected = (200, "here for ops".to_owned());
            assert_eq!(send(&api, password, "").await, expected);
            if !open {
                let certificate = get().header(VERIFIED_PRINCIPAL, "ann");
                let expected = (200, "here for ann".to_owned());
                assert_eq!(send(&api, certificate, "").await, expected);
            }
        }
        stop.stop();
    }
}
