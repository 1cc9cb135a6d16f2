//! Controls `proxy.py`, which adds fencing, TLS and SASL to the mock broker.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::wait;
use serde_json::Value;

use crate::bridge::{Setting, TIMEOUT};

pub(crate) struct Proxy {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Proxy {
    /// Starts a proxy and directs the bridges of `setting` to it.
    pub(crate) fn start(setting: &mut Setting, is_secure: bool) -> Proxy {
        let mut child =
            Command::new(std::env::var("PLATBOOK_PYTHON").expect("`make test` sets it"))
                .arg(package_path("tests/proxy.py"))
                .arg(setting.brokers.bootstrap_servers())
                .args(is_secure.then(|| setting.dir.path()))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("the proxy starts");
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let mut proxy = Proxy { child, output };
        setting.address = proxy.read()["brokers"].as_str().expect("an address").to_string();
        proxy
    }

    /// Executes a command and returns the proxy's state.
    pub(crate) fn command(&mut self, command: &str) -> Value {
        let input = self.child.stdin.as_mut().expect("the input is piped");
        writeln!(input, "{command}").expect("the proxy is running");
        self.read()
    }

    pub(crate) async fn until(&mut self, what: &str, holds: impl Fn(&Value) -> bool) {
        wait::until(what, TIMEOUT, async || {
            let state = self.command("state");
            if holds(&state) { Ok(()) } else { Err(state) }
        })
        .await
        .unwrap_or_else(|error| panic!("{error}"));
    }

    fn read(&mut self) -> Value {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("the proxy responds");
        serde_json::from_str(&line).expect("JSON")
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Waiting closes the input, which ends the proxy.
        let _ = self.child.wait();
    }
}
