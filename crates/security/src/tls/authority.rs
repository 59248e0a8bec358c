//! A certificate authority for clusters that have none. Keys are ECDSA P-256.

use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

use super::{CertificateFiles, TlsError, setup};

/// Certificates are valid from this long ago, because clocks differ.
const CLOCK_SKEW: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// A certificate and its PKCS #8 key, in PEM.
pub struct PemPair {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl PemPair {
    /// Writes `NAME.crt` and `NAME.key` into `dir`, and replaces existing files. Only the owner can read the key.
    ///
    /// # Errors
    /// I/O errors.
    pub fn write(&self, dir: &Path, name: &str) -> io::Result<CertificateFiles> {
        let files = CertificateFiles { chain: dir.join(format!("{name}.crt")), key: dir.join(format!("{name}.key")) };
        for (path, text, mode) in [(&files.key, &self.key, 0o600), (&files.chain, &self.certificate, 0o644)] {
            // The mode applies only to a new file.
            std::fs::remove_file(path).or_else(|error| if path.exists() { Err(error) } else { Ok(()) })?;
            let mut file = std::fs::File::options().write(true).create_new(true).mode(mode).open(path)?;
            io::Write::write_all(&mut file, text.as_bytes())?;
        }
        Ok(files)
    }
}

/// A CA with its key.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Creates a self-signed CA that is valid for `days`.
    ///
    /// # Errors
    /// Key generation failed.
    pub fn generate(name: &str, days: u16) -> Result<PemPair, TlsError> {
        let mut params = params(name, Vec::new(), days)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(setup)?;
        Ok(PemPair { certificate: params.self_signed(&key).map_err(setup)?.pem(), key: key.serialize_pem() })
    }

    /// Opens a CA.
    ///
    /// # Errors
    /// The certificate or the key is invalid.
    pub fn open(ca: &PemPair) -> Result<Self, TlsError> {
        Issuer::from_ca_cert_pem(&ca.certificate, KeyPair::from_pem(&ca.key).map_err(setup)?).map(Self).map_err(setup)
    }

    /// Issues a node certificate for the host names and IP addresses that clients connect to.
    ///
    /// # Errors
    /// A name is not valid in a certificate.
    pub fn issue_node(&self, node_name: &str, hosts: &[String], days: u16) -> Result<PemPair, TlsError> {
        let mut params = params(node_name, [&[node_name.to_owned()], hosts].concat(), days)?;
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        self.sign(params)
    }

    /// Issues a user certificate.
    ///
    /// # Errors
    /// Key generation failed.
    pub fn issue_user(&self, user: &str, days: u16) -> Result<PemPair, TlsError> {
        let mut params = params(user, Vec::new(), days)?;
        params.extended_key_usages = vec![ClientAuth];
        self.sign(params)
    }

    fn sign(&self, mut params: CertificateParams) -> Result<PemPair, TlsError> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Python 3.13 rejects a certificate without this extension.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(setup)?;
        Ok(PemPair { certificate: params.signed_by(&key, &self.0).map_err(setup)?.pem(), key: key.serialize_pem() })
    }
}

fn params(common_name: &str, alternative_names: Vec<String>, days: u16) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(alternative_names).map_err(setup)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let now = SystemTime::now();
    (params.not_before, params.not_after) = ((now - CLOCK_SKEW).into(), (now + DAY * days.into()).into());
    Ok(params)
}
