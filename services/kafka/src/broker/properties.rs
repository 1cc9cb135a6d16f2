//! The properties file, and the defaults that the bridge adds to it.

use std::collections::BTreeMap;

use rdkafka::config::ClientConfig;
use rdkafka::error::KafkaError;

use super::oauth::Issuer;
use super::{BrokerError, TopicArgs};
use crate::layout::Partitioner;

/// The settings of a Kafka client. It has no `Debug`, because the values include passwords.
pub(crate) struct Properties {
    /// The properties that librdkafka receives.
    values: BTreeMap<String, String>,
    /// The source of OAUTHBEARER tokens.
    pub(super) issuer: Option<Issuer>,
    /// The partitioner that the file requests.
    pub(crate) partitioner: Option<Partitioner>,
    /// The common prefix of the parts' transactional ids.
    pub(super) transaction_prefix: String,
}

impl Properties {
    /// Reads and validates the properties file, if there is one.
    pub(crate) fn load(args: &TopicArgs) -> Result<Properties, BrokerError> {
        let mut values = BTreeMap::new();
        if let Some(path) = &args.properties {
            let text = std::fs::read_to_string(path)
                .map_err(|source| BrokerError::Read { path: path.clone(), source })?;
            values = parse(&text).map_err(|line| BrokerError::Line { path: path.clone(), line })?;
        }
        let has_ca_variable =
            ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|name| std::env::var_os(name).is_some());
        Properties::new(args, values, has_ca_variable)
            .map_err(|reason| BrokerError::Settings(KafkaError::ClientCreation(reason)))
    }

    fn new(
        args: &TopicArgs,
        mut values: BTreeMap<String, String>,
        has_ca_variable: bool,
    ) -> Result<Properties, String> {
        let brokers = args.brokers.as_deref().unwrap_or_default();
        let issuer = match mechanism(&values).as_deref() {
            Some("GSSAPI") => {
                return Err("Kerberos (GSSAPI, the default mechanism) is not supported; set \
                            sasl.mechanism to SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER"
                    .to_string());
            }
            Some("OAUTHBEARER") => Issuer::take(&mut values, brokers)?,
            _ => None,
        };
        let partitioner = values.get("partitioner").map(|name| {
            Partitioner::parse(name).ok_or("`partitioner` must be consistent, murmur2 or fnv1a")
        });
        let partitioner = partitioner.transpose()?;
        let transaction_prefix =
            values.remove("transactional.id").unwrap_or_else(|| format!("platbook-{}", args.topic));
        let mut properties = Properties { values, issuer, partitioner, transaction_prefix };
        properties.set_default("bootstrap.servers", brokers);
        properties.set_default("client.id", "platbook");
        // Otherwise a metadata request creates the topic, with time-based retention.
        properties.set_default("allow.auto.create.topics", "false");
        // OpenSSL's default directory is missing on some systems, including the container image.
        if !has_ca_variable && properties.get("ssl.ca.pem").is_none() {
            properties.set_default("ssl.ca.location", "probe");
        }
        Ok(properties)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Sets a property that the bridge relies on, whatever the file contains.
    pub(super) fn set(&mut self, name: &str, value: impl ToString) {
        self.values.insert(name.to_string(), value.to_string());
    }

    /// Sets a property unless the file does.
    pub(super) fn set_default(&mut self, name: &str, value: &str) {
        self.values.entry(name.to_string()).or_insert_with(|| value.to_string());
    }

    pub(super) fn config(&self) -> ClientConfig {
        self.values.clone().into_iter().collect()
    }
}

/// Returns the SASL mechanism that librdkafka would use, or `None` without SASL.
fn mechanism(values: &BTreeMap<String, String>) -> Option<String> {
    let uses_sasl = values.get("security.protocol")?.to_uppercase().starts_with("SASL_");
    let name = values.get("sasl.mechanism").or_else(|| values.get("sasl.mechanisms"));
    uses_sasl.then(|| name.map_or("GSSAPI", String::as_str).to_uppercase())
}

/// Parses a properties file. The error is the number of the malformed line.
fn parse(text: &str) -> Result<BTreeMap<String, String>, usize> {
    let (text, _) = encoding_rs::UTF_8.decode_with_bom_removal(text.as_bytes());
    let lines = text.lines().map(str::trim).zip(1..);
    let property = |(text, line): (&str, usize)| {
        let (name, value) = text.split_once('=').ok_or(line)?;
        let name = name.trim();
        // In `sasl.password: c2VjcmV0=` the name would contain the secret, and appear in an error.
        if name.contains([':', ' ', '\t']) {
            return Err(line);
        }
        Ok((name.to_string(), value.trim().to_string()))
    };
    lines.filter(|(text, _)| !text.is_empty() && !text.starts_with('#')).map(property).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(text: &str, has_ca_variable: bool) -> Result<Properties, String> {
        let args = TopicArgs { brokers: None, topic: "t".into(), properties: None };
        Properties::new(&args, parse(text).unwrap(), has_ca_variable)
    }

    #[test]
    fn the_system_bundle_is_probed_unless_a_ca_is_configured() {
        for (text, has_ca_variable, expected) in [
            ("", false, Some("probe")),
            ("", true, None),
            ("ssl.ca.pem=x", false, None),
            ("ssl.ca.location=ca.pem", false, Some("ca.pem")),
        ] {
            assert_eq!(properties(text, has_ca_variable).unwrap().get("ssl.ca.location"), expected);
        }
    }

    #[test]
    fn unsupported_settings_are_explained() {
        let oauth = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n";
        let oidc = format!(
            "{oauth}sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=a\n\
             sasl.oauthbearer.client.secret=b\n"
        );
        let url = format!("{oidc}sasl.oauthbearer.token.endpoint.url=");
        for (text, expected) in [
            ("security.protocol=sasl_ssl", "Kerberos"),
            ("security.protocol=SASL_SSL\nsasl.mechanisms=GSSAPI", "Kerberos"),
            ("partitioner=random", "murmur2"),
            (oauth, "sasl.oauthbearer.method"),
            (&oidc, "token.endpoint.url"),
            (&format!("{url}http://issuer.invalid/token"), "https"),
            (
                &format!("{url}https://issuer.invalid\nsasl.oauthbearer.extensions=a=b"),
                "extensions",
            ),
        ] {
            let error = properties(text, false).err().unwrap();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
