//! The HTTP client of the AWS SDK.

use std::pin::Pin;

use aws_config::{BehaviorVersion, ConfigLoader, SdkConfig};
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::Provider;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::{Builder, Connector};

/// The variables that name a proxy for HTTPS, in the order in which Platbook's other clients read
/// them.
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];
const EXCEPTION_VARIABLES: [&str; 2] = ["NO_PROXY", "no_proxy"];

/// Returns the SDK's default configuration, with a client that uses the proxy in `HTTPS_PROXY`.
pub fn config_loader() -> ConfigLoader {
    let proxy = https_proxy(|name| std::env::var(name).ok());
    let client = Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = Connector::builder();
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        connector.set_proxy_config(proxy.clone());
        connector.tls_provider(Provider::Rustls(CryptoMode::Ring)).build()
    });
    aws_config::defaults(BehaviorVersion::latest()).http_client(client)
}

/// Loads the default configuration. The box keeps other crates from compiling the loader again.
#[inline(never)]
pub(crate) fn load_config() -> Pin<Box<dyn Future<Output = SdkConfig> + Send>> {
    Box::pin(config_loader().load())
}

/// Returns the proxy for HTTPS requests. `ProxyConfig::from_env` would also send plain HTTP to a
/// proxy, including the requests for the credentials of an instance or a container.
fn https_proxy(variable: impl Fn(&str) -> Option<String>) -> Option<ProxyConfig> {
    let first = |names: &[&str]| {
        names.iter().find_map(|name| variable(name).filter(|value| !value.is_empty()))
    };
    let mut url = first(&PROXY_VARIABLES)?;
    if !url.contains("://") {
        url.insert_str(0, "http://");
    }
    let exceptions = first(&EXCEPTION_VARIABLES).unwrap_or_default();
    ProxyConfig::https(url).ok().map(|proxy| proxy.no_proxy(exceptions))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(variables: &[(&str, &str)]) -> Option<String> {
        let variable = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_string())
        };
        https_proxy(variable).map(|proxy| format!("{proxy:?}"))
    }

    #[test]
    fn only_https_is_sent_to_a_proxy() {
        assert_eq!(chosen(&[("HTTP_PROXY", "http://plain:1"), ("HTTPS_PROXY", "")]), None);
        let both = [("ALL_PROXY", "http://all:1"), ("https_proxy", "own:2"), ("NO_PROXY", ".corp")];
        let proxy = chosen(&both).unwrap();
        for part in ["Https", "http://own:2", ".corp"] {
            assert!(proxy.contains(part), "{proxy}");
        }
    }
}
