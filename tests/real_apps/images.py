"""Packs real programs as images, with the users, paths, ports and volumes of the official ones."""

import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from client import ADDRESS, request

PACKAGES = Path(os.environ["BRAMBLE_APP_PACKAGES"])
ENTRYPOINTS = Path(__file__).parent / "entrypoints"
REGISTRY = f"{ADDRESS}:5000"
OCI = "application/vnd.oci.image"


def digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def add_text(archive: tarfile.TarFile, path: str, text: str) -> None:
    member = tarfile.TarInfo(path)
    member.size = len(text.encode())
    archive.addfile(member, io.BytesIO(text.encode()))


def upload(repository: str, kind: str, content: bytes) -> dict:
    location = request(f"http://{REGISTRY}/v2/{repository}/blobs/uploads/", b"").headers["Location"]
    request(f"{location}&digest={digest(content)}", content, {"Content-Type": "application/octet-stream"}, "PUT")
    return {"mediaType": f"{OCI}.{kind}", "digest": digest(content), "size": len(content)}


@dataclass
class Image:
    files: dict[str, Path]
    config: dict
    # Empty directories, with their owners.
    directories: dict[str, int] = field(default_factory=dict)

    def libraries(self) -> dict[str, Path]:
        """The host's libraries that the programs and Python extensions load."""
        programs = [path for path in self.files.values() if path.is_file()]
        programs += [library for path in self.files.values() for library in path.rglob("*.so")]
        # A build without libraries can still need the dynamic loader, which `ldd` then omits.
        linked = subprocess.run(["ldd", "/bin/sh", *programs], capture_output=True, text=True).stdout
        system = {path[1:]: Path(path) for path in re.findall(r"\s((?:/usr)?/lib\S+) \(", linked)}
        # A conda package's program finds its own libraries beside its directory.
        bundled = {f"usr/lib/{Path(path).name}": Path(path) for path in re.findall(r"\s(\S+/\.\./lib/\S+) \(", linked)}
        return system | bundled

    @cached_property
    def layer(self) -> bytes:
        output = io.BytesIO()
        with tarfile.open(fileobj=output, mode="w", dereference=True, format=tarfile.GNU_FORMAT) as archive:
            for name, path in {"bin/busybox": Path("/bin/busybox"), **self.files, **self.libraries()}.items():
                archive.add(path, name)
            for applet in subprocess.check_output(["/bin/busybox", "--list"], text=True).split():
                if applet != "busybox":
                    link = tarfile.TarInfo(f"bin/{applet}")
                    link.type, link.linkname = tarfile.SYMTYPE, "busybox"
                    archive.addfile(link)
            for name, owner in {"tmp": 0, **self.directories}.items():
                directory = tarfile.TarInfo(name)
                directory.type, directory.uid, directory.gid = tarfile.DIRTYPE, owner, owner
                directory.mode = 0o1777 if name == "tmp" else 0o755
                archive.addfile(directory)
            users = {"root": 0, "mysql": 999, "node-red": 1000}.items()
            add_text(archive, "etc/passwd", "".join(f"{name}:x:{uid}:{uid}::/tmp:/bin/sh\n" for name, uid in users))
            add_text(archive, "etc/group", "".join(f"{name}:x:{uid}:\n" for name, uid in users))
        return output.getvalue()

    def push(self, repository: str, tag: str) -> str:
        """Publishes the image with its tag in `/etc/image-tag`, and returns its digest."""
        repository = repository if "/" in repository else f"library/{repository}"
        marker = io.BytesIO()
        with tarfile.open(fileobj=marker, mode="w") as archive:
            add_text(archive, "etc/image-tag", tag)
        layers = [self.layer, marker.getvalue()]
        config = {
            "os": "linux",
            "architecture": subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip(),
            "config": {**self.config, "Env": ["PATH=/usr/sbin:/usr/bin:/bin", *self.config.get("Env", [])]},
            "rootfs": {"type": "layers", "diff_ids": [digest(layer) for layer in layers]},
        }
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{OCI}.manifest.v1+json",
            "config": upload(repository, "config.v1+json", json.dumps(config).encode()),
            "layers": [upload(repository, "layer.v1.tar+gzip", gzip.compress(layer, 0, mtime=0)) for layer in layers],
        }
        url = f"http://{REGISTRY}/v2/{repository}/manifests/{tag}"
        return request(url, manifest, {"Content-Type": manifest["mediaType"]}, "PUT").headers["Docker-Content-Digest"]


def debian(package: str, *paths: str) -> dict[str, Path]:
    return {path: PACKAGES / package / path for path in paths}


def ports(*numbers: int) -> dict[str, dict]:
    return {f"{number}/tcp": {} for number in numbers}


IMAGES = {
    "axllent/mailpit": Image(
        {"mailpit": Path(os.environ["BRAMBLE_MAILPIT"])},
        {
            "Entrypoint": ["/mailpit"],
            "Env": ["MP_DISABLE_VERSION_CHECK=true", "MP_SMTP_DISABLE_RDNS=true"],
            "ExposedPorts": ports(1025, 1110, 8025),
            "Healthcheck": {"Test": ["CMD", "/mailpit", "readyz"], "Interval": 2 * 10**9, "StartPeriod": 60 * 10**9},
        },
    ),
    "binwiederhier/ntfy": Image(
        {"usr/bin/ntfy": Path(os.environ["BRAMBLE_NTFY"])},
        {"Entrypoint": ["ntfy"], "ExposedPorts": ports(80)},
    ),
    "ihatemoney/ihatemoney": Image(
        {
            "entrypoint": ENTRYPOINTS / "ihatemoney.sh",
            "usr/bin/python3": Path(sys.executable),
            sysconfig.get_path("stdlib")[1:]: Path(sysconfig.get_path("stdlib")),
            "src": PACKAGES / "ihatemoney-7.2.1",
        },
        {
            "Entrypoint": ["/entrypoint"],
            "Env": ["PYTHONPATH=/src"],
            "ExposedPorts": ports(8000),
            "Volumes": {"/database": {}},
        },
        {"etc/ihatemoney": 0, "database": 0},
    ),
    "linuxserver/transmission": Image(
        {
            "init": ENTRYPOINTS / "transmission.sh",
            **debian("transmission-daemon", "usr/bin/transmission-daemon"),
            **debian("transmission-common", "usr/share/transmission"),
        },
        {"Entrypoint": ["/init"], "ExposedPorts": ports(9091, 51413), "Volumes": {"/config": {}}},
        {"config": 0},
    ),
    "mariadb": Image(
        {
            "entrypoint": ENTRYPOINTS / "mariadb.sh",
            **debian("mariadb-server-core", "usr/bin", "usr/sbin/mariadbd", "usr/share/mysql"),
            **debian("mariadb-client-core", "usr/bin/mariadb", "usr/bin/my_print_defaults"),
        },
        {"Entrypoint": ["/entrypoint"], "ExposedPorts": ports(3306), "Volumes": {"/var/lib/mysql": {}}},
        {"run/mysqld": 999, "var/lib/mysql": 999},
    ),
    "nodered/node-red": Image(
        {
            "usr/bin/node": Path(os.environ["BRAMBLE_NODEJS"]),
            "usr/src/node-red": PACKAGES / "node-red-4.1.10",
        },
        {
            "Entrypoint": ["node", "node_modules/node-red/red.js", "--userDir", "/data", "flows.json"],
            "Env": ["NODE_RED_DISABLE_TELEMETRY=1"],
            "ExposedPorts": ports(1880),
            "User": "node-red",
            "WorkingDir": "/usr/src/node-red",
        },
        {"data": 1000},
    ),
}
