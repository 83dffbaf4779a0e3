"""Each check passes a good history and finds a bad one. A platform that works never shows the latter."""

import unittest

import checks
import schedules
from load import HTTP2, HTTP3


def broken_rules(found):
    return [rule for rule, offenders in found.items() if offenders]


def ledger(*lines):
    return [line.split() for line in lines]


class Checks(unittest.TestCase):
    def assert_breaks(self, found, *rules):
        self.assertEqual(broken_rules(found), list(rules))

    def test_http3_is_held_to_the_baseline_s_http2(self):
        self.assert_breaks(checks.streams({HTTP2, HTTP3}, {HTTP2}, True))
        self.assert_breaks(checks.streams(set(), set(), True))
        self.assert_breaks(checks.streams({HTTP2}, {HTTP2}, True), "streams that only HAProxy kept")

    def test_transfers(self):
        self.assert_breaks(checks.transfers({"a"}, ["a", "unacknowledged"], 0))
        self.assert_breaks(checks.transfers({"a", "b"}, ["a"], 0), "acknowledged transfers that are lost")
        self.assert_breaks(checks.transfers({"a"}, ["a", "a"], 0), "transfers that were committed twice")
        self.assert_breaks(checks.transfers({"a"}, ["a"], -3), "changes of the sum of all accounts")

    def test_deploys(self):
        wrong = "wrong answers of the deployed app"
        self.assert_breaks(checks.deploys([0, 0, 3], {(200, "1")}))
        self.assert_breaks(checks.deploys([0, 1, 3], {(200, "0"), (200, "1")}))
        self.assert_breaks(checks.deploys([0, 4], {(200, "1")}))
        self.assert_breaks(checks.deploys([0, 0], {(200, "0")}), wrong)
        self.assert_breaks(checks.deploys([0, 3], {(200, "1")}), wrong)
        self.assert_breaks(checks.deploys([0, 4], {(503, None)}), wrong)
        self.assert_breaks(checks.deploys([0, 0, 0, 0], {(200, "3")}), "broken versions whose deploy succeeded")

    def test_singleton(self):
        self.assert_breaks(checks.singleton(ledger("1 a", "2 a", "3 b")))
        self.assert_breaks(checks.singleton(ledger("1 a", "2 b", "3 a")), "singletons that ran beside another")

    def test_cron(self):
        self.assert_breaks(checks.cron(ledger("179 a", "180 b", "240 c"), {"a": 60, "b": 180, "c": 240}))
        self.assert_breaks(checks.cron(ledger("60 a", "70 a"), {"a": 60}), "cron jobs that were started twice")
        self.assert_breaks(checks.cron(ledger("60 a", "70 b"), {"a": 60, "b": 60}), "scheduled times that ran twice")
        self.assert_breaks(checks.cron(ledger("70 a"), {"a": 120}), "cron jobs that ran before their time")
        burst = checks.cron(ledger("200 a", "201 b", "202 c"), {"a": 60, "b": 120, "c": 180})
        self.assert_breaks(burst, "cron jobs that ran in a burst")

    def test_replacements(self):
        rule = "healthy instances that were stopped without a replacement"
        old, new, stop = "0 ready web b old", "10 ready web c new", "50 sigterm web b old"
        self.assert_breaks(checks.replacements(ledger(old, new, stop), []))
        self.assert_breaks(checks.replacements(ledger(old, "10 start web c new", "11 sigterm web c new"), []))
        self.assert_breaks(checks.replacements(ledger(old, "10 start web c new", stop), []), rule)
        self.assert_breaks(checks.replacements(ledger(old, "10 ready slow c other", stop), []), rule)
        self.assert_breaks(checks.replacements(ledger(old, new, stop), ledger("20 power c begins")), rule)
        self.assert_breaks(checks.replacements(ledger(old, new, stop), ledger("49 power c begins")))

    def test_a_printed_schedule_can_be_repeated(self):
        for seed in range(200):
            faults = schedules.seeded(seed).faults
            self.assertEqual(schedules.parse([str(fault) for fault in faults]).faults, faults)
            self.assertTrue(all(0.5 <= fault.seconds <= 60 for fault in faults), faults)


unittest.main()
