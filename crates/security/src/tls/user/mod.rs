//! User certificates: the user that one identifies, and why one is rejected.

mod rules;
pub(super) mod subject;

use duolog_types::check_user_name;
use x509_parser::certificate::X509Certificate;

pub use rules::PrincipalRules;

/// The user of a verified certificate: the result of the rules, or else its only common name. An error has the remedy. It ends
/// with the subject, because the audit log truncates it.
pub(super) fn user_name(certificate: &[u8], rules: Option<&PrincipalRules>) -> Result<String, String> {
    let certificate = parse(certificate)?;
    let subject = subject::rfc2253(certificate.subject());
    let reject = |problem: &str| format!("{problem}; the subject is {subject:?}");
    let common_names: Vec<_> = certificate.subject().iter_common_name().map(|name| name.as_str()).collect();
    let name = match (rules, &common_names[..]) {
        (Some(rules), _) => rules.apply(&subject).map_err(reject)?,
        (None, [Ok(name)]) => (*name).to_owned(),
        (None, _) => {
            return Err(reject(
                "the certificate does not have exactly one common name in UTF-8: set tls.principal_mapping_rules",
            ));
        }
    };
    check_user_name(&name).map_err(|error| {
        reject(&format!("the certificate's user is invalid: choose another with tls.principal_mapping_rules; {error}"))
    })?;
    Ok(name)
}

pub(super) fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, String> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    parsed.map(|(_, parsed)| parsed).map_err(|_| "the certificate is malformed: issue it again".to_owned())
}
