//! The two kinds of connection for an attempt: to the leader of a slot, or to a plain port.

use std::sync::Arc;

use redis::cluster_async::ClusterConnection;
use redis::cluster_routing::{Route, SingleNodeRoutingInfo};
use redis::{Pipeline, RedisResult, Value};

use crate::error::error_line;
use crate::node::{Node, Socket};

#[derive(Clone)]
pub(crate) enum Connection {
    /// To the leader of a slot, wherever `redis` finds it.
    Leader(Arc<ClusterConnection>, Route),
    /// To a plain port.
    Plain(Arc<Node>, Socket),
}

/// A reply for each command, or the first error reply: in an aborted transaction, the reason.
pub(crate) type Answer = Result<Vec<Value>, String>;

impl Connection {
    /// Sends the pipeline once, with no other command in between. After an error it may have been
    /// executed.
    pub(crate) async fn send(&self, pipeline: Pipeline) -> RedisResult<Answer> {
        let count = pipeline.len();
        let replies = match self {
            Self::Leader(cluster, route) => {
                let route = SingleNodeRoutingInfo::SpecificNode(*route);
                (**cluster).clone().route_pipeline(pipeline, 0, count, route).await
            }
            Self::Plain(_, socket) => {
                (**socket).clone().send_packed_commands(&pipeline, 0, count).await
            }
        };
        match replies {
            Ok(replies) => Ok(replies.iter().find_map(error_line).map_or(Ok(replies), Err)),
            // The cluster connection turns these replies into errors. Other codes may belong to
            // its own commands, such as `AUTH`, and say nothing about this attempt.
            Err(error) => match error.code() {
                Some(code @ ("MOVED" | "TRYAGAIN" | "CLUSTERDOWN")) => {
                    Ok(Err(format!("{code} {}", error.detail().unwrap_or_default())))
                }
                _ => Err(error),
            },
        }
    }

    pub(crate) fn node(&self) -> Option<&Node> {
        if let Self::Plain(node, _) = self { Some(node) } else { None }
    }
}
