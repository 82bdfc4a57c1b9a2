//! Typed methods for the usual commands.

use std::time::Duration;

use redis::{FromRedisValue, ToRedisArgs, ToSingleRedisArg, cmd};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// The value of a key.
    pub async fn get<T: FromRedisValue>(
        &self,
        key: impl ToSingleRedisArg,
    ) -> Result<Option<T>, Error> {
        self.query(cmd("GET").arg(key)).await
    }

    /// The values that keys had at one moment.
    pub async fn mget<T: FromRedisValue>(
        &self,
        keys: impl ToRedisArgs,
    ) -> Result<Vec<Option<T>>, Error> {
        self.query(cmd("MGET").arg(keys)).await
    }

    /// Whether a key exists.
    pub async fn exists(&self, key: impl ToSingleRedisArg) -> Result<bool, Error> {
        self.query(cmd("EXISTS").arg(key)).await
    }

    /// Sets a key, without a time to live.
    pub async fn set(
        &self,
        key: impl ToSingleRedisArg,
        value: impl ToSingleRedisArg,
    ) -> Result<(), Error> {
        self.query(cmd("SET").arg(key).arg(value)).await
    }

    /// Sets a key that expires after `ttl`, which is at least a millisecond.
    pub async fn set_ex(
        &self,
        key: impl ToSingleRedisArg,
        value: impl ToSingleRedisArg,
        ttl: Duration,
    ) -> Result<(), Error> {
        self.query(cmd("PSETEX").arg(key).arg(ttl.as_millis()).arg(value)).await
    }

    /// Sets a key unless it exists; whether this call has set it.
    pub async fn set_nx(
        &self,
        key: impl ToSingleRedisArg,
        value: impl ToSingleRedisArg,
    ) -> Result<bool, Error> {
        self.query(cmd("SETNX").arg(key).arg(value)).await
    }

    /// Sets keys atomically.
    pub async fn mset(
        &self,
        pairs: &[(impl ToSingleRedisArg, impl ToSingleRedisArg)],
    ) -> Result<(), Error> {
        self.query(cmd("MSET").arg(pairs)).await
    }

    /// Sets a key and returns its old value.
    pub async fn get_set<T: FromRedisValue>(
        &self,
        key: impl ToSingleRedisArg,
        value: impl ToSingleRedisArg,
    ) -> Result<Option<T>, Error> {
        self.query(cmd("GETSET").arg(key).arg(value)).await
    }

    /// Deletes a key and returns its value.
    pub async fn get_del<T: FromRedisValue>(
        &self,
        key: impl ToSingleRedisArg,
    ) -> Result<Option<T>, Error> {
        self.query(cmd("GETDEL").arg(key)).await
    }

    /// Deletes keys atomically; how many existed.
    pub async fn del(&self, keys: impl ToRedisArgs) -> Result<u64, Error> {
        self.query(cmd("DEL").arg(keys)).await
    }

    /// Adds 1 and returns the sum. A missing key counts as 0.
    pub async fn incr(&self, key: impl ToSingleRedisArg) -> Result<i64, Error> {
        self.query(cmd("INCR").arg(key)).await
    }

    /// Adds a number, which may be negative, and returns the sum.
    pub async fn incr_by(&self, key: impl ToSingleRedisArg, amount: i64) -> Result<i64, Error> {
        self.query(cmd("INCRBY").arg(key).arg(amount)).await
    }

    /// Appends to a value and returns its new length in bytes.
    pub async fn append(
        &self,
        key: impl ToSingleRedisArg,
        value: impl ToSingleRedisArg,
    ) -> Result<u64, Error> {
        self.query(cmd("APPEND").arg(key).arg(value)).await
    }

    /// Lets a key expire after `ttl`; whether it exists.
    pub async fn expire(&self, key: impl ToSingleRedisArg, ttl: Duration) -> Result<bool, Error> {
        self.query(cmd("PEXPIRE").arg(key).arg(ttl.as_millis())).await
    }

    /// Removes the time to live of a key; whether it had one.
    pub async fn persist(&self, key: impl ToSingleRedisArg) -> Result<bool, Error> {
        self.query(cmd("PERSIST").arg(key)).await
    }

    /// The time until a key expires; `None` if it is missing or never expires.
    pub async fn ttl(&self, key: impl ToSingleRedisArg) -> Result<Option<Duration>, Error> {
        let millis: i64 = self.query(cmd("PTTL").arg(key)).await?;
        Ok(u64::try_from(millis).ok().map(Duration::from_millis))
    }
}
