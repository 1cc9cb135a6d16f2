//! Tests of identity loading, renewal and handshakes.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use platbook_tls::{Dialer, Identity, IdentityUsage, PeerCertificate, Role, Source, Stream};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

type Authority = Issuer<'static, KeyPair>;

/// Creates a CA and returns it with its PEM certificate.
fn authority() -> (Authority, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap().pem();
    (Issuer::new(params, key), certificate)
}

/// Writes the three files for one process.
fn write(dir: &Path, (issuer, trusted): (&Authority, &str), role: Role, name: &str) {
    fs::create_dir_all(dir).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_string()]).unwrap();
    let id = format!("spiffe://test/platbook/{role}/{name}");
    params.subject_alt_names.push(SanType::URI(id.try_into().unwrap()));
    let certificate = params.signed_by(&key, issuer).unwrap();
    fs::write(dir.join("tls.crt"), certificate.pem()).unwrap();
    fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
    fs::set_permissions(dir.join("tls.key"), Permissions::from_mode(0o600)).unwrap();
    fs::write(dir.join("ca.crt"), trusted).unwrap();
}

fn open(dir: &Path) -> Arc<Identity> {
    Identity::open(Source::directory(dir), IdentityUsage::Server)
        .unwrap_or_else(|error| panic!("{error}"))
}

/// Performs a handshake and returns the client certificate that the server received.
async fn meet(server: &Identity, client: &Dialer) -> io::Result<Option<PeerCertificate>> {
    let (ours, theirs) = duplex(16 << 10);
    let theirs = std::sync::Mutex::new(Some(theirs));
    let dialing = client.dial(|| {
        let stream = theirs.lock().unwrap().take();
        async { stream.ok_or_else(|| io::Error::other("dialled twice")) }
    });
    let accepting = async {
        let (mut stream, shown) = server.accept(ours).await?;
        stream.write_all(b"x").await?;
        Ok::<_, io::Error>(shown)
    };
    let exchange = async {
        let mut stream: Stream<DuplexStream> = dialing.await?;
        stream.read_u8().await
    };
    let (shown, read) = tokio::join!(accepting, exchange);
    read.and(shown)
}

#[tokio::test(start_paused = true)]
async fn renewed_files_are_used_once_they_are_consistent() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (authority(), authority());
    // As in Kubernetes, the files are symbolic links into a directory that is swapped atomically.
    let (first, second) = (dir.path().join("..first"), dir.path().join("..second"));
    write(&first, (&old.0, &old.1), Role::Node, "1");
    let mounted = dir.path().join("mounted");
    fs::create_dir(&mounted).unwrap();
    symlink(&first, mounted.join("..data")).unwrap();
    for file in ["tls.crt", "tls.key", "ca.crt"] {
        symlink(Path::new("..data").join(file), mounted.join(file)).unwrap();
    }
    let server = open(&mounted);
    let old_client = dir.path().join("old");
    write(&old_client, (&old.0, &old.1), Role::Router, "a");
    let dialer = Dialer::new(Some(open(&old_client)), false);
    let shown = meet(&server, &dialer).await.expect("both trust the old authority");
    assert_eq!(shown.expect("a certificate").role, Some(Role::Router));

    // A mismatched key is ignored.
    write(&second, (&new.0, &new.1), Role::Node, "1");
    let right = fs::read(second.join("tls.key")).unwrap();
    fs::write(second.join("tls.key"), KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let exchange = || {
        symlink(&second, mounted.join("..new")).unwrap();
        fs::rename(mounted.join("..new"), mounted.join("..data")).unwrap();
    };
    exchange();
    tokio::time::advance(Duration::from_secs(11)).await;
    assert!(meet(&server, &dialer).await.is_ok());
    assert_eq!((server.renewals(), server.failures()), (0, 1));

    // With the matching key, the server reloads and trusts only the new CA.
    fs::write(second.join("tls.key"), right).unwrap();
    tokio::time::advance(Duration::from_secs(11)).await;
    assert!(meet(&server, &dialer).await.is_err(), "the client trusts the old authority");
    assert_eq!((server.renewals(), server.failures()), (1, 1));
    write(&old_client, (&new.0, &new.1), Role::Router, "a");
    tokio::time::advance(Duration::from_secs(11)).await;
    assert!(meet(&server, &dialer).await.is_ok(), "the client has also reloaded its files");
}

#[tokio::test]
async fn a_dialer_accepts_only_node_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let (issuer, trusted) = authority();
    let identity = |role, name: &str| {
        write(&dir.path().join(name), (&issuer, &trusted), role, name);
        open(&dir.path().join(name))
    };
    let dialer = Dialer::new(Some(identity(Role::Node, "1")), false);
    assert!(meet(&identity(Role::Node, "2"), &dialer).await.is_ok());
    let refused =
        meet(&identity(Role::Client, "c"), &dialer).await.expect_err("the peer is not a node");
    assert!(refused.to_string().contains("a node certificate"), "{refused}");
}

#[test]
fn a_world_readable_key_is_rejected_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let (issuer, trusted) = authority();
    write(dir.path(), (&issuer, &trusted), Role::Node, "1");
    fs::set_permissions(dir.path().join("tls.key"), Permissions::from_mode(0o644)).unwrap();
    let open = || {
        Identity::open(Source::directory(dir.path()), IdentityUsage::Server).expect_err("refused")
    };
    assert!(open().to_string().contains("chmod 600"), "{}", open());
    fs::remove_file(dir.path().join("ca.crt")).unwrap();
    assert!(open().to_string().contains("ca.crt"), "{}", open());
}
