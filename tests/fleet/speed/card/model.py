"""Mounts a file with the timing of an A1 SD card over FILE, for a loop device. Usage: model.py FILE

The card has the size of FILE, keeps its contents in memory, and serves one request at a time. The program prints a line
when it is ready, and exits once the file is unmounted and closed. It speaks the protocol of <linux/fuse.h> directly,
so it needs no library.
"""

import ctypes
import errno
import mmap
import os
import stat
import struct
import sys
import time
from dataclasses import dataclass

FLUSH_SECONDS = 0.010
# Oversleeping is deducted from the next request, up to this much.
MAX_CREDIT_SECONDS = 0.020
MAX_REQUEST_BYTES = 1 << 20

GETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, INIT = 3, 14, 15, 16, 18, 20, 26
# FORGET, INTERRUPT and BATCH_FORGET.
WITHOUT_RESPONSE = {2, 36, 42}
FOPEN_DIRECT_IO = 1
FUSE_BIG_WRITES = 1 << 5
FUSE_MAX_PAGES = 1 << 22
REQUEST_HEADER = struct.Struct("=4xIQ24x")
RESPONSE_HEADER = struct.Struct("=IiQ")
TRANSFER = struct.Struct("=8xQI20x")


@dataclass
class Direction:
    bytes_per_second: float
    seek_seconds: float
    position: int = 0

    def transfer(self, offset, length):
        """Returns the duration. A transfer that does not continue the previous one costs a seek."""
        seek = 0 if offset == self.position else self.seek_seconds
        self.position = offset + length
        return seek + length / self.bytes_per_second


class Card:
    def __init__(self, size):
        self.contents = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)
        self.reads = Direction(bytes_per_second=40e6, seek_seconds=0.0006)
        self.writes = Direction(bytes_per_second=20e6, seek_seconds=0.002)
        self.credit = 0

    def wait(self, seconds):
        deadline = time.monotonic() + seconds - self.credit
        if seconds > self.credit:
            time.sleep(seconds - self.credit)
        self.credit = min(time.monotonic() - deadline, MAX_CREDIT_SECONDS)

    def respond(self, operation, body):
        """Returns the body of the response, or None if the operation is not supported."""
        if operation == READ:
            offset, length = TRANSFER.unpack_from(body)
            self.wait(self.reads.transfer(offset, length))
            return self.contents[offset : offset + length]
        if operation == WRITE:
            offset, length = TRANSFER.unpack_from(body)
            self.wait(self.writes.transfer(offset, length))
            self.contents[offset : offset + length] = body[TRANSFER.size :]
            return struct.pack("=I4x", length)
        if operation == FSYNC:
            self.wait(FLUSH_SECONDS)
            return b""
        if operation == INIT:
            # fuse_init_out: major, minor, flags, max_write and max_pages.
            flags = FUSE_BIG_WRITES | FUSE_MAX_PAGES
            return struct.pack("=II4xI4xI4xH34x", 7, 31, flags, MAX_REQUEST_BYTES, MAX_REQUEST_BYTES // mmap.PAGESIZE)
        if operation == GETATTR:
            # fuse_attr_out: attr_valid, ino, size, mode and nlink.
            return struct.pack("=Q8xQQ44xII20x", 3600, 1, len(self.contents), stat.S_IFREG | 0o600, 1)
        if operation == OPEN:
            return struct.pack("=8xI4x", FOPEN_DIRECT_IO)
        return b"" if operation == RELEASE else None


def mount(path):
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode={stat.S_IFREG:o},user_id=0,group_id=0,allow_other"
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"card", os.fsencode(path), b"fuse", ctypes.c_ulong(0), options.encode()) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)
    return device


def main(path):
    card = Card(os.path.getsize(path))
    device = mount(path)
    print("ready", flush=True)
    request = memoryview(bytearray(MAX_REQUEST_BYTES + mmap.PAGESIZE))
    try:
        while True:
            length = os.readv(device, [request])
            operation, request_id = REQUEST_HEADER.unpack_from(request)
            if operation not in WITHOUT_RESPONSE:
                body = card.respond(operation, request[REQUEST_HEADER.size : length])
                status = -errno.ENOSYS if body is None else 0
                body = body or b""
                os.writev(device, [RESPONSE_HEADER.pack(RESPONSE_HEADER.size + len(body), status, request_id), body])
    except OSError as error:
        # Either means that the file system is gone.
        if error.errno not in (errno.ENODEV, errno.ENOENT):
            raise


main(sys.argv[1])
