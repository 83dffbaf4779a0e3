"""The runner's own tests, with real processes."""

import contextlib
import io
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from . import executor, inputs, schedule
from .report import Report
from .schedule import ROOT, Job, Rule, RunError


class RunnerTest(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def job(self, script, name="suite::a", timeout_s=60, tests=(), weight=60):
        return Job(name, Rule(name, "main", weight, timeout_s), ("sh", "-ec", script), self.folder, tests=tests)

    def run_jobs(self, *jobs, sources="commit"):
        report = Report(self.folder, list(jobs), sources)
        with contextlib.redirect_stdout(io.StringIO()):
            executor.run(report.begin(resume=True), report)
            return report.summarize(), [report.results[job].status for job in jobs]

    def test_only_third_party_crates_are_copied(self):
        copy = [str(ROOT / "tests/copy-dependencies"), "cache", "target"]
        subprocess.run(copy, cwd=self.folder, check=True)
        self.assertFalse((self.folder / "target").exists())
        for package in "serde", "atoll-model":
            (self.folder / "cache/debug/build" / package / "unit").mkdir(parents=True)
        subprocess.run(copy, cwd=self.folder, check=True)
        self.assertEqual([path.name for path in (self.folder / "target/debug/build").iterdir()], ["serde"])

    def test_crates_that_are_still_being_built_are_not_copied(self):
        for seconds, name in enumerate(["debug/build/serde/done", "program", "debug/build/serde/running"]):
            (self.folder / "cache" / name).mkdir(parents=True)
            os.utime(self.folder / "cache" / name, (seconds, seconds))
        subprocess.run([ROOT / "tests/copy-dependencies", "cache", "target", "cache/program"], cwd=self.folder, check=True)
        self.assertEqual([path.name for path in (self.folder / "target/debug/build/serde").iterdir()], ["done"])

    def test_a_job_that_did_not_run_does_not_pass(self):
        for job, status in [
            (self.job("echo 'skipped: needs root'; exit 77"), "skipped"),
            (self.job("echo 'skipped: a::b needs root'"), "skipped"),
            (self.job("echo 'skipped: a::b needs root'; exit 1"), "failed"),
            (self.job("exit 77"), "failed"),
            (self.job("echo 'test result: ok. 0 passed'", tests=("a",)), "failed"),
            (self.job("trap 'exit 0' TERM; sleep 600 & wait", timeout_s=0.2), "failed"),
        ]:
            self.assertEqual(self.run_jobs(job), (False, [status]), job)

    def test_a_resumed_run_repeats_failed_and_changed_jobs(self):
        first, second = self.job("mkdir once"), self.job("test -e fixed", "suite::b")
        self.assertEqual(self.run_jobs(first, second), (False, ["passed", "failed"]))
        (self.folder / "fixed").touch()
        self.assertEqual(self.run_jobs(first, second), (True, ["earlier", "passed"]))
        self.assertEqual(self.run_jobs(self.job("false")), (False, ["failed"]))

    def test_a_pass_with_other_sources_does_not_count(self):
        job = self.job("mkdir once")
        self.assertEqual(self.run_jobs(job), (True, ["passed"]))
        self.assertEqual(self.run_jobs(job, sources="edited"), (False, ["failed"]))

    def test_a_pass_before_the_interrupted_run_does_not_count(self):
        job = self.job("mkdir once")
        self.assertEqual(self.run_jobs(job), (True, ["passed"]))
        Report(self.folder, [job], "commit").begin(resume=False)
        self.assertEqual(self.run_jobs(job), (False, ["failed"]))

    def test_sources_and_programs_are_inputs_and_outputs_are_not(self):
        (self.folder / "target").mkdir()
        (self.folder / "link").symlink_to("nowhere")
        programs = {"ATOLL_TEST_PROGRAMS": str(self.folder / "target")}
        digests = [inputs.digest(inputs.versions(self.folder, environment)) for environment in ({}, programs)]
        for name, text in ("script", "a"), ("script", "ab"), ("target/atoll", "a"), ("target/log", "a"):
            (self.folder / name).write_text(text)
            (self.folder / "nohup.out").write_text(name)
            digests.append(inputs.digest(inputs.versions(self.folder, programs)))
        self.assertEqual(digests.pop(), digests[-1])
        self.assertEqual(len(set(digests)), len(digests))

    def test_a_heavy_job_starts_after_the_daemons_of_the_one_before_have_ended(self):
        first = self.job("setsid sleep 600 & echo $! >pid")
        second = self.job('test ! -e "/proc/$(cat pid)"', "suite::b")
        self.assertEqual(self.run_jobs(first, second), (True, ["passed", "passed"]))

    def test_a_job_without_weight_runs_beside_the_heaviest_at_the_lowest_priority(self):
        os.mkfifo(self.folder / "pipe")
        first, second = self.job("nice >pipe", weight=0), self.job('test "$(cat pipe)" = 19', "suite::b", weight=100)
        self.assertEqual(self.run_jobs(first, second), (True, ["passed", "passed"]))

    def test_a_suite_without_weight_starts_before_the_tests(self):
        test, suite = self.job("true", "crate::a"), self.job("true", weight=0)
        self.assertEqual(schedule.in_start_order([test, suite]), [suite, test])

    def test_a_wrong_row_is_named(self):
        for row in "a | main | 1", "a | nightly | 1 | 1", "a | main | 101 | 1":
            with self.assertRaisesRegex(RunError, "tests/schedule:2"):
                schedule.parse(f"# comment\n{row}")

    def test_every_suite_is_in_the_schedule(self):
        commands = " ".join(rule.command for rule in schedule.parse((ROOT / "tests/schedule").read_text()))
        for suite in ROOT.glob("tests/*/run"):
            self.assertIn(str(suite.relative_to(ROOT)), commands)
