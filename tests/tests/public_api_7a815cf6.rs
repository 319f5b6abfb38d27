//! Uses the items and names that the public Rust crates gained in release 7a815cf6.
//!
//! Never edit this file: a compile error here is a compile error in a user's program, so fix the
//! crate. The test is that it compiles; nothing in it runs.
//!
//! Structs and enums are written out in full, so that a new field or variant fails.

#![allow(dead_code, deprecated, unused_imports, clippy::all)]

use std::{
    borrow::Cow,
    fmt::Debug,
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_proto::mesos::v1;

fn assert_error<T: std::error::Error + Send + Sync + 'static>() {}
/// Users pass these futures to `tokio::spawn`.
fn sendable<F: Future + Send>(future: F) -> F {
    future
}

mod scheduler_api {
    use super::*;
    use tepui_scheduler_api::{
        CallPermit, Driver, Error, Result,
        state::{self, Elected, Expect, State, Variable},
    };

    async fn permits(driver: Driver, call: v1::scheduler::Call) -> Result<()> {
        let permit: CallPermit<'_> = sendable(driver.reserve()).await?;
        let () = permit.call(call.clone());
        let response = driver.reserve().await?.call_with_response(call);
        drop(driver);
        sendable(response).await
    }

    async fn state_service(options: state::Options, ttl: Duration) -> Result<Option<Elected>> {
        let _: Error = Error::unknown_response();
        let _: fn(&Option<Variable>) -> Expect = Expect::from_read;
        let state = State::with(options.timeout(ttl))?;
        sendable(state::take_over(&state, "leader", "value", ttl, 1_u64)).await
    }
}

mod operator_api {
    use super::*;
    use tepui_operator_api::{Api, Error, Response, Result, Upgraded, error_for_status, is_stale};

    async fn requests(api: Api, response: Response) -> Result<Response> {
        let api: Api = api.read_timeout(Duration::ZERO)?.service("marathon");
        let _: Upgraded = sendable(api.websocket("/path", "key")).await?;
        let _: Upgraded = sendable(api.upgrade("/path", &[("a", "b")], "protocol")).await?;
        let () = sendable(api.put_bytes("/path", b"body")).await?;
        let _: fn(&Error) -> bool = Error::is_unauthorized;
        let _: bool = is_stale(&response);
        sendable(error_for_status(response)).await
    }
}

mod proto {
    use super::*;
    use tepui_proto::{fuzzing, json::Size, non_utf8, wire};

    fn functions() {
        let _: fn(&str, &[u8]) = fuzzing::json_decoders_agree;
        let _: fn(&str, &[u8]) -> Option<Vec<u8>> = non_utf8::replace_invalid_utf8;
        let _: Size = Size::for_non_json();
        let _: Result<(), _> = wire::check_decoded_size::<v1::TaskInfo>(&[]);
    }
}

mod model {
    use super::*;
    use tepui_model::{
        Resources, Role, agent, bounded_regex, call,
        digest::DigestHeader,
        framework, label, offer,
        operation::OfferOperation,
        probe_address::{self, ProbeAddress},
        resources::{self, Reservation},
        secrets, truncate,
    };

    fn errors_and_constants() {
        assert_error::<agent::InvalidAgentInfo>();
        assert_error::<agent::ReconfigurationError>();
        assert_error::<call::InvalidCall>();
        assert_error::<framework::InvalidFrameworkInfo>();
        let _: [&str; 3] = [
            label::STDIN,
            offer::DEACTIVATED_FRAGMENT,
            probe_address::LABEL_PREFIX,
        ];
        let _: usize = resources::MAX_RANGES_AND_ITEMS;
    }

    fn functions() {
        let _: fn(&str) -> Result<(), String> = bounded_regex::check_complexity;
        let _: fn(&OfferOperation) -> Option<String> = OfferOperation::parse_error;
        let _: fn(&str) -> String = probe_address::label_key;
        let _: fn(&Resources) -> usize = Resources::range_and_item_count;
        let _: fn(Role) -> Reservation = Reservation::new_static;
        let _: fn(&mut v1::TaskInfo) = secrets::redact_task;
        let _: fn(&mut v1::ExecutorInfo) = secrets::redact_executor;
        let _: fn(&mut v1::ContainerInfo) = secrets::redact_container;
        let _: Cow<'_, [u8]> = secrets::redact_encoded_container(&[]);
        let _: Cow<'_, [u8]> = secrets::redact_encoded_health_check(&[]);
        let _: Cow<'_, str> = truncate::truncate_str("text", 1_usize);
        let _: String = truncate::truncate_display(1.5, 1_usize);
    }

    fn probe_port(address: ProbeAddress) -> Option<u16> {
        match address.to_string().parse::<ProbeAddress>().ok()? {
            ProbeAddress::Agent(port) | ProbeAddress::Task(port) => Some(port),
        }
    }

    fn digest_header<'a>(
        capabilities: &'a [String],
        total: &'a [v1::Resource],
    ) -> DigestHeader<'a> {
        DigestHeader {
            cluster_id: "",
            incarnation: 0_u64,
            info_payload: b"",
            address: "",
            version: "",
            capabilities,
            boot_id: "",
            total,
        }
    }
}

mod tls {
    use super::*;
    use std::sync::Arc;
    use tepui_tls::{
        Client, ClientAuth, ClientConfig, Error, Result, Server, ServerConfig, grpc, stream,
    };

    async fn client() -> Result<ClientConfig> {
        let client: Client = Client::new("ca.pem").with_client_cert("cert.pem", "key.pem");
        let _: &Path = client.authorities();
        let connecting = stream::connect(("host", 1_u16), Some(&client), &["h2"]);
        let _: std::io::Result<Box<dyn stream::Io>> = sendable(connecting).await;
        let _ = |endpoint| sendable(grpc::connect(endpoint, Some(&client)));
        client.settings(&["h2"])
    }

    fn server(asked: ClientAuth) -> Result<ServerConfig> {
        let (ClientAuth::No | ClientAuth::Optional | ClientAuth::Required) = asked;
        let server = Server {
            certificate: PathBuf::new(),
            key: PathBuf::new(),
            asked,
            authorities: Some(PathBuf::new()),
        };
        let _: Vec<PathBuf> = server.files();
        server.settings()
    }

    fn files(path: &Path) -> Result<(Arc<ServerConfig>, Arc<ClientConfig>)> {
        tepui_tls::install_crypto();
        assert_error::<Error>();
        let _: bool = tepui_tls::is_clear_text(&Error::ClearText);
        let certificates = tepui_tls::certificates(path)?;
        let _: Option<String> = tepui_tls::common_name(&certificates[0]);
        tepui_tls::mutual(
            certificates,
            tepui_tls::key(path)?,
            tepui_tls::authorities(path)?,
        )
    }
}
