//! Connects the workloads of [`platbook_chaos_tests::ordering`] to the simulated routers.

use std::time::Duration;

use platbook_chaos_tests::http::Answer;
use platbook_chaos_tests::ordering::{Request, Routers};

use crate::http::Http;
use crate::machines::router_address;
use crate::recorder::Recorder;
use crate::trace_event::TraceEvent;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

/// The routers of a run.
#[derive(Clone)]
pub(crate) struct SimulatedRouters {
    pub(crate) count: u64,
    pub(crate) recorder: Recorder,
}

impl Routers for SimulatedRouters {
    async fn send(&self, turn: u64, request: &Request) -> Option<Answer> {
        let router = format!("router{}", 1 + turn % self.count);
        let Request { method, path, body, .. } = request;
        let (mut http, headers) = (Http::to(router_address(&router)), request.header_pairs());
        let response = http.call(method.clone(), path, &headers, body.clone(), REQUEST_TIMEOUT);
        let response = response.await.ok();
        let said = response.as_ref().map(|response| (response.status, response.text()));
        let what = format!("{method} {path} {headers:?} {body:.400}: {said:?}");
        self.recorder.take(&TraceEvent::Answered { client: format!("ordering at {router}"), what });
        response
    }
}
