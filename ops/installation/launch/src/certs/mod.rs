//! `platbook certs`: a file-based certificate authority (CA) for clusters without their own PKI.
//!
//! [`authority`] holds the signing key and [`leaf`] issues certificates, whose SPIFFE IDs encode
//! the holder's role. A client's certificate also states its [`scope`]. [`files`] writes them,
//! [`show`] inspects them, and [`keys`] provisions a complete local cluster.

mod authority;
pub(crate) mod files;
mod keys;
mod leaf;
mod provisioner;
mod renewal;
mod scope;
mod show;

use std::path::PathBuf;

use anyhow::ensure;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use platbook_program::{output, private};
use platbook_server::access::{OWN_AUDIENCE, OWN_ISSUER, crypto};
use platbook_server::{Clock, Grant, Permission};
use platbook_tls::{Pem, Role};

use self::authority::Authority;
pub use self::keys::Keys;
pub(crate) use self::leaf::Holder;
pub(crate) use self::provisioner::{Provisioner, ProvisionerArgs};
use self::renewal::Bundle;
pub(crate) use self::scope::Scope;

/// The lifetime of a CA certificate.
const AUTHORITY_DAYS: u32 = 3_650;
/// The default lifetime of a leaf certificate.
const LEAF_DAYS: u32 = 30;
const TOKEN_HOURS: u32 = 12;

/// Arguments of `platbook certs`.
#[derive(Debug, clap::Args)]
pub struct CertsArgs {
    #[command(subcommand)]
    action: CertsAction,
}

#[derive(Debug, clap::Subcommand)]
enum CertsAction {
    /// Create a certificate authority (CA)
    Init(InitArgs),
    /// Issue a certificate and its private key
    Issue(IssueArgs),
    /// Issue a bearer token
    Token(TokenArgs),
    /// Show the identity, hosts, permissions, expiry and revocation ID of certificates or tokens
    Show(ShowArgs),
}

#[derive(Debug, clap::Args)]
struct InitArgs {
    /// Directory for the public `ca.crt` and the secret `ca.key`
    dir: PathBuf,
    /// SPIFFE trust domain, the first component of every certificate ID
    #[arg(long, value_name = "NAME", default_value = "platbook")]
    domain: String,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

/// Optional encryption of the CA key.
#[derive(Clone, Debug, clap::Args)]
struct PassphraseArgs {
    /// File whose first line is the passphrase of the CA key
    #[arg(long, env = "PLATBOOK_PASSPHRASE_FILE", value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct IssueArgs {
    /// Role of the holder: node, router, client or operator
    role: Role,
    /// Name of the process or user, unique within its role
    name: String,
    /// CA directory
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// Output directory for `tls.crt`, `tls.key` and `ca.crt`. A `ca.crt` that already trusts
    /// this CA keeps its other CAs
    #[arg(long, value_name = "DIR", required_unless_present = "kubernetes")]
    out: Option<PathBuf>,
    /// Print a Kubernetes Secret instead of writing files
    #[arg(long, conflicts_with = "out")]
    kubernetes: bool,
    /// Host names and IP addresses that clients connect to; loopback is always included
    /// [default: those of the certificate being renewed]
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',', num_args = 1..)]
    hosts: Vec<String>,
    /// Permissions of a client: browse, read, private, ingest, write, follow, operate or users
    /// [default: those of the certificate being renewed, or browse]
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',')]
    allow: Vec<Grant>,
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = LEAF_DAYS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=AUTHORITY_DAYS as i64))]
    days: u32,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

#[derive(Debug, clap::Args)]
struct TokenArgs {
    /// Subject of the token, which the access file can refer to
    subject: String,
    /// CA directory
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// Permissions to grant: browse, read, private, ingest, write, follow, operate, account or
    /// users
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',', required = true)]
    allow: Vec<Grant>,
    /// Validity period in hours
    #[arg(long, value_name = "HOURS", default_value_t = TOKEN_HOURS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=24))]
    hours: u32,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

#[derive(Debug, clap::Args)]
struct ShowArgs {
    /// PEM files, files with a token, or directories that contain `tls.crt` or `ca.crt`
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    output: output::OutputArgs,
}

/// Runs `platbook certs`.
pub fn run(args: CertsArgs) -> anyhow::Result<()> {
    let now = now();
    // Other users may need the certificates. Every key is created with a private mode.
    private::allow_public_files();
    match args.action {
        CertsAction::Init(args) => init(&args, now),
        CertsAction::Issue(args) => issue(&args, now),
        CertsAction::Token(args) => token(&args, now),
        CertsAction::Show(args) => show::run(&args.paths, args.output.format(), now),
    }
}

/// Returns the current Unix time in seconds.
fn now() -> u64 {
    Clock::system().wall().0 / 1_000
}

fn init(args: &InitArgs, now: u64) -> anyhow::Result<()> {
    let passphrase = args.passphrase.read()?;
    Authority::new(&args.domain, now)?.save(&args.dir, passphrase.as_deref())?;
    let dir = args.dir.display();
    let kept = match passphrase {
        Some(_) => "encrypted",
        None => "not encrypted: store it where only administrators have access",
    };
    output::line(&format!(
        "{dir}/ca.crt  distribute it to all clients\n\
         {dir}/ca.key  {kept}\n\n\
         Issue a certificate for each process, valid for {LEAF_DAYS} days:\n\
         \x20 platbook certs issue node 1 --ca {dir} --out node-1 --host 10.0.0.1\n\
         \x20 platbook certs issue router a --host router.example.com --ca {dir} --out router-a\n\
         Then start it with --tls node-1 or --tls router-a."
    ))
}

fn issue(args: &IssueArgs, now: u64) -> anyhow::Result<()> {
    let role = args.role;
    ensure!(
        role == Role::Client || args.allow.is_empty(),
        "--allow is only for the role client; the permissions of the role {role} are fixed"
    );
    let authority = Authority::open(&args.ca, args.passphrase.read()?.as_deref())?;
    // With every option stated, even a damaged certificate can be replaced.
    let inherits = args.hosts.is_empty() || (role == Role::Client && args.allow.is_empty());
    let previous = match args.out.as_ref().filter(|_| inherits) {
        Some(out) => renewal::previous(out, &format!("/platbook/{role}/{}", args.name))?,
        None => None,
    };
    let scope = (role == Role::Client).then(|| match &previous {
        _ if !args.allow.is_empty() => Scope::of_grants(&args.allow),
        Some(previous) => Scope::of_client(previous),
        None => Scope::of_grants(&[Permission::Browse]),
    });
    let allowed = scope.as_ref().map(|scope| match scope::names(scope.as_str()).join(",") {
        names if names.is_empty() => ", allows nothing".to_string(),
        names => format!(", allows {names}"),
    });
    let hosts = match &previous {
        Some(previous) if args.hosts.is_empty() => &previous.hosts,
        Some(_) | None => &args.hosts,
    };
    let holder = Holder { role, name: &args.name, scope };
    let mut pem = leaf::issue(&authority, &holder, hosts, (now, args.days))?;
    let Some(out) = &args.out else {
        let name = format!("platbook-{}-{}", args.role, args.name);
        return output::text(&secret(&name, &pem));
    };
    let note = match renewal::bundle(out, &authority.key_id()?, &pem.authorities)? {
        Bundle::Covered => "",
        Bundle::Kept(bundle) => {
            pem.authorities = bundle.into_bytes();
            "; ca.crt still trusts its other CAs"
        }
        Bundle::Replaced => "; ca.crt was replaced, so the previous CA is no longer trusted",
    };
    files::save(out, &pem)?;
    let id = authority.id_of(role, &args.name);
    let allowed = allowed.unwrap_or_default();
    output::line(&format!("{}  {id}, {} days{allowed}{note}", out.display(), args.days))
}

/// Renders a Secret manifest. The name is normalized because Kubernetes allows only lowercase
/// letters, digits, `-` and `.`.
fn secret(name: &str, pem: &Pem) -> String {
    let Pem { certificate, key, authorities } = pem;
    let name = name.to_ascii_lowercase().replace('_', "-");
    let encode = |bytes: &Vec<u8>| STANDARD.encode(bytes);
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata:\n  name: {name}\ntype: kubernetes.io/tls\n\
         data:\n  tls.crt: {}\n  tls.key: {}\n  ca.crt: {}\n",
        encode(certificate),
        encode(key),
        encode(authorities)
    )
}

fn token(args: &TokenArgs, now: u64) -> anyhow::Result<()> {
    let authority = Authority::open(&args.ca, args.passphrase.read()?.as_deref())?;
    let claims = serde_json::json!({
        "iss": OWN_ISSUER,
        "aud": OWN_AUDIENCE,
        "sub": args.subject,
        // Tokens issued in the same second must differ, so that each can be revoked alone.
        "jti": format!("{:032x}", rand::random::<u128>()),
        "iat": now,
        "exp": now + u64::from(args.hours) * 3_600,
        "scope": Scope::of_grants(&args.allow).as_str(),
    });
    output::line(&crypto::sign(authority.key_der(), &authority.key_id()?, &claims)?)
}

impl PassphraseArgs {
    fn read(&self) -> anyhow::Result<Option<String>> {
        self.passphrase_file.as_deref().map(files::first_line).transpose()
    }
}

/// An in-memory CA that lasts only as long as the process.
pub struct Temporary {
    authority: Authority,
    now: u64,
}

impl Temporary {
    /// Generates a CA.
    pub fn new() -> anyhow::Result<Temporary> {
        let now = now();
        Ok(Temporary { authority: Authority::new("platbook", now)?, now })
    }

    /// Issues a certificate and key for a local process.
    pub fn issue(&self, role: Role, name: &str) -> anyhow::Result<Pem> {
        leaf::issue(&self.authority, &Holder::of_role(role, name), &[], (self.now, LEAF_DAYS))
    }

    /// Returns the CA certificate in PEM format.
    pub fn certificate(&self) -> &str {
        &self.authority.bundle
    }
}
