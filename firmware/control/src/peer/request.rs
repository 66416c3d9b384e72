//! A typed request, which runs in the same way on this node and on another.

use std::sync::Arc;

use bramble_cluster::NodeId;
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde::{Serialize, de::DeserializeOwned};

use super::{Call, buffer, check, open, parse_json};
use crate::{Control, ControlError};

/// A request that any node can run. Its route and encodings are fixed once they are released.
pub trait NodeRequest: Serialize + DeserializeOwned + Send + 'static {
    /// Its route.
    const ROUTE: &'static str;
    /// Its response, which is sent as JSON.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Runs it on this node.
    fn run(
        self,
        control: &Arc<Control>,
    ) -> impl Future<Output = Result<Self::Output, ControlError>> + Send;

    /// Encodes it for another node.
    fn to_call(&self) -> Call {
        Call::post(Self::ROUTE, self)
    }

    /// Runs it on any node. A refusal keeps its status. A lost or unreadable response has status
    /// 503, and the request may have run.
    fn run_on(
        self,
        control: &Arc<Control>,
        node: NodeId,
    ) -> BoxFuture<'_, Result<Self::Output, ControlError>> {
        if node == control.cluster.node {
            return self.run(control).boxed();
        }
        exchange(control, node, self.to_call()).map(parse_output::<Self::Output>).boxed()
    }
}

/// It is not generic, so that all requests share its code.
async fn exchange(control: &Control, node: NodeId, call: Call) -> Result<Bytes, ControlError> {
    let response = open(control, node, &call).await.map_err(unknown_outcome)?;
    let body = check(response).await?;
    buffer(body).await.map_err(unknown_outcome)
}

fn parse_output<T: DeserializeOwned>(body: Result<Bytes, ControlError>) -> Result<T, ControlError> {
    parse_json(&body?).map_err(unknown_outcome)
}

fn unknown_outcome(error: ControlError) -> ControlError {
    ControlError::Unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;

    use super::*;

    #[test]
    fn a_truncated_response_is_not_a_refusal() {
        let truncated = parse_output::<Vec<u8>>(Ok(Bytes::from_static(b"[1,")));
        assert_eq!(truncated.unwrap_err().status(), StatusCode::SERVICE_UNAVAILABLE);
        let refused = parse_output::<Vec<u8>>(Err(ControlError::Conflict("in use".to_owned())));
        assert_eq!(refused.unwrap_err().status(), StatusCode::CONFLICT);
    }
}
