//! The workloads' operations on one SQL table with a text key `k` and a text value `v`.
//!
//! A list is a row of comma-separated elements, and a set has one row per element. Every write runs
//! in an explicit transaction, so only the outcome of `COMMIT` can be unknown.

use async_trait::async_trait;
use deposed_core::{ClientError, EndpointConfig, Invocation, SettingError};
use deposed_history::Value;
use serde_json::json;

use crate::client::driver::{Attempt, Connection, DriverError, decode};
use crate::client::operation::{ClientOperation, MicroOp};

/// The operations of a client that can read from a standby. Only the first needs one.
#[rustfmt::skip]
pub(super) const OPERATIONS: &[&str] = &[
    "replica-txn", "read", "write", "cas", "delete", "read-text", "write-text", "append", "set-add",
    "set-read", "list-txn", "register-txn", "bank-transfer", "bank-read",
];

/// A connection to a SQL server, and its dialect.
#[async_trait]
pub(super) trait Session: Send {
    /// The clause that turns an `INSERT` into an upsert, up to the assignment.
    const ON_CONFLICT: &'static str;

    /// The statements that start a transaction at an isolation level.
    fn begin(isolation: &str) -> Vec<String>;

    fn is_usable(&self) -> bool;

    /// The fields that identify the serving primary in replies about logs.
    fn served_by(&self) -> serde_json::Value;

    /// Runs SQL and returns the first column of its rows.
    async fn execute(&mut self, sql: &str) -> Result<Vec<String>, DriverError>;
}

/// The settings that both SQL clients have.
#[derive(Clone)]
pub(super) struct Table {
    pub(super) name: String,
    isolation: &'static str,
}

impl Table {
    pub(super) fn new(config: &EndpointConfig) -> Result<Self, SettingError> {
        let name: String = config.required("table")?;
        let levels = [
            ("serializable", "SERIALIZABLE"),
            ("repeatable-read", "REPEATABLE READ"),
            ("read-committed", "READ COMMITTED"),
        ];
        Ok(Self {
            // Run ids contain punctuation.
            name: name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"),
            isolation: config.choice("isolation", &levels)?,
        })
    }

    pub(super) fn through(&self, session: impl Session + 'static) -> Box<dyn Connection> {
        Box::new(TableConnection { table: self.clone(), session })
    }
}

struct TableConnection<S> {
    table: Table,
    session: S,
}

#[async_trait]
impl<S: Session> Connection for TableConnection<S> {
    fn is_usable(&self) -> bool {
        self.session.is_usable()
    }

    async fn perform(
        &mut self,
        op: &Invocation,
        attempt: &mut Attempt,
    ) -> Result<Value, ClientError> {
        let mut sql = Statements { table: &self.table.name, session: &mut self.session, attempt };
        match ClientOperation::parse(op)? {
            ClientOperation::Read { .. }
            | ClientOperation::ReadText { .. }
            | ClientOperation::ReadLog { .. }
            | ClientOperation::SetRead => sql.apply(op).await,
            ClientOperation::ReplicaTxn(steps) => sql.snapshot(&steps).await,
            ClientOperation::ListTxn(_)
            | ClientOperation::RegisterTxn(_)
            | ClientOperation::BankTransfer { .. }
            | ClientOperation::BankRead { .. } => sql.transact(self.table.isolation, op).await,
            // These lock their one row, so a stronger level would only add aborts.
            _ => sql.transact("READ COMMITTED", op).await,
        }
    }
}

/// The statements of one operation.
struct Statements<'a, S> {
    table: &'a str,
    session: &'a mut S,
    attempt: &'a mut Attempt,
}

impl<S: Session> Statements<'_, S> {
    async fn transact(&mut self, isolation: &str, op: &Invocation) -> Result<Value, ClientError> {
        let transaction = async {
            for statement in S::begin(isolation) {
                self.run(&statement).await?;
            }
            let result = self.apply(op).await?;
            self.attempt.mutate(self.session.execute("COMMIT")).await?;
            Ok(result)
        };
        let result = transaction.await;
        // A transaction that stayed open would be committed along with the next one.
        if result.is_err() && !self.attempt.broken {
            self.attempt.broken = self.run("ROLLBACK").await.is_err();
        }
        result
    }

    async fn apply(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        match ClientOperation::parse(op)? {
            ClientOperation::Read { key } => self.get(key).await,
            ClientOperation::Write { key, value } => self.put(key, value).await,
            ClientOperation::ReadText { key } => Ok(self.select(key, "").await?.into()),
            ClientOperation::WriteText { key, text } => {
                let text = literal(text)?;
                self.upsert(key, &text, &text).await.map(|()| Value::Nil)
            }
            ClientOperation::Delete { key } => {
                let sql = format!("DELETE FROM {} WHERE k = {}", self.table, literal(key)?);
                self.run(&sql).await.map(|_| Value::Nil)
            }
            ClientOperation::Cas { key, old, new } => {
                if self.select(key, "FOR UPDATE").await? != Some(old.to_string()) {
                    return Err(ClientError::Precondition);
                }
                self.put(key, new).await
            }
            ClientOperation::Append { key, id } => {
                self.append(key, id).await?;
                Ok(self.log_reply("id", json!(id)))
            }
            ClientOperation::ReadLog { key } => {
                let ids = self.list(key).await?;
                Ok(self.log_reply("values", json!(ids)))
            }
            ClientOperation::SetAdd(element) => self.put(&format!("set/{element}"), element).await,
            ClientOperation::SetRead => {
                let sql = format!("SELECT v FROM {} WHERE k LIKE 'set/%'", self.table);
                Ok(Value::List(self.run(&sql).await?.iter().map(decode).collect()))
            }
            ClientOperation::ListTxn(steps) => self.list_steps(steps).await,
            ClientOperation::RegisterTxn(steps) => self.register_steps(steps).await,
            ClientOperation::BankTransfer { from, to, amount } => {
                let (source, target) = (self.balance(from).await?, self.balance(to).await?);
                self.put(&format!("account/{from}"), source - amount).await?;
                self.put(&format!("account/{to}"), target + amount).await
            }
            ClientOperation::BankRead { accounts } => {
                let mut balances = Vec::new();
                for account in 0..accounts {
                    balances.push(self.balance(account).await?.into());
                }
                Ok(Value::List(balances))
            }
            _ => Err(ClientOperation::unsupported(op)),
        }
    }

    async fn list_steps(&mut self, steps: Vec<MicroOp>) -> Result<Value, ClientError> {
        let mut reads = Vec::new();
        for step in steps {
            let key = format!("list/{}", step.key);
            match step.write {
                Some(element) => self.append(&key, &element.to_string()).await?,
                None => {
                    reads.push(Value::List(self.list(&key).await?.iter().map(decode).collect()))
                }
            }
        }
        Ok(Value::List(reads))
    }

    /// Reads lists in one statement, which sees one snapshot at every isolation level. Readers disagree
    /// only for moments, so they have to take as many snapshots as they can.
    async fn snapshot(&mut self, steps: &[MicroOp]) -> Result<Value, ClientError> {
        let keys = Vec::from_iter(steps.iter().map(|step| format!("list/{}", step.key)));
        let (table, listed) = (self.table, keys.join("', '"));
        let sql = format!("SELECT CONCAT(k, '=', v) FROM {table} WHERE k IN ('{listed}')");
        let rows = self.run(&sql).await?;
        let list = |key: &String| {
            let row = rows.iter().filter_map(|row| row.split_once('=')).find(|row| row.0 == key);
            Value::List(row.iter().flat_map(|row| row.1.split(',')).map(decode).collect())
        };
        Ok(Value::List(keys.iter().map(list).collect()))
    }

    async fn register_steps(&mut self, steps: Vec<MicroOp>) -> Result<Value, ClientError> {
        let mut reads = Vec::new();
        for step in steps {
            let key = format!("register/{}", step.key);
            match step.write {
                Some(value) => drop(self.put(&key, value).await?),
                None => reads.push(self.get(&key).await?),
            }
        }
        Ok(Value::List(reads))
    }

    fn log_reply(&self, field: &str, value: serde_json::Value) -> Value {
        let mut reply = self.session.served_by();
        reply[field] = value;
        reply.into()
    }

    async fn balance(&mut self, account: i64) -> Result<i64, ClientError> {
        let stored = self.get(&format!("account/{account}")).await?;
        let balance = if stored.is_nil() { Some(0) } else { stored.as_int() };
        balance.ok_or_else(|| ClientError::Definite(format!("{}{stored}", deposed_core::GARBLED)))
    }

    async fn get(&mut self, key: &str) -> Result<Value, ClientError> {
        Ok(self.select(key, "").await?.map(decode).into())
    }

    async fn list(&mut self, key: &str) -> Result<Vec<String>, ClientError> {
        let row = self.select(key, "").await?;
        Ok(row.iter().flat_map(|text| text.split(',')).map(String::from).collect())
    }

    async fn select(&mut self, key: &str, locking: &str) -> Result<Option<String>, ClientError> {
        let sql = format!("SELECT v FROM {} WHERE k = {} {locking}", self.table, literal(key)?);
        Ok(self.run(&sql).await?.pop())
    }

    async fn put(&mut self, key: &str, value: i64) -> Result<Value, ClientError> {
        let value = format!("'{value}'");
        self.upsert(key, &value, &value).await.map(|()| Value::Nil)
    }

    async fn append(&mut self, key: &str, element: &str) -> Result<(), ClientError> {
        let element = literal(element)?;
        self.upsert(key, &element, &format!("CONCAT({}.v, ',', {element})", self.table)).await
    }

    async fn upsert(&mut self, key: &str, initial: &str, updated: &str) -> Result<(), ClientError> {
        let insert =
            format!("INSERT INTO {} (k, v) VALUES ({}, {initial})", self.table, literal(key)?);
        self.run(&format!("{insert} {} v = {updated}", S::ON_CONFLICT)).await.map(drop)
    }

    async fn run(&mut self, sql: &str) -> Result<Vec<String>, ClientError> {
        self.attempt.query(self.session.execute(sql)).await
    }
}

/// Quotes a key or an id. Escaping depends on server settings, so text that needs it is refused.
fn literal(text: &str) -> Result<String, ClientError> {
    if text.contains(['\'', '\\', ',']) {
        return Err(ClientError::Protocol(format!(
            "`{text}` contains a quote, backslash or comma"
        )));
    }
    Ok(format!("'{text}'"))
}
