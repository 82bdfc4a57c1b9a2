//! Connections to the plain port of one node, which forwards commands and shows all keys. None of
//! them reconnects by itself: that would end a `WATCH` unnoticed.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ConnectionInfo, RedisResult};

use crate::lock;

/// Size of a node's pool of idle connections for watches.
const IDLE_COUNT_MAX: usize = 16;

/// A connection. Pointer equality tells it from its replacement.
pub(crate) type Socket = Arc<MultiplexedConnection>;

pub(crate) struct Node {
    pub(crate) info: ConnectionInfo,
    shared: Mutex<Option<Socket>>,
    /// Held while connecting, so that many calls open one shared connection.
    connecting: tokio::sync::Mutex<()>,
    idle: Mutex<Vec<Socket>>,
    failed_at: Mutex<Option<Instant>>,
}

impl Node {
    pub(crate) fn new(info: ConnectionInfo) -> Arc<Self> {
        let (shared, connecting, idle, failed_at) = Default::default();
        let tcp = info.tcp_settings().clone().set_nodelay(true);
        // A node that refuses the connection sends one error. With `CLIENT SETINFO` in the
        // greeting, `redis` would wait for more replies, and report only a broken connection.
        let greeting = info.redis_settings().clone().set_skip_set_lib_name();
        let info = info.set_tcp_settings(tcp).set_redis_settings(greeting);
        Arc::new(Self { info, shared, connecting, idle, failed_at })
    }

    pub(crate) fn failed_at(&self) -> Option<Instant> {
        *lock(&self.failed_at)
    }

    pub(crate) fn mark_failed(&self) {
        *lock(&self.failed_at) = Some(Instant::now());
        lock(&self.idle).clear();
    }

    /// The connection that all calls share.
    pub(crate) async fn shared(&self) -> RedisResult<Socket> {
        let _connecting = self.connecting.lock().await;
        if let Some(socket) = lock(&self.shared).clone() {
            return Ok(socket);
        }
        let socket = self.connect().await?;
        Ok(Arc::clone(lock(&self.shared).insert(socket)))
    }

    /// Discards the shared connection, so that later calls reconnect. Calls in flight on it may
    /// still be answered.
    pub(crate) fn abandon(&self, socket: &Socket) {
        lock(&self.shared).take_if(|shared| Arc::ptr_eq(shared, socket));
    }

    /// A connection that no other call uses.
    pub(crate) async fn exclusive(&self) -> RedisResult<Socket> {
        if let Some(socket) = lock(&self.idle).pop() {
            return Ok(socket);
        }
        self.connect().await
    }

    /// Returns an exclusive connection, which must watch nothing, to the pool.
    pub(crate) fn release(&self, socket: Socket) {
        let mut idle = lock(&self.idle);
        if idle.len() < IDLE_COUNT_MAX {
            idle.push(socket);
        }
    }

    async fn connect(&self) -> RedisResult<Socket> {
        let config =
            AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let client = redis::Client::open(self.info.clone())?;
        // Boxed, or it would make the future of every call large.
        let mut socket =
            Box::pin(client.get_multiplexed_async_connection_with_config(&config)).await?;
        // A refusal of the connection must not pass for the result of its first command.
        match redis::cmd("PING").exec_async(&mut socket).await {
            Err(error) if error.code() != Some("NOPERM") => return Err(error),
            _ => {}
        }
        // Concurrent calls are independent, so one that is slow or fails must not hold up the rest.
        // Any reply will do: a refusal costs only speed.
        match redis::cmd("KV.ORDER").arg("BUCKET").exec_async(&mut socket).await {
            Err(error) if error.code().is_none() => Err(error),
            _ => Ok(Arc::new(socket)),
        }
    }
}
