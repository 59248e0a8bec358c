"""A source with TLS, logins and ACLs."""
import json
import re
from contextlib import suppress
from pathlib import Path

from confluent_kafka.admin import (AclBinding, AclOperation, AclPermissionType, ResourcePatternType, ResourceType, ScramCredentialInfo,
                                   ScramMechanism, UserScramCredentialUpsertion)

import keys
from fixture import expect, expect_text, numbered
from harness.brokers import KAFKA, address
from keys import CA, KEYS, WRONG
from raw import MUTUAL

SASL, CERTIFICATES, UNUSED = address(KAFKA + 10), address(KAFKA + 10 + MUTUAL), address(KAFKA + 9)
# The test's Duolog has no TLS.
SENDS_SECRETS = "--allow-cleartext-password"


def login(user, mechanism="PLAIN", passwords=KEYS, ca=CA):
    return ["--source-tls-ca", ca, "--source-username", user, "--source-password-file", passwords / f"{user}.password",
            "--source-sasl-mechanism", mechanism, SENDS_SECRETS]


def grant(test, user, kind, name, *operations, permission="ALLOW", principal_type="User"):
    bindings = [AclBinding(ResourceType[kind], name, ResourcePatternType.LITERAL, f"{principal_type}:{user}", "*", AclOperation[operation],
                           AclPermissionType[permission]) for operation in operations]
    for creation in test.source.admin.create_acls(bindings).values():
        creation.result()


def logins(test):
    """A wrong address or login creates no link. Each kind of login copies records, and no file has its secret."""
    password = keys.password("app")
    for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
        upsertion = UserScramCredentialUpsertion("app", ScramCredentialInfo(mechanism, 4096), password.encode())
        test.source.admin.alter_user_scram_credentials([upsertion])["app"].result()
    grant(test, "app", "TOPIC", test.topic, "READ", "DESCRIBE_CONFIGS")
    test.source.create(test.topic, 1)
    for source, arguments, remedy in [
        (UNUSED, [], UNUSED),
        (SASL, [], "--source-tls"),
        (SASL, ["--source-tls-ca", CA], "--source-username"),
        (SASL, login("app", ca=WRONG / "ca.crt"), "--source-tls-ca"),
        (SASL, login("app", passwords=WRONG), "password"),
        (SASL, login("app", "SCRAM-SHA-512", passwords=WRONG), "invalid credentials"),
        (CERTIFICATES, ["--source-tls-ca", CA], "--source-tls-cert"),
    ]:
        expect_text(remedy, test.create_link(*arguments, source=source, exit_code=None).stderr)
    certificate = ["--source-tls-ca", CA, "--source-tls-cert", KEYS / "app.crt", "--source-tls-key", KEYS / "app.key", SENDS_SECRETS]
    test.create_link(*certificate, source=CERTIFICATES)
    for mechanism in (None, "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"):
        if mechanism:
            test.link("alter", "--source", SASL, *login("app", mechanism))
        test.source.send(test.topic, numbered(mechanism, 5))
        test.await_copy()
        test.link("verify")
    test.status()
    secrets = [password.encode(), (KEYS / "app.key").read_bytes().splitlines()[2]]
    for path in [test.directory / "commands", *Path(test.duolog.nodes[0]["log"]).parent.rglob("*")]:
        with suppress(FileNotFoundError, IsADirectoryError):
            assert not any(map(path.read_bytes().__contains__, secrets)), f"{path} has a secret"


def permissions(test):
    """The dry run names each missing permission. Those of docs/operations/links.md suffice up to the promotion."""
    def assess():
        return json.loads(test.create_link(*login("stranger"), "--dry-run", "--output", "json", source=SASL, exit_code=None).stdout)

    def await_missing(*expected):
        def missing():
            messages = " ".join(finding["message"] for finding in assess()["findings"])
            return set(re.findall(r"grant [^:]*?\b(READ|DESCRIBE_CONFIGS|DESCRIBE)\b", messages))

        test.wait_until(f"the missing permissions {expected}", lambda: missing() == set(expected))

    test.source.create(test.topic, 1)
    test.source.send(test.topic, numbered("first", 10))
    test.source.commit(test.name, test.topic, 4)
    expect("the visible topics", [], assess()["topics"])
    grant(test, "stranger", "TOPIC", test.topic, "DESCRIBE")
    await_missing("READ", "DESCRIBE_CONFIGS", "DESCRIBE")
    test.create_link(*login("stranger"), source=SASL, exit_code=1)
    grant(test, "stranger", "TOPIC", test.topic, "READ", "DESCRIBE_CONFIGS")
    await_missing("DESCRIBE")
    grant(test, "stranger", "BROKER", "kafka-cluster", "DESCRIBE")
    grant(test, "stranger", "GROUP", "*", "DESCRIBE")
    await_missing()
    assessment = assess()
    assert test.name in assessment["groups"] and assessment["topics"][0]["offsets"] == 10 and assessment["topics"][0]["bytes"] > 0, assessment
    expect("the partitions after dry runs", [], test.target.partitions(test.topic))
    test.create_link(*login("stranger"), source=SASL)
    test.await_copy()
    test.link("promote", "--all", "--yes")
    expect("the group's offset", [4], test.target.committed(test.name, test.topic))


def acls(test):
    """Grants on other topics and on the cluster are not copied."""
    def users():
        return set(re.findall(r"acl-(\w+)", test.run("acl", "list", "--output", "json").stdout))

    grant(test, "acl-outsider", "TOPIC", "another-topic", "READ")
    grant(test, "acl-operator", "BROKER", "kafka-cluster", "ALTER")
    grant(test, "acl-reader", "TOPIC", test.topic, "READ")
    grant(test, "acl-member", "GROUP", test.name, "READ")
    grant(test, "acl-denied", "TOPIC", test.topic, "WRITE", permission="DENY")
    test.mirror()
    expect("the ACLs without --acls", set(), users())
    test.link("alter", "--acls")
    test.wait_until("the copied ACLs", lambda: users() == {"reader", "member", "denied"})


def group_grants(test):
    """A grant to a user group is copied only on request."""
    def principals():
        return set(re.findall(r"(?:User|Group):\w+", test.run("acl", "list", "--topic", test.topic, "--output", "json").stdout))

    test.source.create(test.topic, 1)
    grant(test, "staff", "TOPIC", test.topic, "READ", principal_type="Group")
    grant(test, "reader", "TOPIC", test.topic, "READ")
    test.wait_until("the finding", lambda: "--group-acls" in test.create_link("--acls", "--dry-run").stdout)
    test.create_link("--acls")
    test.wait_until("the user's grant", lambda: "User:reader" in principals())
    expect("the copied grants", {"User:reader"}, principals())
    test.link("alter", "--group-acls")
    test.wait_until("the group's grant", lambda: "Group:staff" in principals())


def unsupported_acl(test):
    """The dry run fails for a denial that would prevent the promotion."""
    test.source.create(test.topic, 1)
    grant(test, "staff", "TOPIC", test.topic, "READ", permission="DENY", principal_type="Group")
    test.wait_until("the finding", lambda: test.create_link("--acls", "--dry-run", exit_code=None).returncode == 1)
    expect_text("error: .*Group:staff.*--acls=false", test.create_link("--acls", "--dry-run", exit_code=1).stdout)
    test.create_link("--acls=false")
