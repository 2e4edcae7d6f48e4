//! The controller's end of the protocol, for one request at a time.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use deposed_agent::command::{RunScript, ScriptEnd};
use deposed_agent::member::Member;
use deposed_agent::protocol::{Envelope, Message, Rejection};
use deposed_agent::{FaultReply, FaultRequest, Request};

/// A connection to an agent.
pub(crate) struct Connection {
    pub(crate) agent: Child,
    pub(crate) requests: ChildStdin,
    replies: BufReader<ChildStdout>,
    /// The token with which requests are sent.
    pub(crate) token: Option<u64>,
    /// The member that requests are for.
    pub(crate) member: Option<Member>,
}

impl Connection {
    /// Connects to an agent on a command's stdin and stdout.
    pub(crate) fn to(command: &mut Command) -> Self {
        let mut agent = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let requests = agent.stdin.take().unwrap();
        let replies = BufReader::new(agent.stdout.take().unwrap());
        Self { agent, requests, replies, token: None, member: None }
    }

    /// Sends a request without waiting for its reply.
    pub(crate) fn send<R: Request>(&mut self, request: &R) {
        let body = serde_json::value::to_raw_value(request).unwrap();
        let envelope = Envelope {
            id: 1,
            token: self.token,
            member: self.member.clone(),
            name: R::NAME.into(),
            body,
            input_length: 0,
        };
        let line = serde_json::to_string(&envelope).unwrap() + "\n";
        self.requests.write_all(line.as_bytes()).unwrap();
    }

    pub(crate) fn try_ask<R: Request>(&mut self, request: &R) -> Result<R::Reply, Rejection> {
        self.send(request);
        loop {
            let mut line = String::new();
            self.replies.read_line(&mut line).unwrap();
            if let Message::Reply { result, .. } = serde_json::from_str(&line).unwrap() {
                return result.map(|reply| serde_json::from_str(reply.get()).unwrap());
            }
        }
    }

    #[track_caller]
    pub(crate) fn ask<R: Request>(&mut self, request: &R) -> R::Reply {
        self.try_ask(request).unwrap()
    }

    /// Returns the reason why a request fails.
    #[track_caller]
    pub(crate) fn failure<R: Request>(&mut self, request: &R) -> String {
        match self.try_ask(request).map(drop) {
            Err(Rejection::Failed(error)) => error.to_string(),
            other => panic!("{other:?}"),
        }
    }

    /// Runs a script that must succeed, and returns its trimmed output.
    #[track_caller]
    pub(crate) fn sh(&mut self, text: &str) -> String {
        match self.ask(&script(&format!("set -e; {text}"))) {
            ScriptEnd::Exited { status: 0, stdout, .. } => {
                String::from_utf8(stdout.0).unwrap().trim().into()
            }
            ScriptEnd::Exited { stderr, .. } => panic!("{}", String::from_utf8_lossy(&stderr.0)),
            ScriptEnd::TimedOut => panic!("`{text}` did not end"),
        }
    }

    pub(crate) fn renew(&mut self, ttl: Duration) {
        let ttl_ms = ttl.as_millis() as u64;
        assert_eq!(self.ask(&FaultRequest::Renew { ttl_ms }), FaultReply::Done);
    }

    pub(crate) fn kill(&mut self) {
        self.agent.kill().unwrap();
        self.agent.wait().unwrap();
    }
}

pub(crate) fn script(text: &str) -> RunScript {
    RunScript { script: text.into(), within: Duration::from_secs(600), is_idempotent: false }
}
