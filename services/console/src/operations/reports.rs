//! Serves the reports that `platbook chaos run --report` writes to a directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::extract::State;
use axum::response::{Html, IntoResponse, Response};
use http::header;
use platbook_api::ApiError;
use platbook_api::params::Segment;
use platbook_protocol::problem::Code;
use platbook_server::blocking::blocking;
use serde_json::{Value, json};

use crate::app::App;
use crate::reply::ApiResult;

/// The number of reports to list.
const LISTED: usize = 20;
/// A report is a self-contained page, so it may neither load resources nor run scripts.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Lists the newest reports with their modification times in Unix milliseconds.
pub(crate) async fn list(dir: &Path) -> Value {
    let found = async {
        let dir = dir.to_owned();
        blocking(move || newest(&dir)).await.map_err(io::Error::other)?
    };
    match found.await {
        Ok(found) => found.into_iter().map(|(at, name)| json!({"name": name, "at": at})).collect(),
        Err(error) => json!({"error": format!("{}: {error}", dir.display())}),
    }
}

fn newest(dir: &Path) -> io::Result<Vec<(u64, String)>> {
    let mut found = Vec::new();
    for entry in dir.read_dir()? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        if is_report(&name) {
            let written = entry.metadata()?.modified()?.duration_since(UNIX_EPOCH);
            found.push((written.unwrap_or_default().as_millis() as u64, name));
        }
    }
    found.sort_unstable_by(|one, other| other.cmp(one));
    found.truncate(LISTED);
    Ok(found)
}

/// Returns whether `name` is an HTML file directly inside the directory.
fn is_report(name: &str) -> bool {
    let path = Path::new(name);
    path.file_name() == Some(name.as_ref()) && path.extension().is_some_and(|kind| kind == "html")
}

/// Handles `GET /reports/{name}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
) -> ApiResult<Response> {
    let file: Option<PathBuf> = app.reports.as_ref().map(|dir| dir.join(&name));
    let none = || ApiError::new(Code::NotFound, "there is no such report");
    let file = file.filter(|_| is_report(&name)).ok_or_else(none)?;
    let page = tokio::fs::read_to_string(file).await.map_err(|_| none())?;
    Ok(([(header::CONTENT_SECURITY_POLICY, POLICY)], Html(page)).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_of_the_directory_are_reports() {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["one.html", "one.json", "<b>.html"] {
            std::fs::write(dir.path().join(name), "x").unwrap();
        }
        let mut names: Vec<String> =
            newest(dir.path()).unwrap().into_iter().map(|(_, name)| name).collect();
        names.sort();
        assert_eq!(names, ["<b>.html", "one.html"]);
        for name in ["../one.html", "/etc/one.html", "..", "", ".html", "sub/one.html", "one.json"]
        {
            assert!(!is_report(name), "{name}");
        }
    }
}
