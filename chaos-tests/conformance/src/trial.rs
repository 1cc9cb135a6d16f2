//! The processes of one test, and the steps that scenarios are composed of.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::{Process, Program, Scrape, http};
use tokio::time::{Instant, sleep};

use crate::store::{Store, TIMEOUT};
use crate::{Expected, Kind, Launch, Proxy, ProxyMode, Scenario, Setup, Subject};

const POLL: Duration = Duration::from_millis(250);

pub(crate) struct Trial<S> {
    sink: Option<Process>,
    pub(crate) subject: S,
    pub(crate) store: Store,
    /// The sink's connection to the router.
    pub(crate) link: Proxy,
    pub(crate) expected: Expected,
    address: String,
    logs: PathBuf,
}

impl<S: Subject> Trial<S> {
    pub(crate) async fn create(scenario: Scenario, dir: &Path) -> Result<Self> {
        let store = Store::start(dir, scenario == Scenario::SplitAndExpiredMarkers).await?;
        let setup = Setup {
            scenario,
            dir: dir.join("sink"),
            router: format!("http://{}", store.router),
            address: free_addresses(1)?.remove(0),
        };
        std::fs::create_dir(&setup.dir)?;
        Ok(Trial {
            sink: None,
            subject: S::create(&setup).await?,
            link: Proxy::start(&store.router).await?,
            store,
            expected: Expected::default(),
            address: setup.address,
            logs: dir.join("logs"),
        })
    }

    pub(crate) fn spawn(&mut self) -> Result<()> {
        let Launch { binary, mut args, mut env } = self.subject.launch();
        args.push(format!("--router=http://{}", self.link.address()));
        args.push(format!("--listen={}", self.address));
        if S::SHARES_STORE_CLOCK {
            env.extend(self.store.clock.clone());
        }
        let args = args.into_iter().map(Into::into).collect();
        let program = Program { name: "sink".into(), binary, args, env, logs: self.logs.clone() };
        self.sink = Some(Process::start(program)?);
        Ok(())
    }

    pub(crate) async fn start(&mut self) -> Result<()> {
        self.spawn()?;
        self.ready().await
    }

    pub(crate) async fn ready(&mut self) -> Result<()> {
        self.eventually("the sink is ready", async |trial| {
            let response = http::get(&trial.address, "/readyz", &[]).await?;
            ensure!(response.status == 200, "{}", response.text());
            ensure!(trial.last_success().await? > 0.0, "the sink has not reported a success");
            Ok(())
        })
        .await?;
        self.subject.on_ready().await
    }

    pub(crate) fn kill(&mut self) {
        self.sink = None;
    }

    pub(crate) async fn stop(&mut self) -> Result<()> {
        let mut sink = self.sink.take().context("the sink is not running")?;
        let status = sink.terminate(TIMEOUT).await?;
        ensure!(status.success(), "the sink responded to SIGTERM with {status}");
        Ok(())
    }

    /// Begins an outage after which the sink will resume from its current position.
    pub(crate) async fn suspend(&mut self) -> Result<()> {
        if S::KIND != Kind::LiveEvents {
            self.stop().await?;
        }
        self.link.set_mode(ProxyMode::Close);
        Ok(())
    }

    pub(crate) async fn resume(&mut self) -> Result<()> {
        self.link.set_mode(ProxyMode::Forward);
        if self.sink.is_none() {
            self.start().await?;
        }
        Ok(())
    }

    /// Writes one round of changes.
    pub(crate) async fn mutate(&mut self) -> Result<()> {
        self.store.write(&self.expected.mutate()).await
    }

    /// Waits until the destination reflects all writes.
    pub(crate) async fn converge(&mut self, stage: &str) -> Result<()> {
        let condition = format!("the destination is correct {stage}");
        self.eventually(&condition, async |trial| trial.subject.check(&trial.expected).await)
            .await?;
        self.expected.changed.clear();
        Ok(())
    }

    /// Waits until the sink has reported a gap of this kind and has committed again.
    pub(crate) async fn expect_gap(&mut self, kind: &str) -> Result<()> {
        self.expected.changed.clear();
        self.eventually(&format!("the sink reports a gap of kind {kind}"), async |trial| {
            ensure!(trial.metric("platbook_sink_gaps_total", kind).await? > 0.0, "no gap counted");
            let gap = trial.metric("platbook_sink_last_gap_timestamp_seconds", "").await?;
            ensure!(trial.last_success().await? > gap, "the sink has not committed since the gap");
            Ok(())
        })
        .await
    }

    /// Waits until the sink has logged a gap of this kind and exited with an error.
    pub(crate) async fn expect_refusal(&mut self, kind: &str) -> Result<()> {
        let mut sink = self.sink.take().context("the sink is not running")?;
        ensure!(!sink.ended_within(TIMEOUT).await?.success(), "the sink exited with 0");
        ensure!(std::fs::read_to_string(sink.log())?.contains(kind), "the gap is not logged");
        Ok(())
    }

    pub(crate) async fn metric(&self, name: &str, label: &str) -> Result<f64> {
        Ok(Scrape::of(&self.address).await?.sum(name, label))
    }

    async fn last_success(&self) -> Result<f64> {
        self.metric("platbook_sink_last_success_timestamp_seconds", "").await
    }

    /// Repeats `check` until it succeeds. Fails immediately if the sink exits.
    pub(crate) async fn eventually(
        &mut self,
        condition: &str,
        mut check: impl AsyncFnMut(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.sink.as_mut().map(Process::check).transpose()?;
            let result = check(self).await;
            if result.is_ok() || Instant::now() >= deadline {
                return result.with_context(|| format!("timed out waiting until {condition}"));
            }
            sleep(POLL).await;
        }
    }
}
