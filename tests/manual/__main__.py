"""Runs the examples of the manual on test hosts. run.sh starts it, and README.md explains it."""

import argparse
import os
import re
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rig import CHECKOUT
from rig.commands import CommandError
from rig.hosts import Network

from manual import application, neighbors, soak
from manual.pages import Page, PageError, parse
from manual.session import ExampleError, Session
from manual.setting import Setting
from manual.workloads import Workloads

# The pages whose examples are tested, as patterns in the checkout.
PAGES = ("README.md", "docs/start/*.md", "docs/run/*.md")
VARIANTS = ("bare", "docker")
# Tests the project of the Compose page, after all pages have run.
type Check = Callable[[Setting], None]


def read_pages() -> dict[str, Page]:
    """Returns the pages by their paths, or exits with all that is wrong with them."""
    pages, problems = {}, []
    targets = re.findall(r"^([\w-]+):", (CHECKOUT / "Makefile").read_text(), re.MULTILINE)
    for file in (file for pattern in PAGES for file in sorted(CHECKOUT.glob(pattern))):
        path = str(file.relative_to(CHECKOUT))
        try:
            pages[path] = parse(file.read_text())
            problems += [f"{path}: {suite} is not a make target" for suite in pages[path].suites - set(targets)]
        except PageError as error:
            problems.append(f"{path}:{error}")
    if problems:
        sys.exit("\n".join([*problems, "tests/manual/README.md explains the markers"]))
    return pages


def select(pages: dict[str, Page], names: list[str]) -> dict[str, Page]:
    runnable = {path: page for path, page in pages.items() if page.commands}
    selected: dict[str, Page] = {}
    for name in names:
        matching = {path: page for path, page in runnable.items() if name in (path, Path(path).stem)}
        if not matching:
            sys.exit(f"no page '{name}' has examples to run; expected one of: {', '.join(runnable)}")
        selected |= matching
    return selected or runnable


def run_page(setting: Setting, workloads: Workloads, path: str, page: Page, logs: Path) -> bool:
    name = path.removesuffix(".md").replace("/", "-")
    log = logs / f"{name}.log"
    try:
        with workloads.reserved_for(page):
            began = time.monotonic()
            Session(setting, name, log).follow(page.steps)
    except (ExampleError, CommandError, TimeoutError) as error:
        print(f"FAILED {path}:{error}\n       All its output is in {log}")
        return False
    print(f"passed {path} in {time.monotonic() - began:.0f} s")
    return True


def run_variant(variant: str, pages: dict[str, Page], selected: dict[str, Page], checks: dict[str, Check]) -> list[str]:
    """Returns the pages that failed."""
    logs = Path(os.environ["LOGS"]) / variant
    logs.mkdir(parents=True, exist_ok=True)
    # A later run finds kept hosts by their network's name.
    suffix = "" if os.environ.get("KEEP") else f"-{os.getpid()}"
    with Network(f"manual-{variant}{suffix}") as network:
        setting = Setting(network)
        if setting.take_over_kept_hosts():
            print(f"==> {variant}: using the kept hosts, with the package that they have")
        else:
            print(f"==> {variant}: installing a cluster by the README")
            setting.create(pages["README.md"].installation, docker=variant == "docker")
        workloads = Workloads(setting.cluster)
        with ThreadPoolExecutor(len(selected)) as pool:
            runs = {path: pool.submit(run_page, setting, workloads, path, page, logs) for path, page in selected.items()}
        failed = [path for path, run in runs.items() if not run.result()]
        if application.PAGE in selected and application.PAGE not in failed:
            for situation, check in checks.items():
                try:
                    check(setting)
                except (ExampleError, CommandError, TimeoutError) as error:
                    print(f"FAILED the project of {application.PAGE} {situation}: {error}")
                    failed.append(f"{application.PAGE} {situation}")
        return [f"{path} ({variant})" for path in failed]


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/manual/run.sh", description=__doc__)
    parser.add_argument("--check", action="store_true", help="only check that every example is run or marked")
    parser.add_argument("--variant", action="append", choices=VARIANTS, help="hosts without or with Docker (default: both)")
    parser.add_argument("--soak", type=float, metavar="MINUTES", help="instead, let two teams work under faults for this long")
    parser.add_argument("pages", nargs="*", metavar="PAGE", help="a page's path, or its name such as services (default: all)")
    arguments = parser.parse_args()
    pages = read_pages()
    selected = select(pages, [application.PAGE] if arguments.soak else arguments.pages)
    if arguments.check:
        commands = sum(len(page.commands) for page in pages.values())
        print(f"every example of {len(pages)} pages is run or marked; make test-manual runs {commands} commands")
        return
    checks: dict[str, Check] = {"beside another team": neighbors.check, "under faults": application.check}
    if arguments.soak:
        checks = {"in a long run": lambda setting: soak.check(setting, arguments.soak)}
    failed = [page for variant in arguments.variant or VARIANTS for page in run_variant(variant, pages, selected, checks)]
    if failed:
        sys.exit(f"test-manual: these pages failed: {', '.join(failed)}")
    print("test-manual: all pages passed")


if __name__ == "__main__":
    main()
