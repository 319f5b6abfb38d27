//! Runs a real Consul agent on a loopback address of its own.

use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RData, RecordType},
};
use serde_json::{Value, json};
use std::{
    fs,
    net::UdpSocket,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// The management token, if ACLs are on.
pub const ROOT_TOKEN: &str = "management-token";

/// Returns an address that no other test uses, so that Consul can have its default ports.
pub fn new_address() -> String {
    tepui_test_support::ports::free_loopback_ip()
        .unwrap()
        .to_string()
}

/// Waits until `read` returns `expected`.
pub async fn until(expected: Value, read: impl AsyncFn() -> Value) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let found = read().await;
        if found == expected {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "expected {expected}, found {found}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// An agent without persistent data, killed when dropped.
pub struct Consul {
    pub address: String,
    client: reqwest::Client,
    process: Child,
    directory: tempfile::TempDir,
}

impl Consul {
    /// Starts a server, or a client if `config` says so, and waits until it is in the catalog.
    pub async fn start(name: &str, address: &str, mut config: Value) -> Consul {
        let directory = tempfile::tempdir().unwrap();
        config["disable_update_check"] = json!(true);
        if config["server"] == false {
            config["data_dir"] = json!(directory.path().join("data"));
        }
        config["connect"] = json!({"enabled": false});
        config["ports"]["grpc"] = json!(-1);
        let (file, log) = (
            directory.path().join("consul.json"),
            directory.path().join("log"),
        );
        fs::write(&file, config.to_string()).unwrap();
        let log = fs::File::create(log).unwrap();
        let program = std::env::var_os("CONSUL").filter(|it| !it.is_empty());
        let process = Command::new(program.unwrap_or("consul".into()))
            .args(["agent", "-dev", "-log-level=warn", "-node", name])
            .args(["-bind", address, "-client", address, "-config-file"])
            .arg(file)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .expect("cannot run Consul; install it, or set CONSUL to the path of its binary");
        tepui_tls::install_crypto();
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]);
        let consul = Consul {
            address: address.to_owned(),
            client: client.build().unwrap(),
            process,
            directory,
        };
        let path = format!("health/node/{name}");
        until(json!("passing"), async || {
            consul.get(&path).await[0]["Status"].clone()
        })
        .await;
        consul
    }

    fn request(&self, method: reqwest::Method, path: &str) -> reqwest::RequestBuilder {
        let url = format!("http://{}:8500/v1/{path}", self.address);
        self.client
            .request(method, url)
            .header("x-consul-token", ROOT_TOKEN)
    }

    /// Returns null if the request fails.
    pub async fn get(&self, path: &str) -> Value {
        match self.request(reqwest::Method::GET, path).send().await {
            Ok(response) => response.json().await.unwrap_or_default(),
            Err(_) => Value::Null,
        }
    }

    pub async fn put(&self, path: &str, body: Value) -> Value {
        let request = self.request(reqwest::Method::PUT, path).json(&body);
        let response = request.send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_success(), "{path}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns one field of each row of a list, in sorted order.
    pub async fn column(&self, path: &str, field: &str) -> Value {
        let rows = self.get(path).await;
        let rows = rows.as_array().into_iter().flatten();
        let mut values: Vec<_> = rows.map(|it| it[field].clone()).collect();
        values.sort_by_key(Value::to_string);
        values.into()
    }

    /// Returns the sorted ports of a service's SRV records.
    pub fn srv_ports(&self, service: &str) -> Value {
        let name = Name::from_ascii(format!("{service}.service.consul.")).unwrap();
        let mut message = Message::query();
        message.add_query(Query::query(name, RecordType::SRV));
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(30)))
            .unwrap();
        socket
            .send_to(&message.to_vec().unwrap(), (&*self.address, 8600))
            .unwrap();
        let mut buffer = [0; 4096];
        let length = socket.recv(&mut buffer).unwrap();
        let answers = Message::from_vec(&buffer[..length]).unwrap().answers;
        let ports = answers.iter().filter_map(|it| match &it.data {
            RData::SRV(srv) => Some(srv.port),
            _ => None,
        });
        let mut ports: Vec<_> = ports.collect();
        ports.sort_unstable();
        json!(ports)
    }
}

impl Drop for Consul {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.directory.path().join("log"));
            eprintln!("Consul at {}:\n{}", self.address, log.unwrap_or_default());
        }
    }
}
