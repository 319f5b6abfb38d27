//! What agents say, as whole messages: long ones come in [pieces](tepui_server::pieces).

use std::time::Duration;
use tepui_server::{
    chunking::ChunkAssembler,
    grpc_framing::MessageReader,
    proto::{
        codec,
        tepui::agent::v1::{AgentMessage, Piece, agent_message::Kind},
    },
};
use tokio::{sync::Semaphore, time::timeout};

/// Messages that are put together at the same time: they are held in memory until they are
/// whole, whoever sends them.
const MAX_CONCURRENT_REASSEMBLIES: usize = 2;

/// For so long an agent may hold one of these places: at 20 MB a second the longest message
/// arrives.
const REASSEMBLY_TIMEOUT: Duration = Duration::from_secs(60);

/// The places of messages that come in pieces, for all links of a master.
#[derive(Debug)]
pub(super) struct MessageReassembler(Semaphore);

impl Default for MessageReassembler {
    fn default() -> MessageReassembler {
        MessageReassembler(Semaphore::new(MAX_CONCURRENT_REASSEMBLIES))
    }
}

impl MessageReassembler {
    /// The next message of a link; nothing at its end. It is boxed before anything waits: there
    /// is a task for every agent, and each is as large as what it may hold.
    ///
    /// # Errors
    /// What came cannot be read, and would not be if it came again.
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
        // Whoever has it, an agent's own time begins behind that.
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

/// The next frame. A connection that broke says nothing of the agent, and is no error.
async fn read_frame(frames: &mut MessageReader) -> Result<Option<Box<AgentMessage>>, String> {
    let result = frames
        .next_non_empty(|it| codec::decode(it).map(Box::new))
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
