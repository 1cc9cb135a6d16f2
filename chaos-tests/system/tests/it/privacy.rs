//! Plants secrets in listings, and looks for them in everything that shows the public view.

use std::process::Command;

use platbook_chaos_tests::beside::package_path;
use platbook_listing::Field;
use serde_json::json;

#[test]
fn no_route_table_export_or_email_shows_a_planted_secret_without_the_grant() {
    let work = tempfile::tempdir().expect("a directory");
    let describe = |field: &Field| {
        let (kind, access) = (format!("{:?}", field.kind()), format!("{:?}", field.access()));
        json!({"name": field.name(), "kind": kind, "access": access})
    };
    let catalog = json!(Vec::from_iter(Field::ALL.iter().map(describe)));
    std::fs::write(work.path().join("catalog.json"), catalog.to_string()).expect("it is writable");
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let mut command = Command::new(python);
    command.arg("-B").arg(package_path("tests/python/privacy.py"));
    command.arg(crate::platbook_path()).arg(work.path());
    let output = command.output().expect("PLATBOOK_PYTHON is a Python");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
