//! The clients of S3, Google Cloud Storage and Azure Blob Storage.

use std::str::FromStr;
use std::sync::Arc;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{Error, ObjectStore, RetryConfig, RetryError};

use crate::error::ErrorKind;
use crate::setting::Setting;

/// The options that differ from the library's defaults. Each applies to the clouds that know it.
const DEFAULTS: [(&str, &str); 3] = [
    // The read-back verifies an upload, so its SHA-256 would only cost CPU.
    ("unsigned_payload", "true"),
    // On Garage, a bulk delete fails for a key that was never written.
    ("disable_bulk_delete", "true"),
    // `Bucket` has shorter timeouts, which depend on the size.
    ("timeout", "120s"),
];

pub(crate) fn open(setting: &Setting) -> Result<Arc<dyn ObjectStore>, Error> {
    // It fails only if a provider is installed already.
    #[expect(deprecated, reason = "aws-lc would add minutes to the build")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    // `Bucket` retries and counts. The library would also log each retry, without redaction.
    let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    Ok(match setting.scheme.as_str() {
        "s3" => {
            let builder = configure(AmazonS3Builder::from_env(), AmazonS3Builder::with_config, setting)?;
            Arc::new(builder.with_bucket_name(&setting.name).with_retry(retry).build()?)
        }
        "gs" => {
            let builder = GoogleCloudStorageBuilder::from_env();
            let builder = configure(builder, GoogleCloudStorageBuilder::with_config, setting)?;
            Arc::new(builder.with_bucket_name(&setting.name).with_retry(retry).build()?)
        }
        _ => {
            let builder = configure(MicrosoftAzureBuilder::from_env(), MicrosoftAzureBuilder::with_config, setting)?;
            Arc::new(builder.with_container_name(&setting.name).with_retry(retry).build()?)
        }
    })
}

fn configure<B, K: FromStr<Err = Error>>(
    mut builder: B,
    set: fn(B, K, String) -> B,
    setting: &Setting,
) -> Result<B, Error> {
    let has_http_endpoint = setting.values().any(|(key, url)| key.contains("endpoint") && url.starts_with("http://"));
    let defaults = DEFAULTS.into_iter().chain(has_http_endpoint.then_some(("allow_http", "true")));
    for (name, value) in defaults.chain(setting.values().map(|(name, value)| (name.as_str(), value.as_str()))) {
        match name.parse() {
            Ok(key) => builder = set(builder, key, value.to_owned()),
            Err(error) if setting.options.contains_key(name) => return Err(error),
            Err(_) => {}
        }
    }
    Ok(builder)
}

/// Describes an error response by its status and code. The rest of its body may quote the key id and the session token.
pub(crate) fn rejection(error: &Error, response: &RetryError) -> Option<(ErrorKind, String)> {
    let status = response.status()?;
    let code = response.body().and_then(|body| Some(body.split_once("<Code>")?.1.split_once('<')?.0));
    let text = format!("HTTP {status}{}", code.map(|code| format!(", {code}")).unwrap_or_default());
    Some(match (status.as_u16(), code) {
        (_, Some("NoSuchBucket" | "ContainerNotFound")) => {
            (ErrorKind::Denied, format!("the bucket does not exist ({text}): create it"))
        }
        // The service that issues credentials may respond with 404 too.
        (404, _) if matches!(error, Error::NotFound { .. }) => {
            (ErrorKind::NotFound, "the object is missing".to_owned())
        }
        (408 | 409 | 429, _) | (_, Some("RequestTimeout")) => (ErrorKind::Unavailable, text),
        (300..500, _) => (ErrorKind::Denied, format!("the request was denied ({text})")),
        _ => (ErrorKind::Unavailable, text),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Bucket, BucketError};

    fn open(url: &str, options: &[(&str, &str)]) -> Result<Bucket, BucketError> {
        Bucket::open(url, &options.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect())
    }

    /// Rejects one request, and quotes it as S3 does.
    async fn reject(listener: TcpListener, status: u16, code: &str) -> String {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut request = String::new();
        while stream.read_line(&mut request).await.unwrap() > 2 {}
        let response = format!("HTTP/1.0 {status} No\r\n\r\n<Error><Code>{code}</Code>{request}</Error>");
        stream.write_all(response.as_bytes()).await.unwrap();
        request
    }

    #[tokio::test]
    async fn errors_have_their_kind_and_no_credential() {
        let s3 = [("access_key_id", "hunter2"), ("secret_access_key", "hunter3"), ("token", "hunter4")];
        let azure = [("account_name", "account"), ("sas_token", "?sv=1&sig=hunter2=")];
        let google = [("bearer_token", "hunter2")];
        for (url, endpoint_key, credentials) in
            [("s3://b/p", "endpoint", &s3[..]), ("az://b/p", "endpoint", &azure), ("gs://b/p", "base_url", &google)]
        {
            for (status, code, kind, text) in [
                (403, "SignatureDoesNotMatch", ErrorKind::Denied, "SignatureDoesNotMatch"),
                (404, "NoSuchBucket", ErrorKind::Denied, "does not exist"),
                (404, "NoSuchKey", ErrorKind::NotFound, "is missing"),
                (503, "SlowDown", ErrorKind::Unavailable, "refused"),
            ] {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let endpoint = format!("http://{}", listener.local_addr().unwrap());
                let options = [credentials, &[(endpoint_key, endpoint.as_str()), ("allow_http", "true")]].concat();
                let bucket = open(url, &options).unwrap();
                let (result, request) = tokio::join!(bucket.get("key", None), reject(listener, status, code));
                assert!(request.contains("hunter2"), "{request}");
                let error = result.unwrap_err();
                assert!(error.kind == kind && error.message.contains(text), "{error:?}");
                assert!(!format!("{error:?} {bucket:?}").contains("hunter"), "{error:?} {bucket:?}");
            }
        }
    }

    #[test]
    fn an_invalid_option_is_rejected_without_its_value() {
        for (url, key) in [("s3://b", "secret_key"), ("s3://b", "allow_http"), ("gs://b", "service_account")] {
            let error = open(url, &[(key, "hunter2")]).unwrap_err().message;
            assert!(error.contains("bucket.options") && !error.contains("hunter2"), "{error}");
        }
    }
}
