//! User administration.

use std::time::Duration;

use duolog_state::Response;
use duolog_state::command::{CatalogCommand, Command};
use duolog_types::{BrokerGroupId, FlushPolicy, Secret, User, UserStatus, UserType, check_user_name};
use tokio::time::Instant;

use crate::controller::Controller;
use crate::error::BrokerError;
use crate::metadata::image::MetadataImage;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Changes to a user; `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UserEdit {
    /// Its secret.
    pub secret: Option<Secret>,
    /// Whether ACLs apply to it.
    pub user_type: Option<UserType>,
    /// Whether it may authenticate.
    pub status: Option<UserStatus>,
}

/// Why a user was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// There is no such user.
    #[error("user {0:?} does not exist")]
    Unknown(String),
    /// The user already exists.
    #[error("user {0:?} already exists")]
    Exists(String),
    /// An invalid name or secret.
    #[error("{0}")]
    Invalid(String),
    /// The catalog is unavailable.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

impl Controller {
    /// All users, by name. After a restart, waits briefly for the catalog to load.
    pub async fn users(&self) -> Vec<(String, User)> {
        self.metadata.loaded_catalog().await.users().map(|(name, row)| (name.clone(), row.user.clone())).collect()
    }

    /// Creates a user and returns once this node has applied the change.
    ///
    /// # Errors
    /// `Exists`, `Invalid`, `Broker`.
    pub async fn create_user(&self, name: &str, user: User) -> Result<(), UserError> {
        check_user_name(name)
            .and_then(|()| user.secret.check())
            .map_err(|error| UserError::Invalid(error.to_string()))?;
        let deadline = Instant::now() + TIMEOUT;
        let existed = self.metadata.catalog().user(name).is_some();
        let command = CatalogCommand::PutUser { name: name.to_owned(), user: user.clone(), expected_version: 0 };
        if let Changed::Conflict { found } = self.change_user(command, deadline).await? {
            self.metadata.wait_catalog(found, deadline).await?;
            // This request may have created the user and lost its first response.
            let is_created = !existed && self.metadata.catalog().user(name).is_some_and(|row| row.user == user);
            return if is_created { Ok(()) } else { Err(UserError::Exists(name.to_owned())) };
        }
        Ok(())
    }

    /// Changes a user; retries after a concurrent change.
    ///
    /// # Errors
    /// `Unknown`, `Invalid`, `Broker`.
    pub async fn alter_user(&self, name: &str, edit: UserEdit) -> Result<(), UserError> {
        if let Some(Err(error)) = edit.secret.as_ref().map(Secret::check) {
            return Err(UserError::Invalid(error.to_string()));
        }
        let deadline = Instant::now() + TIMEOUT;
        self.metadata.catch_up_catalog(deadline).await?;
        loop {
            let catalog = self.metadata.catalog();
            let row = catalog.user(name).ok_or_else(|| UserError::Unknown(name.to_owned()))?;
            let user = User {
                secret: edit.secret.clone().unwrap_or_else(|| row.user.secret.clone()),
                user_type: edit.user_type.unwrap_or(row.user.user_type),
                status: edit.status.unwrap_or(row.user.status),
            };
            let command = CatalogCommand::PutUser { name: name.to_owned(), user, expected_version: row.version };
            match self.change_user(command, deadline).await? {
                Changed::Done => return Ok(()),
                Changed::Conflict { found: 0 } => return Err(UserError::Unknown(name.to_owned())),
                Changed::Conflict { found } => self.metadata.wait_catalog(found, deadline).await?,
            }
        }
    }

    /// Deletes a user and its ACLs, and returns once this node has applied the change.
    ///
    /// # Errors
    /// `Unknown`, `Broker`.
    pub async fn delete_user(&self, name: &str) -> Result<(), UserError> {
        let (deadline, catalog) = (Instant::now() + TIMEOUT, self.metadata.catalog());
        let command = CatalogCommand::DeleteUser { name: name.to_owned() };
        match self.change_user(command, deadline).await {
            // Deleted by this request, whose first response was lost, or by a concurrent one.
            Err(UserError::Unknown(_)) if catalog.user(name).is_some() => {
                let version = |catalog: &MetadataImage| catalog.user(name).map(|row| row.version);
                loop {
                    let now = self.metadata.catalog();
                    if version(&now) != version(&catalog) {
                        return Ok(());
                    }
                    self.metadata.wait_catalog(now.version + 1, deadline).await?;
                }
            }
            result => result.map(|_| ()),
        }
    }

    async fn change_user(&self, command: CatalogCommand, deadline: Instant) -> Result<Changed, UserError> {
        let name = match &command {
            CatalogCommand::DeleteUser { name } => name.clone(),
            _ => String::new(),
        };
        let command = Command::Catalog(command);
        match self.replicas.propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, deadline).await? {
            Response::AccessChanged { version } => {
                self.metadata.wait_catalog(version, deadline).await?;
                Ok(Changed::Done)
            }
            Response::VersionConflict { found, .. } => Ok(Changed::Conflict { found }),
            Response::NoSuchUser => Err(UserError::Unknown(name)),
            Response::Invalid(reason) => Err(UserError::Invalid(reason)),
            other => Err(BrokerError::Storage(format!("unexpected response from the catalog: {other:?}")).into()),
        }
    }
}

enum Changed {
    Done,
    /// The user has another version; 0 when there is none.
    Conflict {
        found: u64,
    },
}
