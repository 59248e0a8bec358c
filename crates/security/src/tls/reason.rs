//! Texts for the errors of rustls, whose own texts contain its types in debug format.

use std::{fmt, io};

use tokio_rustls::rustls::{CertificateError, Error};

/// Why a handshake failed, or why a certificate or a key was rejected.
#[derive(Debug)]
pub(super) struct Reason(pub(super) Error);

impl Reason {
    /// Replaces the text of a handshake error.
    pub(super) fn wrap(error: io::Error) -> io::Error {
        let kind = error.kind();
        error.downcast::<Error>().map_or_else(|other| other, |cause| io::Error::new(kind, Self(cause)))
    }
}

/// Whether [`Connector::connect`](super::Connector::connect) failed because of the peer's certificate.
#[must_use]
pub fn is_certificate_error(error: &io::Error) -> bool {
    let reason = error.get_ref().and_then(|cause| cause.downcast_ref::<Reason>());
    matches!(reason, Some(Reason(Error::InvalidCertificate(_) | Error::NoCertificatesPresented)))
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
        CertificateError::Other(other) => format!("is invalid: {}", words(&other.0)),
        other => format!("is invalid: {}", words(other)),
    }
}

/// The name of an enum's variant in lower-case words, without its fields.
fn words(variant: &dyn fmt::Debug) -> String {
    let (mut text, mut previous) = (String::new(), 'A');
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !previous.is_ascii_uppercase() {
            text.push(' ');
        }
        text.push(letter.to_ascii_lowercase());
        previous = letter;
    }
    text
}
