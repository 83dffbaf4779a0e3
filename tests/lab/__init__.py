"""Shared code of the Python suites: tools, processes, networks, machines and platforms. See README.md."""

import sys

# Suites run under sudo, and must not leave root's files in the checkout.
sys.dont_write_bytecode = True
