"""The store under test. The test reads and changes its objects, and cuts the nodes off from it."""
import hashlib
import hmac
import os
import socket
import threading
import time
import uuid
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import urlencode, urlsplit
from urllib.request import ProxyHandler, Request, build_opener
from xml.etree import ElementTree

REGION = "us-east-1"


class Directory:
    options, credentials, missing_remedy = {}, {}, "check the path"

    def __init__(self):
        self.root = Path("store").resolve()
        self.root.mkdir()
        # A node creates the directory of a new setting if it can.
        self.url, self.missing_url = f"file://{self.root}", "file:///dev/null/bucket"

    def keys(self, directory):
        return {f"{directory}/{name}" for name in os.listdir(self.root / directory) if "#" not in name}

    def get(self, key):
        return (self.root / key).read_bytes()

    def put(self, key, content):
        (self.root / key).write_bytes(content)

    def delete(self, key):
        (self.root / key).unlink()

    @contextmanager
    def outage(self):
        unmounted = self.root.rename("unmounted")
        try:
            yield
        finally:
            unmounted.rename(self.root)


class S3:
    """The nodes reach it through a relay."""

    missing_remedy = "create it"

    def __init__(self):
        self.url, self.missing_url = os.environ["BUCKET_URL"], f"s3://missing-{uuid.uuid4().hex}"
        # The nodes get the credentials in their config files, which a debug bundle describes.
        self.credentials = {name: os.environ.pop(f"AWS_{name.upper()}") for name in ("access_key_id", "secret_access_key")}
        self.endpoint, self.is_down = urlsplit(os.environ.pop("AWS_ENDPOINT")), False
        listener = socket.create_server(("127.0.0.1", 0))
        self.options = {"endpoint": f"http://127.0.0.1:{listener.getsockname()[1]}", "region": REGION} | self.credentials
        threading.Thread(target=self.relay, args=[listener], daemon=True).start()

    def relay(self, listener):
        def forward(source, target):
            with suppress(OSError):
                while (data := source.recv(1 << 18)) and not self.is_down:
                    target.sendall(data)
            with suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)

        while True:
            ends = listener.accept()[0], socket.create_connection((self.endpoint.hostname, self.endpoint.port))
            for source, target in (ends, ends[::-1]):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=forward, args=[source, target], daemon=True).start()

    def request(self, method, key="", query=(), body=None):
        """Signs with AWS Signature Version 4."""
        def digest(content):
            return hashlib.sha256(content).hexdigest()

        path, query = f"/{urlsplit(self.url).netloc}/{key}".rstrip("/"), urlencode(sorted(query))
        now, content = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), digest(body or b"")
        headers = {"content-type": "application/octet-stream", "host": self.endpoint.netloc, "x-amz-content-sha256": content, "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        canonical = "\n".join([method, path, query, *map(":".join, headers.items()), "", names, content])
        signature = f"AWS4{self.credentials['secret_access_key']}".encode()
        for text in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest(canonical.encode())}"]:
            signature = hmac.digest(signature, text.encode(), "sha256")
        credential = f"{self.credentials['access_key_id']}/{scope}"
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature.hex()}"
        url = self.endpoint._replace(path=path, query=query).geturl()
        with build_opener(ProxyHandler({})).open(Request(url, body, headers, method=method), timeout=60) as response:
            return response.read()

    def keys(self, directory):
        listing = ElementTree.fromstring(self.request("GET", query=[("list-type", 2), ("prefix", directory + "/")]))
        assert listing.findtext("{*}IsTruncated") == "false", f"{directory} has more than a page of objects"
        return {key.text for key in listing.findall("{*}Contents/{*}Key")}

    def get(self, key):
        return self.request("GET", key)

    def put(self, key, content):
        self.request("PUT", key, body=content)

    def delete(self, key):
        self.request("DELETE", key)

    @contextmanager
    def outage(self):
        self.is_down = True
        try:
            yield
        finally:
            self.is_down = False
