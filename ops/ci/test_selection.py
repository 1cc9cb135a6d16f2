"""Tests the selection of `make test-changed` on a small imaginary workspace."""

import unittest

from records import Module
from selection import SYSTEM, Selection, Tests, filterset, select
from workspace import Package


def package(name: str, directory: str, uses: str = "", tests_use: str = "", programs: str = "") -> Package:
    return Package(name, directory, *(frozenset(names.split()) for names in (uses, tests_use, programs)))


SYSTEM_TESTS = f"{SYSTEM}::system"
PACKAGES = [
    package("protocol", "protocol"),
    package("client", "client", uses="protocol"),
    package("tls", "client/tls"),
    package("node", "node", uses="protocol"),
    package("harness", "chaos-tests", uses="protocol", tests_use="node"),
    package("platbook", "ops/cli", uses="node client", programs="platbook"),
    package(SYSTEM, "chaos-tests/system", tests_use="harness client"),
    package("search", "services/search", uses="client", tests_use="harness", programs="platbook-search"),
    package("sql", "services/sql", tests_use="harness", programs="platbook-sql"),
]
SOURCES = {
    "chaos-tests/system/tests/it/main.rs": "mod demo; mod guides; mod python; mod load;",
    "chaos-tests/system/tests/it/demo.rs": "use crate::{guides, python::run};",
    "chaos-tests/system/tests/it/guides.rs": 'run("tests/python/journey.py")',
    "chaos-tests/system/tests/it/load/mod.rs": 'package_text("../../docs/load.md")',
    "chaos-tests/system/tests/it/python.rs": 'package_file("../../client/python")',
    "chaos-tests/system/tests/python/journey.py": "from hosts import PAGE\nfrom rigs.served import Server",
    "chaos-tests/system/tests/python/hosts.py": 'PAGE = Path(__file__).resolve().parents[4] / "docs/serve.md"',
    "chaos-tests/rigs/served.py": "from .launcher import run",
    "client/python/tests/test_api.py": '(ROOT / "docs/python.md").read_text()',
    "services/sql/tests/it/main.rs": '#[path = "../../../search/tests/it/store.rs"]\nmod store;',
}
STARTS = {
    Module("quick", "node::node", "grow"): frozenset[str](),
    Module("quick", SYSTEM_TESTS, "demo"): frozenset({"platbook", "platbook-search"}),
    Module("quick", SYSTEM_TESTS, "load"): frozenset({"platbook"}),
    Module("long", SYSTEM_TESTS, "-"): frozenset({"platbook"}),
    Module("long", "removed::removed", "old"): frozenset({"platbook-search"}),
}
BINARIES = {"node::node", SYSTEM_TESTS}


def selected(*changed: str, sources: dict[str, str] = SOURCES) -> set[str]:
    selection = select(changed, PACKAGES, sources)
    names = {" ".join(tests).strip().replace(SYSTEM, "system") for tests in selection.tests}
    return {"everything"} if selection.everything else names


class Packages(unittest.TestCase):
    def test_a_sink_selects_its_own_tests_and_its_program(self) -> None:
        selection = select(["services/search/src/index.rs"], PACKAGES, SOURCES)
        self.assertEqual(list(selection.tests), [Tests("search")])
        self.assertEqual(list(selection.programs), ["platbook-search"])

    def test_the_protocol_selects_every_test_that_depends_on_it(self) -> None:
        self.assertEqual(selected("protocol/src/lib.rs"), {one.name for one in PACKAGES} - {"tls", SYSTEM} | {"system"})

    def test_a_dependency_of_tests_changes_no_program_and_no_dependant(self) -> None:
        self.assertEqual(selected("node/src/lib.rs"), {"node", "platbook", "harness"})
        self.assertEqual(select(["chaos-tests/src/beside.rs"], PACKAGES, SOURCES).programs, {})

    def test_a_file_belongs_to_the_innermost_package(self) -> None:
        self.assertEqual(selected("client/tls/src/lib.rs"), {"tls"})

    def test_a_file_without_a_rule_selects_everything(self) -> None:
        for path in ("Cargo.lock", "Makefile", ".config/nextest.toml", "ops/setup/setup.sh", "new/file"):
            self.assertEqual(selected("docs/load.md", path), {"everything"}, path)

    def test_no_change_selects_nothing(self) -> None:
        self.assertEqual(filterset(select([], PACKAGES, SOURCES), "quick", STARTS, BINARIES), "none()")


class Files(unittest.TestCase):
    def test_a_test_module_selects_itself_and_its_users(self) -> None:
        self.assertEqual(selected("chaos-tests/system/tests/it/guides.rs"), {"system guides", "system demo"})

    def test_other_files_of_tests_select_the_package_but_no_dependant(self) -> None:
        for path in ("node/tests/it/main.rs", "node/tests/it/deleted.rs", "node/tests/sample.json"):
            self.assertEqual(selected(path), {"node"}, path)

    def test_a_module_that_another_package_includes_selects_both(self) -> None:
        self.assertEqual(selected("services/search/tests/python/used_by_store.py"), {"search", "sql"})

    def test_a_page_selects_only_its_readers(self) -> None:
        self.assertEqual(selected("docs/load.md"), {"system load"})
        self.assertEqual(selected("docs/other.md"), set())

    def test_a_script_passes_a_change_on_to_the_tests_that_run_it(self) -> None:
        self.assertEqual(selected("docs/serve.md"), {"system guides", "system demo"})
        self.assertEqual(selected("chaos-tests/rigs/launcher.py"), {"system guides", "system demo"})
        self.assertEqual(selected("chaos-tests/rigs/truth/site.py"), set())
        self.assertEqual(selected("docs/python.md"), {"system python", "system demo"})

    def test_an_unknown_user_of_the_root_may_read_anything(self) -> None:
        module = {"node/tests/it/walk.rs": 'Path::new("..")'}
        self.assertEqual(selected("docs/other.md", sources=module), {"node walk"})
        script = {"node/tests/walk.py": "ROOT = Path(__file__).parents[2]"}
        self.assertEqual(selected("docs/other.md", sources=script), {"node"})

    def test_the_chart_selects_the_system_tests(self) -> None:
        self.assertEqual(selected("ops/helm/platbook/values.yaml"), {"system"})


class Steps(unittest.TestCase):
    def test_a_sink_needs_no_simulation_and_no_other_language(self) -> None:
        skipped = select(["services/search/src/index.rs"], PACKAGES, SOURCES).skipped_steps
        self.assertEqual(skipped, {"web", "python", "simulator", "privileged and simulation"})

    def test_the_command_needs_the_privileged_tests_although_they_do_not_link_it(self) -> None:
        self.assertEqual(select(["ops/cli/src/main.rs"], PACKAGES, SOURCES).skipped_steps, {"web", "python"})

    def test_the_store_needs_every_step_for_rust(self) -> None:
        self.assertEqual(select(["node/src/lib.rs"], PACKAGES, SOURCES).skipped_steps, {"web", "python"})


class Filters(unittest.TestCase):
    def terms(self, tier: str) -> list[str]:
        selection = select(["services/search/src/index.rs"], PACKAGES, SOURCES)
        return filterset(selection, tier, STARTS, BINARIES).split(" | ", 2)

    def test_a_sink_selects_the_modules_that_start_it_and_those_without_a_record(self) -> None:
        self.assertEqual(self.terms("quick"), [
            "package(=search)",
            f"binary_id(={SYSTEM_TESTS}) & test(/^demo::/)",
            "(kind(test) - (binary_id(=node::node) & test(/^grow::/)"
            f" | binary_id(={SYSTEM_TESTS}) & test(/^demo::/) | binary_id(={SYSTEM_TESTS}) & test(/^load::/)))",
        ])

    def test_the_record_of_one_tier_excludes_no_test_of_the_other(self) -> None:
        self.assertEqual(self.terms("long")[2], f"(kind(test) - (binary_id(={SYSTEM_TESTS}) & not test(::)))")

    def test_everything_ignores_the_record(self) -> None:
        self.assertEqual(filterset(Selection(everything="a reason"), "long", STARTS, BINARIES), "all()")
