"""Serves a copy of a real store, and a registry with the images of one entry."""

import json
import os
import re
import shutil
from pathlib import Path

import yaml
from client import ADDRESS, request, start, when_available
from images import IMAGES, REGISTRY, digest

INDEX_URL = f"http://{ADDRESS}:8000/index.json"


class Store:
    def __init__(self, entry: str) -> None:
        stores = [Path(directory) for directory in os.environ["BRAMBLE_REAL_APPS_STORES"].split(":")]
        source = next((store for store in stores if (store / "apps" / entry).is_dir()), None)
        assert source, f"none of {stores} has apps/{entry}"
        self.directory = Path("store")
        shutil.copytree(source / "apps" / entry, self.directory / "apps" / entry)
        shutil.copy(source / "store.json", self.directory)
        self.index = json.loads((source / "index.json").read_bytes())
        self.index["base_url"] = INDEX_URL.removesuffix("/index.json")
        (self.listing,) = (listing for listing in self.index["apps"] if listing["id"] == entry)
        self.file = self.directory / "apps" / entry / "docker-compose.yml"
        self.text = self.file.read_text()
        compose = yaml.safe_load(self.text)
        self.main = compose["x-casaos"]["main"]
        self.images = {name: service["image"] for name, service in compose["services"].items()}
        self.tags: dict[str, str] = {}

    def serve(self) -> None:
        """Publishes the entry. Only pinned digests change, because the images are not the official ones."""
        storage = {"filesystem": {"rootdirectory": str(Path("registry").absolute())}}
        Path("registry.yml").write_text(yaml.dump({"version": 0.1, "storage": storage, "http": {"addr": REGISTRY}}))
        start("docker-registry", "serve", "registry.yml")
        start("busybox", "httpd", "-f", "-p", f"{ADDRESS}:8000", "-h", str(self.directory))
        when_available(lambda: request(f"http://{REGISTRY}/v2/"))
        for service in self.images:
            self.push(service)
        self.save()
        when_available(lambda: request(INDEX_URL))

    def publish_update(self, renames_data: bool) -> None:
        """Publishes a version with a new main image, and optionally with other names for its data directories."""
        self.push(self.main, tag_suffix="-next")
        if renames_data:
            self.text, count = re.subn(r"/DATA/AppData/\$AppID/", r"\g<0>renamed-", self.text)
            assert count, "the entry has no data directory"
        if "version" in self.listing:
            self.listing["version"] = self.tags[self.main]
            self.text = re.sub(r"(?m)^  version: .*", f"  version: {self.tags[self.main]}", self.text)
        self.save()

    def push(self, service: str, tag_suffix: str = "") -> None:
        name, _, pinned = self.images[service].partition("@")
        repository, tag = (name + tag_suffix).split(":")
        pushed = IMAGES[repository].push(repository, tag)
        reference = f"{repository}:{tag}" + (f"@{pushed}" if pinned else "")
        self.text = self.text.replace(self.images[service], reference)
        self.images[service], self.tags[service] = reference, tag

    def save(self) -> None:
        self.file.write_text(self.text)
        self.listing["content_hash"] = digest(self.text.encode())[-8:]
        (self.directory / "index.json").write_text(json.dumps(self.index))
