//! Waits for response heads.

use crate::http::body::ByteCount;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

/// Time limits of one request.
#[derive(Debug, Clone, Copy)]
pub struct SendTimeouts {
    /// Limit for the response head. Starts again whenever part of the request's body was sent. Does not run out while
    /// the client sends nothing more of the body: other limits bound that silence.
    pub head: Duration,
    /// Limit for each piece of the response body; `None` for streams that may be silent.
    pub body_idle: Option<Duration>,
}

impl Default for SendTimeouts {
    fn default() -> Self {
        Self { head: Duration::from_secs(30), body_idle: None }
    }
}

/// How much longer than the called sidecar each hop waits for the response head. The hop nearest to the fault then
/// answers first, and its reason is the most precise.
pub mod timeout_margin {
    use std::time::Duration;

    /// For a hop that is connected to the sidecar.
    pub const TO_SIDECAR: Duration = Duration::from_secs(1);
    /// For a hop that calls another region's gateway.
    pub const TO_REGION: Duration = Duration::from_secs(2);
    /// For an edge that calls another edge, or a sidecar that calls its gateway.
    pub const TO_RELAY: Duration = Duration::from_secs(3);
}

/// Waits for `answer`; `None` when it did not come in time.
pub(crate) async fn within<F: Future>(
    head: Duration,
    upload: Option<&ByteCount>,
    mut answer: Pin<&mut F>,
) -> Option<F::Output> {
    // The first call starts the upload's clock.
    let mut left = upload.map_or(head, |upload| head.saturating_sub(upload.last_progress().elapsed()));
    loop {
        if let Ok(output) = tokio::time::timeout(left, answer.as_mut()).await {
            return Some(output);
        }
        let upload = upload?;
        left = if upload.is_starved() { head } else { head.saturating_sub(upload.last_progress().elapsed()) };
        if left.is_zero() {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::body::Body;
    use http_body_util::BodyExt as _;
    use std::pin::pin;
    use tokio::time::sleep;

    #[tokio::test]
    async fn the_limit_counts_from_the_end_of_the_request() {
        let (mut body, limit) = (Body::full("x"), Duration::from_secs(2));
        let upload = body.counted();
        let answer = pin!(async {
            assert!(body.collect().await.is_ok());
            sleep(limit * 19 / 10).await;
        });
        assert_eq!(within(limit, Some(&upload), answer).await, None);
    }
}
