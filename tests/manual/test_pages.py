"""Tests the reader of pages. `make lint-manual` runs it."""

import unittest

from manual.pages import Command, File, Move, PageError, parse

RUN = "```console\n$ tepui apply -f web.yaml\n```\n"


class Parsing(unittest.TestCase):
    def test_files_commands_and_hidden_commands_keep_their_order(self):
        page = parse("<!-- test: on laptop -->\n```yaml\n# web.yaml\nid: /web\n```\n<!-- test\n$ ls\nweb.yaml\n-->\n" + RUN)
        expected = [
            Move("laptop"),
            File(2, "web.yaml", "# web.yaml\nid: /web\n"),
            Command(7, "ls", ["web.yaml"]),
            Command(11, "tepui apply -f web.yaml"),
        ]
        self.assertEqual(page.steps, expected)

    def test_a_marker_applies_to_its_command(self):
        page = parse("1. Run:\n\n   <!-- test 2: exit 3 -->\n   ```sh\n   # Why\n   one \\\n     two\n   three\n   ```\n")
        self.assertEqual([(step.text, step.status) for step in page.steps], [("one \\\n  two", 0), ("three", 3)])

    def test_fragments_and_examples_of_other_suites_are_not_run(self):
        page = parse(f"<!-- test: fragment output -->\n```\ntext\n```\n<!-- test: suite test-mpi -->\n{RUN}")
        self.assertEqual((page.steps, page.suites), ([], {"test-mpi"}))

    def test_whatever_would_go_untested_is_refused(self):
        for markdown, problem in [
            ("text\n```yaml\nid: /web\n```\n", "2: this example is neither run nor marked"),
            ("~~~\ntext\n~~~\n", "neither run nor marked"),
            ("```bash\nls\n```\n", "neither run nor marked"),
            ("```console\nonly output\n```\n", "has no command"),
            (RUN + "```yaml\n# web.yaml\nid: /web\n```\n", "no command uses web.yaml"),
            ("<!-- test: fragment -->\n" + RUN, "say why"),
            ("<!-- test: fragment too far -->\nSome text.\n" + RUN, "no block follows"),
            ("<!-- test: exits 1 -->\n" + RUN, "not a marker"),
            ("<!-- test 2: exit 1 -->\n" + RUN, "no command 2"),
            ("<!--test: exit 1-->\n" + RUN, "alone in its line"),
        ]:
            with self.subTest(markdown), self.assertRaisesRegex(PageError, problem):
                parse(markdown)


class Output(unittest.TestCase):
    def test_ids_times_and_spacing_may_differ(self):
        command = Command(1, "", ["web.1  runs on Mon 07:30", "...", "done: ... up"])
        self.assertEqual(command.missing_lines("done: all are up\nmore\n web.25 runs on   Tue 09:00\r\n"), [])

    def test_words_and_lone_numbers_may_not(self):
        shown = ["hello", "3", "job succeeded"]
        self.assertEqual(Command(1, "", shown).missing_lines("hello world\n125\njob failed\n"), shown)


if __name__ == "__main__":
    unittest.main()
