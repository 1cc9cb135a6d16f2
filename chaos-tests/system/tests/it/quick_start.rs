//! Follows `docs/quickstart.md` on the demo.
//!
//! Each `sh` block is run, and its output is compared with the `text` block that follows it. The
//! figures depend on the moving market, so only the words are compared. The guides that continue
//! from there are then followed on the same demo.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::{Process, Program, http, wait};

use crate::python::run_script;

const TIMEOUT: Duration = Duration::from_secs(240);

struct Step<'a> {
    script: &'a str,
    output: &'a str,
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps: Vec<Step<'_>> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        match (block.split_once('\n'), steps.last_mut()) {
            (Some(("sh", script)), _) => steps.push(Step { script, output: "" }),
            (Some(("text", output)), Some(step)) => step.output = output,
            _ => {}
        }
    }
    steps
}

/// Returns the first word of each line that is neither a figure nor an omission.
fn labels(text: &str) -> impl Iterator<Item = &str> {
    let words = text.lines().filter_map(|line| line.split(' ').next());
    words.filter(|word| word.starts_with(|first: char| first.is_ascii_alphabetic()))
}

/// Returns the rest of the line that the demo prints after `marker`.
async fn printed(demo: &mut Process, marker: &str) -> String {
    let found = wait::until(marker, TIMEOUT, async || {
        demo.check().expect("the demo is running");
        let log = std::fs::read_to_string(demo.log()).expect("a log");
        let rest = log.split_once(marker).and_then(|(_, rest)| rest.split_once('\n'));
        rest.map(|(line, _)| line.trim().to_string()).ok_or(log)
    });
    found.await.expect("the demo prints the marker")
}

/// Moves the default addresses in `text` as `--listen` does.
fn relocated(text: &str, router: &str) -> String {
    let first: u16 = router.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    (0..=8).fold(text.to_string(), |text, offset| {
        text.replace(&format!(":{}", 8_080 + offset), &format!(":{}", first + offset))
    })
}

fn run(step: &Step<'_>, dir: &Path, router: &str) -> Result<(), String> {
    let programs = Path::new(crate::platbook_path()).parent().expect("a directory").display();
    let mut shell = Command::new("bash");
    shell.args(["-ec", &relocated(step.script, router)]).current_dir(dir);
    shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap_or_default()));
    for (name, port) in [("ROUTER", 8_080), ("SEARCH", 8_081), ("COMPS", 8_088)] {
        let url = relocated(&format!("http://127.0.0.1:{port}"), router);
        shell.env(format!("PLATBOOK_{name}"), url);
    }
    let output = shell.env("PLATBOOK_CONFIG", "terminal.toml").output().expect("bash runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let missing = labels(step.output).find(|label| !labels(&stdout).any(|found| found == *label));
    if output.status.success() && missing.is_none() {
        return Ok(());
    }
    Err(format!("{missing:?} in\n{stdout}{}", String::from_utf8_lossy(&output.stderr)))
}

#[tokio::test]
async fn the_quick_start_leads_to_an_opportunity_and_its_email() {
    follow(&package_path("../.."), &package_path("tests/python")).await;
}

/// Follows the manual of the checkout `root`, whose `scripts` run the guides.
pub(crate) async fn follow(root: &Path, scripts: &Path) {
    let page = std::fs::read_to_string(root.join("docs/quickstart.md")).expect("the quick start");
    let script = |name: &str| scripts.join(name).display().to_string();
    let guides = |dir: &str, router: &str| {
        run_script(&script("shell_examples.py"), &["run", crate::platbook_path(), dir, router]);
        run_script(&script("python_examples.py"), &[crate::platbook_path(), dir, router]);
    };
    follow_and_then(&page, guides).await;
}

/// `then` receives the reader's directory and the router's address while the demo still runs.
async fn follow_and_then(page: &str, then: impl FnOnce(&str, &str)) {
    let dir = tempfile::tempdir().expect("a directory");
    // The page shows the output in a terminal.
    std::fs::write(dir.path().join("terminal.toml"), "output = 'table'").expect("it is written");
    let router = free_addresses(1).expect("a free port").remove(0);
    let data = dir.path().join("demo").display().to_string();
    let program = Program::new(
        "demo",
        crate::platbook_path(),
        ["demo", "--limit", "3000", "--listen", &router, "--data", &data],
        dir.path(),
    );
    let mut demo = Process::start(program).expect("the demo starts");
    let address = printed(&mut demo, "open the web application at http://").await;
    let console = address.strip_suffix("/opportunities").expect("the page of opportunities");
    let steps = steps(page);
    assert!(steps.len() >= 6, "where are the commands?");
    for step in &steps {
        // The services learn of a write a little later.
        let followed = async || run(step, dir.path(), &router);
        wait::until(step.script, TIMEOUT, followed).await.expect("the page is right");
    }
    let listed = http::get(console, "/api/opportunities?zip=98052", &[]).await.expect("a list");
    assert!(listed.text().contains("100 Example Way"), "{}", listed.text());
    let headline =
        page.split('`').find(|code| code.starts_with("Opportunity: ")).expect("a headline");
    let mailbox = printed(&mut demo, "\nemails ").await;
    let has_arrived = async || {
        let mut files = std::fs::read_dir(&mailbox).into_iter().flatten().flatten();
        let found = files.any(|file| {
            std::fs::read_to_string(file.path()).is_ok_and(|mail| mail.contains(headline))
        });
        found.then_some(()).ok_or(&mailbox)
    };
    wait::until(headline, TIMEOUT, has_arrived).await.expect("the email is written");
    then(dir.path().to_str().expect("a UTF-8 path"), &router);
    demo.interrupt().expect("the demo is running");
    assert_eq!(demo.ended_within(TIMEOUT).await.expect("the demo exits").code(), Some(0));
}
