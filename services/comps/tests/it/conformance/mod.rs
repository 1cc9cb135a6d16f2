//! Runs the sink conformance suite, and the tests of the real program in `comps`.

mod comps;

use std::process::Command;

use anyhow::{Result, ensure};
use platbook_chaos_tests::beside::program;
use platbook_chaos_tests::http;
use platbook_conformance::{Expected, Fault, Kind, Launch, Scenario, Setup, Subject, replace_dir};

mod comps_sink {
    platbook_conformance::suite!(super::Comps);
}

struct Comps(Setup);

impl Subject for Comps {
    const KIND: Kind = Kind::Copy;

    async fn create(setup: &Setup) -> Result<Comps> {
        Ok(Comps(setup.clone()))
    }

    /// The shell records the process ID, and makes a file size limit an error instead of a signal.
    fn launch(&self) -> Launch {
        let script = r#"cd "$0" && trap '' XFSZ && echo $$ > comps.pid && exec "$@""#;
        let paths = [self.0.dir.clone(), program("platbook-comps")];
        let [dir, binary] = paths.map(|path| path.display().to_string());
        let args = vec!["-c".into(), script.into(), dir, binary, "--data=data".into()];
        Launch { binary: "/bin/sh".into(), args, env: Vec::new() }
    }

    /// The suite's listings cannot be valued, so the database holds only their revisions.
    async fn check(&mut self, expected: &Expected) -> Result<()> {
        let status = http::get(&self.0.address, "/v1/comps/status", &[]).await?.json();
        ensure!(status["listings"] == expected.listings.len(), "{status}");
        let verified =
            comps::run(&self.0.dir, &format!("verify --comps http://{}", self.0.address));
        verified.map(drop).map_err(anyhow::Error::msg)
    }

    async fn verify(&mut self, _: &Expected) -> Result<()> {
        if self.0.scenario == Scenario::FaultyDestination {
            let metrics = platbook_chaos_tests::Scrape::of(&self.0.address).await?;
            ensure!(metrics.sum("platbook_sink_errors_total", "") > 0.0, "no write failed");
        }
        Ok(())
    }

    /// A local disk has no throttling response, so throttling suspends the process as a stall does.
    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        let script = match fault {
            Some(Fault::Stall | Fault::Throttle) => "kill -STOP $0",
            // The write-ahead log is already longer, and the files of a reopening would be too.
            Some(Fault::Reject) => "prlimit --pid $0 --fsize=1024:",
            None => "kill -CONT $0 && prlimit --pid $0 --fsize=unlimited:",
        };
        let pid = std::fs::read_to_string(self.0.dir.join("comps.pid"))?;
        ensure!(Command::new("sh").args(["-c", script, pid.trim()]).status()?.success());
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        replace_dir(&self.0.dir.join("data"), &self.0.dir.join("saved"))
    }

    async fn roll_back(&mut self) -> Result<()> {
        replace_dir(&self.0.dir.join("saved"), &self.0.dir.join("data"))
    }
}
