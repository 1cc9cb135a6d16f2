//! The flags that locate the indexes, shared by all commands.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use platbook_http::{Client, Endpoint, SecretUrl};

use crate::catalog::{Catalog, Directory};
use crate::data::Data;
use crate::remote::{self, ApiKey, Auth};

#[derive(Debug, clap::Args)]
pub(crate) struct CatalogArgs {
    /// Data directory of the embedded index, which can always be rebuilt from the store
    #[arg(long, value_name = "DIR", env = "PLATBOOK_SEARCH_DATA")]
    #[arg(default_value = "platbook-search")]
    data: PathBuf,
    /// Use OpenSearch or Elasticsearch at `http://HOST:9200` or `https://USER:PASSWORD@HOST`
    /// instead of the embedded index
    #[arg(long, value_name = "URL", env = "PLATBOOK_SEARCH_ENGINE")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    engine_url: Option<SecretUrl>,
    /// Alias of the live index in the engine, and the prefix of the service's index names
    #[arg(long, value_name = "NAME", env = "PLATBOOK_SEARCH_ENGINE_INDEX")]
    #[arg(default_value = "platbook-listings")]
    engine_index: String,
    /// Authenticate to the engine with this encoded API key
    #[arg(long, value_name = "KEY", env = "PLATBOOK_ENGINE_API_KEY")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    engine_api_key: Option<ApiKey>,
    /// Sign requests for an Amazon OpenSearch Service domain in this region, using the default AWS
    /// credentials
    #[arg(long, value_name = "REGION", env = "PLATBOOK_ENGINE_AWS_REGION")]
    engine_aws_region: Option<String>,
    /// Trust the CA certificates in this PEM file for the engine, instead of the system's
    #[arg(long, value_name = "FILE", env = "PLATBOOK_ENGINE_CA")]
    engine_ca: Option<PathBuf>,
}

impl CatalogArgs {
    pub(crate) fn has_engine(&self) -> bool {
        self.engine_url.is_some()
    }

    /// Opens the catalog for the service, which locks the data directory.
    pub(crate) fn open(&self) -> anyhow::Result<Catalog> {
        self.open_with(Data::open)
    }

    /// Opens the catalog of a service that may be running.
    pub(crate) fn open_shared(&self) -> anyhow::Result<Catalog> {
        self.open_with(Data::open_shared)
    }

    fn open_with(&self, open: fn(&Path) -> io::Result<Data>) -> anyhow::Result<Catalog> {
        if let Some(url) = &self.engine_url {
            let engine = self.engine(url.expose())?;
            return Ok(Catalog::Remote(remote::Indexes::new(engine, &self.engine_index)?));
        }
        ensure!(
            self.engine_api_key.is_none()
                && self.engine_aws_region.is_none()
                && self.engine_ca.is_none(),
            "--engine-api-key, --engine-aws-region and --engine-ca require --engine-url"
        );
        let data = open(&self.data).with_context(|| format!("cannot open {}", self.data.display()));
        Ok(Catalog::Local(Directory(Arc::new(data?))))
    }

    fn engine(&self, url: &str) -> anyhow::Result<remote::Engine> {
        let endpoint = Endpoint::parse(url).context("cannot use --engine-url")?;
        let auth = match (url.contains('@'), &self.engine_api_key, &self.engine_aws_region) {
            (_, None, None) => Auth::Url,
            (false, Some(key), None) => Auth::api_key(key)?,
            (false, None, Some(region)) => Auth::aws(region)?,
            _ => bail!(
                "use only one of --engine-api-key, --engine-aws-region and a user in --engine-url"
            ),
        };
        let client = match &self.engine_ca {
            Some(file) => {
                ensure!(url.starts_with("https://"), "--engine-ca requires an https --engine-url");
                let context = || format!("cannot use --engine-ca {}", file.display());
                remote::trusting(file).with_context(context)?
            }
            None => Client::new(),
        };
        Ok(remote::Engine::new(endpoint, client, auth))
    }
}
