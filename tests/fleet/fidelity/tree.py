"""A file tree that is hard to copy. Usage: tree.py create|change|describe|map DIRECTORY"""

import hashlib
import mmap
import os
import shutil
import socket
import stat
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

ANY = 0xFFFFFFFF
ACL = struct.pack("<I" + "HHI" * 5, 2, 1, 7, ANY, 2, 4, 70000, 4, 5, ANY, 16, 5, ANY, 32, 0, ANY)
NET_RAW = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0)
SPARSE_BYTES = 24 << 20
LONG = "/".join(["d" * 255] * 8)


def write(name: str, text: str = "") -> None:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_bytes(os.fsencode(text or name))


def create() -> None:
    for name in ["é [*] \\ \n", os.fsdecode(b"\xff\xe2\x82/x"), "-rf", ".wh.x", f"{LONG}/{'f' * 255}", "acl/plain"]:
        write(name)
    for name in ["samba", "program", "old", "older", "gone/deep/x", "moved/deep/x", "a/x", "b/x", "file", "dir/x"]:
        write(name)
    write("quiet/deep/edited")
    os.mkdir("empty", 0o1777)
    Path("locked").touch(0)
    with open("sparse", "wb") as file:
        file.seek(SPARSE_BYTES // 2)
        file.write(b"middle")
        file.truncate(SPARSE_BYTES)
    os.link("moved/deep/x", "quiet/link")
    os.link("samba", "acl/link")
    os.symlink(f"/nowhere/{LONG}", "dangling")
    os.symlink("quiet", "alias")
    os.mkfifo("fifo")
    os.mknod("character", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.mknod("block", stat.S_IFBLK, os.makedev(240, 70000))
    socket.socket(socket.AF_UNIX).bind("socket")
    for name in [".", "program", "dangling", "fifo"]:
        os.lchown(name, 4_000_000_000, 3_000_000)
    os.chmod("program", 0o6751)
    os.chmod(".", 0o2751)
    for name, key, value in [
        (".", "user.root", b"1"),
        ("samba", "security.NTACL", b"\4\0\n\xff"),
        ("samba", "user.a=b%3D", b""),
        ("empty", "trusted.overlay.opaque", b"y"),
        ("dangling", "trusted.link", b"1"),
        ("program", "security.capability", NET_RAW),
        ("acl", "system.posix_acl_default", ACL),
        ("old", "system.posix_acl_access", ACL),
        ("fifo", "system.posix_acl_access", ACL),
    ]:
        os.setxattr(name, key, value, follow_symlinks=False)
    for name, time in [("old", -1), ("older", -(10**18)), ("dangling", -1_500_000_001), ("empty", 2**32 * 10**9 + 1)]:
        os.utime(name, ns=(time, time), follow_symlinks=False)


def change() -> None:
    """Makes every kind of change to a created tree."""
    shutil.rmtree("gone")
    for old, new in [("moved", "renamed"), ("a", "c"), ("b", "a"), ("c", "b")]:
        os.rename(old, new)
    shutil.rmtree("dir")
    os.rename("file", "dir")
    os.remove("alias")
    for name in ["file/x", "alias/link", "samba", "acl/plain"]:
        write(name, "changed")
    time = os.stat("quiet/deep/edited").st_mtime_ns
    write("quiet/deep/edited", "QUIET/DEEP/EDITED")
    os.utime("quiet/deep/edited", ns=(time, time))
    os.link("-rf", "second name")
    os.chmod("locked", 0o400)
    os.removexattr("empty", "trusted.overlay.opaque")
    os.mkdir("new")
    os.chdir("new")
    create()


def walk(path: str) -> Iterator[str]:
    yield path
    if stat.S_ISDIR(os.lstat(path).st_mode):
        for name in sorted(os.listdir(path)):
            yield from walk(f"{path}/{name}")


def describe() -> None:
    """Prints a line for each entry but sockets, starting with the root."""
    first_names: dict[int, str] = {}
    for path in walk("."):
        info = os.lstat(path)
        facts: list[object] = [path, stat.filemode(info.st_mode), info.st_uid, info.st_gid, info.st_mtime_ns]
        keys = sorted(os.listxattr(path, follow_symlinks=False))
        facts += [(key, os.getxattr(path, key, follow_symlinks=False)) for key in keys]
        if stat.S_ISREG(info.st_mode):
            facts += [hashlib.sha1(Path(path).read_bytes()).hexdigest(), first_names.setdefault(info.st_ino, path)]
            facts += ["holes"] * (info.st_size - info.st_blocks * 512 > SPARSE_BYTES * 0.8)
        else:
            facts.append(os.readlink(path) if stat.S_ISLNK(info.st_mode) else info.st_rdev)
        if not stat.S_ISSOCK(info.st_mode):
            print(ascii(facts).replace(LONG, "LONG"))


def write_mapped() -> None:
    """For each input line `FILE LETTER`, writes the letter through a mapping that stays open."""
    mappings: dict[str, mmap.mmap] = {}
    for line in sys.stdin:
        name, letter = line.split()
        if name not in mappings:
            write(name, "-")
            mappings[name] = mmap.mmap(os.open(name, os.O_RDWR), 1)
        mappings[name][0] = ord(letter)
        print(flush=True)


os.chdir(sys.argv[2])
{"create": create, "change": change, "describe": describe, "map": write_mapped}[sys.argv[1]]()
