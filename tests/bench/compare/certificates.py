"""The certificates of a run: ECDSA P-256, from one CA."""

from pathlib import Path

from .support import run

SERVER = ("DNS:localhost,DNS:app.example.test,IP:127.0.0.1", "serverAuth")
MESH = ("DNS:localhost,URI:spiffe://bench/mesh", "serverAuth,clientAuth")
LEAVES = {"server": SERVER, "renewed": SERVER, "mesh": MESH}


def create(folder: Path) -> None:
    """Writes NAME.pem, NAME.key, and both in NAME.bundle."""
    folder.mkdir()
    issue(folder, "ca", ["basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign,cRLSign"])
    for name, (names, usage) in LEAVES.items():
        extensions = ["basicConstraints=CA:FALSE", "keyUsage=critical,digitalSignature", f"subjectAltName={names}",
                      f"extendedKeyUsage={usage}"]
        issue(folder, name, extensions, "-CA", "ca.pem", "-CAkey", "ca.key")


def issue(folder: Path, name: str, extensions: list[str], *issuer: str) -> None:
    certificate, key = folder / f"{name}.pem", folder / f"{name}.key"
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", 30,
        "-keyout", key, "-out", certificate, "-subj", f"/CN={name}", *issuer,
        *(word for extension in extensions for word in ("-addext", extension)), cwd=folder)
    (folder / f"{name}.bundle").write_text(certificate.read_text() + key.read_text())
