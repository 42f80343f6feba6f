"""Tests that no Swift code escapes snippets.py. `./gaia test api` compiles what it finds."""

import pytest

import signatures
from snippets import Snippet, find, public_comments


def test_a_snippet_is_found_with_its_line_also_in_a_list() -> None:
    page = "Text.\n\n```python\nx = 1\n\n    let y = 2\n```\n\n- An item:\n\n  ```swift\n  let a = 1\n  ```\n"
    assert find("a.md", page) == ([Snippet("a.md", 12, "let a = 1\n")], [])


@pytest.mark.parametrize("code", ["let a = 1", "try await work()", "#expect(true)", '.package(url: "a", from: "1.0.0")'])
@pytest.mark.parametrize("block", ["    {}\n", "```\n{}\n```\n", "```text\n{}\n```\n"])
def test_swift_code_in_another_kind_of_block_is_refused(block: str, code: str) -> None:
    found, (problem,) = find("a.md", "Text.\n\n" + block.format(code))
    assert not found and problem.startswith("a.md:3: ")


def test_an_indented_command_is_not_mistaken_for_swift() -> None:
    assert find("a.md", "Text.\n\n    swift run greeter --name 'a: b'\n") == ([], [])


def test_only_the_comments_that_users_see_are_compiled() -> None:
    comment = "    /// ```swift\n    /// {}()\n    /// ```\n    @discardableResult\n"
    source = comment.format("hidden") + "    package func hidden()\n" + comment.format("shown") + "    public func shown()\n"
    assert find("A.swift", public_comments(source)) == ([Snippet("A.swift", 7, "shown()\n")], [])


def test_a_long_signature_has_a_line_for_each_parameter() -> None:
    parameters = ["_ a: [String : Int] = [:]", 'b: String = ", )"', "c: (Int, Int) -> Pair<Int, Int>", "d" * 60 + ": Int"]
    text = signatures.wrapped(f"func f<A, B>({', '.join(parameters)}) -> (A, B)")
    assert text == "func f<A, B>(\n    " + ",\n    ".join(parameters) + "\n) -> (A, B)"
