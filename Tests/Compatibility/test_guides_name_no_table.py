"""Tables can change in any release. So the guides name only the functions and views of docs/reference/sql.md."""

import re

import pytest
from rig import ROOT

from releases import RELEASED, guides

NAME = r"(?:gaia|usability)\.\w+"
STABLE = set(re.findall(rf"`({NAME})`", (ROOT / "docs/reference/sql.md").read_text()))


def defined(kinds):
    sql = "\n".join(file.read_text() for file in (ROOT / "Sources").rglob("*.sql"))
    return set(re.findall(rf"(?m)^ *create (?:[a-z]+ )*?(?:{kinds}) (?:if not exists )?({NAME})", sql))


TABLES, VIEWS, FUNCTIONS = defined("table"), defined("view"), defined("function|procedure")


def unstable(text):
    """The tables, other views and other functions that a text names. `gaia.job.succeeded` is an event, and no table."""
    named = set(re.findall(rf"\b{NAME}(?![\w(]|\.\w)", text)) & (TABLES | VIEWS)
    called = set(re.findall(rf"\b({NAME})\(", text)) & FUNCTIONS
    # `gaia.signal` is a stable function, and also a table.
    queried = set(re.findall(rf"\b(?:from|join|into|update|table) ({NAME})\b(?!\()", text)) & TABLES
    return (named | called) - STABLE | queried


def test_no_guide_and_no_example_names_a_table():
    examples = [file for file in (ROOT / "docs/examples").rglob("*") if file.suffix in (".py", ".sh", ".swift")]
    texts = dict(guides(ROOT)) | {file: file.read_text() for file in examples if ".build" not in file.relative_to(ROOT).parts}
    assert {name: found for name, text in texts.items() if (found := unstable(text))} == {}


def test_the_page_lists_only_views_and_functions_that_exist():
    assert len(STABLE) > 20 and set() == STABLE - VIEWS - FUNCTIONS


@pytest.mark.parametrize("text", ["the column of `gaia.job`.", "select * from gaia.signal;", "call gaia.next_number('a')"])
def test_a_table_or_an_internal_function_would_be_noticed(text):
    assert len(unstable(text)) == 1


def test_the_tables_in_the_guides_of_the_first_release_would_be_noticed():
    found = {name for _, text in guides(RELEASED / "0.1.0") for name in unstable(text)}
    assert found >= {"gaia.role_grant", "gaia.browser_sign_in", "usability.event"}
