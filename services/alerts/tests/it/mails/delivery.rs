//! Delivery through a relay that stalls, rejects emails or requires TLS.

use std::process::Command;

use platbook_chaos_tests::beside::{program, store};
use serde_json::json;

use crate::service::{Alerts, Relay, certs, client, home};

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_session_delays_no_other_email() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let mut alerts = Alerts::start(&cluster, dir.path(), &["--smtp-timeout", "3600"]).await;
    alerts.subscribe("silent", "98103").await;
    client(&cluster).put("a", home("98103", 1_000, "")).await.unwrap();
    for user in 0..70 {
        alerts.subscribe(&format!("user{user}"), "98115").await;
    }
    alerts.wait_for(1).await;
    alerts.wait_for_metric("delivery_stalled_seconds", |seconds| seconds >= 1.0).await;

    client(&cluster).put("b", home("98115", 1_000, "")).await.unwrap();
    alerts.wait_for_metric("sent_total", |sent| sent == 70.0).await;
    alerts.wait_for_metric("outbox", |queued| queued == 1.0).await;
    assert_eq!(alerts.metric("in_flight").await, 1.0);

    // The other outcomes are already recorded, so a crash repeats only the stalled email.
    alerts.process.kill().unwrap();
    alerts.process.start_again().unwrap();
    alerts.ready().await;
    let mails = alerts.wait_for(72).await;
    assert_eq!(mails[71]["headers"]["message-id"], mails[0]["headers"]["message-id"]);
    assert_eq!(alerts.metric("in_doubt_total").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unacknowledged_email_times_out_and_is_resent_as_in_doubt() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start(&cluster, dir.path(), &["--smtp-timeout", "2"]).await;
    alerts.subscribe("silent", "98103").await;
    client(&cluster).put("a", home("98103", 1_000, "")).await.unwrap();
    let mails = alerts.wait_for(2).await;
    assert_eq!(mails[0]["headers"]["message-id"], mails[1]["headers"]["message-id"]);
    alerts.wait_for_metric("outbox", |queued| queued == 0.0).await;
    assert!(alerts.metric("timeouts_total").await >= 1.0);
    assert!(alerts.metric("in_doubt_total").await >= 1.0);
    assert_eq!(alerts.metric("sent_total").await, 1.0);
    assert_eq!(alerts.metric("delivery_stalled_seconds").await, 0.0);
    assert!(alerts.log().contains("SMTP message transfer timed out"), "{}", alerts.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_sender_suppresses_no_recipient() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start(&cluster, dir.path(), &["--confirm"]).await;
    for (command, reply) in [
        ("MAIL", "550 5.1.1 no such user"),
        ("RCPT", "550 5.1.8 Access denied, bad outbound sender"),
        ("DATA", "550 The from address does not match a verified Sender Identity."),
    ] {
        let delayed = alerts.metric("delayed_total").await;
        let received = alerts.relay.count();
        alerts.relay.set_reply(command, reply);
        alerts.subscribe(command, "98103").await;
        alerts.wait_for_metric("delayed_total", |count| count > delayed).await;
        alerts.relay.set_reply(command, "");
        alerts.wait_for(received + 1).await;
    }
    assert_eq!(alerts.get("/v1/suppressions").await["suppressions"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn throttling_slows_down_all_emails() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start(&cluster, dir.path(), &["--smtp-connections=4"]).await;
    for user in 0..60 {
        alerts.subscribe(&format!("user{user}"), "98103").await;
    }
    // The rate is low enough for a busy machine to exceed it.
    alerts.relay.set_reply("DATA", "rate 7");
    client(&cluster).put("a", home("98103", 1_000, "")).await.unwrap();
    alerts.wait_for_metric("sent_total", |sent| sent == 60.0).await;
    // Without pacing, at least 100 attempts would be rejected.
    let throttled = alerts.metric("throttled_total").await;
    assert!((1.0..=25.0).contains(&throttled), "{throttled} attempts were throttled");
    assert!(alerts.metric("send_rate_limit").await > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_that_blames_every_recipient_is_stalled_until_it_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start(&cluster, dir.path(), &["--confirm"]).await;
    alerts.relay.set_reply("DATA", "554 5.2.2 mailbox full");
    for user in 0..5 {
        alerts.subscribe(&format!("user{user}"), "98103").await;
    }
    alerts.wait_for_metric("delivery_stalled_seconds", |seconds| seconds >= 2.0).await;
    alerts.relay.set_reply("DATA", "");
    alerts.wait_for(5).await;
    alerts.wait_for_metric("delivery_stalled_seconds", |seconds| seconds == 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_names_what_the_relay_refuses_and_sends_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let relay = Relay::start(dir.path(), &[]).await;
    let url = format!("smtp://{}", relay.address);
    for (reply, code, expected) in [
        ("", 0, "accepts the sender"),
        ("550 5.1.1 no such user", 0, "accepts the sender"),
        ("550 5.7.1 Relaying denied", 1, "RCPT TO failed: 550 5.7.1 Relaying denied"),
    ] {
        relay.set_reply("RCPT", reply);
        let mut command = Command::new(program("platbook-alerts"));
        let output = command.args(["probe", "--smtp", &url]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected) && output.status.code() == Some(code), "{reply}: {text}");
    }
    assert_eq!(relay.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn suppressions_can_be_listed_and_lifted() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start(&cluster, dir.path(), &[]).await;
    for (user, status) in [("a", "5.1.1"), ("b", "5.1.1"), ("c", "5.1.2"), ("d", "5.2.2")] {
        let search = json!({"email": format!("{user}@häuser.example"), "zip": "98103"});
        assert_eq!(alerts.save(&format!("{user}/searches/home"), &search).await.0, 200);
        let report = format!(
            "Content-Type: message/delivery-status\n\nAction: failed\nStatus: {status}\n\
             Final-Recipient: rfc822; {user}@XN--HUSER-GRA.example\n"
        );
        assert_eq!(alerts.call(None, "POST /v1/bounces", &report).await.0, 200);
    }
    let page = alerts.get("/v1/suppressions?after=b@xn--huser-gra.example").await;
    let entry = json!({"address": "c@xn--huser-gra.example", "reason": "5.1.2"});
    assert_eq!(page, json!({"suppressions": [entry], "next": null}));
    assert_eq!(alerts.call(None, "DELETE /v1/suppressions", "").await.0, 400);
    assert_eq!(alerts.call(None, "DELETE /v1/suppressions/b@h%C3%A4user.example", "").await.0, 204);
    let (_, body) = alerts.call(None, "DELETE /v1/suppressions?reason=5.1.2", "").await;
    assert_eq!(body, r#"{"lifted":1}"#);

    client(&cluster).put("a", home("98103", 1_000, "")).await.unwrap();
    alerts.wait_for(3).await;
    alerts.wait_for_metric("outbox", |queued| queued == 0.0).await;
    let mails = alerts.relay.mails();
    let mut to: Vec<_> = mails.iter().filter_map(|mail| mail["headers"]["x-to"].as_str()).collect();
    to.sort_unstable();
    assert_eq!(to, ["b", "c", "d"].map(|user| format!("{user}@xn--huser-gra.example")));
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_is_verified_and_never_downgraded() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    certs(dir.path(), "init ca");
    certs(dir.path(), "init other");
    certs(dir.path(), "issue router relay --host 127.0.0.1 --ca ca --out relay");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let cases = [
        ("starttls", "smtp://ada:hunter2/+@HOST?tls=required", "ca", None),
        ("implicit", "smtps://ada:hunter2%2F%2B@HOST", "ca", None),
        ("starttls", "smtp://ada:hunter2@HOST?tls=required", "ca", Some("AUTH failed: 535")),
        ("starttls", "smtp://ada:hunter2/+@HOST?tls=required", "other", Some("certificate")),
        (
            "",
            "smtp://HOST?tls=required",
            "ca",
            Some("not supported by the relay; email to another"),
        ),
    ];
    for (case, (mode, url, ca, error)) in cases.into_iter().enumerate() {
        let dir = dir.path().join(case.to_string());
        let tls_args = [mode, &path("relay/tls.crt"), &path("relay/tls.key"), "hunter2/+"];
        let relay = Relay::start(&dir, &tls_args).await;
        let url = url.replace("HOST", &relay.address);
        let env = [("PLATBOOK_SMTP", &url[..]), ("SSL_CERT_FILE", &path(&format!("{ca}/ca.crt")))];
        let alerts = Alerts::with_relay(&cluster, &dir, relay, &["--confirm"], &env).await;
        alerts.subscribe("ada", "98103").await;
        let counter = if error.is_some() { "delayed_total" } else { "sent_total" };
        alerts.wait_for_metric(counter, |count| count > 0.0).await;
        assert_eq!(alerts.relay.count(), usize::from(error.is_none()), "{url}");
        let log = alerts.log();
        assert!(error.is_none_or(|error| log.contains(error)) && !log.contains("hunter2"), "{log}");
    }
}

#[test]
fn usage_errors_and_help_omit_the_password() {
    let url = "smtp://ada:hunter2@127.0.0.1:1?tls=maybe";
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("config"), format!("[alerts]\nsmtp = \"{url}\"")).unwrap();
    for (args, variable, code) in [
        (&["--smtp", url][..], None, 2),
        (&["--config", "config"], None, 2),
        (&[], Some(("PLATBOOK_SMTP", url)), 2),
        (&["--config", "config", "--help"], Some(("PLATBOOK_SMTP", url)), 0),
    ] {
        let mut command = Command::new(program("platbook-alerts"));
        let output = command.current_dir(dir.path()).args(args).envs(variable).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("--smtp") && !text.contains("hunter2"), "{args:?}: {text}");
        assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    }
}
