//! RocketMQ's ACL policies, as a view of the cluster's ACLs.
//!
//! A policy entry becomes one ACL per operation and source address. The ACLs of other resource types than topics, groups
//! and the cluster are neither shown nor changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use duolog_security::audit;
use duolog_types::AclOperation::{All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
use duolog_types::{Acl, AclFilter, AclOperation, AclPatternFilter, AclPermission, AclResourceType, PatternType};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Names;
use crate::remoting::access;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::Request;
use crate::remoting::server_state::Server;

/// The most ACLs that one request may stand for.
const ACLS_MAX: usize = 10_000;
const TYPES: Names<AclResourceType> = Names(
    "resource type",
    &[("Topic", AclResourceType::Topic), ("Group", AclResourceType::Group), ("Cluster", AclResourceType::Cluster)],
);
const DECISIONS: Names<AclPermission> =
    Names("decision", &[("Allow", AclPermission::Allow), ("Deny", AclPermission::Deny)]);
/// A listing names an operation by the first action that fits.
const ACTIONS: Names<&[AclOperation]> = Names(
    "action",
    &[
        ("All", &[All]),
        ("Pub", &[Write]),
        ("Sub", &[Read]),
        ("Update", &[Alter, AlterConfigs]),
        ("Create", &[Create]),
        ("Delete", &[Delete]),
        ("Get", &[Describe, DescribeConfigs]),
        ("List", &[Describe]),
    ],
);

type Resource = (AclResourceType, PatternType, String);

#[derive(Deserialize)]
struct AclInfo {
    policies: Vec<Policy>,
}

#[derive(Deserialize)]
struct Policy {
    entries: Vec<Entry>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    resource: String,
    actions: Vec<String>,
    /// No address means any.
    source_ips: Option<Vec<String>>,
    decision: String,
}

/// Replaces a subject's ACLs of the named resources. The new ones come first, so no request meets a gap.
pub(in crate::remoting) async fn put(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, Alter)?;
    let principal = principal_of(request.command.text("subject")?)?;
    let policies = request.command.json::<AclInfo>()?.policies;
    let entries: Vec<Entry> = policies.into_iter().flat_map(|policy| policy.entries).collect();
    let (resources, acls) = to_acls(&principal, &entries, &server.config.cluster_name)?;
    let results = server.broker.controller().create_acls(Vec::from_iter(acls.clone())).await;
    for (acl, result) in acls.iter().zip(results) {
        result?;
        audit::changed(&request.origin.session, format!("created the ACL {acl}"));
    }
    let mut old = stored(server, Some(principal)).await;
    old.retain(|acl| resources.contains(&(acl.resource_type, acl.pattern, acl.name.clone())) && !acls.contains(acl));
    let filters = old.into_iter().map(AclFilter::from).collect();
    remove(server, request, filters).await
}

/// Deletes a subject's ACLs of one resource, or of all.
pub(in crate::remoting) async fn delete(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, Alter)?;
    let principal = Some(principal_of(request.command.text("subject")?)?);
    let named = request.command.optional_text("resource");
    let mut filters = Vec::new();
    for (kind, pattern, name) in resources_of(named.unwrap_or(Acl::WILDCARD), &server.config.cluster_name)? {
        let any = AclFilter { principal: principal.clone(), resource_type: Some(kind), ..AclFilter::default() };
        filters.push(match named {
            Some(_) => AclFilter { pattern: AclPatternFilter::Only(pattern), name: Some(name), ..any },
            None => any,
        });
    }
    remove(server, request, filters).await
}

async fn remove(server: &Server, request: &Request, filters: Vec<AclFilter>) -> Result<Command> {
    for deleted in server.broker.controller().delete_acls(filters).await {
        for acl in deleted? {
            audit::changed(&request.origin.session, format!("deleted the ACL {acl}"));
        }
    }
    Ok(Command::success())
}

/// The response for a subject without ACLs has no body.
pub(in crate::remoting) async fn get(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, Describe)?;
    let acls = stored(server, Some(principal_of(request.command.text("subject")?)?)).await;
    let info = describe(acls, &server.config.cluster_name).pop();
    Ok(info.map_or_else(Command::success, |info| Command::success().with_json(&info)))
}

pub(in crate::remoting) async fn list(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, Describe)?;
    let mut acls = stored(server, None).await;
    let cluster = &server.config.cluster_name;
    let [subject, resource] =
        ["subjectFilter", "resourceFilter"].map(|field| request.command.optional_text(field).unwrap_or_default());
    acls.retain(|acl| acl.principal.contains(subject) && resource_name(acl, cluster).contains(resource));
    Ok(Command::success().with_json(&describe(acls, cluster)))
}

async fn stored(server: &Server, principal: Option<String>) -> Vec<Acl> {
    let mut acls = server.broker.authorizer().acls(&AclFilter { principal, ..AclFilter::default() }).await;
    acls.retain(|acl| TYPES.name(acl.resource_type).is_some());
    acls
}

fn principal_of(subject: &str) -> Result<String> {
    match subject.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("User") => Ok(Acl::principal_of(name)),
        _ => Err(RemotingError::invalid(format!("subject \"{subject:.80}\": expected User:NAME"))),
    }
}

/// Reads `TYPE:NAME`, `TYPE:PREFIX*`, `TYPE:*` or `*`.
fn resources_of(text: &str, cluster: &str) -> Result<Vec<Resource>> {
    if text == Acl::WILDCARD {
        return TYPES.1.iter().map(|(_, kind)| resource_of(*kind, text, cluster)).collect();
    }
    let (kind, name) = text.split_once(':').unwrap_or((text, ""));
    Ok(vec![resource_of(TYPES.parse(kind)?, name, cluster)?])
}

fn resource_of(kind: AclResourceType, name: &str, cluster: &str) -> Result<Resource> {
    match (kind, name.strip_suffix('*')) {
        (AclResourceType::Cluster, prefix) if name == cluster || prefix.is_some_and(|it| cluster.starts_with(it)) => {
            Ok((kind, PatternType::Literal, Acl::CLUSTER_NAME.to_owned()))
        }
        (AclResourceType::Cluster, _) => {
            Err(RemotingError::invalid(format!("cluster \"{name:.80}\": expected {cluster} or *")))
        }
        (_, None | Some("")) => Ok((kind, PatternType::Literal, name.to_owned())),
        (_, Some(prefix)) => Ok((kind, PatternType::Prefixed, prefix.to_owned())),
    }
}

fn resource_name(acl: &Acl, cluster: &str) -> String {
    let name = if acl.resource_type == AclResourceType::Cluster { cluster } else { acl.name.as_str() };
    let star = if acl.pattern == PatternType::Prefixed { "*" } else { "" };
    format!("{}:{name}{star}", TYPES.name(acl.resource_type).unwrap_or_default())
}

/// The operations of an action that a resource type has.
fn operations_on(kind: AclResourceType, action: &[AclOperation]) -> BTreeSet<AclOperation> {
    match (kind, action) {
        // A group is created by setting its configs.
        (AclResourceType::Group, [Create]) => BTreeSet::from([AlterConfigs]),
        _ => action
            .iter()
            .copied()
            .filter(|operation| *operation == All || kind.operations().contains(operation))
            .collect(),
    }
}

/// [`Acl::check`] validates them.
fn hosts_of(entry: &Entry) -> BTreeSet<String> {
    let host = |text: &String| text.parse::<IpAddr>().map_or_else(|_| text.clone(), |ip| ip.to_canonical().to_string());
    let hosts: BTreeSet<String> = entry.source_ips.iter().flatten().filter(|text| !text.is_empty()).map(host).collect();
    if hosts.is_empty() { BTreeSet::from([Acl::WILDCARD.to_owned()]) } else { hosts }
}

/// The resources that entries name, and their valid ACLs.
fn to_acls(principal: &str, entries: &[Entry], cluster: &str) -> Result<(BTreeSet<Resource>, BTreeSet<Acl>)> {
    let mut resources = BTreeSet::new();
    let mut acls = BTreeSet::new();
    for entry in entries {
        let permission = DECISIONS.parse(&entry.decision)?;
        let hosts = hosts_of(entry);
        let actions = entry.actions.iter().map(|action| ACTIONS.parse(action)).collect::<Result<BTreeSet<_>>>()?;
        for (resource_type, pattern, name) in resources_of(&entry.resource, cluster)? {
            for operation in actions.iter().flat_map(|action| operations_on(resource_type, action)) {
                if acls.len() + hosts.len() > ACLS_MAX {
                    return Err(RemotingError::invalid(format!("the policy has more than {ACLS_MAX} ACLs: split it")));
                }
                for host in &hosts {
                    let name = name.clone();
                    let principal = principal.to_owned();
                    let host = host.clone();
                    let acl = Acl { resource_type, pattern, name, principal, host, operation, permission };
                    acl.check().map_err(|error| RemotingError::invalid(format!("{:.400}", error.to_string())))?;
                    acls.insert(acl);
                }
            }
            resources.insert((resource_type, pattern, name));
        }
    }
    if acls.is_empty() {
        return Err(RemotingError::invalid("the policy would have no effect: name an action that its resources have"));
    }
    Ok((resources, acls))
}

/// The `AclInfo` of each subject.
fn describe(acls: Vec<Acl>, cluster: &str) -> Vec<Value> {
    let mut by_subject: BTreeMap<String, Vec<Acl>> = BTreeMap::new();
    for acl in acls {
        by_subject.entry(acl.principal.clone()).or_default().push(acl);
    }
    let info = |(subject, acls): (String, Vec<Acl>)| json!({ "subject": subject, "policies": [{ "policyType": "Custom", "entries": to_entries(acls, cluster) }] });
    by_subject.into_iter().map(info).collect()
}

/// The entries of one subject. Addresses with the same actions share one.
fn to_entries(acls: Vec<Acl>, cluster: &str) -> Vec<Entry> {
    let mut by_host: BTreeMap<_, BTreeSet<AclOperation>> = BTreeMap::new();
    for acl in acls {
        let key = (acl.resource_type, resource_name(&acl, cluster), acl.permission, acl.host);
        by_host.entry(key).or_default().insert(acl.operation);
    }
    let mut by_actions: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for ((kind, resource, permission, host), operations) in by_host {
        by_actions.entry((resource, permission, actions_of(kind, operations))).or_default().push(host);
    }
    let entries = by_actions.into_iter().map(|((resource, permission, actions), hosts)| Entry {
        resource,
        actions,
        source_ips: Some(if hosts.iter().any(|host| host == Acl::WILDCARD) { Vec::new() } else { hosts }),
        decision: DECISIONS.name(permission).unwrap_or_default().to_owned(),
    });
    entries.collect()
}

/// An operation that completes no action keeps its own name, so that writing a listing back never grants more.
fn actions_of(kind: AclResourceType, mut operations: BTreeSet<AclOperation>) -> Vec<String> {
    let mut actions = Vec::new();
    for (name, action) in ACTIONS.1 {
        let needed = operations_on(kind, action);
        if !needed.is_empty() && needed.is_subset(&operations) {
            operations.retain(|operation| !needed.contains(operation));
            actions.push((*name).to_owned());
        }
    }
    actions.extend(operations.iter().map(AclOperation::to_string));
    actions
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `DECISION RESOURCE ACTION,… ADDRESS…`.
    fn entry(text: &str) -> Entry {
        let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
        let actions = words[2].split(',').map(str::to_owned).collect();
        Entry { decision: words[0].clone(), resource: words[1].clone(), actions, source_ips: Some(words[3..].to_vec()) }
    }

    fn acls(text: &str) -> Result<Vec<Acl>> {
        Ok(Vec::from_iter(to_acls("User:u", &[entry(text)], "main")?.1))
    }

    #[test]
    fn entry_has_the_operations_of_its_resource_type() {
        for (text, expected) in [
            ("allow topic:a* PUB", "allow User:u from * to write topic a (prefixed)"),
            ("Deny Group:* Pub,Sub 10.0.0.1", "deny User:u from 10.0.0.1 to read group * (literal)"),
            ("Allow Group:g Create", "allow User:u from * to alter-configs group g (literal)"),
            ("Allow Cluster:* List", "allow User:u from * to describe cluster kafka-cluster (literal)"),
            ("Allow * Pub", "allow User:u from * to write topic * (literal)"),
        ] {
            assert_eq!(acls(text).unwrap().iter().map(Acl::to_string).collect::<Vec<_>>(), [expected]);
        }
    }

    #[test]
    fn listing_shows_what_was_written_and_never_more() {
        for text in [
            "Allow Topic:a* Pub,Sub,Get 10.0.0.1 10.0.0.2",
            "Deny Group:* Update",
            "Deny Topic:t Pub 10.0.0.0/8 fd00::/64",
            "Allow Cluster:main All",
        ] {
            assert_eq!(to_entries(acls(text).unwrap(), "main"), [entry(text)]);
        }
        assert_eq!(actions_of(AclResourceType::Cluster, [AlterConfigs, Describe].into()), ["List", "alter-configs"]);
    }

    #[test]
    fn entry_without_an_equivalent_is_rejected() {
        let many: Vec<String> = (0..=ACLS_MAX).map(|number| format!("1::{number:x}")).collect();
        for (text, reason) in [
            ("Deny Topic:t Pub 10.0.0.*", "a range such as"),
            ("Deny Topic:a*b Pub", "would match no topic"),
            ("Deny Group:g Pub", "no effect"),
            ("Allow Namespace:n Pub", "expected Topic, Group, Cluster"),
            ("Allow Cluster:other All", "expected main or *"),
            ("Allow Topic:t alter-configs", "expected All, Pub"),
            ("Allow Topic Pub", "resource name"),
            (format!("Allow Topic:t Pub {}", many.join(" ")).as_str(), "split it"),
        ] {
            let remark = acls(text).unwrap_err().remark;
            assert!(remark.contains(reason), "{remark}");
        }
    }
}
