"""A registry that logs its requests, pages its tags, limits its downloads and fails on demand.

`server.py DIRECTORY serve HOST:PORT` serves the images that `server.py DIRECTORY publish NAME:TAG`
writes. It reads DIRECTORY/faults for each request: a JSON object with the keys of `FAULTS`.
"""

import argparse
import gzip
import hashlib
import io
import itertools
import json
import os
import platform
import random
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

FAULTS = {
    "every": 0,  # Each such request fails, in turn with 429, 503 and a closed connection.
    "refused": "",  # A request gets 503 if "METHOD PATH" contains this.
    "downloads": None,  # The manifest GETs before the rate limit is reached, as on Docker Hub.
    "padded": "",  # The repositories with this in their name list 200,000 other tags first.
}
OCI = "application/vnd.oci.image."
PAGE = 1000
PADDING = 200_000


def store(directory, media_type, content):
    digest = "sha256:" + hashlib.sha256(content).hexdigest()
    new = directory / f"new-{os.getpid()}"
    new.write_bytes(content)
    new.rename(directory / digest)
    return {"mediaType": OCI + media_type, "digest": digest, "size": len(content)}


def document(directory, media_type, fields):
    return store(directory, media_type, json.dumps({"mediaType": OCI + media_type, **fields}).encode())


def archive(files, links=()):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in files:
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
        for name in links:
            entry = tarfile.TarInfo(f"bin/{name}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(entry)
    return buffer.getvalue()


def library(name, seed, count, size):
    """Files of which 70% are small, and that compress to a third, like a Python application's."""
    generator = random.Random(seed)
    small = count * 7 // 10
    for number in range(count):
        length = 1500 if number < small else (size - small * 1500) // (count - small)
        noise = generator.randbytes(length // 3)
        yield f"{name}/{number // 40}/{number}", noise.ljust(length, b"x")


def publish(directory, options):
    repository, tag = options.name.split(":")
    version = options.version or tag
    links = "sh cat ls sleep dd true touch rm".split()
    base = [("bin/busybox", Path("/usr/bin/busybox").read_bytes())]
    own = [("version", version.encode()), ("repository", repository.encode())]
    shared = options.files // 4
    layers = [
        archive(itertools.chain(base, library("base", 0, shared, options.bytes // 4)), links),
        archive(itertools.chain(own, library("app", options.name, options.files - shared, options.bytes * 3 // 4))),
    ]
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
    target = {"os": "linux", "architecture": architecture}
    run = {
        "Cmd": ["sleep", "1d"],
        "StopSignal": "SIGKILL",
        "Volumes": {path: {} for path in options.volume},
        "Labels": {"org.opencontainers.image.version": version},
    }
    rootfs = {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest() for layer in layers]}
    created = f"{options.year}-01-01T00:00:00Z"
    config = document(directory, "config.v1+json", {**target, "created": created, "config": run, "rootfs": rootfs})
    blobs = [store(directory, "layer.v1.tar+gzip", gzip.compress(layer, 1, mtime=0)) for layer in layers]
    manifest = document(directory, "manifest.v1+json", {"schemaVersion": 2, "config": config, "layers": blobs})
    index = document(directory, "index.v1+json", {"schemaVersion": 2, "manifests": [{**manifest, "platform": target}]})
    with (directory / "tags").open("a") as tags:
        tags.write(f"{repository} {tag} {index['digest']}\n")
    print(index["digest"])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    lock = threading.Lock()
    requests = 0
    downloads = 0

    def log_message(self, *_):
        pass

    def do_HEAD(self):
        self.do_GET()

    def do_GET(self):
        directory = self.server.directory
        faults = {**FAULTS, **json.loads((directory / "faults").read_text())}
        line = f"{self.command} {self.path}"
        with self.lock, (directory / "requests").open("a") as log:
            log.write(line + "\n")
            Handler.requests += 1
            number = Handler.requests
        if faults["every"] and number % faults["every"] == 0:
            status = [429, 503, None][number // faults["every"] % 3]
            self.close_connection = status is None
            return status and self.refuse(status, "UNAVAILABLE")
        if faults["refused"] and faults["refused"] in line:
            return self.refuse(503, "UNAVAILABLE")
        url = urlsplit(self.path)
        if url.path == "/v2/":
            return self.respond(200, b"{}")
        repository, kind, reference = url.path.removeprefix("/v2/").rsplit("/", 2)
        rows = (row.split() for row in (directory / "tags").read_text().splitlines())
        tags = {tag: digest for name, tag, digest in rows if name == repository}
        if kind == "tags":
            padding = PADDING if faults["padded"] and faults["padded"] in repository else 0
            return self.list_tags(url, padding, list(tags))
        path = directory / tags.get(reference, reference)
        if not path.name.startswith("sha256:") or not path.exists():
            return self.refuse(404, "MANIFEST_UNKNOWN")
        if kind == "manifests" and self.command == "GET" and faults["downloads"] is not None:
            if Handler.downloads >= faults["downloads"]:
                return self.refuse(429, "TOOMANYREQUESTS")
            Handler.downloads += 1
        content = path.read_bytes()
        media_type = json.loads(content)["mediaType"] if kind == "manifests" else "application/octet-stream"
        return self.respond(200, content, {"Docker-Content-Digest": path.name, "Content-Type": media_type})

    def list_tags(self, url, padding, tags):
        start = int(parse_qs(url.query).get("start", ["0"])[0])
        end = min(start + PAGE, padding + len(tags))
        page = [f"commit-{index:x}" if index < padding else tags[index - padding] for index in range(start, end)]
        link = {"Link": f'<{url.path}?start={end}>; rel="next"'} if end < padding + len(tags) else {}
        self.respond(200, json.dumps({"tags": page}).encode(), link)

    def refuse(self, status, code):
        self.respond(status, json.dumps({"errors": [{"code": code, "message": "refused by the test"}]}).encode())

    def respond(self, status, content, headers=None):
        self.send_response(status)
        for name, value in {"Content-Length": len(content), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(content)


def serve(directory, options):
    host, port = options.address.split(":")
    ThreadingHTTPServer.request_queue_size = 64
    server = ThreadingHTTPServer((host, int(port)), Handler)
    server.directory = directory
    server.serve_forever()


parser = argparse.ArgumentParser()
parser.add_argument("directory", type=Path)
commands = parser.add_subparsers(required=True)
serving = commands.add_parser("serve")
serving.add_argument("address")
serving.set_defaults(run=serve)
publishing = commands.add_parser("publish")
publishing.add_argument("name")
publishing.add_argument("--version", help="the content of /version; by default the tag")
publishing.add_argument("--volume", action="append", default=[])
publishing.add_argument("--year", default=2026, help="when it was built")
publishing.add_argument("--files", type=int, default=0, help="other files, of which versions share a quarter")
publishing.add_argument("--bytes", type=int, default=0, help="their size")
publishing.set_defaults(run=publish)
arguments = parser.parse_args()
arguments.run(arguments.directory, arguments)
