//! Applies catalog commands for users and ACLs.
//!
//! The proposer has already run the same validation. Only concurrent proposals can hit the limits here.

use std::collections::BTreeSet;

use duolog_types::{Acl, TimestampMs, User, UserStatus, limits};

use super::catalog_version::bump_version;
use super::context::Context;
use crate::command::Response;
use crate::event::CatalogChange;
use crate::rows::{AclRow, CatalogUser};
use crate::tables::TableId;
use crate::{StateError, keys, reader};

/// What a change means for the open logins of a user that stays enabled and keeps a password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Logins {
    Keep,
    End,
}

pub(super) fn init_user(context: &mut Context<'_>, name: &str, user: User) -> Result<Response, StateError> {
    if reader::users(&context.tables)?.iter().any(|(_, row)| row.user.is_administrator() || context.level.is_legacy()) {
        return Ok(Response::Unchanged);
    }
    let version = reader::user(&context.tables, name)?.map_or(0, |row| row.version);
    put_user(context, name, user, version, Logins::End)
}

pub(super) fn put_user(
    context: &mut Context<'_>,
    name: &str,
    user: User,
    expected: u64,
    logins: Logins,
) -> Result<Response, StateError> {
    if let Err(error) = user.check(name) {
        return Ok(Response::Invalid(error.to_string()));
    }
    let old = reader::user(&context.tables, name)?;
    let found = old.as_ref().map_or(0, |row| row.version);
    if found != expected {
        return Ok(Response::VersionConflict { found, expected });
    }
    if found == 0 && reader::users(&context.tables)?.len() >= limits::USERS_MAX {
        return Ok(Response::Invalid(format!("the limit of {} users is reached", limits::USERS_MAX)));
    }
    let version = bump_version(context, CatalogChange::Access)?;
    let keeps_logins = logins == Logins::Keep && user.status == UserStatus::Enabled && !user.scram.is_empty();
    let row = match old {
        Some(old) if keeps_logins => CatalogUser { user, version, ..old },
        Some(_) | None => CatalogUser { user, version, login_epoch: version, logouts: BTreeSet::new() },
    };
    context.put(TableId::Catalog, keys::user(name), &row);
    Ok(Response::AccessChanged { version })
}

pub(super) fn log_out(context: &mut Context<'_>, name: &str, expires: TimestampMs) -> Result<Response, StateError> {
    let Some(mut row) = reader::user(&context.tables, name)? else { return Ok(Response::NoSuchUser) };
    row.log_out(expires);
    context.put(TableId::Catalog, keys::user(name), &row);
    Ok(Response::AccessChanged { version: bump_version(context, CatalogChange::Access)? })
}

/// Also deletes the user's ACLs, so that a later user with the same name does not inherit the permissions.
pub(super) fn delete_user(context: &mut Context<'_>, name: &str) -> Result<Response, StateError> {
    if reader::user(&context.tables, name)?.is_none() {
        return Ok(Response::NoSuchUser);
    }
    context.tables.delete(TableId::Catalog, keys::user(name));
    for acl in reader::user_acls(&context.tables, &Acl::principal_of(name))? {
        context.tables.delete(TableId::Catalog, keys::acl(&acl));
    }
    let version = bump_version(context, CatalogChange::Access)?;
    Ok(Response::AccessChanged { version })
}

pub(super) fn add_acls(context: &mut Context<'_>, acls: Vec<Acl>) -> Result<Response, StateError> {
    let is_exempt = |acl: &Acl| context.level.is_legacy() && acl.was_storable();
    if let Some(error) = acls.iter().filter(|acl| !is_exempt(acl)).find_map(|acl| acl.check_storable().err()) {
        return Ok(Response::Invalid(error.to_string()));
    }
    let mut count = reader::acls(&context.tables)?.len();
    let mut new = Vec::new();
    for acl in acls {
        if !reader::has_acl(&context.tables, &acl)? && !new.contains(&acl) {
            new.push(acl);
        }
    }
    count += new.len();
    if count > limits::ACLS_MAX {
        return Ok(Response::Invalid(format!("there would be {count} ACLs, expected at most {}", limits::ACLS_MAX)));
    }
    if new.is_empty() {
        return Ok(Response::AccessChanged { version: reader::catalog_version(&context.tables)? });
    }
    for acl in new {
        context.put(TableId::Catalog, keys::acl(&acl), &AclRow(acl));
    }
    Ok(Response::AccessChanged { version: bump_version(context, CatalogChange::Access)? })
}

pub(super) fn delete_acls(context: &mut Context<'_>, acls: &[Acl]) -> Result<Response, StateError> {
    let mut is_changed = false;
    for acl in acls {
        if (acl.was_storable() || acl.check_storable().is_ok()) && reader::has_acl(&context.tables, acl)? {
            context.tables.delete(TableId::Catalog, keys::acl(acl));
            is_changed = true;
        }
    }
    let version = if is_changed {
        bump_version(context, CatalogChange::Access)?
    } else {
        reader::catalog_version(&context.tables)?
    };
    Ok(Response::AccessChanged { version })
}
