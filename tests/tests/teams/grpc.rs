//! Tries every gRPC method of the masters as each kind of caller. The methods are read from the
//! `.proto` files, and one that has no rule here fails the test.

use super::{routes::Callers, site::Client};
use crate::dependency_rules::workspace_root;
use anyhow::{Context, Result, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use regex::Regex;
use std::fs;
use tonic::{
    Code, Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Endpoint,
};

/// Who may use a service.
#[derive(Clone, Copy, PartialEq)]
enum Audience {
    /// Every member and component, and the response is filtered.
    Members,
    Components,
    Agents,
}

const SERVICES: [(&str, Audience); 5] = [
    ("Operator", Audience::Members),
    ("Scheduler", Audience::Members),
    ("State", Audience::Components),
    ("AgentLink", Audience::Agents),
    ("AgentExchange", Audience::Agents),
];

/// Passes messages as they are.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Sends one message, and returns the status, and the first response or the error as text.
async fn call(caller: &Client, path: &str, message: &[u8]) -> Result<(Code, String)> {
    let channel = Endpoint::from_shared(format!("http://{}", caller.address))?;
    let mut client = tonic::client::Grpc::new(channel.connect().await?);
    let mut request = tonic::Request::new(Bytes::copy_from_slice(message));
    if let Some(header) = caller.authorization() {
        (request.metadata_mut()).insert("authorization", header.parse()?);
    }
    client.ready().await?;
    let first = match client.server_streaming(request, path.parse()?, Raw).await {
        Ok(response) => response.into_inner().message().await,
        Err(status) => Err(status),
    };
    Ok(match first {
        Ok(it) => (
            Code::Ok,
            String::from_utf8_lossy(&it.unwrap_or_default()).into(),
        ),
        Err(status) => (status.code(), status.message().to_owned()),
    })
}

/// Returns the path of each method that clients or agents call, with its service's rule.
fn methods() -> Result<Vec<(String, Audience)>> {
    let (pattern, mut methods) = (Regex::new(r"(?m)^(?:service|  rpc) (\w+)")?, Vec::new());
    for package in fs::read_dir(workspace_root().join("proto/proto/tepui"))? {
        let package = package?;
        let name = package.file_name().to_string_lossy().into_owned();
        // It is served on the Raft port.
        for file in fs::read_dir(package.path().join("v1"))?.filter(|_| name != "raft") {
            let (source, mut service) = (fs::read_to_string(file?.path())?, String::new());
            for found in pattern.captures_iter(&source) {
                if found[0].starts_with("service") {
                    found[1].clone_into(&mut service);
                    continue;
                }
                let rule = SERVICES.iter().find(|it| it.0 == service);
                let rule = rule.with_context(|| format!("the service {service} has no rule"))?;
                methods.push((format!("/tepui.{name}.v1.{service}/{}", &found[1]), rule.1));
            }
        }
    }
    Ok(methods)
}

/// Checks all methods. No response to another team may have `marker`.
#[tokio::main(flavor = "current_thread")]
pub async fn check_all(callers: &Callers, marker: &str) -> Result<()> {
    let [bob, agent] = &callers.outsiders;
    let mut has_seen_marker = false;
    for (path, audience) in methods()? {
        let mut refused = vec![(bob, "an account without grants")];
        if audience != Audience::Agents {
            refused.push((agent, "an agent"));
        } else {
            let components = callers.components.iter().chain([&callers.scheduler]);
            refused.extend(components.map(|it| (it, "a component")));
        }
        if audience != Audience::Members {
            refused.extend([
                (&callers.viewer, "a viewer"),
                (&callers.deployer, "a deployer"),
                (&callers.neighbor, "another team's deployer"),
            ]);
        }
        // A call's first field is its type.
        let messages = if path.contains("Operator") {
            Vec::from_iter((1..64).map(|kind| vec![8, kind]))
        } else {
            vec![Vec::new()]
        };
        for message in &messages {
            let (code, _) = call(&callers.anonymous, &path, message).await?;
            ensure!(
                code == Code::Unauthenticated,
                "{path} gives anonymous callers {code}"
            );
            for (caller, who) in &refused {
                let (code, text) = call(caller, &path, message).await?;
                ensure!(
                    code == Code::PermissionDenied,
                    "{path} gives {who} {code} {text}"
                );
            }
            if audience == Audience::Members {
                let (_, text) = call(&callers.neighbor, &path, message).await?;
                ensure!(
                    !text.contains(marker),
                    "{path} {message:?} shows another team {text}"
                );
                let (code, text) = call(&callers.viewer, &path, message).await?;
                has_seen_marker |= text.contains(marker);
                let (deployers, _) = call(&callers.deployer, &path, message).await?;
                ensure!(
                    code != Code::Ok || deployers == Code::Ok,
                    "{path} {message:?} gives a deployer {deployers}"
                );
            }
            for caller in callers
                .components
                .iter()
                .filter(|_| path.ends_with("/List") || audience == Audience::Members)
            {
                let (code, text) = call(caller, &path, message).await?;
                ensure!(
                    code != Code::Unauthenticated && !text.contains("top-secret"),
                    "{path} gives a component {code} {text}"
                );
            }
        }
    }
    ensure!(has_seen_marker, "the team's viewer sees none of its work");
    Ok(())
}
