"""Brokers with TLS, logins and ACLs. They need the files of keys.py. Each start returns the SASL addresses of the nodes."""
from pathlib import Path

import keys
from harness import brokers
from harness.brokers import KAFKA, address, listener
from keys import AUDIENCE, CA, ISSUER, KEYS
from raw import MUTUAL

# Offsets from a node's first port. The relay of a listener has the next port.
HTTP, GRPC, ROCKETMQ, OUTSIDE, BALANCED, BALANCED_ROCKETMQ = 1, 2, 3, 5, 7, 9
REMOTING, PLAINTEXT_REMOTING, MUTUAL_REMOTING = 60, 72, 84
JWKS = f"file://{KEYS}/jwks.json"


def tables(node):
    return f"""
[tls]
certificate_path = "{KEYS}/node-{node}.crt"
key_path = "{KEYS}/node-{node}.key"
ca_path = "{CA}"
[auth]
authentication_enabled = true
authorization_enabled = true
init_user = "admin"
oauth_jwks_url = "{JWKS}"
oauth_issuer = "{ISSUER}"
oauth_audience = "{AUDIENCE}"
[logging]
audit_path = "{Path.cwd()}/audit-{node}.log"
{listener("mutual", "kafka", address(MUTUAL, node), authentication="certificate")}
{listener("outside", "kafka", address(OUTSIDE, node), advertised=address(OUTSIDE + 1, node))}
{listener("balanced", "kafka", address(BALANCED, node), advertised=address(BALANCED + 1, node), proxy_protocol=True)}
{listener("balanced", "rocketmq", address(BALANCED_ROCKETMQ, node), advertise_client_address=True, proxy_protocol=True)}
{listener("plaintext", "remoting", address(PLAINTEXT_REMOTING, node), tls=False)}
{listener("mutual", "remoting", address(MUTUAL_REMOTING, node), authentication="certificate")}
"""


def start_duolog(node_count, **settings):
    duolog = brokers.Duolog(
        node_count, tables, broker_group_initial_rebalance_delay_ms=0, auth_secrets_key=(KEYS / "secrets.secret").read_text(),
        auth_init_user_password=keys.password("admin"), auth_init_user_secret=keys.signing_secret("admin"), **settings)
    return duolog.bootstrap.split(",")


def start_kafka(*properties):
    """Only kafka.sh and the broker itself use the plaintext listener."""
    sasl, module = "listener.name.sasl_ssl", "org.apache.kafka.common.security"
    listeners = f"PLAINTEXT://{address(KAFKA)},SASL_SSL://{address(KAFKA + 10)},SSL://{address(KAFKA + 10 + MUTUAL)}"
    users = " ".join(f'user_{user}="{keys.password(user)}"' for user in keys.USERS)
    (KEYS / "kafka.pem").write_text((KEYS / "node-0.key").read_text() + (KEYS / "node-0.crt").read_text())
    brokers.start_peer(KAFKA, JAVA_TOOL_OPTIONS=f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={JWKS}", KAFKA_EXTRA="\n".join([
        *properties, "num.partitions=4", f"listeners={listeners},CONTROLLER://{address(KAFKA + 1)}", f"advertised.listeners={listeners}",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS;User:admin",
        "ssl.keystore.type=PEM", f"ssl.keystore.location={KEYS}/kafka.pem", "ssl.truststore.type=PEM", f"ssl.truststore.location={CA}",
        "listener.name.ssl.ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=([^,]*).*$/$1/",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        f"{sasl}.plain.sasl.jaas.config={module}.plain.PlainLoginModule required {users};",
        *(f"{sasl}.scram-sha-{bits}.sasl.jaas.config={module}.scram.ScramLoginModule required;" for bits in (256, 512)),
        f"{sasl}.oauthbearer.sasl.jaas.config={module}.oauthbearer.OAuthBearerLoginModule required;",
        f"{sasl}.oauthbearer.sasl.server.callback.handler.class={module}.oauthbearer.OAuthBearerValidatorCallbackHandler",
        f"sasl.oauthbearer.jwks.endpoint.url={JWKS}", f"sasl.oauthbearer.expected.issuer={ISSUER}", f"sasl.oauthbearer.expected.audience={AUDIENCE}",
    ]))
    return [address(KAFKA + 10)]
