//! Certificates from `horolog cluster certs`, for the peers, the API and the webhook receiver.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

use crate::support::http_client::TLS_NAME;
use crate::support::node_process::cli;

const CA: &str = "ca.pem";
/// The nodes' API and the receiver share this certificate.
const CERTIFICATE: &str = "api.pem";
const KEY: &str = "api-key.pem";

pub struct Certificates {
    dir: PathBuf,
}

impl Certificates {
    /// Creates them in the run's directory. `receiver` is the address of the webhook receiver.
    pub fn create(root: &Path, receiver: IpAddr) -> Certificates {
        let dir = root.join("certs");
        let names = format!("{TLS_NAME},{receiver}");
        let path = dir.to_str().unwrap();
        let output = cli(&["cluster", "certs", "--dir", path, "--api", &names], &[]);
        assert_eq!(output.code, Some(0), "{output:?}");
        Certificates { dir }
    }

    fn setting(&self, name: &str, file: &str) -> (String, String) {
        let path = self.dir.join(file).display().to_string();
        (format!("HOROLOG_{name}"), path)
    }

    /// Returns the settings with which a node serves HTTPS and trusts the receiver.
    pub fn api_settings(&self) -> [(String, String); 3] {
        [
            self.setting("API_TLS_CERT", CERTIFICATE),
            self.setting("API_TLS_KEY", KEY),
            self.setting("CALLBACKS_CA_FILE", CA),
        ]
    }

    pub fn peer_settings(&self, node: u64) -> [(String, String); 3] {
        [
            self.setting("CLUSTER_TLS_CA", CA),
            self.setting("CLUSTER_TLS_CERT", &format!("node-{node}.pem")),
            self.setting("CLUSTER_TLS_KEY", &format!("node-{node}-key.pem")),
        ]
    }

    fn certificate(&self, file: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.dir.join(file)).unwrap()
    }

    pub fn client_config(&self) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate(CA)).unwrap();
        let config = ClientConfig::builder().with_root_certificates(roots);
        Arc::new(config.with_no_client_auth())
    }

    pub fn acceptor(&self) -> TlsAcceptor {
        let key = PrivateKeyDer::from_pem_file(self.dir.join(KEY)).unwrap();
        let config = ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(vec![self.certificate(CERTIFICATE)], key);
        Arc::new(config.unwrap()).into()
    }
}
