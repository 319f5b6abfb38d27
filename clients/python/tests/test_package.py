"""What the package installs, and what the manual says about it."""

import importlib.metadata
import pickle
import unittest

import tepui_scheduler
from local_cluster import EXAMPLE, ROOT, code_blocks


class PackageTest(unittest.TestCase):
    def test_the_tutorial_shows_the_example(self):
        self.assertIn(EXAMPLE.read_text(), code_blocks("python.md", "python"))

    def test_the_manual_names_the_whole_api(self):
        page = (ROOT / "docs/frameworks/python.md").read_text()
        methods = [it for it in vars(tepui_scheduler.Session) if not it.startswith("_")]
        self.assertEqual([it for it in tepui_scheduler.__all__ + methods if f"`{it}" not in page], [])

    def test_it_installs_one_typed_package(self):
        files = importlib.metadata.files("tepui-scheduler")
        self.assertEqual({it.parts[0] for it in files if "dist-info" not in it.parts[0]}, {"tepui_scheduler"})
        self.assertLessEqual({"py.typed", "mesos_pb2.pyi", "scheduler_pb2.pyi"}, {it.name for it in files})

    def test_messages_can_be_pickled(self):
        info = tepui_scheduler.framework("test")
        self.assertEqual(pickle.loads(pickle.dumps(info)), info)
