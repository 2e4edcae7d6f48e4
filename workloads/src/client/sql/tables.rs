//! The workloads' operations as SQL.
//!
//! Most use one table with a text key `k` and a text value `v`. A log is a row of comma-separated ids, and a
//! set or a queue has one row per element.
//!
//! The lists of transactions are stored as an application's data would be: spread over several tables, in
//! which a row has its key both as the primary key `id` and in the indexed column `sk`. A list is read through
//! each of the two in turn, and a range through `sk`.
//!
//! Every write runs in an explicit transaction, so only the outcome of `COMMIT` can be unknown. For a store
//! without transactions, the statement `begin` is empty. With `short_locks`, a write of one statement needs none.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{ClientError, EndpointConfig, GARBLED, Invocation, ROLLED_BACK, SettingError};
use deposed_history::{Server, Value};
use serde_json::json;

use super::dialect::{Dialect, fill, statements};
use super::servers::{Row, Session};
use crate::client::driver::{Attempt, Connection, DriverError, decode, log_reply};
use crate::client::operation::{ClientOperation, MicroOp};

#[rustfmt::skip]
pub(super) const OPERATIONS: &[&str] = &[
    "read", "write", "cas", "delete", "read-text", "write-text", "append", "set-add", "set-read",
    "counter-add", "counter-read", "enqueue", "dequeue", "ack", "list-txn", "range-txn", "rollback-txn",
    "remove-txn", "replica-txn", "register-txn", "bank-transfer", "bank-read",
];

const LIST_TABLES: i64 = 3;

/// The names of the tables, and the statements for them.
pub(super) struct Tables {
    main: String,
    isolation: &'static str,
    dialect: Dialect,
    /// Whether a client can be cut off in a transaction. Its locks would then stop the clients that an old
    /// primary still serves, and hide the loss of their writes.
    pub(super) needs_short_locks: bool,
    /// Whether the description leaves `begin` and `upsert` alone, so that a write needs no transaction.
    has_usual_writes: bool,
}

impl Tables {
    pub(super) fn new(config: &EndpointConfig, dialect: Dialect) -> Result<Self, SettingError> {
        let levels = [
            ("serializable", "SERIALIZABLE"),
            ("repeatable-read", "REPEATABLE READ"),
            ("read-committed", "READ COMMITTED"),
        ];
        let name = config.optional("table").unwrap_or("deposed");
        Ok(Self {
            // Run ids contain punctuation.
            main: name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"),
            isolation: config.choice("isolation", &levels)?,
            dialect,
            has_usual_writes: config.optional("begin").or(config.optional("upsert")).is_none(),
            needs_short_locks: config.choice("short_locks", &[("false", false), ("true", true)])?,
        })
    }

    /// Returns whether single writes are sent outside a transaction.
    pub(super) const fn uses_autocommit(&self) -> bool {
        self.needs_short_locks && self.has_usual_writes
    }

    fn of_list(&self, key: i64) -> String {
        format!("{}_{}", self.main, key.rem_euclid(LIST_TABLES))
    }

    fn of_lists(&self) -> Vec<String> {
        (0..LIST_TABLES).map(|key| self.of_list(key)).collect()
    }

    async fn exist(&self, session: &mut Session) -> bool {
        let look =
            format!("SELECT 1 FROM {}, {} WHERE 1 = 0", self.main, self.of_lists().join(", "));
        session.execute(&look).await.is_ok()
    }

    /// Gives a standby a second to learn of tables that have just been created.
    pub(super) async fn await_creation(&self, session: &mut Session) {
        for _ in 0..10 {
            if self.exist(session).await || !session.is_usable() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Creates the tables unless they exist. In some stores even a redundant `CREATE` aborts transactions.
    pub(super) async fn create_missing(&self, session: &mut Session) -> Result<(), DriverError> {
        if self.exist(session).await {
            return Ok(());
        }
        let mut creations = vec![fill(&self.dialect.create_table, &[("table", &self.main)])];
        for table in self.of_lists() {
            creations.push(fill(&self.dialect.create_list_table, &[("table", &table)]));
        }
        for statement in creations.iter().flat_map(|creation| statements(creation)) {
            // Despite IF NOT EXISTS, this fails if another client is creating the same table.
            if session.execute(statement).await.is_err() {
                let again = session.execute(statement).await;
                again.map_err(|error| DriverError::Unknown(format!("`{statement}`: {error}")))?;
            }
        }
        Ok(())
    }
}

pub(super) struct TableConnection {
    pub(super) tables: Arc<Tables>,
    pub(super) session: Session,
    /// Whether the last list was read through the secondary index.
    pub(super) used_index: bool,
}

#[async_trait]
impl Connection for TableConnection {
    fn is_usable(&self) -> bool {
        self.session.is_usable()
    }

    fn server(&self) -> Option<Server<'_>> {
        self.session.server()
    }

    async fn perform(
        &mut self,
        op: &Invocation,
        attempt: &mut Attempt,
    ) -> Result<Value, ClientError> {
        let Self { tables, session, used_index } = self;
        let uses_autocommit = tables.uses_autocommit();
        let mut sql = Statements { tables, session, attempt, used_index, is_in_transaction: false };
        match ClientOperation::parse(op)? {
            read if read.is_single_read() => sql.apply(op).await,
            ClientOperation::ReplicaTxn(_) => sql.apply(op).await,
            ClientOperation::ListTxn(_)
            | ClientOperation::RangeTxn(_)
            | ClientOperation::RollbackTxn(_)
            | ClientOperation::RegisterTxn(_)
            | ClientOperation::BankTransfer { .. }
            | ClientOperation::BankRead { .. } => sql.transact(tables.isolation, op).await,
            ClientOperation::Write { .. }
            | ClientOperation::WriteText { .. }
            | ClientOperation::Append { .. }
            | ClientOperation::Delete { .. }
            | ClientOperation::SetAdd(_)
            | ClientOperation::Enqueue(_)
            | ClientOperation::Ack(_)
                if uses_autocommit =>
            {
                sql.apply(op).await
            }
            // These lock their one row, so a stronger level would only add aborts.
            _ => sql.transact("READ COMMITTED", op).await,
        }
    }
}

/// The statements of one operation.
struct Statements<'a> {
    tables: &'a Tables,
    session: &'a mut Session,
    attempt: &'a mut Attempt,
    used_index: &'a mut bool,
    is_in_transaction: bool,
}

impl Statements<'_> {
    async fn transact(&mut self, isolation: &str, op: &Invocation) -> Result<Value, ClientError> {
        let begin = fill(&self.tables.dialect.begin, &[("isolation", isolation)]);
        if begin.is_empty() {
            return self.apply(op).await;
        }
        self.is_in_transaction = true;
        let transaction = async {
            for statement in statements(&begin) {
                self.run(statement).await?;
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
        let table = &self.tables.main;
        match ClientOperation::parse(op)? {
            ClientOperation::Read { key } => self.get(key).await,
            ClientOperation::Write { key, value } => self.put(key, value).await,
            ClientOperation::ReadText { key } => Ok(self.select(key, "").await?.into()),
            ClientOperation::WriteText { key, text } => {
                let text = literal(text)?;
                self.upsert(key, &text, &text).await
            }
            ClientOperation::Delete { key } => self.delete(key).await,
            ClientOperation::Cas { key, old, new } => {
                if self.select(key, &self.tables.dialect.for_update).await? != Some(old.to_string())
                {
                    return Err(ClientError::Precondition);
                }
                self.put(key, new).await
            }
            ClientOperation::Append { key, id } => {
                self.upsert(key, &literal(id)?, &self.appended(table, id)).await?;
                Ok(log_reply(self.session.server(), "id", json!(id)))
            }
            ClientOperation::ReadLog { key } => {
                let row = self.select(key, "").await?;
                Ok(log_reply(
                    self.session.server(),
                    "values",
                    row.iter().flat_map(|ids| ids.split(',')).collect(),
                ))
            }
            ClientOperation::SetAdd(element) => self.put(&format!("set/{element}"), element).await,
            ClientOperation::SetRead => {
                let rows = self.run(&format!("SELECT v FROM {table} WHERE k LIKE 'set/%'")).await?;
                Ok(Value::List(rows.iter().flatten().map(decode).collect()))
            }
            ClientOperation::CounterAdd(amount) => {
                // This locks the row even if it is new.
                self.upsert("counter", "'0'", &format!("{table}.v")).await?;
                let count = self.number("counter", &self.tables.dialect.for_update).await?;
                self.put("counter", count + amount).await
            }
            ClientOperation::CounterRead => Ok(self.number("counter", "").await?.into()),
            ClientOperation::Enqueue(element) => {
                self.put(&format!("queue/{element:020}"), element).await
            }
            ClientOperation::Dequeue => self.dequeue().await,
            ClientOperation::Ack(element) => {
                self.delete(&delivered_key(&element.to_string())).await
            }
            ClientOperation::ListTxn(steps) | ClientOperation::RangeTxn(steps) => {
                self.list_steps(steps).await
            }
            ClientOperation::RollbackTxn(steps) => {
                self.list_steps(steps).await?;
                Err(ClientError::Definite(ROLLED_BACK.into()))
            }
            ClientOperation::ReplicaTxn(steps) => self.snapshot(&steps).await,
            ClientOperation::RegisterTxn(steps) => self.register_steps(steps).await,
            ClientOperation::BankTransfer { from, to, amount } => {
                let source = self.number(&format!("account/{from}"), "").await?;
                let target = self.number(&format!("account/{to}"), "").await?;
                self.put(&format!("account/{from}"), source - amount).await?;
                self.put(&format!("account/{to}"), target + amount).await
            }
            ClientOperation::BankRead { accounts } => {
                let mut balances = Vec::new();
                for account in 0..accounts {
                    balances.push(self.number(&format!("account/{account}"), "").await?.into());
                }
                Ok(Value::List(balances))
            }
            _ => Err(ClientOperation::unsupported(op)),
        }
    }

    /// Returns the first element, and moves it behind all others until it is acknowledged. So an element whose
    /// delivery was lost comes again.
    async fn dequeue(&mut self) -> Result<Value, ClientError> {
        let Tables { main, dialect, .. } = self.tables;
        let sql = format!(
            "SELECT k, v FROM {main} WHERE k LIKE 'queue/%' ORDER BY k LIMIT 1 {}",
            dialect.for_update
        );
        let row = self.run(&sql).await?.pop();
        let Some([key, element]) = row.as_deref() else { return Ok(Value::Nil) };
        if let Value::Int(number) = decode(element)
            && *key != delivered_key(element)
        {
            // In this order, a store without transactions cannot lose it in between.
            self.put(&delivered_key(element), number).await?;
            self.delete(key).await?;
        }
        Ok(decode(element))
    }

    async fn list_steps(&mut self, steps: Vec<MicroOp>) -> Result<Value, ClientError> {
        let mut reads = Vec::new();
        for MicroOp { key, write, through, removes } in steps {
            let table = self.tables.of_list(key);
            if let Some(element) = write.filter(|_| removes) {
                self.remove_list(key, element).await?;
            } else if let Some(element) = write {
                let values = format!("{key}, {key}, '{element}'");
                let new = self.appended(&table, &element.to_string());
                self.upsert_row(&table, "id, sk, v", &values, &new).await?;
            } else if let Some(last) = through {
                let rows = self.lists_where(&format!("sk BETWEEN {key} AND {last}")).await?;
                reads.push(Value::List(
                    rows.into_iter().map(|(key, list)| Value::pair(key, list)).collect(),
                ));
            } else {
                *self.used_index = !*self.used_index;
                let column = if *self.used_index { "sk" } else { "id" };
                let rows =
                    self.run(&format!("SELECT v FROM {table} WHERE {column} = {key}")).await?;
                // An index that returns a row twice then shows its elements twice.
                reads.push(Value::List(
                    rows.iter().flatten().flat_map(|text| elements(text)).collect(),
                ));
            }
        }
        Ok(Value::List(reads))
    }

    /// Takes a row out of every range. Half of the rows are deleted, and the others get another indexed value.
    async fn remove_list(&mut self, key: i64, element: i64) -> Result<(), ClientError> {
        let table = self.tables.of_list(key);
        if self.run(&format!("SELECT v FROM {table} WHERE id = {key}")).await?
            != [[element.to_string()]]
        {
            return Err(ClientError::Precondition);
        }
        let change = if key % 2 == 0 {
            format!("DELETE FROM {table}")
        } else {
            format!("UPDATE {table} SET sk = -1")
        };
        self.change(&format!("{change} WHERE id = {key}")).await
    }

    /// Reads lists in one statement, which sees one snapshot at every isolation level. Readers disagree
    /// only for moments, so they have to take as many snapshots as they can.
    async fn snapshot(&mut self, steps: &[MicroOp]) -> Result<Value, ClientError> {
        let keys = Vec::from_iter(steps.iter().map(|step| step.key.to_string()));
        let rows = self.lists_where(&format!("id IN ({})", keys.join(", "))).await?;
        let list = |step: &MicroOp| {
            let row = rows.iter().find(|(key, _)| key.as_int() == Some(step.key));
            row.map_or(Value::List(Vec::new()), |(_, list)| list.clone())
        };
        Ok(Value::List(steps.iter().map(list).collect()))
    }

    /// Returns the key and the elements of each list that meets a condition, in the order of the keys.
    async fn lists_where(&mut self, condition: &str) -> Result<Vec<(Value, Value)>, ClientError> {
        let select = |table| format!("SELECT id, v FROM {table} WHERE {condition}");
        let sql =
            Vec::from_iter(self.tables.of_lists().into_iter().map(select)).join(" UNION ALL ");
        let mut lists = Vec::new();
        for row in self.run(&sql).await? {
            if let [key, text] = &row[..] {
                lists.push((decode(key), Value::List(elements(text).collect())));
            }
        }
        lists.sort();
        Ok(lists)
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

    /// Reads an integer that is 0 at first.
    async fn number(&mut self, key: &str, locking: &str) -> Result<i64, ClientError> {
        let Some(stored) = self.select(key, locking).await? else { return Ok(0) };
        stored.parse().map_err(|_| ClientError::Definite(format!("{GARBLED}{}", decode(&stored))))
    }

    async fn get(&mut self, key: &str) -> Result<Value, ClientError> {
        Ok(self.select(key, "").await?.map(decode).into())
    }

    async fn select(&mut self, key: &str, locking: &str) -> Result<Option<String>, ClientError> {
        let sql =
            format!("SELECT v FROM {} WHERE k = {} {locking}", self.tables.main, literal(key)?);
        Ok(self.run(&sql).await?.into_iter().flatten().next())
    }

    async fn delete(&mut self, key: &str) -> Result<Value, ClientError> {
        let sql = format!("DELETE FROM {} WHERE k = {}", self.tables.main, literal(key)?);
        self.change(&sql).await.map(|()| Value::Nil)
    }

    async fn put(&mut self, key: &str, value: i64) -> Result<Value, ClientError> {
        let value = format!("'{value}'");
        self.upsert(key, &value, &value).await
    }

    /// Returns the expression for a row's elements with one more.
    fn appended(&self, table: &str, element: &str) -> String {
        fill(&self.tables.dialect.concat, &[("table", table), ("suffix", &format!("',{element}'"))])
    }

    async fn upsert(&mut self, key: &str, initial: &str, new: &str) -> Result<Value, ClientError> {
        let values = format!("{}, {initial}", literal(key)?);
        self.upsert_row(&self.tables.main, "k, v", &values, new).await.map(|()| Value::Nil)
    }

    /// Inserts a row, whose first column is its key, or else sets its `v` to `new`.
    async fn upsert_row(
        &mut self,
        table: &str,
        columns: &str,
        values: &str,
        new: &str,
    ) -> Result<(), ClientError> {
        let key = columns.split(',').next().unwrap_or_default();
        let parts = [
            ("table", table),
            ("columns", columns),
            ("key", key),
            ("values", values),
            ("new", new),
        ];
        for statement in statements(&fill(&self.tables.dialect.upsert, &parts)) {
            self.change(statement).await?;
        }
        Ok(())
    }

    /// Runs a statement that changes rows. Without a transaction around it, its outcome can be unknown.
    async fn change(&mut self, sql: &str) -> Result<(), ClientError> {
        if !self.is_in_transaction {
            return self.attempt.mutate(self.session.execute(sql)).await.map(drop);
        }
        self.run(sql).await.map(drop)
    }

    async fn run(&mut self, sql: &str) -> Result<Vec<Row>, ClientError> {
        self.attempt.query(self.session.execute(sql)).await
    }
}

/// The key of a delivered element. Those of the others go on with a digit, and so come first.
fn delivered_key(element: &str) -> String {
    format!("queue/delivered-{element}")
}

fn elements(text: &str) -> impl Iterator<Item = Value> {
    text.split(',').map(decode)
}

/// Quotes a key or an id. Escaping depends on server settings, so text that needs it is refused.
fn literal(text: &str) -> Result<String, ClientError> {
    if text.contains(['\'', '\\', ',', ';']) {
        return Err(ClientError::Protocol(format!(
            "`{text}` contains a quote, backslash, comma or semicolon"
        )));
    }
    Ok(format!("'{text}'"))
}
