//! A registry on loopback whose content and faults a test decides. It has one set of tags for all
//! repositories, and closes each connection after one response.

use super::sh;
use base64::{Engine, engine::general_purpose::STANDARD};
use oci_spec::image::Arch;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
    time::Instant,
};

#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// With the query.
    pub path: String,
    pub body: String,
    pub at: Instant,
    headers: HashMap<String, String>,
}

impl Request {
    /// `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }
}

pub struct Reply {
    status: u16,
    headers: String,
    body: Vec<u8>,
    /// The connection closes after this many bytes of the body.
    cut_at: usize,
}

impl Reply {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Reply {
        Reply {
            status,
            headers: String::new(),
            body: body.into(),
            cut_at: usize::MAX,
        }
    }

    pub fn redirect(target: &str) -> Reply {
        Reply::new(307, "").with("Location", target)
    }

    pub fn challenge(challenge: &str) -> Reply {
        Reply::new(401, "").with("WWW-Authenticate", challenge)
    }

    pub fn with(mut self, name: &str, value: &str) -> Reply {
        self.headers += &format!("{name}: {value}\r\n");
        self
    }

    pub fn cut_at(self, cut_at: usize) -> Reply {
        Reply { cut_at, ..self }
    }

    pub fn without_headers(self) -> Reply {
        Reply::new(self.status, self.body)
    }
}

/// Manifests and blobs, by digest and by tag.
#[derive(Default)]
pub struct Content(HashMap<String, Vec<u8>>);

impl Content {
    /// Responds as a registry does.
    pub fn serve(&self, request: &Request) -> Reply {
        let range = request.header("range");
        let start = range.and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-'));
        let mut reply = self.serve_whole(request);
        if let Some(start) = start {
            let size = reply.body.len();
            reply.status = 206;
            reply.body.drain(..start.parse::<usize>().unwrap());
            reply = reply.with(
                "Content-Range",
                &format!("bytes {start}-{}/{size}", size - 1),
            );
        }
        reply
    }

    /// Responds as a registry that knows no ranges does.
    pub fn serve_whole(&self, request: &Request) -> Reply {
        match self.0.get(request.path.rsplit('/').next().unwrap()) {
            Some(found) => {
                Reply::new(200, &found[..]).with("Docker-Content-Digest", &digest(found))
            }
            None => Reply::new(404, ""),
        }
    }
}

type Script = Box<dyn FnMut(&Request, &Content) -> Reply + Send>;

struct State {
    content: Content,
    script: Script,
    requests: Vec<Request>,
}

pub struct ScriptedRegistry {
    /// `ADDRESS:PORT`.
    pub host: String,
    state: Arc<Mutex<State>>,
}

impl ScriptedRegistry {
    pub fn start() -> ScriptedRegistry {
        ScriptedRegistry::listen(None)
    }

    /// Serves HTTPS with a certificate like those of `openssl req -x509`, which it also returns.
    pub fn start_self_signed() -> (ScriptedRegistry, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        tepui_tls::install_crypto();
        let key = key.serialize_der().try_into().unwrap();
        let tls = rustls::ServerConfig::builder_with_provider(tepui_tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key);
        let registry = ScriptedRegistry::listen(Some(Arc::new(tls.unwrap())));
        (registry, certificate.pem())
    }

    fn listen(tls: Option<Arc<rustls::ServerConfig>>) -> ScriptedRegistry {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let host = listener.local_addr().unwrap().to_string();
        let state = Arc::new(Mutex::new(State {
            content: Content::default(),
            script: Box::new(|request, content| content.serve(request)),
            requests: Vec::new(),
        }));
        let shared = state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let (tls, state) = (tls.clone(), shared.clone());
                // Clients also hang up, and try the other of HTTP and HTTPS.
                std::thread::spawn(move || match tls {
                    None => exchange(socket, &state),
                    Some(tls) => {
                        let connection = rustls::ServerConnection::new(tls).unwrap();
                        exchange(rustls::StreamOwned::new(connection, socket), &state)
                    }
                });
            }
        });
        ScriptedRegistry { host, state }
    }

    /// Makes `script` respond to all further requests.
    pub fn script(&self, script: impl FnMut(&Request, &Content) -> Reply + Send + 'static) {
        self.state.lock().script = Box::new(script);
    }

    /// Returns the requests since the last call whose path contains `part`.
    pub fn take_requests(&self, part: &str) -> Vec<Request> {
        let mut requests = std::mem::take(&mut self.state.lock().requests);
        requests.retain(|request| request.path.contains(part));
        requests
    }

    /// Stores a document or a blob, and returns its descriptor.
    fn put(&self, kind: &str, data: Vec<u8>) -> Value {
        let media_type = format!("application/vnd.oci.image.{kind}");
        let descriptor =
            json!({"mediaType": media_type, "size": data.len(), "digest": digest(&data)});
        self.state.lock().content.0.insert(digest(&data), data);
        descriptor
    }

    /// Stores an image with BusyBox below `layers`.
    pub fn put_image(&self, architecture: &str, layers: &[Vec<u8>]) -> Value {
        let layers = [&[base_layer()], layers].concat();
        let diff_ids: Vec<String> = layers.iter().map(|layer| digest(layer)).collect();
        let rootfs = json!({"type": "layers", "diff_ids": diff_ids});
        let config = json!({"os": "linux", "architecture": architecture, "rootfs": rootfs});
        let config = self.put("config.v1+json", config.to_string().into());
        let layers = layers
            .into_iter()
            .map(|layer| self.put("layer.v1.tar", layer));
        let layers: Value = layers.collect();
        let manifest = json!({"schemaVersion": 2, "config": config, "layers": layers});
        self.put("manifest.v1+json", manifest.to_string().into())
    }

    pub fn put_index(&self, entries: &[Value]) -> Value {
        let index = json!({"schemaVersion": 2, "manifests": entries});
        self.put("index.v1+json", index.to_string().into())
    }

    /// Tags a manifest or an index, and returns the image's name.
    pub fn tag(&self, tag: &str, descriptor: &Value) -> String {
        let content = &mut self.state.lock().content.0;
        let document = content[descriptor["digest"].as_str().unwrap()].clone();
        content.insert(tag.to_owned(), document);
        format!("{}/app:{tag}", self.host)
    }

    /// Publishes an image for this platform, and returns its name.
    pub fn publish(&self, tag: &str, layers: &[Vec<u8>]) -> String {
        self.tag(tag, &self.put_image(&Arch::default().to_string(), layers))
    }
}

fn exchange(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let first_byte = reader.fill_buf()?.first().copied();
    if !first_byte.is_some_and(|byte| byte.is_ascii_uppercase()) {
        return (reader.get_mut()).write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    }
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let words: Vec<&str> = lines[0].split(' ').collect();
    let headers = lines.iter().filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned()));
    let mut request = Request {
        method: words[0].to_owned(),
        path: words[1].to_owned(),
        body: String::new(),
        at: Instant::now(),
        headers: headers.collect(),
    };
    let length = request.header("content-length").unwrap_or("0");
    let mut body = reader.by_ref().take(length.parse().unwrap());
    body.read_to_string(&mut request.body)?;
    let reply = {
        let state = &mut *state.lock();
        state.requests.push(request.clone());
        (state.script)(&request, &state.content)
    };
    let (status, headers, length) = (reply.status, reply.headers, reply.body.len());
    let head = format!(
        "HTTP/1.1 {status} X\r\n{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n"
    );
    let stream = reader.get_mut();
    stream.write_all(head.as_bytes())?;
    if request.method != "HEAD" {
        stream.write_all(&reply.body[..length.min(reply.cut_at)])?;
    }
    stream.flush()
}

pub fn digest(data: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, data);
    format!("sha256:{}", hex::encode(digest))
}

/// Returns a `config.json` with a password for each host.
pub fn docker_config(logins: &[(&str, &str)]) -> String {
    let mut auths = json!({});
    for (host, login) in logins {
        auths[*host] = json!({"auth": STANDARD.encode(login)});
    }
    json!({ "auths": auths }).to_string()
}

/// Runs `script` in an empty directory, and returns what `tar ARGUMENTS` then makes of it.
pub fn layer(script: &str, arguments: &str) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let tar = format!("tar --mtime @1000 -cf ../layer.tar {arguments}");
    sh(dir.path(), &format!("mkdir t; cd t; {script}; {tar}"));
    fs::read(dir.path().join("layer.tar")).unwrap()
}

fn base_layer() -> Vec<u8> {
    let script = "mkdir bin; cp $(command -v busybox) bin; ln -s busybox bin/sh";
    layer(script, "--sort name bin")
}
