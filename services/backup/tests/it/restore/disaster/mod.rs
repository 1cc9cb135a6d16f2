//! Tests that replace a one-node cluster at the same address and restore it.

mod group;
mod ordering;
mod parts;
mod resume;
mod secured;
mod services;

use std::path::PathBuf;
use std::process::{Command, Output};

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Process, Program, http, wait};
use platbook_client::Client;
use serde_json::Value;

use crate::store::{program, succeeded};

struct Site {
    node: Option<Process>,
    router: Option<Process>,
    node_address: String,
    address: String,
    client: Client,
    ordering: &'static str,
    /// The table `[router.limits]` of the next router.
    limits: &'static str,
    backup: PathBuf,
    dir: tempfile::TempDir,
}

impl Site {
    async fn start(ordering: &'static str) -> Site {
        let dir = tempfile::tempdir().expect("a directory");
        let mut free = free_addresses(2).expect("free ports");
        let mut site = Site {
            node: None,
            router: None,
            client: Client::new(format!("http://{}", free[0]))
                .expect("a URL")
                .with_deadline(TIMEOUT),
            address: free.remove(0),
            node_address: free.remove(0),
            ordering,
            limits: "",
            backup: dir.path().join("backup"),
            dir,
        };
        site.replace("original", "--shards=2").await;
        site
    }

    fn spawn(&self, name: &str, binary: &str, args: &str, path: Option<PathBuf>) -> Process {
        let args = args.split(' ').map(Into::into).chain(path.map(Into::into)).collect();
        let logs = self.dir.path().join("logs");
        let program =
            Program { name: name.into(), binary: program(binary), args, env: vec![], logs };
        Process::start(program).expect("the program starts")
    }

    /// Kills the node and starts one with the data directory `data`.
    fn replace_node(&mut self, data: &str, flags: &str) {
        self.node = None;
        let address = &self.node_address;
        let args = format!(
            "node --id=1 --listen={address} --peers=1={address} --log-segment-bytes=8388608 \
             {flags} --data"
        );
        self.node = Some(self.spawn("node", "platbook", &args, Some(self.dir.path().join(data))));
    }

    async fn replace(&mut self, data: &str, flags: &str) {
        self.router = None;
        self.replace_node(data, flags);
        let Site { address, node_address, ordering, .. } = &*self;
        let config = self.dir.path().join("router.toml");
        std::fs::write(&config, format!("[router.limits]\n{}", self.limits)).expect("is writable");
        let args = format!(
            "router --listen={address} --nodes={node_address} --ordering={ordering} --config"
        );
        self.router = Some(self.spawn("router", "platbook", &args, Some(config)));
        self.client.admin().restore_status().await.expect("the cluster starts");
    }

    fn command(&self, binary: &str) -> Command {
        let mut command = Command::new(program(binary));
        command.env("PLATBOOK_ROUTER", format!("http://{}", self.address));
        command.env("PLATBOOK_BACKUP", &self.backup);
        command
    }

    fn run(&self, binary: &str, args: &[&str]) -> Output {
        self.command(binary).args(args).output().expect("it runs")
    }

    fn back_up(&self) {
        succeeded(&self.run("platbook-backup", &["--until-now"]));
    }

    fn restore(&self) -> Value {
        crate::backup::report(&self.run("platbook-restore", &["--memory-mib=1"]))
    }

    /// Waits until `path` responds with 503 and names `cause`.
    async fn refuses(&self, path: &str, cause: &str) {
        let check = async || {
            let response = http::get(&self.address, path, &[]).await?;
            let text = response.text();
            anyhow::ensure!(response.status == 503 && text.contains(cause), text);
            Ok(())
        };
        wait::until("the router reports the cause", TIMEOUT, check).await.expect("it does");
    }
}
