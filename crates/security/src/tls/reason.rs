//! Texts for the errors of rustls, whose own texts contain its types in debug format.

use std::{fmt, io};

use tokio_rustls::rustls::{CertificateError, Error};

/// The keys whose signatures ring verifies.
pub(super) const SUPPORTED_KEYS: &str = "a key of RSA with 2048 to 8192 bits, P-256, P-384 or Ed25519";

/// Why a handshake failed, or why a certificate or a key was rejected.
#[derive(Debug)]
pub(super) struct Reason(pub(super) Error);

impl Reason {
    /// Replaces the text of a handshake error.
    pub(super) fn wrap(error: io::Error) -> io::Error {
        let kind = error.kind();
        error.downcast::<Error>().map_or_else(|other| other, |cause| io::Error::new(kind, Self(cause)))
    }

    /// The reason of a wrapped error, if it concerns the peer's certificate.
    pub(super) fn of_certificate(error: &io::Error) -> Option<&Self> {
        let reason = error.get_ref()?.downcast_ref::<Self>()?;
        matches!(reason.0, Error::InvalidCertificate(_) | Error::NoCertificatesPresented).then_some(reason)
    }

    /// The text for a user certificate that is missing or rejected.
    pub(super) fn with_remedy(&self) -> String {
        let Error::InvalidCertificate(error) = &self.0 else {
            // A client withholds a certificate that the server's request rules out.
            return format!(
                "{self}: give the client a certificate from a CA in tls.client_ca_path, with {SUPPORTED_KEYS}"
            );
        };
        let remedy = match error {
            CertificateError::UnknownIssuer => {
                "add its CA to tls.client_ca_path, or append the intermediate certificates to it"
            }
            CertificateError::BadSignature => {
                return "the certificate has an invalid signature, or its chain has an RSA key below 2048 bits: issue it again \
                        from a CA in tls.client_ca_path, with longer keys".to_owned();
            }
            CertificateError::ExpiredContext { .. } => "renew it",
            CertificateError::NotValidYetContext { .. } => "check the clocks of its issuer and of this machine",
            CertificateError::InvalidPurposeContext { .. } => "issue it again with extendedKeyUsage=clientAuth",
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                &format!("sign it again with SHA-256 or SHA-384, by {SUPPORTED_KEYS}")
            }
            _ => match webpki_error(error) {
                Some(webpki::Error::UnsupportedCertVersion) => {
                    "issue it again with an extension, such as extendedKeyUsage=clientAuth"
                }
                Some(webpki::Error::CaUsedAsEndEntity) => "issue it again with basicConstraints=CA:FALSE",
                Some(webpki::Error::UnsupportedCriticalExtension) => {
                    "issue it again with that extension marked as not critical"
                }
                _ => "issue it again, and test it with `duolog cert check`",
            },
        };
        format!("{self}: {remedy}")
    }
}

/// Whether [`Connector::connect`](super::Connector::connect) failed because of the peer's certificate.
#[must_use]
pub fn is_certificate_error(error: &io::Error) -> bool {
    Reason::of_certificate(error).is_some()
}

impl std::error::Error for Reason {}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Error::InvalidCertificate(error) => write!(f, "the certificate {}", certificate_flaw(error)),
            Error::InvalidMessage(_) => f.write_str("the peer sent data that is not TLS"),
            Error::PeerIncompatible(why) => write!(f, "the peer is incompatible: {}", words(why)),
            Error::PeerMisbehaved(why) => write!(f, "the peer violated the protocol: {}", words(why)),
            Error::AlertReceived(alert) => write!(f, "the peer sent a fatal alert: {}", words(alert)),
            Error::InconsistentKeys(why) => f.write_str(&words(why)),
            other => write!(f, "{other}"),
        }
    }
}

fn certificate_flaw(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => "is not signed by a trusted CA".to_owned(),
        CertificateError::ExpiredContext { .. } => "has expired".to_owned(),
        CertificateError::NotValidYetContext { .. } => "is not valid yet".to_owned(),
        CertificateError::InvalidPurposeContext { required, .. } => format!("does not allow {required}"),
        CertificateError::NotValidForNameContext { expected, .. } => format!("is not valid for {}", expected.to_str()),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm".to_owned()
        }
        _ if webpki_error(error) == Some(&webpki::Error::UnsupportedCertVersion) => "is not X.509 version 3".to_owned(),
        CertificateError::Other(other) => format!("is invalid: {}", words(&other.0)),
        other => format!("is invalid: {}", words(other)),
    }
}

/// The cause of an error for which rustls has no variant.
fn webpki_error(error: &CertificateError) -> Option<&webpki::Error> {
    let CertificateError::Other(other) = error else { return None };
    other.0.downcast_ref()
}

/// The name of an enum's variant in lower-case words, without its fields.
fn words(variant: &dyn fmt::Debug) -> String {
    let mut text = String::new();
    let mut previous = 'A';
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !previous.is_ascii_uppercase() {
            text.push(' ');
        }
        text.push(letter.to_ascii_lowercase());
        previous = letter;
    }
    text
}
