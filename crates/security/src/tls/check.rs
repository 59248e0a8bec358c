//! The check of a user certificate without a connection, for `duolog cert check`.

use std::ops::RangeInclusive;
use std::path::Path;

use tokio_rustls::rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::reason::{Reason, SUPPORTED_KEYS};
use super::user::{PrincipalRules, parse, subject, user_name};
use super::{TlsError, acceptor, pem, provider};

/// The sizes of an RSA modulus that ring verifies.
const RSA_BYTES: RangeInclusive<usize> = 256..=1_024;

/// What a listener would decide about a user certificate.
#[derive(Debug)]
pub struct CertificateCheck {
    /// The text that mapping rules are applied to. `None` if the certificate is malformed.
    pub subject: Option<String>,
    /// The user, or the reason for the rejection with its remedy.
    pub user: Result<String, String>,
}

impl CertificateCheck {
    /// Checks the first certificate in `chain` with the verifier of a listener that trusts the CAs in `ca`.
    ///
    /// # Errors
    /// A file is unusable.
    pub fn run(chain: &Path, ca: &Path, rules: Option<&PrincipalRules>) -> Result<Self, TlsError> {
        let chain = pem::certificates(pem::CHAIN, chain)?;
        let verifier = acceptor::verifier(pem::roots(&[ca])?)?;
        let (own, intermediates) = chain.split_first().expect("a chain has a certificate");
        let parsed = parse(own).ok();
        let user = match verifier.verify_client_cert(own, intermediates, UnixTime::now()) {
            Err(error) => Err(Reason(error).with_remedy()),
            Ok(_) if parsed.as_ref().is_some_and(|parsed| !is_supported(parsed.public_key())) => {
                Err(format!("the certificate has an unsupported key: issue it again for {SUPPORTED_KEYS}"))
            }
            Ok(_) => user_name(own, rules),
        };
        Ok(Self { subject: parsed.map(|parsed| subject::rfc2253(parsed.subject())), user })
    }
}

/// Whether the key can sign a handshake. The verifier looks only at the keys of the issuers.
fn is_supported(key: &SubjectPublicKeyInfo<'_>) -> bool {
    if let Ok(PublicKey::RSA(rsa)) = key.parsed()
        && !RSA_BYTES.contains(&rsa.modulus.iter().skip_while(|byte| **byte == 0).count())
    {
        return false;
    }
    let algorithm = Any::from_der(key.raw).and_then(|(_, sequence)| Any::from_der(sequence.data));
    let supported = provider().signature_verification_algorithms.all;
    algorithm.is_ok_and(|(_, id)| supported.iter().any(|known| known.public_key_alg_id().as_ref() == id.data))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, rules: Option<&str>) -> Result<String, String> {
        let file = |name| Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("src/tls/samples/{name}.crt"));
        CertificateCheck::run(&file(name), &file("ca"), rules.map(|rules| rules.parse().unwrap()).as_ref())
            .unwrap()
            .user
    }

    /// The expected subjects are those of Java 25.
    #[test]
    fn subject_has_the_form_of_java() {
        for (name, subject) in [
            ("directory", "CN=shop,CN=Users,DC=example,DC=org"),
            ("old_strings", "CN=商店,L=Köln"),
            (
                "escapes",
                r#"CN=shop,1.2.840.113549.1.9.1=#1603614062,OU=it+UID=7,O=A\, \"B\" \+ \\,STREET=\ \ \<x\>\;\ \ ,L=Köln,ST=a\=b\#c,C=DE"#,
            ),
        ] {
            assert_eq!(check(name, Some("DEFAULT")).as_deref(), Ok(subject));
        }
        assert_eq!(check("escapes", None).as_deref(), Ok("shop"));
    }

    #[test]
    fn rejection_has_the_reason_and_the_remedy() {
        for (name, rules, reason, remedy) in [
            ("version_1", None, "is not X.509 version 3", "with an extension"),
            ("ca", None, "ca used as end entity", "CA:FALSE"),
            ("sha512", None, "unsupported algorithm", "SHA-256"),
            ("p521", None, "unsupported key", "P-256"),
            ("rsa1024", None, "unsupported key", "2048"),
            ("server", None, "does not allow client authentication", "clientAuth"),
            ("critical", None, "critical extension", "not critical"),
            ("directory", None, "exactly one common name", "tls.principal_mapping_rules"),
            ("directory", Some("RULE:CN=shop/shop/"), "no principal mapping rule", "DEFAULT"),
            ("directory", Some("RULE:.+/(node)/"), "user is invalid", "choose another"),
            ("directory", Some("RULE:.+//"), "user is invalid", "choose another"),
        ] {
            let error = check(name, rules).unwrap_err();
            assert!(error.contains(reason) && error.contains(remedy), "{name}: {error}");
        }
    }
}
