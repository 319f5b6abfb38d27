//! An OpenID Connect provider on loopback, with a self-signed certificate. It signs any claims, and
//! redeems a code for the ID token that the code itself is.

use anyhow::{Context, Result, anyhow};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use rcgen::{BasicConstraints, CertificateParams, IsCa};
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
    time::UNIX_EPOCH,
};
use tepui_tls::{ClientAuth, Server};

pub struct MockProvider {
    issuer: String,
    key: EcdsaKeyPair,
    dir: tempfile::TempDir,
}

impl MockProvider {
    pub fn start() -> Result<MockProvider> {
        let dir = tempfile::tempdir()?;
        let key_pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
        // As `openssl req -x509` does.
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let server = Server {
            certificate: dir.path().join("certificate"),
            key: dir.path().join("key"),
            asked: ClientAuth::No,
            authorities: None,
        };
        fs::write(&server.certificate, params.self_signed(&key_pair)?.pem())?;
        fs::write(&server.key, key_pair.serialize_pem())?;
        let mut tls = server.settings()?;
        tls.alpn_protocols.clear();
        let tls = Arc::new(tls);

        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let key = EcdsaKeyPair::from_pkcs8(algorithm, key_pair.serialized_der(), &random)
            .map_err(|error| anyhow!("{error}"))?;
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);
        let (x, y) = (BASE64.encode(x), BASE64.encode(y));
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let issuer = format!("https://{}", listener.local_addr()?);
        // One document is the response to every request.
        let document = json!({
            "issuer": issuer,
            "authorization_endpoint": format!("{issuer}/auth"),
            "token_endpoint": format!("{issuer}/token"),
            "jwks_uri": format!("{issuer}/keys"),
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
            "keys": [{"kty": "EC", "crv": "P-256", "kid": "1", "x": x, "y": y}],
            "token_type": "Bearer",
            "access_token": "opaque",
        });
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let connection = rustls::ServerConnection::new(tls.clone()).expect("valid config");
                // A client that does not trust the certificate ends the connection.
                let _ = respond(rustls::StreamOwned::new(connection, socket), &document);
            }
        });
        Ok(MockProvider { issuer, key, dir })
    }

    /// Returns the command that selects this provider without trusting its certificate.
    pub fn untrusting_command(&self) -> String {
        format!("--yes sso set --issuer {} --client_id tepui", self.issuer)
    }

    pub fn command(&self, options: &str) -> String {
        let (start, dir) = (self.untrusting_command(), self.dir.path().display());
        format!("{start} --issuer_ca_file {dir}/certificate {options}")
    }

    /// Signs a token for the audience `tepui` and a member of the group `ops`, unless `more` differs.
    pub fn token(&self, more: Value) -> Result<String> {
        let now = UNIX_EPOCH.elapsed()?.as_secs();
        let mut claims = json!({
            "iss": self.issuer, "sub": "7", "aud": "tepui", "iat": now, "exp": now + 3600,
            "groups": ["ops"],
        });
        for (name, value) in more.as_object().context("claims")? {
            claims[name] = value.clone();
        }
        let header = BASE64.encode(r#"{"alg": "ES256", "kid": "1"}"#);
        let text = format!("{header}.{}", BASE64.encode(claims.to_string()));
        let signature = self.key.sign(&SystemRandom::new(), text.as_bytes());
        let signature = signature.map_err(|error| anyhow!("{error}"))?;
        Ok(format!("{text}.{}", BASE64.encode(signature)))
    }
}

/// Returns a field of a form or a query, without decoding it.
pub fn field<'a>(form: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = form.split(['?', '&']);
    fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

fn respond(stream: impl Read + Write, document: &Value) -> Result<()> {
    let (mut reader, mut length) = (BufReader::new(stream), 0);
    for line in reader.by_ref().lines() {
        let line = line?.to_lowercase();
        if line.is_empty() {
            break;
        } else if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse()?;
        }
    }
    let mut form = String::new();
    reader.by_ref().take(length).read_to_string(&mut form)?;
    let mut body = document.clone();
    body["id_token"] = json!(field(&form, "code"));
    let body = body.to_string();
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    reader.get_mut().write_all(response.as_bytes())?;
    Ok(reader.get_mut().flush()?)
}
