//! The certificates and credentials of a secured local cluster.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

/// The super user.
pub const USER: &str = "admin";

/// A private directory with `ca`, `node` and `admin` certificates, secrets, and the settings of some clients.
#[derive(Debug, Clone)]
pub struct SecureFiles {
    pub dir: PathBuf,
}

impl SecureFiles {
    /// Creates the files with `duolog cert`, unless they exist.
    pub fn ensure(&self, binary: &Path) -> Result<()> {
        if self.path("client.properties").exists() {
            return Ok(());
        }
        if self.dir.exists() {
            fs::remove_dir_all(&self.dir)?;
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        for arguments in [&["ca"][..], &["node", "node", "--host", "127.0.0.1,localhost"], &["user", USER]] {
            let output = Command::new(binary).arg("cert").args(arguments).arg("--dir").arg(&self.dir).output()?;
            ensure!(output.status.success(), "duolog cert failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        for name in ["password", "secret", "secrets-key"] {
            fs::write(self.path(name), random_text()?)?;
        }
        let (ca, password) = (self.path("ca.crt").display().to_string(), self.read("password")?);
        let exports = self.client_environment()?.map(|(name, value)| format!("export {name}='{value}'\n"));
        fs::write(self.path("client.env"), exports.concat())?;
        let common = "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256";
        fs::write(
            self.path("kcat.conf"),
            format!("{common}\nssl.ca.location={ca}\nsasl.username={USER}\nsasl.password={password}\n"),
        )?;
        let login = format!(
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{USER}\" password=\"{password}\";"
        );
        // Written last, because it marks the directory as complete.
        let java =
            format!("{common}\nssl.truststore.type=PEM\nssl.truststore.location={ca}\nsasl.jaas.config={login}\n");
        Ok(fs::write(self.path("client.properties"), java)?)
    }

    /// Adds `[tls]` and `[auth]` to a node's config.
    pub fn configure(&self, config: &mut Value) -> Result<()> {
        config["tls"] = json!({
            "certificate_path": self.path("node.crt"),
            "key_path": self.path("node.key"),
            "ca_path": self.path("ca.crt"),
        });
        config["auth"] = json!({
            "authentication_enabled": true,
            "authorization_enabled": true,
            "init_user": USER,
            "init_user_password": self.read("password")?,
            "init_user_secret": self.read("secret")?,
            "secrets_key": self.read("secrets-key")?,
        });
        Ok(())
    }

    /// The variables with which `duolog` commands act as the super user.
    pub fn client_environment(&self) -> Result<[(&'static str, String); 4]> {
        let path = |name| self.path(name).display().to_string();
        Ok([
            ("DUOLOG_CLIENT_PROFILE", "none".to_owned()),
            ("DUOLOG_CLIENT_TLS_CA", path("ca.crt")),
            ("DUOLOG_CLIENT_USERNAME", USER.to_owned()),
            ("DUOLOG_CLIENT_PASSWORD", self.read("password")?),
        ])
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn read(&self, name: &str) -> Result<String> {
        fs::read_to_string(self.path(name)).with_context(|| format!("cannot read {}", self.path(name).display()))
    }
}

/// A `duolog` command for a local cluster. The user's own profile and client variables do not apply.
pub fn client_command(binary: &Path, secure: Option<&SecureFiles>) -> Result<Command> {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DUOLOG_CLIENT_")) {
        command.env_remove(name);
    }
    command.env("DUOLOG_CLIENT_PROFILE", "none");
    command.envs(secure.map(SecureFiles::client_environment).transpose()?.into_iter().flatten());
    Ok(command)
}

/// 128 random bits as 32 hex digits.
fn random_text() -> Result<String> {
    let mut bytes = [0; 16];
    std::io::Read::read_exact(&mut fs::File::open("/dev/urandom")?, &mut bytes)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}
