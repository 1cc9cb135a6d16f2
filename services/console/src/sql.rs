//! The `platbook-sql` process that answers the console's queries.
//!
//! It keeps the query engine out of the console, and reads the tables' logs once instead of for
//! every page. It is started again after a failure, and ends when the console closes its input.
//! `services/sql/src/pipe.rs` describes the protocol.

use std::collections::HashMap;
use std::process::Stdio;

use anyhow::{Context, anyhow};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Duration, Instant, sleep_until};

/// The number of requests, and of each result's rows, that can wait.
const QUEUED_MAX: usize = 16;
/// The process ends every query well within this time, so one that stays silent has stalled.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A query with its parameters, and the destination of the lines of its result.
type Request = (Value, mpsc::Sender<String>);

#[derive(Default)]
pub(crate) struct Sql(Mutex<Option<mpsc::Sender<Request>>>);

pub(crate) struct Rows(mpsc::Receiver<String>);

impl Sql {
    /// Sends a query, after starting `command` if no process is running.
    pub(crate) async fn query(
        &self,
        words: &[&str],
        command: impl FnOnce() -> anyhow::Result<Command>,
    ) -> anyhow::Result<Rows> {
        let mut running = self.0.lock().await;
        let requests = match running.as_ref().filter(|requests| !requests.is_closed()) {
            Some(requests) => requests,
            None => {
                let child = command()?.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
                let child = child.context("cannot start platbook-sql")?;
                let (requests, inbox) = mpsc::channel(QUEUED_MAX);
                tokio::spawn(async {
                    if let Err(error) = relay(child, inbox).await {
                        tracing::warn!(%error, "platbook-sql has failed and will be restarted");
                    }
                });
                running.insert(requests)
            }
        };
        let (lines, rows) = mpsc::channel(QUEUED_MAX);
        requests.send((json!(words), lines)).await?;
        Ok(Rows(rows))
    }
}

impl Rows {
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Value>> {
        let line = self.0.recv().await.context("platbook-sql has ended")?;
        match line.strip_prefix('!') {
            Some(error) => Err(anyhow!("platbook-sql: {error}")),
            None if line == "." => Ok(None),
            None => serde_json::from_str(&line).context("invalid row"),
        }
    }
}

async fn relay(mut child: Child, mut inbox: mpsc::Receiver<Request>) -> anyhow::Result<()> {
    let mut input = child.stdin.take().context("stdin is not piped")?;
    let mut output = BufReader::new(child.stdout.take().context("stdout is not piped")?).lines();
    let mut waiting: HashMap<u64, mpsc::Sender<String>> = HashMap::new();
    let mut heard_at = Instant::now();
    let mut number = 0;
    loop {
        tokio::select! {
            // Abandoned queries still count, so the requests always fit into the pipe.
            request = inbox.recv(), if waiting.len() < QUEUED_MAX => {
                let Some((words, lines)) = request else { return Ok(()) };
                if waiting.is_empty() {
                    heard_at = Instant::now();
                }
                number += 1;
                waiting.insert(number, lines);
                input.write_all(format!("[{number},{words}]\n").as_bytes()).await?;
            }
            line = output.next_line() => {
                let line = line?.context("it has exited")?;
                let (number, text) = line.split_once(' ').context("invalid output")?;
                let number = number.parse()?;
                if let Some(lines) = waiting.get(&number) {
                    // The page may have been closed.
                    let _ = lines.send(text.to_string()).await;
                }
                if !text.starts_with('{') {
                    waiting.remove(&number);
                }
                heard_at = Instant::now();
            }
            () = sleep_until(heard_at + SILENCE_MAX), if !waiting.is_empty() => {
                return Err(anyhow!("it does not respond"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_process_answers_many_queries_and_a_dead_one_is_replaced() {
        let command = || {
            let mut command = Command::new("sh");
            command.args(["-c", "read a; echo '1 {}'; echo 1 .; read a; echo '2 !no'; read a"]);
            Ok(command)
        };
        let sql = Sql::default();
        for _ in 0..2 {
            let mut rows = sql.query(&["a"], command).await.unwrap();
            assert_eq!(
                [rows.next().await.unwrap(), rows.next().await.unwrap()],
                [Some(json!({})), None]
            );
            for expected in ["platbook-sql: no", "platbook-sql has ended"] {
                let error = sql.query(&["a"], command).await.unwrap().next().await.unwrap_err();
                assert_eq!(error.to_string(), expected);
            }
        }
    }
}
