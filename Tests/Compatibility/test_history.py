"""What a release has left is added once, and never rewritten. Only a listed break can edit a program or a name."""

import os
import re
import warnings

import pytest
from rig import ROOT

import history
from history import DATA, PROGRAMS, git

SAMPLE, LATER_SAMPLE, PROGRAM = f"{DATA}0.1.0/dump.sql", f"{DATA}0.1.0/cursor.txt", f"{PROGRAMS}0.1.0/send.py"


def require_history(root, commit):
    if not history.has_commit(root, commit):
        reason = (
            f"NOT CHECKED: this copy has no git history back to {commit[:8]}. Use a full clone, or run `git fetch --unshallow`."
        )
        # A quiet run shows warnings, but not the reasons for skipping.
        warnings.warn(reason, stacklevel=2)
        pytest.skip(reason)


def test_no_file_of_a_release_was_changed_or_deleted():
    require_history(ROOT, history.FIRST_COMMIT)
    found = list(history.problems(ROOT))
    assert not found, "\n".join(found)


def test_the_programs_of_a_release_were_copied_from_its_commit(release):
    commit, folder = (release / "names/commit.txt").read_text().strip(), f"{PROGRAMS}{release.name}/"
    require_history(ROOT, commit)
    first = history.first_versions(ROOT, history.FIRST_COMMIT)
    copies = {path.removeprefix(folder): content for path, content in first.items() if path.startswith(folder)}
    assert copies, f"commit {folder}"
    assert [path for path, _ in copies.items() - history.files_at(ROOT, commit).items() if not path.startswith("names/")] == []


class Repository:
    """It has a sample from its first commit, and a sample and a program from its second."""

    def __init__(self, root):
        self.root = root
        git(root, "init", "--quiet")
        self.write({"CHANGELOG.md": "# Changelog\n", SAMPLE: "rows"})
        self.first = self.commit()
        self.write({LATER_SAMPLE: "a cursor", PROGRAM: "send()"})
        self.commit()

    def write(self, files):
        for path, text in files.items():
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            (self.root / path).unlink() if text is None else (self.root / path).write_text(text)

    def commit(self):
        git(self.root, "add", "--all")
        git(self.root, "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--quiet", "--message=A change")
        return git(self.root, "rev-parse", "HEAD").strip()

    def problems(self):
        return list(history.problems(self.root, self.first))

    def list_break(self, item):
        """MARK stands for the mark that the complaint asks for."""
        (mark,) = re.findall("<!--.*-->", self.problems()[0])
        self.write({"CHANGELOG.md": f"# Changelog\n\n{item.replace('MARK', mark)}\n"})


@pytest.fixture
def repository(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    return Repository(tmp_path)


def test_files_can_be_added(repository):
    repository.write({f"{DATA}0.2.0/dump.sql": "more rows", f"{PROGRAMS}0.2.0/send.py": "send(1)"})
    assert repository.problems() == []
    repository.commit()
    assert repository.problems() == []


@pytest.mark.parametrize("path", [SAMPLE, LATER_SAMPLE, PROGRAM])
@pytest.mark.parametrize(("text", "verb"), [("other", "changed"), (None, "deleted")])
def test_an_edit_is_named_before_and_after_its_commit(repository, path, text, verb):
    repository.write({path: text})
    (problem,) = repository.problems()
    assert problem.startswith(f"{path} was {verb}.")
    repository.commit()
    assert repository.problems() == [problem]


def test_a_file_that_is_moved_or_deleted_and_added_again_is_named(repository):
    repository.write({SAMPLE: None, f"{DATA}0.1.0/moved.sql": "rows", LATER_SAMPLE: None})
    repository.commit()
    repository.write({LATER_SAMPLE: "a newer cursor"})
    repository.commit()
    assert sorted(one.partition(". ")[0] for one in repository.problems()) == [
        f"{LATER_SAMPLE} was changed",
        f"{SAMPLE} was deleted",
    ]


def test_a_file_is_fine_again_when_its_restoring_is_committed(repository):
    repository.write({SAMPLE: "other"})
    repository.commit()
    repository.write({SAMPLE: "rows"})
    assert len(repository.problems()) == 1
    repository.commit()
    assert repository.problems() == []


@pytest.mark.parametrize("text", ["send(key)", None])
def test_a_listed_break_allows_one_edit_of_a_program(repository, text):
    repository.write({PROGRAM: text})
    repository.list_break("- A job needs a key.\n  **Upgrade:** give each job one.\n  MARK")
    assert repository.problems() == []
    repository.commit()
    assert repository.problems() == []
    repository.write({PROGRAM: "send(key, subject)"})
    assert len(repository.problems()) == 1


@pytest.mark.parametrize(
    "item",
    [
        "- A job needs a key. MARK",
        "- A job needs a key. Upgrade: MARK",
        "- A job needs a key. Upgrade: give each job one.",
        "- A job needs a key. MARK\n- A token expires. Upgrade: renew it.",
        "- A job needs a key. <!-- Upgrade: give each job one. --> MARK",
    ],
)
def test_a_break_without_its_own_step_or_its_mark_allows_nothing(repository, item):
    repository.write({PROGRAM: "send(key)"})
    repository.list_break(item)
    assert len(repository.problems()) == 1


def test_no_break_allows_an_edit_of_a_sample(repository):
    repository.write({SAMPLE: "other"})
    mark = history.mark(SAMPLE, git(repository.root, "hash-object", SAMPLE))
    repository.write({"CHANGELOG.md": f"- The dump is new. Upgrade: start again. {mark}\n"})
    assert len(repository.problems()) == 1


def test_a_copy_without_the_history_says_that_nothing_was_checked(repository, tmp_path_factory):
    shallow, plain = tmp_path_factory.mktemp("shallow"), tmp_path_factory.mktemp("plain")
    git(shallow, "clone", "--quiet", "--depth=1", repository.root.as_uri(), ".")
    require_history(repository.root, repository.first)
    for root in shallow, plain:
        with pytest.warns(UserWarning, match="NOT CHECKED"), pytest.raises(pytest.skip.Exception):
            require_history(root, repository.first)
