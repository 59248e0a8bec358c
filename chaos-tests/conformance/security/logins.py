"""The states of a SASL connection. After each attempt a Metadata request shows whether the connection serves requests."""
import itertools
import time

from kafka.net.sasl.scram import ScramClient

import keys
import raw
from values import SIDES, Symbol

numbers = itertools.count()


def summary(response):
    """Challenges are random, and the remaining session lifetime depends on the clock."""
    kept = {name: response[name] for name in ("connection", "error_code") if name in response}
    kept |= {name: bool(response[name]) for name in ("auth_bytes", "session_lifetime_ms") if name in response}
    topics = [{"error_code": topic["error_code"]} for topic in response.get("topics", [])]
    return kept | {"mechanisms": sorted(response.get("mechanisms", [])), "topics": topics}


class Login:
    """A new connection to each broker."""

    def __init__(self, session, case):
        self.session, self.case, self.name = session, case, f"login-{next(numbers)}"

    def step(self, api, version, **fields):
        """Returns the responses by side. After a broker has closed the connection, the next step uses a new one."""
        exchange = self.session.exchange(api, version, self.case, connection=self.name, **fields)
        self.session.check(exchange, is_write=False, keep=summary)
        return exchange.responses

    def handshake(self, mechanism):
        self.step("SaslHandshake", 1, mechanism=mechanism)
        return self

    def authenticate(self, data, version=2):
        self.responses = self.step("SaslAuthenticate", version, auth_bytes=data)
        return self

    def plain(self, version=2):
        return self.handshake("PLAIN").authenticate(raw.plain("admin", keys.password("admin")), version)

    def scram(self, mechanism, user, password):
        clients = {side: ScramClient(user, password, mechanism) for side in SIDES}
        self.handshake(mechanism).authenticate(Symbol("first message", {side: clients[side].first_message() for side in SIDES}))
        challenged = [side for side in SIDES if self.responses[side].get("error_code") == 0]
        for side in challenged:
            clients[side].process_server_first_message(bytes(self.responses[side]["auth_bytes"]))
        if challenged == list(SIDES):
            return self.authenticate(Symbol("final message", {side: clients[side].final_message() for side in SIDES}))
        for side in challenged:
            response = self.session.connect(self.name)[side].call("SaslAuthenticate", 2, auth_bytes=clients[side].final_message())
            assert response.get("error_code") == 58, f"{self.case}: {side} does not reject the second message either: {response}"
        return self

    def bearer(self, token, acting_as=""):
        self.handshake("OAUTHBEARER").authenticate(f"n,{acting_as and 'a=' + acting_as},\x01auth=Bearer {token}\x01\x01".encode())
        # A challenge reports an error, which the client must confirm.
        return self.authenticate(b"\x01") if any(response.get("auth_bytes") for response in self.responses.values()) else self

    def probe(self):
        self.step("Metadata", 12, topics=[{"name": "missing"}], allow_auto_topic_creation=False)
        return self


def states(session):
    def login(case):
        return Login(session, case)

    login("no handshake").probe()
    login("SaslAuthenticate first").authenticate(raw.plain("admin", keys.password("admin"))).probe()
    for mechanism in ("GSSAPI", "plain", ""):
        login(f"the mechanism {mechanism!r}").handshake(mechanism).probe()
    login("only a handshake").handshake("PLAIN").probe()
    login("two handshakes").handshake("PLAIN").handshake("PLAIN").probe()
    login("half of SCRAM").handshake("SCRAM-SHA-256").authenticate(ScramClient(session.new_user("half"), "", "SCRAM-SHA-256").first_message()).probe()
    for version in range(3):
        login("valid").plain(version).probe()
    login("SaslAuthenticate after the login").plain().authenticate(b"").probe()
    login("a handshake in a session without an end").plain().handshake("PLAIN").probe()

    first = login("ApiVersions first")
    first.step("ApiVersions", 0)
    first.plain().probe()
    between = login("ApiVersions after the handshake").handshake("PLAIN")
    between.step("ApiVersions", 0)
    between.probe()

    # After version 0 of the handshake, the messages have no request header.
    bare = login("handshake version 0")
    bare.step("SaslHandshake", 0, mechanism="PLAIN")
    message = raw.plain("admin", keys.password("admin"))
    for side, connection in session.connect(bare.name).items():
        connection.socket.sendall(len(message).to_bytes(4) + message)
        assert connection.read(4) == bytes(4), f"{side} does not confirm a bare PLAIN message with an empty one"
    bare.probe()

    certified = login("SASL on the listener for certificates")
    session.connections[certified.name] = {
        side: raw.Connection(side, raw.above(session.addresses[side], raw.MUTUAL), certificate=keys.KEYS / "app") for side in SIDES
    }
    certified.plain().probe()


def passwords(session):
    right, wrong = keys.password("admin"), keys.password("app", keys.WRONG)
    for case, message in {
        "a wrong password": raw.plain("admin", wrong),
        "an empty password": raw.plain("admin", ""),
        "an unknown user": raw.plain("nobody", wrong),
        "an empty user": raw.plain("", wrong),
        "acting as oneself": raw.plain("admin", right, "admin"),
        "acting as another user": raw.plain("admin", right, "app"),
        "no separator": b"admin",
        "an empty message": b"",
    }.items():
        Login(session, f"PLAIN with {case}").handshake("PLAIN").authenticate(message).probe()
    user, right = session.new_user("user"), keys.password("app")
    for case, (mechanism, name, password) in {
        "the right password": ("SCRAM-SHA-256", user, right),
        "a wrong password": ("SCRAM-SHA-256", user, wrong),
        "no credential for the user": ("SCRAM-SHA-256", "nobody", wrong),
        "no credential for the mechanism": ("SCRAM-SHA-512", user, right),
    }.items():
        Login(session, f"SCRAM with {case}").scram(mechanism, name, password).probe()
    Login(session, "SCRAM with another mechanism's message").handshake("SCRAM-SHA-256").authenticate(raw.plain(user, right)).probe()
    escaped = session.new_user("a=b,c").replace("=", "=3D").replace(",", "=2C")
    Login(session, "SCRAM with an escaped name").scram("SCRAM-SHA-256", escaped, right).probe()


def tokens(session):
    for case, token in {
        "valid": keys.token("app"),
        "one of several audiences": keys.token("app", aud=["others", keys.AUDIENCE]),
        "expired": keys.token("app", life_s=-3600),
        "not yet valid": keys.token("app", nbf=int(time.time()) + 1800),
        "another audience": keys.token("app", aud="others"),
        "another issuer": keys.token("app", iss="https://other.example"),
        "another key": keys.token("app", keys.WRONG),
        "an empty subject": keys.token(""),
        "no JWT": "text",
    }.items():
        Login(session, f"token: {case}").bearer(token).probe()
    for name in ("app", "admin"):
        Login(session, f"token of app, acting as {name}").bearer(keys.token("app"), name).probe()

    life_s, lasting = 6, keys.token("app")
    brief = keys.token("app", life_s=life_s)
    expiring, renewed = (Login(session, case).bearer(brief).probe() for case in ("an expired session", "a renewed session"))
    renewed.bearer(lasting).probe()
    Login(session, "renewed as another user").bearer(lasting).bearer(keys.token("stranger")).probe()
    Login(session, "renewed with a wrong token").bearer(lasting).bearer(keys.token("app", keys.WRONG)).probe()
    Login(session, "renewed with another mechanism").bearer(keys.token("admin")).handshake("PLAIN").probe()
    Login(session, "a request during the renewal").bearer(lasting).handshake("OAUTHBEARER").probe()
    late = Login(session, "renewed after the expiry").bearer(keys.token("app", life_s=life_s))
    time.sleep(life_s + 1)
    expiring.probe()
    renewed.probe()
    late.bearer(lasting).probe()
