"""Certificates, passwords and tokens, as files in the directory `keys`.

With a binary, `duolog cert` creates the certificates. Otherwise openssl does. `keys/wrong` has an invalid version of each credential.
"""
import base64
import json
import secrets
import subprocess
import time
from pathlib import Path

KEYS = Path("keys").resolve()
WRONG = KEYS / "wrong"
CA = KEYS / "ca.crt"
USERS = ("admin", "app", "groupless", "stranger", "remote", "slow-writer", "slow-reader")
ISSUER, AUDIENCE = "https://issuer.example", "brokers"


def run(*command, stdin=None):
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, check=True).stdout


def certify(binary, kind, name="ca", directory=KEYS):
    """Writes NAME.crt and NAME.key. `kind` is ca, node or user."""
    if binary:
        arguments = {"ca": [], "node": [name, "--host", "127.0.0.1"], "user": [name]}[kind]
        run(binary, "cert", kind, *arguments, "--dir", directory)
        return
    key = directory / f"{name}.key"
    signed = ["-CA", directory / "ca.crt", "-CAkey", directory / "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    options = {"ca": [], "node": [*signed, "-addext", "subjectAltName=IP:127.0.0.1"], "user": signed}[kind]
    run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
    run("openssl", "req", "-x509", "-key", key, "-subj", f"/CN={name}", "-out", key.with_suffix(".crt"), *options)


def password(user, directory=KEYS):
    return (directory / f"{user}.password").read_text()


def signing_secret(user, directory=KEYS):
    return (directory / f"{user}.secret").read_text()


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def token(user, directory=KEYS, life_s=3600, **claims):
    """Returns a JWT that the issuer's key in `directory` has signed."""
    now = int(time.time())
    claims = {"sub": user, "iss": ISSUER, "aud": AUDIENCE, "iat": now - 7200, "exp": now + life_s} | claims
    text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "typ": "JWT", "kid": "one"}, claims))
    return text + "." + encoded(run("openssl", "dgst", "-sha256", "-sign", directory / "issuer.pem", stdin=text.encode()))


def create(binary, directory, users):
    directory.mkdir()
    certify(binary, "ca", directory=directory)
    run("openssl", "genrsa", "-out", directory / "issuer.pem", "2048")
    for user in users:
        certify(binary, "user", user, directory)
        # Random text is stored literally by a compressor, so a search finds it.
        for suffix in ("password", "secret"):
            (directory / f"{user}.{suffix}").write_text(secrets.token_hex(16))
        (directory / f"{user}.token").write_text(token(user, directory))


def create_all(binary):
    create(binary, KEYS, USERS)
    create(binary, WRONG, ["app"])
    for node in range(3):
        certify(binary, "node", f"node-{node}")
    (KEYS / "secrets.secret").write_text(secrets.token_hex(32))
    modulus = run("openssl", "rsa", "-in", KEYS / "issuer.pem", "-noout", "-modulus").decode().partition("=")[2]
    key = {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "one", "n": encoded(bytes.fromhex(modulus)), "e": "AQAB"}
    (KEYS / "jwks.json").write_text(json.dumps({"keys": [key]}))
