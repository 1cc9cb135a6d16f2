//! Runs the image build with small programs and a stand-in for the builder.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use platbook_chaos_tests::beside::{package_path, package_text};

/// Like `docker build --quiet`, this prints the image's id. It keeps a copy of the build context.
const BUILDER: &str = "#!/bin/bash\n[ $1 != build ] || cp -a \"${@: -1}\" \"$CONTEXT\"\n\
                       echo sha256:0123\n";

#[test]
fn the_build_prints_only_the_name_and_gives_openssl_the_system_cas() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let source = r#"int puts(const char *);
        int main(void) { return puts("platbook  1.2.3 (release)\ncommit    0123abcd") < 0; }"#;
    fs::write(dir.join("main.c"), source).expect("the source is written");
    let compiled = Command::new("cc").current_dir(dir).arg("main.c").status();
    assert!(compiled.expect("a C compiler is installed").success());
    for program in package_text("../../ops/package/programs.txt").lines() {
        fs::copy(dir.join("a.out"), dir.join(program)).expect("the program is copied");
    }

    for builder in ["docker", "podman"] {
        fs::write(dir.join(builder), BUILDER).expect("the builder is written");
        fs::set_permissions(dir.join(builder), fs::Permissions::from_mode(0o755)).expect("chmod");
        let context = dir.join(format!("{builder}-context"));
        let output = Command::new(package_path("../../ops/image/image.sh"))
            .arg(dir)
            .arg("example/platbook")
            .env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").expect("PATH")))
            .env("BUILDER", builder)
            .env("CONTEXT", &context)
            .output()
            .expect("the script runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(String::from_utf8_lossy(&output.stdout), "example/platbook:1.2.3-0123abcd\n");

        let resolve = |path: &str| context.join(path).canonicalize().expect(path);
        let bundle = resolve("usr/lib/ssl/cert.pem");
        assert_eq!(bundle, resolve("etc/ssl/certs/ca-certificates.crt"));
        assert!(fs::read_to_string(bundle).expect("the bundle").contains("BEGIN CERTIFICATE"));
    }
}
