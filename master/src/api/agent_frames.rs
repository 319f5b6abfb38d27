//! Reads complete messages from an agent link, reassembling large ones from
//! [chunks](tepui_service::links::chunking).

use std::time::Duration;
use tepui_protocol::link::{AgentMessage, Piece, agent_message::Kind};
use tepui_service::{
    links::{chunking::ChunkAssembler, grpc_framing::MessageReader},
    proto::codec,
};
use tokio::{sync::Semaphore, time::timeout};

/// Maximum number of messages being reassembled at once, across all agents. Each is buffered in
/// memory until it is complete.
const MAX_CONCURRENT_REASSEMBLIES: usize = 2;

/// Time for which an agent may hold a reassembly permit. It suffices for the largest message at 20
/// MB/s.
const REASSEMBLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Reassembles chunked messages, with a concurrency limit shared by all of a master's agent links.
#[derive(Debug)]
pub(super) struct MessageReassembler(Semaphore);

impl Default for MessageReassembler {
    fn default() -> MessageReassembler {
        MessageReassembler(Semaphore::new(MAX_CONCURRENT_REASSEMBLIES))
    }
}

impl MessageReassembler {
    /// Returns the next message on a link, or `None` when the link ends. The message is boxed
    /// before any await point, because there is one task per agent and its future is as large as
    /// the values it may hold.
    ///
    /// # Errors
    /// The message is invalid or did not arrive in time. Resending it would not help.
    pub(super) async fn next_message(
        &self,
        frames: &mut MessageReader,
    ) -> Result<Option<Box<AgentMessage>>, String> {
        let Some(message) = read_frame(frames).await? else {
            return Ok(None);
        };
        let Some(Kind::Piece(first)) = message.kind else {
            return Ok(Some(message));
        };
        // The timeout starts only once the permit is acquired, so other agents cannot use it up.
        let Ok(_permit) = self.0.acquire().await else {
            return Ok(None);
        };
        let reassembled = timeout(REASSEMBLY_TIMEOUT, Box::pin(reassemble(first, frames))).await;
        reassembled.unwrap_or_else(|_| {
            let seconds = REASSEMBLY_TIMEOUT.as_secs();
            Err(format!(
                "a chunked message was not completed within {seconds} s"
            ))
        })
    }
}

/// Reads the next frame. A broken connection is not the agent's fault, so it yields `None` instead
/// of an error.
async fn read_frame(frames: &mut MessageReader) -> Result<Option<Box<AgentMessage>>, String> {
    let result = frames
        .next_non_empty(|frame| codec::decode_in(tepui_protocol::registry(), frame).map(Box::new))
        .await;
    let result = result.map_err(|error| error.to_string())?;
    result.transpose().map_err(|it| it.message().to_owned())
}

async fn reassemble(
    mut chunk: Piece,
    frames: &mut MessageReader,
) -> Result<Option<Box<AgentMessage>>, String> {
    let mut assembler = ChunkAssembler::default();
    loop {
        let complete = assembler.add(&chunk);
        if let Some(message) = complete.map_err(|it| tepui_errors::chain(&it))? {
            return Ok(Some(Box::new(message)));
        }
        chunk = match read_frame(frames).await?.map(|it| it.kind) {
            Some(Some(Kind::Piece(chunk))) => chunk,
            Some(_) => {
                return Err(
                    "a new message started before the chunked message was complete".to_owned(),
                );
            }
            None => return Ok(None),
        };
    }
}
