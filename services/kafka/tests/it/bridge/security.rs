//! TLS, OAUTHBEARER and compression, for the producer, the consumer and the admin client.

use std::process::{Command, Output};

use serde_json::json;

use crate::bridge::proxy::Proxy;
use crate::bridge::{BINARY, Setting, TIMEOUT, TOPIC, logged, setting};

const OAUTH: &str = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n";
/// The number of zstd in the attributes of a record batch.
const ZSTD: u8 = 4;

/// Writes the properties file and returns its path.
fn write_properties(setting: &Setting, text: &str) -> String {
    let file = setting.dir.path().join("kafka.properties");
    let new = file.with_extension("new");
    std::fs::write(&new, format!("{OAUTH}{text}")).expect("the file is written");
    std::fs::rename(new, &file).expect("the file is replaced");
    file.to_str().expect("UTF-8").to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn oidc_tokens_are_refreshed_with_a_rotated_secret_and_zstd_is_read_back() {
    let mut setting = setting().await;
    let mut proxy = Proxy::start(&mut setting, true);
    let url = proxy.command("state")["token_url"].as_str().expect("a URL").to_string();
    let configure = |secret: &str| {
        let text = format!(
            "ssl.ca.location={}/ca.pem\ncompression.type=zstd\nsasl.oauthbearer.method=oidc\n\
             sasl.oauthbearer.token.endpoint.url={url}\nsasl.oauthbearer.client.id=bridge\n\
             sasl.oauthbearer.client.secret={secret}\n\
             sasl.oauthbearer.scope=kafka api://a/.default",
            setting.dir.path().display()
        );
        write_properties(&setting, &text)
    };
    let file = configure("hunter2");
    let refused = setting.run(&[], TOPIC, &["--until-now", "--properties", &file]);
    let log = String::from_utf8_lossy(&refused.stderr);
    assert!(log.contains("401 Unauthorized (invalid_client)") && !log.contains("hunter2"), "{log}");

    configure("valid: +%&");
    let listing = json!({"PostalCode": "98103", "PublicRemarks": "Bright. ".repeat(200)});
    setting.client.put("home", listing.to_string()).await.expect("it is written");
    let _bridge = setting.start("bridge", &["--properties", &file]);
    setting.published("home", TIMEOUT).await;
    configure("valid-rotated");
    let is_rotated = |state: &serde_json::Value| state["secrets"].to_string().contains("rotated");
    proxy.until("the token is refreshed", is_rotated).await;
    setting.succeed(&["verify"], &["--properties", &file]);
    let state = proxy.command("state");
    assert_eq!(state["secrets"][0], "valid: +%&");
    assert_eq!(state["created"], json!([[TOPIC, -1]]));
    assert_eq!(state["codecs"], json!([ZSTD]));
    assert!(!setting.logs().contains("token-"), "{}", setting.logs());
}

#[tokio::test(flavor = "multi_thread")]
async fn msk_tokens_have_the_signature_that_botocore_computes() {
    let mut setting = setting().await;
    let mut proxy = Proxy::start(&mut setting, true);
    let file = write_properties(&setting, "sasl.oauthbearer.method=aws_msk_iam");
    setting.put("home", "98103", 1).await;
    let output: Output = Command::new(BINARY)
        .args(setting.args(TOPIC))
        .args(["--until-now", "--properties", &file])
        .env_clear()
        .env("SSL_CERT_FILE", setting.dir.path().join("ca.pem"))
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("AWS_REGION", "eu-west-1")
        .env("AWS_ACCESS_KEY_ID", "dummy")
        .env("AWS_SECRET_ACCESS_KEY", "dummy/secret")
        .env("AWS_SESSION_TOKEN", "dummy+session=")
        .output()
        .expect("the bridge runs");
    assert!(output.status.success(), "{output:?}");
    setting.published("home", TIMEOUT).await;
    assert!(proxy.command("state")["msk_tokens"].as_u64() > Some(0));

    // The system's CAs do not include the proxy's certificate.
    std::fs::write(&file, "security.protocol=SSL").expect("the file is written");
    logged(&mut setting.start("untrusting", &["--properties", &file]), "certificate verify failed")
        .await;
}
