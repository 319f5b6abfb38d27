//! Who answers a request, without masters.

use super::*;
use crate::handle::Shared;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tepui_driver_machine::{BadRow, Input, Instant, Moment, Output, Room, Row, Scheduler, wire};
use tepui_server::{
    auth::Credentials,
    flags::{Common, Texts},
    listener::{Listener, Stop},
    reload::Reload,
    tls,
};
use tepui_tls::Asked;

/// Never asked: these tests are about the way to it.
#[derive(Debug)]
struct Silent(Room);

impl Scheduler for Silent {
    type Settings = ();
    type Ask = ();
    type Reply = ();
    type Note = ();
    type View = ();

    fn birth((): (), _: Vec<Row>, _: Moment, _: u64) -> Result<Silent, BadRow> {
        Ok(Silent(Room::new(0, &[])))
    }

    fn step(&mut self, _: Moment, _: Input<()>) -> Output<(), ()> {
        Output::default()
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn framework(&self) -> wire::FrameworkInfo {
        wire::FrameworkInfo::default()
    }

    fn view(&self) {}

    fn room(&mut self) -> &mut Room {
        &mut self.0
    }
}

fn doors(node: &str, authority: Authority) -> (Arc<Shared<Silent>>, Doors<Silent>) {
    doors_over(None, node, authority)
}

fn doors_over(
    tls: Option<Tls>,
    node: &str,
    authority: Authority,
) -> (Arc<Shared<Silent>>, Doors<Silent>) {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let shared = Arc::new(Shared::new(&format!("{scheme}://{node}")));
    let settings = Settings {
        via: HeaderName::from_static("x-via"),
        node: node.to_owned(),
        authority: Live::fixed(authority),
        realm: "Silent".to_owned(),
        tls,
    };
    let doors = Doors::new(Handle::new(shared.clone()), settings);
    (shared, doors.unwrap())
}

async fn say_who(doors: &Doors<Silent>, request: Request) -> Response {
    let here = async |client: Client, _| {
        let name = client
            .principal
            .map_or("nobody".to_owned(), |it| it.to_string());
        respond::text(StatusCode::OK, format!("here for {name}"))
    };
    match doors.admit(request) {
        Ok(admitted) => doors.answer(admitted, here).await,
        Err(refusal) => *refusal,
    }
}

/// Status and text of the answer; this process itself says who asks.
async fn answer(
    doors: &Doors<Silent>,
    request: http::request::Builder,
    body: &str,
) -> (u16, String) {
    let request = request.body(Body::from(body.to_owned())).unwrap();
    let answer = say_who(doors, request).await;
    let status = answer.status().as_u16();
    let text = axum::body::to_bytes(answer.into_body(), 1 << 20)
        .await
        .unwrap();
    (status, String::from_utf8(text.into()).unwrap())
}

/// A leader that says what it was asked.
async fn leader() -> (String, Stop) {
    let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into())
        .await
        .unwrap();
    let (url, stop) = (format!("http://{}", listener.address()), Stop::new());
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
async fn the_leader_answers_wherever_one_asks() {
    let (url, stop) = leader().await;
    let (shared, doors) = doors("me:1", Authority::open());
    let there = Leader::new(&url);
    shared
        .standing
        .send_modify(|it| it.other = Some((7, there)));
    let put = || http::Request::put("/v2/apps?force=true").header("origin", "http://me:1");
    let (status, text) = answer(&doors, put(), "{}").await;
    assert_eq!(status, 201);
    assert_eq!(text, "PUT /v2/apps?force=true Some(\"me:1\") None {}");

    let (status, text) = answer(&doors, put().header("x-via", "you:1, me:1"), "{}").await;
    assert_eq!((status, text.contains("circles")), (502, true), "{text}");

    // It has ended, and this process is elected.
    stop.stop();
    let elected = async {
        tokio::task::yield_now().await;
        shared.standing.send_modify(|it| it.own = Some(8));
        drop(shared.begin(8));
    };
    let (answer, ()) = tokio::join!(answer(&doors, put(), "{}"), elected);
    assert_eq!(answer, (200, "here for nobody".to_owned()));
}

#[tokio::test]
async fn without_a_leader_what_was_seen_last_can_be_read() {
    let (shared, mut doors) = doors("me:1", Authority::open());
    doors.patience = Duration::from_millis(10);
    let get = || http::Request::get("/");
    assert_eq!(answer(&doors, get(), "").await.0, 502);
    shared.view.send_replace(Some(()));
    assert_eq!(answer(&doors, get(), "").await.0, 200);
    assert_eq!(answer(&doors, http::Request::post("/"), "").await.0, 502);
}

#[tokio::test]
async fn accounts_are_asked_for_where_the_answer_is_made() {
    let authority = one_account();
    assert!(address(None, &authority).is_unspecified());
    assert!(address(None, &Authority::open()).is_loopback());
    let (shared, doors) = doors("me:1", authority);
    drop(shared.begin(1));
    for (password, expected) in [
        (None, (401, "expecting")),
        (Some("Basic b3BzOndyb25n"), (401, "the principal")),
        (Some("Basic b3BzOnNlY3JldA=="), (200, "here for ops")),
    ] {
        let request = http::Request::get("/");
        let request = match password {
            Some(it) => request.header("authorization", it),
            None => request,
        };
        let (status, text) = answer(&doors, request, "").await;
        assert_eq!(status, expected.0);
        assert!(text.starts_with(expected.1), "{text}");
    }
}

/// Only `ops` has a password, `secret`.
fn one_account() -> Authority {
    let known = Credentials::parse("ops secret").unwrap();
    Authority::with(known).require(Realm::ReadWrite, true)
}

#[tokio::test]
async fn nothing_is_read_of_a_stranger_wherever_he_asks() {
    let (shared, doors) = doors("me:1", one_account());
    // It would hang there.
    let leader = Leader::new("http://127.0.0.1:1");
    shared
        .standing
        .send_modify(|it| it.other = Some((7, leader)));
    let read = Arc::new(AtomicBool::new(false));
    let told = read.clone();
    let body = futures_util::stream::once(async move {
        told.store(true, Ordering::Relaxed);
        Ok::<_, std::convert::Infallible>("{}")
    });
    let request = http::Request::put("/v2/apps").body(Body::from_stream(body));
    let answer = say_who(&doors, request.unwrap()).await;
    assert_eq!(answer.status(), StatusCode::UNAUTHORIZED);
    assert!(!read.load(Ordering::Relaxed));
}

/// Writes a certificate of this machine for `name`, signed by `authority`, and says how TLS is spoken with it.
fn certified(folder: &Path, name: &str, authority: &Issuer<'_, KeyPair>, asked: Asked) -> Common {
    let key = KeyPair::generate().unwrap();
    let mut own = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    own.distinguished_name.push(DnType::CommonName, name);
    let own = own.signed_by(&key, authority).unwrap();
    let file = |kind: &str| folder.join(format!("{name}-{kind}"));
    std::fs::write(file("cert"), own.pem()).unwrap();
    std::fs::write(file("key"), key.serialize_pem()).unwrap();
    Common {
        tls_ca_file: Some(folder.join("ca")),
        tls_cert_file: Some(file("cert")),
        tls_key_file: Some(file("key")),
        tls_client_certs: asked,
        ..(Common::DECLARED.read)(&mut Texts::default())
    }
}

#[tokio::test]
async fn who_passes_on_a_request_lends_it_no_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut own = CertificateParams::new(Vec::new()).unwrap();
    own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(
        folder.path().join("ca"),
        own.self_signed(&key).unwrap().pem(),
    )
    .unwrap();
    let authority = Issuer::new(own, key);
    for asked in [Asked::Optional, Asked::Required] {
        let flags = |name| certified(folder.path(), name, &authority, asked);
        let port = tls::port(&flags("leader"), &Reload::default()).unwrap();
        let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into())
            .await
            .unwrap();
        let (node, stop) = (listener.address().to_string(), Stop::new());
        let (leader, there) =
            doors_over(tls::client(&flags("leader")).unwrap(), &node, one_account());
        drop(leader.begin(1));
        let there = Arc::new(there);
        let router = axum::Router::new().fallback(move |request: Request| {
            let there = there.clone();
            async move { say_who(&there, request).await }
        });
        tokio::spawn(listener.over(port).serve(router, stop.clone()));

        let client = tls::client(&flags("follower")).unwrap();
        // One that asks nobody, by mistake, opens nothing at the leader.
        for (open, authority) in [(false, one_account()), (true, Authority::open())] {
            let (shared, doors) = doors_over(client.clone(), "me:1", authority);
            let known = Leader::read(leader.own.row().as_bytes()).unwrap();
            shared
                .standing
                .send_modify(|it| it.other = Some((7, known)));
            let get = || http::Request::get("/");
            assert_eq!(answer(&doors, get(), "").await.0, 401, "{asked:?} {open}");
            let password = get().header("authorization", "Basic b3BzOnNlY3JldA==");
            let expected = (200, "here for ops".to_owned());
            assert_eq!(answer(&doors, password, "").await, expected);
            if !open {
                let certificate = get().header(CERTIFIED, "ann");
                let expected = (200, "here for ann".to_owned());
                assert_eq!(answer(&doors, certificate, "").await, expected);
            }
        }
        stop.stop();
    }
}
