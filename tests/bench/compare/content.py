"""What clients send, and what the apps serve."""

import hashlib
import os
from pathlib import Path

from .support import KIB, MIB

JSON_BODY = ('{"items":[' + ",".join(f'{{"id":{n},"name":"widget"}}' for n in range(38)) + "]}").ljust(KIB)
# nghttpd takes the content type from the extension.
GRPC_PATH = "/bench.Items/Get.grpc"
# Random bytes, so that no target compresses them.
FILES = {"/c/100k": 100 * KIB, "/page/1k": KIB, "/page/10k": 10 * KIB, "/page/100k": 100 * KIB,
         "/64m": 64 * MIB, "/big": 256 * MIB}
SIZES = {"/1k": KIB, "/c/1k": KIB, GRPC_PATH: KIB, **FILES}
MIXED_PATHS = tuple(f"/page/{size}k" for size in (1, 1, 10, 1, 1, 100, 1, 1, 10, 1))

BROWSER_FIELDS = {
    "user-agent": "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) "
                  "Chrome/131.0.0.0 Safari/537.36",
    "accept": "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8",
    "accept-encoding": "gzip, deflate, br, zstd",
    "accept-language": "en-US,en;q=0.9,de;q=0.8",
    "referer": "https://app.example.test/products/shoes",
    "origin": "https://app.example.test",
    "sec-ch-ua": '"Google Chrome";v="131", "Chromium";v="131", "Not_A Brand";v="24"',
    "sec-ch-ua-mobile": "?0",
    "sec-ch-ua-platform": '"Linux"',
    "sec-ch-ua-arch": '"x86"',
    "sec-ch-prefers-color-scheme": "dark",
    "sec-fetch-dest": "document",
    "sec-fetch-mode": "navigate",
    "sec-fetch-site": "same-origin",
    "sec-fetch-user": "?1",
    "sec-gpc": "1",
    "dnt": "1",
    "upgrade-insecure-requests": "1",
    "priority": "u=0, i",
    "cookie": "; ".join(f"pref{n}={hashlib.sha256(bytes(n)).hexdigest()}" for n in range(16))[:KIB - 8].ljust(KIB, "0"),
}


def body_size(path: str) -> int | None:
    return SIZES.get(path.partition("?")[0])


def grpc_message(size: int) -> bytes:
    """A length-prefixed message of 136 bytes to 16 KiB in all, with one string field."""
    text = size - 8
    return b"\0" + (size - 5).to_bytes(4) + bytes([0x0A, text & 0x7F | 0x80, text >> 7]) + b"x" * text


def create(folder: Path) -> None:
    files = {path: os.urandom(min(size, MIB)) * max(1, size // MIB) for path, size in FILES.items()}
    files |= {"/c/1k": JSON_BODY.encode(), GRPC_PATH: grpc_message(KIB)}
    for path, body in files.items():
        file = folder / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(body)
