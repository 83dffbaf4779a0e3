"""Compares wasmi with wasmtime on the example `gate`, without a proxy. Both count fuel."""

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from compare import build_examples, need_wasm_target  # noqa: E402
from lab import suite  # noqa: E402

REQUESTS = 200_000
MODULE = "target/filters/engines.wasm"


def with_wasmi():
    return [float(word) for word in subprocess.check_output(["target/release/examples/engine", MODULE, str(REQUESTS)]).split()]


def with_wasmtime():
    import wasmtime

    config = wasmtime.Config()
    config.consume_fuel, config.parallel_compilation = True, False
    engine, started = wasmtime.Engine(config), time.perf_counter()
    module = wasmtime.Module.from_file(engine, MODULE)
    compiled, store, linker = time.perf_counter() - started, wasmtime.Store(engine), wasmtime.Linker(engine)
    store.set_fuel(1 << 60)
    linker.define_unknown_imports_as_traps(module)
    linker.allow_shadowing = True
    host_call = linker.instantiate(store, module).exports(store)["host_call"]
    for name in "proxy_get_header_map_value", "proxy_replace_header_map_value":
        linker.define(store, "env", name, host_call)
    run, started = linker.instantiate(store, module).exports(store)["run"], time.perf_counter()
    run(store, REQUESTS)
    return [compiled, time.perf_counter() - started]


argparse.ArgumentParser(description=__doc__).parse_args()
need_wasm_target()
suite.need("wasmtime", python=suite.ROOT / "target/wasmtime/bin/python")
os.chdir(suite.ROOT)
build_examples()
subprocess.run(["cargo", "build", "--release", "-p", "atoll-wasm", "--example", "engine"], check=True)
built = Path("target/filters/wasm32-unknown-unknown/release/build")
sdk = next(built.glob("proxy-wasm/*/out/libproxy_wasm-*.rlib"))
libraries = " ".join(f"-L {folder}" for folder in built.glob("*/*/out"))
options = f"--edition 2024 --target wasm32-unknown-unknown --crate-type cdylib -O -Clto -Cstrip=symbols {libraries}"
subprocess.run(["rustc", *options.split(), "--extern", f"proxy_wasm={sdk}", "-o", MODULE, "tests/filters/engines.rs"], check=True)
for name, measure in ("wasmi", with_wasmi), ("wasmtime", with_wasmtime):
    compiling, running = map(statistics.median, zip(*(measure() for _ in range(5)), strict=True))
    print(f"{name}: {compiling * 1e3:.0f} ms to compile, {running / REQUESTS * 1e6:.2f} µs a request")
