//! The workloads' operations as Redis commands.

use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Client, ClientError, GARBLED, Invocation, LOCKED};
use deposed_history::fencing::STALE_TOKEN;
use deposed_history::{Server, Value};
use redis::{Cmd, FromRedisValue, cmd};
use serde_json::json;
use tokio::time::sleep;

use super::reader::Reader;
use crate::client::driver::{decode, log_reply};
use crate::client::operation::{ClientOperation, MicroOp};

#[rustfmt::skip]
pub(super) const OPERATIONS: &[&str] = &[
    "read", "write", "cas", "delete", "read-text", "write-text", "append", "set-add", "set-read",
    "counter-add", "counter-read", "enqueue", "dequeue", "ack", "list-txn", "register-txn", "bank-transfer",
    "bank-read", "put-leased", "acquire", "renew", "release",
];

/// The delay after a failure, so that a cluster without a master does not flood the history.
const FAILURE_DELAY: Duration = Duration::from_millis(50);
const LOCK_LEASE_MS: i64 = 2000;

const CAS: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end redis.call('SET', KEYS[1], ARGV[2]) return 1";
/// Grants the lock `KEYS[1]` with the next token from `KEYS[2]`, or returns 0.
const ACQUIRE: &str = "if redis.call('EXISTS', KEYS[1]) == 1 then return 0 end \
    local token = redis.call('INCR', KEYS[2]) redis.call('SET', KEYS[1], token, 'PX', ARGV[1]) return token";
const RENEW: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('PEXPIRE', KEYS[1], ARGV[2])";
const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('DEL', KEYS[1])";

/// The list of the elements that have been dequeued and not acknowledged. Its tag keeps it on the queue's shard.
const DELIVERED: &str = "{queue}/delivered";
/// Moves the first element of the queue `KEYS[1]` to the end of `KEYS[2]`, from where it is delivered again once
/// the queue is empty.
const DEQUEUE: &str = "local head = redis.call('LPOP', KEYS[1]) or redis.call('LPOP', KEYS[2]) \
    if head then redis.call('RPUSH', KEYS[2], head) end return head";

/// Commands that are executed atomically by one server.
pub(super) struct Request<'a> {
    /// One of their keys.
    pub(super) key: &'a str,
    pub(super) commands: Vec<Cmd>,
    pub(super) writes: bool,
    pub(super) is_single_read: bool,
    pub(super) is_read_back: bool,
    pub(super) timeout: Duration,
}

/// The way in which requests reach a server.
#[async_trait]
pub(super) trait Route: Send {
    /// The number of keys over which a set and a counter are spread, so that they reach every shard.
    const PARTS: i64 = 1;

    /// Returns the reply to each command.
    async fn send(&mut self, request: Request<'_>) -> Result<Vec<redis::Value>, ClientError>;

    /// Returns the server that answered the last request, unless that is always the client's own node.
    fn server(&self) -> Option<Server<'_>> {
        None
    }
}

pub(super) struct RedisClient<R> {
    route: R,
    reader: Option<Reader>,
    /// Whether the present operation is one for the reader.
    is_single_read: bool,
    is_read_back: bool,
    usual_timeout: Duration,
    /// The time limit of the present operation.
    timeout: Duration,
    /// The part of the counter that was increased last.
    counter_part: i64,
    /// Whether the last operation had its answers from one server.
    has_one_server: bool,
}

#[async_trait]
impl<R: Route + 'static> Client for RedisClient<R> {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        self.timeout = op.patience.unwrap_or(self.usual_timeout);
        self.has_one_server = true;
        self.is_single_read = ClientOperation::parse(op)?.is_single_read();
        self.is_read_back = op.is_read_back;
        let result = self.perform(op).await;
        if matches!(result, Err(ClientError::Definite(_))) {
            sleep(FAILURE_DELAY).await;
        }
        Ok(ClientOperation::complete(op, result?))
    }

    fn server(&self) -> Option<Server<'_>> {
        let of_reader = self.reader.as_ref().and_then(Reader::server);
        of_reader.or_else(|| self.route.server()).filter(|_| self.has_one_server)
    }
}

impl<R: Route + 'static> RedisClient<R> {
    pub(super) fn boxed(
        route: R,
        reader: Option<Reader>,
        process: u32,
        timeout: Duration,
    ) -> Box<dyn Client> {
        let counter_part = process.into();
        Box::new(Self {
            route,
            reader,
            is_single_read: false,
            is_read_back: false,
            usual_timeout: timeout,
            timeout,
            counter_part,
            has_one_server: true,
        })
    }

    async fn perform(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        Ok(match ClientOperation::parse(op)? {
            ClientOperation::Read { key } => self.get(key).await?.map(decode).into(),
            ClientOperation::ReadText { key } => self.get(key).await?.map(text).into(),
            ClientOperation::Write { key, value } => self.change("SET", key, value).await?,
            ClientOperation::WriteText { key, text } => self.change("SET", key, text).await?,
            ClientOperation::Delete { key } => self.change("DEL", key, None::<i64>).await?,
            ClientOperation::Cas { key, old, new } => {
                match self.script(CAS, &[key], &[old, new]).await? {
                    0 => return Err(ClientError::Precondition),
                    _ => Value::Nil,
                }
            }
            ClientOperation::PutLeased { key, lease_ms } => {
                self.change("SET", key, (1, "PX", lease_ms)).await?
            }
            ClientOperation::Append { key, id } => {
                self.write::<i64>(key, command("RPUSH", key, id)).await?;
                log_reply(self.server(), "id", json!(id))
            }
            ClientOperation::ReadLog { key } => {
                let ids: Vec<Vec<u8>> = self.read(key, command("LRANGE", key, (0, -1))).await?;
                log_reply(self.server(), "values", ids.into_iter().map(text).collect())
            }
            ClientOperation::SetAdd(element) => {
                self.change("SADD", &Self::part("set", element), element).await?
            }
            ClientOperation::SetRead => {
                let parts: Vec<Vec<Vec<u8>>> = self.read_parts("SMEMBERS", "set").await?;
                Value::List(parts.iter().flatten().map(decode).collect())
            }
            ClientOperation::CounterAdd(amount) => {
                self.counter_part += 1;
                self.change("INCRBY", &Self::part("counter", self.counter_part), amount).await?
            }
            ClientOperation::CounterRead => {
                let parts: Vec<Option<Vec<u8>>> = self.read_parts("GET", "counter").await?;
                parts.into_iter().map(number).sum::<Result<i64, _>>()?.into()
            }
            ClientOperation::Enqueue(element) => self.change("RPUSH", "queue", element).await?,
            ClientOperation::Dequeue => {
                let mut script = cmd("EVAL");
                script.arg(DEQUEUE).arg(2).arg("queue").arg(DELIVERED);
                let head: Option<Vec<u8>> = self.write("queue", script).await?;
                head.map(decode).into()
            }
            ClientOperation::Ack(element) => self.change("LREM", DELIVERED, (0, element)).await?,
            ClientOperation::ListTxn(steps) => self.list_steps(&steps).await?,
            ClientOperation::RegisterTxn(steps) => self.register_steps(&steps).await?,
            ClientOperation::BankTransfer { from, to, amount } => {
                let source = txn_key("account", from);
                let target = txn_key("account", to);
                let commands =
                    vec![command("DECRBY", &source, amount), command("INCRBY", &target, amount)];
                self.send(&source, commands, true).await.map(|_| Value::Nil)?
            }
            ClientOperation::BankRead { accounts } => {
                let keys = Vec::from_iter((0..accounts).map(|account| txn_key("account", account)));
                let balances: Vec<Option<Vec<u8>>> =
                    self.read(&keys[0], command("MGET", &keys[0], &keys[1..])).await?;
                Value::List(
                    balances.into_iter().map(|stored| stored.map_or(0.into(), decode)).collect(),
                )
            }
            ClientOperation::Acquire { lock } => {
                let tokens = format!("{{{lock}}}/tokens");
                match self.script(ACQUIRE, &[lock, &tokens], &[LOCK_LEASE_MS]).await? {
                    0 => return Err(ClientError::Definite(LOCKED.into())),
                    token => grant(token),
                }
            }
            ClientOperation::Renew { lock, token } => {
                match self.script(RENEW, &[lock], &[token, LOCK_LEASE_MS]).await? {
                    0 => return Err(ClientError::Definite(STALE_TOKEN.into())),
                    _ => grant(token),
                }
            }
            ClientOperation::Release { lock, token } => {
                match self.script(RELEASE, &[lock], &[token]).await? {
                    0 => return Err(ClientError::Definite(STALE_TOKEN.into())),
                    _ => Value::Nil,
                }
            }
            _ => return Err(ClientOperation::unsupported(op)),
        })
    }

    async fn list_steps(&mut self, steps: &[MicroOp]) -> Result<Value, ClientError> {
        let to_command = |step: &MicroOp| match step.write {
            Some(element) => command("RPUSH", &txn_key("list", step.key), element),
            None => command("LRANGE", &txn_key("list", step.key), (0, -1)),
        };
        let lists: Vec<Vec<Vec<u8>>> = self.transact(steps, to_command).await?;
        Ok(Value::List(
            lists.iter().map(|list| Value::List(list.iter().map(decode).collect())).collect(),
        ))
    }

    async fn register_steps(&mut self, steps: &[MicroOp]) -> Result<Value, ClientError> {
        let to_command = |step: &MicroOp| {
            let name = if step.write.is_some() { "SET" } else { "GET" };
            command(name, &txn_key("register", step.key), step.write)
        };
        let values: Vec<Option<Vec<u8>>> = self.transact(steps, to_command).await?;
        Ok(Value::List(values.into_iter().map(|stored| stored.map(decode).into()).collect()))
    }

    /// Executes the steps of a transaction, and returns the results of its reads.
    async fn transact<T: FromRedisValue>(
        &mut self,
        steps: &[MicroOp],
        to_command: impl Fn(&MicroOp) -> Cmd,
    ) -> Result<Vec<T>, ClientError> {
        let writes = steps.iter().any(|step| step.write.is_some());
        let replies = self.send(TXN_TAG, steps.iter().map(to_command).collect(), writes).await?;
        let of_reads = replies.into_iter().zip(steps).filter(|(_, step)| step.write.is_none());
        of_reads.map(|(reply, _)| parse(reply)).collect()
    }

    /// Returns the key of the part of a set or a counter that has a number.
    fn part(name: &str, number: i64) -> String {
        format!("{name}-{}", number.rem_euclid(R::PARTS))
    }

    async fn read_parts<T: FromRedisValue + Send>(
        &mut self,
        verb: &str,
        name: &str,
    ) -> Result<Vec<T>, ClientError> {
        self.has_one_server = R::PARTS == 1;
        let mut parts = Vec::new();
        for key in (0..R::PARTS).map(|number| Self::part(name, number)) {
            parts.push(self.read(&key, command(verb, &key, None::<i64>)).await?);
        }
        Ok(parts)
    }

    async fn get(&mut self, key: &str) -> Result<Option<Vec<u8>>, ClientError> {
        self.read(key, command("GET", key, None::<i64>)).await
    }

    /// Writes with a command whose reply does not matter.
    async fn change(
        &mut self,
        verb: &str,
        key: &str,
        arguments: impl redis::ToRedisArgs,
    ) -> Result<Value, ClientError> {
        self.send(key, vec![command(verb, key, arguments)], true).await.map(|_| Value::Nil)
    }

    async fn script(
        &mut self,
        source: &str,
        keys: &[&str],
        arguments: &[i64],
    ) -> Result<i64, ClientError> {
        let mut script = cmd("EVAL");
        script.arg(source).arg(keys.len()).arg(keys).arg(arguments);
        self.write(keys[0], script).await
    }

    async fn write<T: FromRedisValue>(
        &mut self,
        key: &str,
        command: Cmd,
    ) -> Result<T, ClientError> {
        parse(self.send(key, vec![command], true).await?.swap_remove(0))
    }

    async fn read<T: FromRedisValue>(&mut self, key: &str, command: Cmd) -> Result<T, ClientError> {
        parse(self.send(key, vec![command], false).await?.swap_remove(0))
    }

    /// Returns exactly one reply for each command.
    async fn send(
        &mut self,
        key: &str,
        commands: Vec<Cmd>,
        writes: bool,
    ) -> Result<Vec<redis::Value>, ClientError> {
        let count = commands.len();
        let Self { is_single_read, is_read_back, timeout, .. } = *self;
        let request = Request { key, commands, writes, is_single_read, is_read_back, timeout };
        let deliver = async {
            if let Some(reader) = &mut self.reader
                && let Some(replies) = reader.send(&request).await?
            {
                return Ok(replies);
            }
            self.route.send(request).await
        };
        match deliver.await {
            Ok(replies) if replies.len() == count => Ok(replies),
            Ok(replies) => Err(ClientError::Indefinite(format!("unexpected replies: {replies:?}"))),
            Err(error) if writes => Err(error),
            Err(error) => Err(ClientError::Definite(error.to_string())),
        }
    }
}

/// The hash tag of the keys of transactions, which in a cluster must all be in one slot.
const TXN_TAG: &str = "{txn}";

fn txn_key(kind: &str, key: i64) -> String {
    format!("{TXN_TAG}{kind}/{key}")
}

fn command(verb: &str, key: &str, arguments: impl redis::ToRedisArgs) -> Cmd {
    let mut command = cmd(verb);
    command.arg(key).arg(arguments);
    command
}

fn parse<T: FromRedisValue>(reply: redis::Value) -> Result<T, ClientError> {
    redis::from_redis_value(reply).map_err(|error| ClientError::Indefinite(error.to_string()))
}

fn text(stored: Vec<u8>) -> String {
    String::from_utf8_lossy(&stored).into_owned()
}

/// Decodes an integer that is 0 at first.
fn number(stored: Option<Vec<u8>>) -> Result<i64, ClientError> {
    let value = stored.map_or(0.into(), decode);
    value.as_int().ok_or_else(|| ClientError::Definite(format!("{GARBLED}{value}")))
}

fn grant(token: i64) -> Value {
    json!({ "token": token, "lease_ms": LOCK_LEASE_MS }).into()
}
