//! Chooses how the public port is encrypted.

use anyhow::{Context, Result, ensure};
use toml::{Table, Value};

use super::server::Server;
use super::settings::Settings;
use crate::setup::set;

/// The keys of each way to serve HTTPS.
const MODES: [&[&str]; 3] =
    [&["acme_directory", "acme_ca"], &["certificate", "certificate_key"], &["behind_proxy"]];

pub(super) fn check(settings: &Settings) -> Result<()> {
    let chosen = chosen(settings).into_iter().filter(|is_chosen| *is_chosen).count();
    ensure!(chosen < 2, "use only one of --acme-directory, --certificate and --behind-proxy");
    ensure!(
        chosen == 0 || settings.domain.is_some(),
        "--acme-directory, --certificate and --behind-proxy need --domain"
    );
    ensure!(
        settings.certificate.is_some() || settings.certificate_key.is_none(),
        "--certificate-key needs --certificate"
    );
    Ok(())
}

fn chosen(settings: &Settings) -> [bool; MODES.len()] {
    [
        settings.acme_directory.is_some() || settings.acme_ca.is_some(),
        settings.certificate.is_some() || settings.certificate_key.is_some(),
        settings.behind_proxy,
    ]
}

/// Removes the saved keys of the other modes if the flags choose one.
pub(super) fn switch(file: &mut Table, flags: &Settings) {
    let chosen = chosen(flags);
    if let Some(Value::Table(saved)) = file.get_mut("serve").filter(|_| chosen.contains(&true)) {
        for (keys, _) in MODES.iter().zip(chosen).filter(|(_, is_chosen)| !is_chosen) {
            saved.retain(|key, _| !keys.contains(&key));
        }
    }
}

/// Links are not resolved, because certbot renews a certificate by changing them.
pub(super) fn make_paths_absolute(settings: &mut Settings) -> Result<()> {
    let Settings { acme_ca, certificate, certificate_key, .. } = settings;
    for path in [acme_ca, certificate, certificate_key].into_iter().flatten() {
        let absolute = std::path::absolute(&path).context("invalid path of a certificate")?;
        *path = absolute.display().to_string();
    }
    Ok(())
}

pub(super) fn configure(server: &Server, tables: &mut Table) {
    let settings = &server.settings;
    if settings.behind_proxy {
        set(tables, &["console", "behind_proxy"], true);
    } else if settings.domain.is_some() && settings.certificate.is_none() {
        set(tables, &["console", "acme_data"], server.installation.path("acme"));
    }
    for (key, value) in [
        ("acme_directory", &settings.acme_directory),
        ("acme_ca", &settings.acme_ca),
        ("certificate", &settings.certificate),
        ("certificate_key", &settings.certificate_key),
    ] {
        if let Some(value) = value.as_deref() {
            set(tables, &["console", key], value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_gets_a_certificate_unless_it_has_files_or_a_proxy() {
        for (keys, expected, listen) in [
            ("", "acme_data = '/data/acme'", "[::]:443"),
            ("certificate = '/a'", "certificate = '/a'", "[::]:443"),
            ("behind_proxy = true", "behind_proxy = true", "127.0.0.1:8083"),
        ] {
            let server = Server::example(&format!("[serve]\ndomain = 'a.example'\n{keys}"));
            let server = server.unwrap();
            let mut tables = Table::new();
            configure(&server, &mut tables);
            assert_eq!(tables, format!("[console]\n{expected}").parse().unwrap());
            assert_eq!(server.settings.listen().to_string(), listen);
            assert_eq!(server.settings.public_url(), "https://a.example");
        }
    }

    #[test]
    fn only_a_flag_for_another_mode_replaces_the_saved_one() {
        let mut file: Table = "[serve]\ndomain = 'a'\ncertificate = '/a'".parse().unwrap();
        switch(&mut file, &Settings::default());
        assert!(file["serve"].get("certificate").is_some());
        switch(&mut file, &Settings { behind_proxy: true, ..Settings::default() });
        assert_eq!(file, "[serve]\ndomain = 'a'".parse().unwrap());
    }
}
