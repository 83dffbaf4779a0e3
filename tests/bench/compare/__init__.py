"""Compares Atoll with other proxies: see tests/bench/README.md."""
