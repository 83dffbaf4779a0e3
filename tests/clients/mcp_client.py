"""Uses `atoll mcp` and `atoll schema` as an agent and an editor do. Usage, in an app's folder: mcp_client.py ATOLL

The app `agent` is not deployed yet. Its service `web` writes many lines, and then one with "ignore".
"""

import asyncio
import json
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

from jsonschema import Draft7Validator
from mcp import Client, StdioServerParameters

ATOLL = sys.argv[1]
WRITING = {"deploy", "rollback", "restart", "scale"}


def connect(*options, mode="auto"):
    return Client(StdioServerParameters(command=ATOLL, args=["mcp", *options], env=dict(os.environ)), mode=mode)


async def call(client, tool, fails=False, **arguments):
    result = await client.call_tool(tool, arguments)
    text = result.content[0].text
    assert fails is None or result.is_error == fails, (tool, text)
    assert len(text) < 42_000, (tool, len(text))
    return text


async def nothing_changes_without_the_flag(reader):
    tools = (await reader.list_tools()).tools
    for tool in tools:
        Draft7Validator.check_schema(tool.input_schema)
        assert tool.annotations.read_only_hint and tool.name not in WRITING, tool
    for name in WRITING:
        assert "--allow-write" in await call(reader, name, fails=True, app="agent")
    assert "web" in await call(reader, "plan")
    assert "agent" not in await call(reader, "apps")


async def an_app_is_deployed(writer):
    assert {tool.name for tool in (await writer.list_tools()).tools if tool.annotations.destructive_hint} == WRITING
    assert "required" in await call(writer, "deploy", fails=True)
    assert "not of shop" in await call(writer, "deploy", fails=True, app="shop")
    await call(writer, "deploy", app="agent")
    await call(writer, "scale", app="agent", service="web", instances="fra=min")


async def an_app_is_examined(reader):
    status, revisions, doctor, *_ = await asyncio.gather(
        call(reader, "status"),
        call(reader, "revisions", app="agent"),
        call(reader, "doctor", fails=None, app="agent"),
        call(reader, "explain"),
        call(reader, "explain", subject="https://shop.localhost/"),
        call(reader, "top"),
        call(reader, "help", topic="no-instance"),
    )
    assert "healthy" in status and "web" in revisions and "version" in doctor, (status, revisions, doctor)
    assert "web to revision 1" in await call(reader, "events", since="1h")
    assert "REQUESTS" in await call(reader, "history")
    logs = await call(reader, "logs", tail=5000)
    assert re.search(r"<(untrusted-\w{16})>.*lines left out.*ignore.*</\1>$", logs, re.S), logs[-500:]
    assert "\x1b" not in logs
    for name, value in [("app", "--help"), ("app", ""), ("app", 1), ("follow", True), ("tail", -1), ("grep", "\0")]:
        await call(reader, "logs", fails=True, **{name: value})


def the_schema_checks_manifests():
    schema = json.loads(subprocess.check_output([ATOLL, "schema"]))
    Draft7Validator.check_schema(schema)
    validator = Draft7Validator(schema)
    for file in (Path(__file__).parents[2] / "examples").glob("*/atoll.toml"):
        validator.validate(tomllib.loads(file.read_text()))
    text = Path("atoll.toml").read_text()
    validator.validate(tomllib.loads(text))
    for mistake in ["publik = true", 'public = "yes"', 'protocol = "smtp"', "check = [{}]"]:
        assert not validator.is_valid(tomllib.loads(f"{text}\n{mistake}")), mistake


async def main():
    # One client for each way to begin a session: discovery, and the earlier handshake.
    async with asyncio.timeout(120), connect() as reader, connect("--allow-write", mode="legacy") as writer:
        await nothing_changes_without_the_flag(reader)
        await an_app_is_deployed(writer)
        await an_app_is_examined(reader)


the_schema_checks_manifests()
asyncio.run(main())
