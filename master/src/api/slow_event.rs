//! A server-sent event whose data may take longer to render than its client waits for a byte.

use futures_util::{Stream, StreamExt as _, stream};
use std::time::Duration;
use tokio::time::timeout;

/// Sends the event's start at once, and then a space at each `interval` until its JSON is ready.
/// Heartbeat events would not do, because clients expect this event to come first.
pub(super) fn stream_slow_event(
    name: &'static str,
    json: impl Future<Output = String>,
    interval: Duration,
) -> impl Stream<Item = String> {
    let data = stream::unfold(Some(Box::pin(json)), move |pending| async move {
        let mut pending = pending?;
        Some(match timeout(interval, &mut pending).await {
            Ok(json) => (json + "\n\n", None),
            Err(_) => (" ".to_owned(), Some(pending)),
        })
    });
    stream::iter([format!("event: {name}\ndata: ")]).chain(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn bytes_arrive_for_as_long_as_the_data_takes() {
        let (finish, json) = oneshot::channel();
        let json = async { json.await.unwrap() };
        let mut parts = pin!(stream_slow_event("snapshot", json, Duration::ZERO));
        let start: String = parts.by_ref().take(3).collect().await;
        assert_eq!(start, "event: snapshot\ndata:   ");
        finish.send("{}".to_owned()).unwrap();
        assert_eq!(parts.collect::<String>().await, "{}\n\n");
    }
}
