//! Has the alerts service hold its emails during a load, so that each search gets one.

use std::time::Duration;

use http::Method;
use serde_json::json;
use tokio::time::sleep;

use crate::service::Service;

/// A third of the lease that the service grants.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// A failure costs only some further emails, so it must not stop the load.
async fn send(alerts: &Service, method: Method) {
    if let Err(error) = alerts.submit(method, "/v1/hold", &json!({})).await {
        tracing::warn!(error = error.detail(), "cannot combine the alerts of an upload");
    }
}

/// Runs `load` under a hold. If the future is dropped, the hold expires by itself.
pub(super) async fn during<T>(alerts: Option<&Service>, load: impl Future<Output = T>) -> T {
    let Some(alerts) = alerts else { return load.await };
    send(alerts, Method::PUT).await;
    let renew = async {
        loop {
            sleep(RENEW_INTERVAL).await;
            send(alerts, Method::PUT).await;
        }
    };
    let result = tokio::select! {
        result = load => result,
        never = renew => never,
    };
    send(alerts, Method::DELETE).await;
    result
}
