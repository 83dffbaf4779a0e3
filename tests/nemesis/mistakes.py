"""Commands that must leave the database its data, also after the faults. The check of the transfers sees if not."""

from layout import DATABASE_MANIFEST, MANIFEST


def make(world):
    """Returns the commands that did not fail for their expected cause."""
    results = {"a renamed volume": (rename_volume(world), "--leave-data"), "a restore": (restore(world), "damaged")}
    return {
        "commands that must be refused": [
            f"{name}: {result.stderr}"
            for name, (result, cause) in results.items()
            if not result.returncode or cause not in result.stderr
        ]
    }


def rename_volume(world):
    manifest = world.platform.app / "renamed.toml"
    manifest.write_text((MANIFEST + DATABASE_MANIFEST.replace('"data"', '"other"')).format(folder=world.folder))
    return world.platform.try_cli("deploy", "--file", manifest)


def restore(world):
    """The damage is repaired afterwards, so that any later attempt would succeed."""
    if not world.platform.query("backups", "load"):
        world.platform.cli("backups", "create", "load/db")
    [backup] = world.platform.query("backups", "load")
    pack = max(world.backups.glob("*/load/db/*/data/*/*"), key=lambda pack: pack.stat().st_size)
    content = pack.read_bytes()
    pack.write_bytes(bytes(len(content)))
    try:
        return world.platform.try_cli("backups", "restore", backup["id"])
    finally:
        pack.write_bytes(content)
