//! What agents say, as whole messages: long ones come in [pieces](tepui_server::pieces).

use std::time::Duration;
use tepui_server::{
    grpc_framing::Reader,
    chunking::Pieces,
    proto::{
        codec,
        tepui::agent::v1::{AgentMessage, Piece, agent_message::Kind},
    },
};
use tokio::{sync::Semaphore, time::timeout};

/// Messages that are put together at the same time: they are held in memory until they are
/// whole, whoever sends them.
const AT_ONCE: usize = 2;

/// For so long an agent may hold one of these places: at 20 MB a second the longest message
/// arrives.
const PATIENCE: Duration = Duration::from_secs(60);

/// The places of messages that come in pieces, for all links of a master.
#[derive(Debug)]
pub(super) struct Joins(Semaphore);

impl Default for Joins {
    fn default() -> Joins {
        Joins(Semaphore::new(AT_ONCE))
    }
}

impl Joins {
    /// The next message of a link; nothing at its end. It is boxed before anything waits: there
    /// is a task for every agent, and each is as large as what it may hold.
    ///
    /// # Errors
    /// What came cannot be read, and would not be if it came again.
    pub(super) async fn next(
        &self,
        frames: &mut Reader,
    ) -> Result<Option<Box<AgentMessage>>, String> {
        let Some(message) = frame(frames).await? else {
            return Ok(None);
        };
        let Some(Kind::Piece(first)) = message.kind else {
            return Ok(Some(message));
        };
        // Whoever has it, an agent's own time begins behind that.
        let Ok(_place) = self.0.acquire().await else {
            return Ok(None);
        };
        let joined = timeout(PATIENCE, Box::pin(join(first, frames))).await;
        joined.unwrap_or_else(|_| {
            let seconds = PATIENCE.as_secs();
            Err(format!(
                "a message in pieces was not whole within {seconds} s"
            ))
        })
    }
}

/// The next frame. A connection that broke says nothing of the agent, and is no error.
async fn frame(frames: &mut Reader) -> Result<Option<Box<AgentMessage>>, String> {
    let read = frames
        .next_with_content(|it| codec::decode(it).map(Box::new))
        .await;
    let read = read.map_err(|error| error.to_string())?;
    read.transpose().map_err(|it| it.message().to_owned())
}

async fn join(mut piece: Piece, frames: &mut Reader) -> Result<Option<Box<AgentMessage>>, String> {
    let mut pieces = Pieces::default();
    loop {
        let whole = pieces.add(&piece);
        if let Some(message) = whole.map_err(|it| tepui_errors::chain(&it))? {
            return Ok(Some(Box::new(message)));
        }
        piece = match frame(frames).await?.map(|it| it.kind) {
            Some(Some(Kind::Piece(piece))) => piece,
            Some(_) => return Err("a message began within another one".to_owned()),
            None => return Ok(None),
        };
    }
}
